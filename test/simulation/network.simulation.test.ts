/** @guarantee discovery */
/** Replicas that only dial and replicas that wait, in the simulator, and the mutants that its checks must detect. */
import { SCENARIOS } from "./network-scenarios.ts";
import { testMutants, testScenarios } from "./scenario-tests.ts";

const REPORTER = "discovery/startup/wait-reporter.ts";

testScenarios(SCENARIOS);

testMutants("test/simulation/network-scenarios.ts", [
  [
    "nothing is relayed",
    "replicas that only dial follow",
    /messages were lost/,
    ["node/membership/connections/relay.ts", "!this.#peers.includes(to)", "true"],
  ],
  [
    "a replica that only dials drops a leader that an old configuration lacks",
    "a replica that only dials catches up",
    /lost its leader|no progress/,
    ["node/membership/connections/admission.ts", " ?? this.#lastPeers.find(({ id }) => id === leaderId)", ""],
  ],
  [
    "a replica that only dials does not read the addresses again",
    "a replica that only dials finds",
    /no progress/,
    ["node/membership/discovery/leader-search.ts", "...this.publishedAddresses, ", ""],
  ],
  [
    "the last voter waits for a replica that only dials",
    "a replica that only dials neither",
    /no progress/,
    ["node/membership/discovery/departures.ts", ' && peerAddress !== ""', ""],
  ],
  [
    "a replica that only dials fences its cluster",
    "a replica that only dials does not end",
    /was replaced/,
    ["discovery/running/ledger-agent.ts", "!isDialOnly &&", ""],
  ],
  [
    "a replica that only dials replaces one of the same name that listens",
    "a replica that only dials does not inherit",
    /may vote/,
    ["node/membership/formation/join-requests.ts", '(joining.peerAddress === "") === (member.peerAddress === "")', "true"],
  ],
  [
    "a cause becomes a warning only after the cluster has vanished",
    "a replica warns if the network",
    /waits in silence/,
    ["discovery/startup/wait-reporter.ts", "DISCOVERY_PATIENCE_MS = 7_000", "DISCOVERY_PATIENCE_MS = 30_000"],
  ],
  [
    "a cause becomes a warning although it has not lasted",
    "a slow start",
    /routine deployment warned/,
    [REPORTER, "times.since + minMs", "0"],
  ],
]);

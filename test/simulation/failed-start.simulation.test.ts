/** Clusters that die in their first minute, and the mutants that the checks must detect. */
import { SCENARIOS } from "./failed-start-scenarios.ts";
import { testMutants, testScenarios } from "./scenario-tests.ts";

const RECORDER = "discovery/running/heartbeat-recorder.ts";
const READER = "discovery/startup/predecessor-reader.ts";
/** A successor either lacks a write, or finds the gap in the tail. */
const LOSES = /was lost|issued twice|lacks some of them/;

testScenarios(SCENARIOS, {
  slow: ["a failed start after a scale from zero", "a cluster that is killed or cut off as its period ends"],
});

testMutants("test/simulation/failed-start-scenarios.ts", [
  [
    "a leader commits before the backup has the entries",
    "all replicas are killed",
    LOSES,
    ["core/raft/commit.ts", "if (state.lease.backedUpIndex !== undefined)", "if (false)"],
  ],
  [
    "a successor ignores the tail",
    "all replicas are killed",
    LOSES,
    [READER, "await replayTail(this.#reader!, state, names)", "state"],
  ],
  [
    "the lease outlasts the silence",
    "a cluster that is cut off or paused",
    /two clusters|was lost/,
    [RECORDER, "(synchronous?.silenceMs ?? LEADER_SILENCE_MS) : 0", "LEADER_SILENCE_MS : 0"],
  ],
  [
    "a deposed leader's entries win",
    "leaders are deposed",
    LOSES,
    ["backup/log-tail.ts", "a.term - b.term ||", "b.term - a.term ||"],
  ],
  [
    "a replica joins before the first base",
    "no replica accepts a write",
    LOSES,
    ["node/membership/formation/join-requests.ts", " && !this.#awaitsBackupBase()", ""],
  ],
  [
    "the first replica opens before its base",
    "no replica accepts a write",
    LOSES,
    ["discovery/startup/node-starter.ts", "|| !replica.isBackupSynchronous)", "|| true)"],
  ],
  [
    "a leader ends the period before it has recorded that",
    "a cluster that fails to record",
    LOSES,
    [RECORDER, "isSynchronous: synchronous !== undefined", "isSynchronous: (synchronous?.remainingMs ?? 0) > 1_200"],
  ],
  [
    "the lease is too short for a slow bucket",
    "a slow bucket",
    /no progress/,
    [RECORDER, "SYNCHRONOUS_SILENCE_READS = 10", "SYNCHRONOUS_SILENCE_READS = 0"],
  ],
  [
    "a claimant gets no time to load the data",
    "replicas that are slow to load",
    /both are open/,
    ["discovery/ledger/leader-watch.ts", " + startMs;", ";"],
  ],
  [
    "dropping the lease needs the lease",
    "a cluster starts although",
    /no progress/,
    ["node/membership/discovery/ledger-link.ts", "if (withdrawsLease(report))", "if (false)"],
  ],
  [
    "an empty backup counts as a cluster without writes",
    "a replica does not resume",
    /started although|was lost/,
    [READER, "bucket.has(tailMarkerName(clusterId))", "Promise.resolve(true)"],
  ],
  [
    "the marker is deleted last",
    "a timeline that is being deleted",
    /started although|was lost/,
    ["discovery/running/sealed-timelines.ts", "Number(b === marker) - Number(a === marker)", "0"],
  ],
  [
    "a heartbeat that is not the newest lengthens the lease",
    "a delayed heartbeat",
    /two clusters/,
    [RECORDER, "synchronous?.silenceMs === SYNCHRONOUS_SILENCE_MS_MIN", "synchronous !== undefined"],
  ],
]);

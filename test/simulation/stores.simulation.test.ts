/** @guarantee discovery */
/** Flawed and moved buckets in the simulator, and the mutants that the scenarios must detect. */
import { testMutants, testScenarios } from "./scenario-tests.ts";
import { SCENARIOS } from "./store-scenarios.ts";

const PROBE = "discovery/ledger/store-probe.ts";
const VERIFIER = "discovery/ledger/store-verifier.ts";
const [NOT_ATOMIC, MOVED, REPLACED] = ["a bucket whose conditional write", "old and new disks", "a pair that restarts"];

testScenarios(SCENARIOS);

testMutants("test/simulation/store-scenarios.ts", [
  ["the probe's writes are not held", NOT_ATOMIC, /started although/, [PROBE, "create(name, body, hold)", "create(name, body)"]],
  ["the probe does not read back", NOT_ATOMIC, /started although/, [PROBE, "return isWinner ?", "return true ?"]],
  [
    "a claim does not wait for the probe",
    NOT_ATOMIC,
    /wrote although/,
    ["discovery/startup/next-generation.ts", "await context.waitUnlessMisconfigured(store!.verifyForClaim());", ""],
  ],
  ["a lost response fails the probe", "a correct bucket", /failed to open/, [PROBE, " || !outcomes.includes(true)", ""]],
  [
    "a node does not wait for the probe",
    MOVED,
    /started although/,
    ["discovery/startup/node-starter.ts", "await context.waitUnlessMisconfigured(store!.verify());", ";"],
  ],
  ["the fingerprint lacks the endpoint", MOVED, /started although/, [VERIFIER, "url, endpoint, nonce", "url, nonce"]],
  ["the fingerprint lacks the claim's time", MOVED, /started although/, [VERIFIER, "newest?.storedAtMs", "0"]],
  ["every restart probes", "a restart on a verified store", /no progress/, [VERIFIER, "bytes && decodeText(bytes)", "undefined"]],
  [
    "a replica trusts a store that has failed the probe",
    REPLACED,
    /trusted a flawed tiebreak|issued twice|stale read/,
    ["discovery/running/ledger-agent.ts", "return this.#settings.storeFlaw !== undefined;", "return false;"],
  ],
  [
    "the directory remembers a store that has failed the probe",
    REPLACED,
    /started although/,
    [VERIFIER, "disk.fileSystem.remove(`${disk.path}/${STORE_FILE.name}`);", ""],
  ],
]);

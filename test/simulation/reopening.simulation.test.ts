import { SCENARIOS } from "./reopening-scenarios.ts";
import { testMutants, testScenarios } from "./scenario-tests.ts";

const MEMBER = "member/member.ts";
const SYNCS_FAIL = "a member whose syncs fail";

testScenarios(SCENARIOS);

testMutants("test/simulation/reopening-scenarios.ts", [
  ["a failed member stays failed", SYNCS_FAIL, /stays failed/, [MEMBER, "this.#options.survivesFailures &&", "false &&"]],
  ["holders are not told", SYNCS_FAIL, /not told/, [MEMBER, "this.deliver(this.#streams.detach());", "this.#streams.detach();"]],
  ["watches are not resumed", SYNCS_FAIL, /missed or repeated/, [MEMBER, "this.#streams.resume(reads.revision())", "[]"]],
  [
    "watches resume at the present",
    SYNCS_FAIL,
    /missed or repeated/,
    [
      "protocol/resumable-watch.ts",
      "fromRevision: this.#nextRevision,",
      "fromRevision: this.#isRegistered ? undefined : this.#nextRevision,",
    ],
  ],
  [
    "a client waits for a node that is gone",
    "a member can be stopped",
    /stopped|closed/,
    [MEMBER, "await request.closeClient?.(timeoutMs);", ""],
  ],
]);

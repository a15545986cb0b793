/** @guarantee pairs */
/** The sweep over slow parts, and the mutants that it must detect. The short form has only the scenarios. */
import { test } from "node:test";
import { seeds, unlessShort } from "../support/depth.ts";
import { assertServed, describeSlowCase, listSlowCases } from "./slow-cases.ts";
import { testMutants, testScenarios } from "./scenario-tests.ts";
import { runSlowCase, SCENARIOS } from "./slow-part-scenarios.ts";

testScenarios(SCENARIOS, { slow: ["a replica whose delay comes and goes"] });

for (const slowCase of unlessShort(listSlowCases([10, 300, 1_000, 3_000, 30_000])))
  test(describeSlowCase(slowCase), async (context) => {
    for (const seed of seeds(1)) {
      const outcome = await runSlowCase(slowCase, seed);
      context.diagnostic(`slowest call: ${outcome.slowestMs} ms; none ready for ${outcome.unreadyMs} ms`);
      assertServed(outcome, slowCase);
    }
  });

const LIVENESS = "node/membership/liveness/peer-liveness.ts";

testMutants("test/simulation/slow-part-scenarios.ts", [
  [
    "a distant replica is ready",
    "a replica whose calls",
    /calls failed/,
    ["node/membership/readiness.ts", "this.#probe.isFailing", "false"],
  ],
  [
    "a pair waits for a slow follower",
    "a pair goes on",
    /calls failed|no replica was ready/,
    [LIVENESS, "STALL_TIMEOUTS = 2", "STALL_TIMEOUTS = 200"],
  ],
  [
    "a slow disk votes again at once",
    "a slow follower gets",
    /flaps|lost its vote/,
    [LIVENESS, " || this.isOnTrial(id, now)", ""],
  ],
  [
    "a slow replica keeps its read lease",
    "a slow follower that keeps reading",
    /a write to a cache takes/,
    ["node/consensus/read-leases.ts", "if (isOnProbation) return;", ""],
  ],
  ["each silence is the first", "a replica whose delay comes", /flaps/, [LIVENESS, "state.demotedAt = now;", ""]],
  [
    "an idle peer counts as fast",
    "a slow follower gets",
    /flaps/,
    ["node/membership/liveness/ack-timer.ts", "now >= this.#probeAt", "false"],
  ],
]);

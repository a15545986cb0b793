/** Tests that every replica sees an acknowledged save or logout, under random faults. mutants/read-mutants.ts has the mutants. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { SwarmProfile } from "./fault-plan.ts";
import { WEB_SESSION_PAIRS, WEB_SESSIONS } from "./profiles.ts";
import { simulate } from "./simulation.ts";
import { firstIfShort, IS_SHORT, seeds } from "../support/depth.ts";

const CLUSTERS: Readonly<Record<string, SwarmProfile>> = {
  "a pair": WEB_SESSION_PAIRS,
  "three voters": WEB_SESSIONS,
  "five voters": { ...WEB_SESSIONS, nodes: 5 },
  "voters and learners that change places": { ...WEB_SESSIONS, nodes: 4, membershipEveryMs: 500 },
  "members that are removed and rejoin": {
    ...WEB_SESSIONS,
    replacesLostDisks: true,
    removesMembers: true,
    operatorEveryMs: undefined,
  },
};

for (const [name, profile] of firstIfShort(Object.entries(CLUSTERS))) {
  /** @guarantee sessions */
  test(`no read misses an acknowledged save or logout, with ${name}`, async (context) => {
    const totals = { sessionWrites: 0, sessionReads: 0, localSessionReads: 0, copyReads: 0 };
    for (const seed of seeds(3)) {
      // Some seeds leave little time for writes.
      if (IS_SHORT && totals.sessionWrites > 50) break;
      const { faults } = await simulate({ seed, profile }).catch((error: unknown) => {
        throw new Error(`seed ${seed}: ${String(error)}`, { cause: error });
      });
      for (const count of ["sessionWrites", "sessionReads", "localSessionReads", "copyReads"] as const)
        totals[count] += faults[count]!;
    }
    context.diagnostic(JSON.stringify(totals));
    assert.ok(totals.sessionWrites > 50 && totals.localSessionReads > totals.sessionReads / 10 && totals.copyReads > 0);
  });
}

/**
 * Tests session-based deduplication of retried calls under faults. Each acknowledged write must be
 * applied exactly once despite lost replies, failovers, crashes and snapshots.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { CROWDED, DISKS, ELECTIONS, LOSSY } from "./profiles.ts";
import { simulate as simulateNodes } from "./simulation.ts";
import type { SwarmProfile } from "./fault-plan.ts";
import { buildSimulator, type Edit } from "./mutants/mutant-bundle.ts";
import { simulate, type SimulateSessions } from "./session-simulation.ts";
import { firstIfShort, slowTest, unlessShort } from "../support/depth.ts";

/** Forces many snapshots: followers miss many entries, and logs are discarded early. */
const SNAPSHOTS: SwarmProfile = {
  ...DISKS,
  minSnapshotLogBytes: 2 << 10,
  segmentBytes: 4 << 10,
  maxFaultMs: 2_000,
  faults: { crash: 2, crashLeader: 2, isolateLeader: 2, partition: 2 },
};

for (const [name, profile] of Object.entries({ elections: ELECTIONS, lossy: LOSSY, snapshots: SNAPSHOTS })) {
  test(`a counter has the right value after many retried transactions, under the profile ${name}`, async (context) => {
    for (let seed = 1; seed <= 3; seed++) {
      const { increments, retries, repeated } = await simulate({ seed, profile });
      context.diagnostic(`seed ${seed}: ${increments} increments, ${retries} retries, ${repeated} duplicate responses`);
      assert.ok(increments > 20 && retries > 10 && repeated > 0);
    }
  });
}

/** @guarantee at-most-once-writes */
test("a seed is deterministic", async () => {
  assert.deepEqual(await simulate({ seed: 3, profile: SNAPSHOTS }), await simulate({ seed: 3, profile: SNAPSHOTS }));
});

const editSessionTable = (find: string, replace: string): Edit => ({ file: "core/kv/state/session-table.ts", find, replace });

const MUTANTS: readonly { readonly name: string; readonly edits: readonly Edit[]; readonly profile: SwarmProfile }[] = [
  {
    name: "a retried command is applied again",
    edits: [editSessionTable("return outcomes[at] === 0 ? SESSION_APPLY : SESSION_DUPLICATE;", "return SESSION_APPLY;")],
    profile: ELECTIONS,
  },
  {
    name: "a snapshot omits the cached responses",
    edits: [
      {
        file: "core/kv/snapshots/session-records.ts",
        find: "if (outcomes[at] === 0) continue;",
        replace: "if (acked >= 0) continue;",
      },
      editSessionTable("for (let result = this.#oldest; result !== undefined; result = result.newer) results.push(result);", ""),
    ],
    profile: SNAPSHOTS,
  },
  {
    name: "a late duplicate of an acknowledged command is applied again",
    edits: [
      editSessionTable(
        "if (position < 1 || position > session.window) return SESSION_OUTSIDE_WINDOW;",
        "if (position > session.window) return SESSION_OUTSIDE_WINDOW;",
      ),
    ],
    profile: LOSSY,
  },
];

/**
 * The nodes' own callers write, and their writes are slow enough to be overtaken by snapshots that
 * contain their results.
 */
const OVERTAKEN: SwarmProfile = {
  ...SNAPSHOTS,
  maxFaultMs: 4_000,
  faults: { isolateLeader: 3, partition: 3 },
  workload: { ...CROWDED, clientsPerNode: 3, writeShare: 0.8, timeoutMs: 5_000 },
};

for (const seed of firstIfShort([1, 2, 4])) {
  test(`a node's writes are applied once even if overtaken by a snapshot with their results: seed ${seed}`, async () => {
    await simulateNodes({ seed, profile: OVERTAKEN });
  });
}

slowTest(
  "the simulation detects the mutant: a write overtaken by a snapshot is retried with different sequence numbers",
  async (context) => {
    const edits = [
      {
        file: "node/consensus/proposals.ts",
        find: "        batch.mayHaveApplied = true;\n",
        replace: "        batch.sequenceRange = undefined;\n",
      },
    ];
    const { simulate: simulateMutant, close } = await buildSimulator(edits);
    try {
      for (let seed = 1; seed <= 10; seed++) {
        try {
          await simulateMutant({ seed, profile: OVERTAKEN });
        } catch (error) {
          context.diagnostic(`seed ${seed}: ${String(error).split("\n", 1)[0]}`);
          return;
        }
      }
      assert.fail("not detected in 10 seeds");
    } finally {
      await close();
    }
  },
);

for (const { name, edits, profile } of unlessShort(MUTANTS)) {
  test(`the session simulation detects the mutant: ${name}`, async (context) => {
    const { simulate: simulateMutant, close } = await buildSimulator<SimulateSessions>(
      edits,
      "test/simulation/session-simulation.ts",
    );
    try {
      for (let seed = 1; seed <= 10; seed++) {
        try {
          await simulateMutant({ seed, profile });
        } catch (error) {
          context.diagnostic(`seed ${seed}: ${String(error).split("\n", 1)[0]}`);
          return;
        }
      }
      assert.fail("not detected in 10 seeds");
    } finally {
      await close();
    }
  });
}

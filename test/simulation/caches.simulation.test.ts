/** Tests that no replica reads a stale value from a cache, and that backups stay valid without it, under random faults. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { IS_SHORT, seeds, unlessShort } from "../support/depth.ts";
import type { SwarmProfile } from "./fault-plan.ts";
import { FORGETS_FORMER_OWNER, OUTLIVES_LEASE, SKIPS_INVALIDATION } from "./mutants/client-lease-mutants.ts";
import { buildSimulator, type Edit } from "./mutants/mutant-bundle.ts";
import { BACKED_UP_CACHES, CACHES } from "./profiles.ts";
import { simulate } from "./simulation.ts";

/** To its clients, a sole member that is killed and starts again at once is a directory that changes its owner. */
const TAKEOVERS: SwarmProfile = {
  ...CACHES,
  nodes: 1,
  faultEveryMs: 1_000,
  maxFaultMs: 60,
  operatorEveryMs: undefined,
  faults: { kill: 2, close: 1 },
};

const CLUSTERS: readonly (readonly [string, SwarmProfile])[] = [
  ["three voters", CACHES],
  ["takeovers", TAKEOVERS],
  ["a continuous backup", BACKED_UP_CACHES],
  ...unlessShort([["a pair", { ...CACHES, nodes: 2, faultEveryMs: 1_500 }] as const]),
];

for (const [name, profile] of CLUSTERS) {
  /** @guarantee caches */
  test(`no read of a cache misses an acknowledged write, with ${name}`, async (context) => {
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

const MUTANTS: readonly (readonly [string, SwarmProfile, RegExp, ...Edit[]])[] = [
  ["a client that skips an invalidation", CACHES, /c\d+ read version/, ...SKIPS_INVALIDATION],
  ["a client that outlives its lease", CACHES, /c\d+ read version/, ...OUTLIVES_LEASE],
  ["an owner that forgets the leases of the former one", TAKEOVERS, /c\d+ read version/, ...FORGETS_FORMER_OWNER],
  [
    "a write that does not wait for read leases",
    CACHES,
    /read version/,
    { file: "features/cache/commands/cache-command.ts", find: "  isLeased: true,\n", replace: "" },
  ],
  [
    "a snapshot that lacks the cache",
    CACHES,
    /read version|hash|differ/,
    { file: "core/kv/snapshots/snapshot-serializer.ts", find: "of recordsOf(evictable)", replace: "of []" },
  ],
  [
    "a base that keeps the results of the cache's commands",
    BACKED_UP_CACHES,
    /hash/,
    { file: "core/kv/snapshots/backup-view.ts", find: "isEvictableOp(op) ?", replace: "false ?" },
  ],
];

for (const [name, profile, symptom, ...edits] of unlessShort(MUTANTS)) {
  /** @guarantee caches */
  test(`that simulation detects ${name}`, async (context) => {
    const mutant = await buildSimulator(edits);
    context.after(() => mutant.close());
    await assert.rejects(async () => {
      for (let seed = 1; seed <= 20; seed++) await mutant.simulate({ seed, profile });
    }, symptom);
  });
}

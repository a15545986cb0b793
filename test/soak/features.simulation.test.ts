/**
 * Runs every feature on five replicas under faults, for six minutes of virtual time by default.
 * `--depth 240` simulates a full day.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { buildSimulator, type Edit } from "../simulation/mutants/mutant-bundle.ts";
import type { SoakGuarantee } from "../../src/features/test/soak-checker.ts";
import { SOAK_FAULTS, simulate } from "../../src/features/test/soak-simulation.ts";
import { firstSeed, scaled, unlessShort } from "../support/depth.ts";

const hours = scaled(6) / 60;
const seed = firstSeed(2);

/**
 * @guarantee tasks
 *
 * A task runs on one replica, a scheduled run starts at most once, and a registered key is restored.
 *
 * - A closing task is handed off only after its function has settled. Errors from the function are never
 *   swallowed.
 * - All background work (docs/lifecycle.md#background-work) closes, reports errors, survives the deletion of its
 *   keys and is replaced by a hot reload in the same way.
 * - Each occurrence is either started once or reported as skipped, regardless of clock behavior.
 * - An occurrence that fell due while the cluster was sealed follows `ifMissed`, unless the discovery database
 *   has failed over since.
 *
 * Exceptions:
 *
 * - If a replica loses its lock, the task fails over even though its function may still be running.
 *
 * `whileLeader()` starts within a second of a kill, waits for a live predecessor for five seconds, and fences
 * the old run.
 */
test("five replicas uphold the guarantees of locks, schedules, presence and views under faults", async (context) => {
  const { violations, counts } = await simulate({ seed, hours });
  context.diagnostic(`seed ${seed}, ${hours} hours: ${JSON.stringify(counts)}`);
  assert.deepEqual(violations.slice(0, 5), []);
  for (const counter of [
    ...SOAK_FAULTS,
    "occurrences started",
    "jobs completed",
    "burst jobs completed",
    "calm bursts",
    "group progress effects",
    "debounce effects",
    "jobs canceled",
    "checkpoints resumed",
    "stored occurrences",
    "responses dropped",
    "view revisions compared",
    "items started",
    "locks held together",
    "permits held together",
  ])
    assert.ok(counter in counts, counter);
});

const MUTANTS: readonly (Edit & { readonly name: string; readonly violates: SoakGuarantee })[] = [
  {
    /** @guarantee tasks */
    name: "a signal aborts too late",
    violates: "signal",
    file: "protocol/leases/lease-deadline.ts",
    find: "sentAt.now + ttlMs - leaseMarginMs(ttlMs)",
    replace: "sentAt.now + 2 * ttlMs",
  },
  {
    /** @guarantee tasks */
    name: "a token repeats",
    violates: "token",
    file: "features/locks/client/held-lock.ts",
    find: "this.token = candidate.token;",
    replace: "this.token = candidate.token - (candidate.token % 8);",
  },
  {
    /** @guarantee tasks */
    name: "an occurrence is claimed twice",
    violates: "duplicate occurrence",
    file: "features/tasks/client/schedule-record.ts",
    find: "return record;",
    replace: "return { claimed: claimed - 1, confirmed: confirmed - 1 };",
  },
  {
    /** @guarantee tasks */
    name: "a missed occurrence is not reported",
    violates: "unreported occurrence",
    file: "features/tasks/client/schedule-runner.ts",
    find: 'this.#skipAll({ after: claimed, until: last - 1 }, "missed");',
    replace: "",
  },
  {
    /** @guarantee tasks */
    name: "a presence keeps its lost lease",
    violates: "presence",
    file: "features/tasks/client/presence.ts",
    find: "this.#lease = await this.scope.client.lease(toFeatureLease(this.scope.host, { ...this.#leaseOptions, signal }));",
    replace: "",
  },
];

/** Some mutants show only if a fault hits a short window, which not every seed does. */
const MUTANT_SEEDS_MAX = 4;

for (const { name, violates, ...edit } of unlessShort(MUTANTS)) {
  test(`the soak simulation detects that ${name}`, async (context) => {
    const built = await buildSimulator<typeof simulate>([edit], "src/features/test/soak-simulation.ts");
    context.after(() => built.close());
    for (let next = seed; next < seed + MUTANT_SEEDS_MAX; next++) {
      const { violations } = await built.simulate({ seed: next, hours: 2, stopOn: violates });
      if (violations.some(({ guarantee }) => guarantee === violates)) return context.diagnostic(`detected by seed ${next}`);
    }
    assert.fail(`not detected within ${MUTANT_SEEDS_MAX} seeds`);
  });
}

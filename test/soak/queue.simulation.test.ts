/** The mutants for the queue's part of the simulated day, which recipes.simulation.test.ts runs. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { buildSimulator, type Edit } from "../simulation/mutants/mutant-bundle.ts";
import type { SoakGuarantee } from "../../src/recipes/test/soak-checker.ts";
import type { simulate } from "../../src/recipes/test/soak-simulation.ts";

const MUTANTS: readonly { readonly name: string; readonly violates: SoakGuarantee; readonly edits: readonly Edit[] }[] = [
  {
    name: "a dead worker's job is dropped",
    violates: "job lost",
    edits: [
      {
        file: "recipes/queues/claimed-job.ts",
        find: 'this.#finish("failed", state) : this.#requeue(state, undefined);',
        replace: 'this.#finish("failed", state) : [{ delete: this.#pointer }];',
      },
    ],
  },
  {
    name: "a worker that lost its lease does not abort its jobs",
    violates: "job owner",
    edits: [
      {
        file: "recipes/queues/worker-session.ts",
        find: "this.lost.onCancel(() => {",
        replace: "new Cancellation().onCancel(() => {",
      },
    ],
  },
  {
    name: "a former owner completes a job",
    violates: "job completed twice",
    edits: [
      { file: "recipes/queues/attempt.ts", find: "if (reason !== undefined) return;", replace: "" },
      { file: "recipes/queues/claimed-job.ts", find: "modRevision: this.token };", replace: "modRevision: { not: -1 } };" },
    ],
  },
  {
    name: "the global concurrency limit is off by one",
    violates: "job concurrency",
    edits: [
      { file: "recipes/queues/claim-share.ts", find: "- view.active.size));", replace: "+ 1 - view.active.size));" },
      { file: "recipes/queues/dispatcher.ts", find: "globalConcurrency - count + 1", replace: "globalConcurrency - count + 2" },
    ],
  },
  {
    name: "the rate limit's window is too short",
    violates: "job rate",
    edits: [
      { file: "recipes/queues/dispatcher.ts", find: "ttlMs: rateLimit.windowMs", replace: "ttlMs: rateLimit.windowMs / 2" },
    ],
  },
];

/** Some mutants show only if a fault hits a long job, which not every seed does soon. */
const SEEDS_MAX = 4;

for (const { name, violates, edits } of MUTANTS) {
  test(`the soak simulation detects that ${name}`, async (context) => {
    const built = await buildSimulator<typeof simulate>(edits, "src/recipes/test/soak-simulation.ts");
    context.after(() => built.close());
    for (let seed = 1; seed <= SEEDS_MAX; seed++) {
      const { violations } = await built.simulate({ seed, hours: 1, stopOn: violates });
      if (violations.some(({ guarantee }) => guarantee === violates)) return context.diagnostic(`detected by seed ${seed}`);
    }
    assert.fail(`not detected within ${SEEDS_MAX} seeds`);
  });
}

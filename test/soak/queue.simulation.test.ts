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
        file: "core/kv/queues/queue-upkeep.ts",
        find: "store.requeue(queue, ref, job, 0);",
        replace: "store.deleteJob(queue, ref);",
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
    name: "a settlement is accepted without its claim",
    violates: "burst once",
    edits: [
      {
        file: "core/kv/queues/queue-machine.ts",
        find: "rank === worker.id && tiebreak === token ? ref : 0;",
        replace: "rank === worker.id && tiebreak === token ? ref : ref;",
      },
    ],
  },
  {
    name: "a worker does not fence an exchange in doubt",
    violates: "burst finished",
    edits: [
      {
        file: "recipes/queues/dispatcher.ts",
        find: "this.#isInDoubt ||= maxJobs > 0 &&",
        replace: "this.#isInDoubt ||= false &&",
      },
    ],
  },
  {
    name: "the newest job of a priority is claimed first",
    violates: "burst order",
    edits: [
      {
        file: "core/kv/queues/queue-store.ts",
        find: "job.tiebreak = job.order;",
        replace: "job.tiebreak = job.order;\njob.rank -= job.order / 1e9;",
      },
    ],
  },
  {
    name: "a new job wakes no worker",
    violates: "burst wakeup",
    edits: [
      {
        file: "core/kv/queues/queue-machine.ts",
        find: "!isReconfigured) store.listener?.onQueueChanged(queue.prefix, undefined);",
        replace: "!isReconfigured) return succeeded;",
      },
    ],
  },
  {
    name: "the global concurrency limit is off by one",
    violates: "job concurrency",
    edits: [
      {
        file: "core/kv/queues/queue-machine.ts",
        find: "globalConcurrency - store.count",
        replace: "globalConcurrency + 1 - store.count",
      },
    ],
  },
  {
    name: "the rate limit's window is too short",
    violates: "job rate",
    edits: [
      {
        file: "core/kv/queues/claim-log.ts",
        find: "leaseDeadline(store.windowMs, rateWindowMs)",
        replace: "leaseDeadline(store.windowMs, rateWindowMs / 2)",
      },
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

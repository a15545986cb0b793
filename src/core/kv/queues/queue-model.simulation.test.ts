/** Long runs against the reference model, and the mutants that they must detect. D_ENGINE_QUEUE_SEEDS sets their number. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { buildSimulator, type Edit } from "../../../../test/simulation/mutants/mutant-bundle.ts";
import { simulate } from "./test/queue-simulation.ts";

const SEEDS = Number(process.env["D_ENGINE_QUEUE_SEEDS"] ?? 40);
const STEPS = 800;
const MUTANT_SEEDS_MAX = 40;

test("queues agree with the reference model in long runs, which reach every outcome", () => {
  const outcomes = new Set<string>();
  for (let seed = 1; seed <= SEEDS; seed++) {
    try {
      for (const outcome of simulate({ seed, steps: STEPS, isTight: seed % 2 === 0 }).keys()) outcomes.add(outcome);
    } catch (error) {
      throw new Error(`seed ${seed} failed`, { cause: error });
    }
  }
  const settled = ["completed", "retried", "failed", "released", "lost", "claimed ready", "claimed suspect", "removed"];
  const rejected = ["maxBacklog", "queueShare", "storeCrowded", "keysLimit", "bytesLimit", "claimLost", "jobActive"];
  for (const outcome of [...settled, ...rejected]) assert.ok(outcomes.has(outcome), outcome);
});

const MUTANTS: readonly { readonly name: string; readonly edits: readonly Edit[] }[] = [
  {
    name: "a retried job loses its position",
    edits: [{ file: "core/kv/queues/queue-store.ts", find: "job.tiebreak = job.order;", replace: "job.tiebreak = sequence;" }],
  },
  {
    name: "a settlement's token is not checked",
    edits: [{ file: "core/kv/queues/queue-machine.ts", find: " && tiebreak === token ? ref", replace: " ? ref" }],
  },
  {
    name: "an overtaken exchange claims jobs",
    edits: [{ file: "core/kv/queues/queue-machine.ts", find: "exchange.serial > worker.serial && ", replace: "" }],
  },
  {
    name: "a registration requeues a job that its worker has accepted",
    edits: [{ file: "core/kv/queues/queue-machine.ts", find: "lastToken + 1", replace: "lastToken" }],
  },
  {
    name: "a closing worker's jobs count a stall",
    edits: [{ file: "core/kv/queues/queue-upkeep.ts", find: "if (!worker.isClosing) {", replace: "if (true) {" }],
  },
  {
    name: "the global concurrency limit is off by one",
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
    edits: [
      {
        file: "core/kv/queues/claim-log.ts",
        find: "(store.windowMs, rateWindowMs)",
        replace: "(store.windowMs, rateWindowMs >> 1)",
      },
    ],
  },
  {
    name: "the end of a rate window wakes no worker",
    edits: [
      {
        file: "core/kv/queues/claim-log.ts",
        find: "if (queue !== undefined) store.listener",
        replace: "if (false) store.listener",
      },
    ],
  },
  {
    name: "a delayed job sets no timer",
    edits: [{ file: "core/kv/queues/queue-machine.ts", find: "else if (delayMs > 0) upkeep", replace: "else if (false) upkeep" }],
  },
  {
    name: "a removed job leaves its payload behind",
    edits: [
      {
        file: "core/kv/queues/queue-store.ts",
        find: "extraBytes > 0) this.deletePayload",
        replace: "extraBytes < 0) this.deletePayload",
      },
    ],
  },
  {
    name: "a usage counter misses removed records",
    edits: [
      {
        file: "core/kv/unversioned/unversioned-store.ts",
        find: "if (this.#usage.isActive)",
        replace: "if (this.#usage.isActive && sign > 0)",
      },
    ],
  },
];

for (const { name, edits } of MUTANTS) {
  test(`the reference model detects that ${name}`, async (context) => {
    const built = await buildSimulator<typeof simulate>(edits, "src/core/kv/queues/test/queue-simulation.ts");
    context.after(() => built.close());
    assert.throws(() => {
      for (let seed = 1; seed <= MUTANT_SEEDS_MAX; seed++) built.simulate({ seed, steps: STEPS, isTight: seed % 2 === 0 });
    }, assert.AssertionError);
  });
}

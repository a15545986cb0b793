/** Runs the same generated programs with the published BullMQ on Redis and on d-engine. */
import assert from "node:assert/strict";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { createRedisBackend, type IQueueBackend } from "bullmq";
import { createBackendFactory } from "d-engine/bullmq";
import { startRedis } from "../../bench/harness/redis.ts";
import { seeds, unlessShort } from "../support/depth.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { findDifference, type Comparison } from "./comparison.ts";
import { Program } from "./program.ts";
import { ROLES } from "./roles.ts";
import { REGRESSIONS } from "./regressions.ts";

const skip = process.env["REDIS_SERVER"] === undefined && "run scripts/install-peers.sh redis";
/** A fixed time makes the IDs of scheduled jobs repeatable. */
const START = Date.UTC(2030, 0, 1);

type Mutation = (backend: IQueueBackend) => void;

async function openComparison(context: TestContext, mutate: Mutation = () => {}, open = ROLES["an owner"]!): Promise<Comparison> {
  const server = await startRedis(temporaryDirectory() + path.sep, "none");
  const engine = await open(context, () => {});
  context.after(async () => {
    context.mock.timers.reset();
    await server.close();
  });
  context.mock.timers.enable({ apis: ["Date"], now: START });
  const factory = createBackendFactory(engine);
  return {
    redis: { connection: { host: "127.0.0.1", port: server.port }, factory: createRedisBackend },
    ours: {
      connection: {},
      factory: (...args) => {
        const backend = factory(...args);
        mutate(backend);
        return backend;
      },
    },
    advance: (ms) => context.mock.timers.tick(ms),
  };
}

for (const [role, open] of Object.entries(ROLES))
  test(`generated programs have the same results, states and events as on Redis, on ${role}`, { skip }, async (context) => {
    const comparison = await openComparison(context, undefined, open);
    for (const seed of seeds(role === "an owner" ? 8 : 1)) {
      const difference = await findDifference(comparison, (queues) => new Program(seed, queues));
      if (difference !== undefined) assert.fail(`seed ${seed}:\n${difference}`);
    }
  });

test("the programs that once differed from Redis no longer do", { skip }, async (context) => {
  const comparison = await openComparison(context);
  const differences: string[] = [];
  for (const [behavior, createSteps] of Object.entries(REGRESSIONS)) {
    const difference = await findDifference(comparison, (queues) => {
      const steps = createSteps(...queues);
      return { nextPauseMs: () => 10, nextStep: () => steps.shift() };
    });
    if (difference !== undefined) differences.push(`${behavior}:\n${difference}`);
  }
  assert.equal(differences.join("\n"), "");
});

const MUTANTS: readonly (readonly [behavior: string, mutate: Mutation, difference: RegExp])[] = [
  [
    "delays an active job a millisecond too long",
    (backend) => {
      const moveToDelayed = backend.moveToDelayed.bind(backend);
      backend.moveToDelayed = (id, timestamp, delay, ...rest) => moveToDelayed(id, timestamp, delay + 1, ...rest);
    },
    /^\/queues\/\w+\/events: .*"delayed"/m,
  ],
  ...unlessShort<(typeof MUTANTS)[number]>([
    [
      "ignores lifo in a retry",
      (backend) => {
        const retryJob = backend.retryJob.bind(backend);
        backend.retryJob = (id, _lifo, ...rest) => retryJob(id, false, ...rest);
      },
      /^\/queues\/\w+\/jobs\/waiting: /m,
    ],
    [
      "hides the results of children",
      (backend) => {
        backend.getProcessedChildrenValues = async () => ({});
      },
      /^\/outcome\/result\/values\//m,
    ],
  ]),
];

for (const [behavior, mutate, expected] of unlessShort(MUTANTS)) {
  test(`a backend that ${behavior} is detected`, { skip }, async (context) => {
    const comparison = await openComparison(context, mutate);
    let difference: string | undefined;
    for (let seed = 1; seed <= 30 && difference === undefined; seed++)
      difference = await findDifference(comparison, (queues) => new Program(seed, queues));
    assert.match(difference ?? "no difference", expected);
  });
}

/** Imports what BullMQ 5 and 6 have written to a real Redis, and compares what BullMQ then sees on both sides. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { createRequire } from "node:module";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { promisify } from "node:util";
import * as bullmq6 from "bullmq";
import { Engine, type EngineOptions } from "d-engine";
import { createBackendFactory, importFromRedis, type RedisImportOptions } from "d-engine/bullmq";
import { Cluster, Redis } from "ioredis";
import { startRedis } from "../../bench/harness/redis.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { extractBlocks, needsRedis, runBlocks } from "../docs/documents.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { waitUntil } from "./applications.ts";

const LIBRARIES = process.env["BULLMQ5_LIBRARIES"];
const skip = !(process.env["REDIS_SERVER"] && LIBRARIES) && "run scripts/install-peers.sh redis bullmq-5";
const HOUR_MS = 3_600_000;
const STATES = ["waiting", "prioritized", "delayed", "waiting-children", "failed"] as const;
const loadBullmq5 = (): typeof bullmq6 => createRequire(`${LIBRARIES}/`)("bullmq") as typeof bullmq6;

async function setUp(context: TestContext, engineOptions: Partial<EngineOptions> = {}) {
  const closers: (() => unknown)[] = [];
  const own = <T extends { close(): unknown }>(made: T): T => (closers.unshift(() => made.close()), made);
  context.after(async () => {
    for (const close of closers) await close();
  });
  const server = own(await startRedis(temporaryDirectory() + path.sep, "none"));
  const redis = new Redis(server.port).on("error", () => {});
  closers.unshift(() => redis.disconnect());
  const warnings: string[] = [];
  const engine = own(
    await Engine.open({ dataDir: "memory:", log: ({ message }) => void warnings.push(message), ...engineOptions }),
  );
  const options = { connection: { port: server.port } };
  const factory = createBackendFactory(engine);
  return {
    server,
    redis,
    engine,
    warnings,
    options,
    own,
    oldQueue: (name: string, bullmq = bullmq6) => own(new bullmq.Queue(name, options)),
    newQueue: (name: string) => own(new bullmq6.Queue(name, options, factory)) as unknown as bullmq6.Queue,
    newWorker: (name: string, processor: bullmq6.Processor) =>
      own(new bullmq6.Worker(name, processor, { ...options, concurrency: 20, removeOnComplete: { count: 0 } }, factory)),
    run: (more: Partial<RedisImportOptions> = {}) => importFromRedis(engine, { ...options, ...more }),
  };
}

type Setting = Awaited<ReturnType<typeof setUp>>;

/** Leaves jobs in every state, with every kind of past. */
async function fillRedis({ oldQueue, options, own, redis }: Setting, bullmq: typeof bullmq6): Promise<void> {
  const [mail, reports] = [oldQueue("mail", bullmq), oldQueue("reports", bullmq)];
  const worker = new bullmq.Worker("mail", null, options);
  const next = (): Promise<bullmq6.Job> => worker.getNextJob("token", { block: false });
  const fail = async (message: string): Promise<unknown> => (await next()).moveToFailed(new Error(message), "token");
  const flows = own(new bullmq.FlowProducer(options));
  const addFlow = (name: string, ...children: bullmq6.JobsOptions[]): Promise<unknown> =>
    flows.add({ name, queueName: "reports", children: children.map((opts) => ({ name: "child", queueName: "mail", opts })) });
  await mail.add("failed", { n: 1 });
  await fail("no such user");
  const retried = await mail.add("backing off", {}, { attempts: 3, backoff: HOUR_MS });
  await Promise.all([retried.log("first"), retried.log("second"), retried.updateProgress({ step: 2 })]);
  await fail("try again");
  await reports.add("first", {});
  await addFlow("released", { removeOnComplete: true });
  await (await next()).moveToCompleted("only", "token", false);
  await addFlow("doomed", { failParentOnFailure: true });
  await fail("fatal");
  await addFlow("half done", {}, { ignoreDependencyOnFailure: true }, {});
  await (await next()).moveToCompleted("early", "token", false);
  await fail("tolerated");
  await worker.close();
  for (const opts of [
    { jobId: "custom" },
    { lifo: true },
    { priority: 2 },
    { deduplication: { id: "once" } },
    { delay: 800 * HOUR_MS },
  ])
    await mail.add("plain", { text: "x".repeat(2_000) }, opts);
  await (await mail.add("urgent now", {}, { priority: 9 })).changePriority({ priority: 1 });
  await (await mail.add("postponed", {}, { delay: HOUR_MS })).changeDelay(5 * HOUR_MS);
  await mail.upsertJobScheduler("yearly", { pattern: "0 0 29 2 *", tz: "UTC" }, { data: { n: 2 }, opts: { keepLogs: 3 } });
  await mail.upsertJobScheduler("daily", { every: 24 * HOUR_MS, startDate: Date.now() + 3 * HOUR_MS, limit: 9 });
  await mail.setGlobalConcurrency(7);
  await reports.pause();
  await waitUntil("the worker has left", async () => !String(await redis.client("LIST")).includes("name=bull:"));
}

async function describeQueue(queue: bullmq6.Queue): Promise<unknown> {
  const describeJob = async (job: bullmq6.Job): Promise<unknown> => {
    const { debounceId: _, opts, ...fields } = job.toJSON() as Record<string, unknown>;
    const options = { ...(opts as object), repeatJobKey: undefined };
    return [fields, options, await queue.getJobLogs(job.id!), await job.getDependencies()];
  };
  const jobs = await Promise.all(
    STATES.map(async (state) => Promise.all((await queue.getJobs(state, 0, -1, true)).map(describeJob))),
  );
  const dueCounts = await Promise.all(
    [0.9, 1.1, 4.9, 5.1, 799, 801].map((hours) => queue.getDelayedCount(Date.now() + Math.round(hours * HOUR_MS))),
  );
  return JSON.parse(JSON.stringify([jobs, dueCounts, await queue.getJobSchedulers(), await queue.getGlobalConcurrency()]));
}

for (const [version, load] of Object.entries({ 5: loadBullmq5, 6: () => bullmq6 })) {
  test(`the queues of BullMQ ${version} look the same after the import, and continue`, { skip }, async (context) => {
    const setting = await setUp(context);
    const { engine, redis, oldQueue, newQueue, newWorker, run } = setting;
    await fillRedis(setting, load());
    const countWrites = async (): Promise<string> => /rdb_changes_since_last_save:\d+/.exec(await redis.info())![0];
    const writes = await countWrites();
    const plan = await run({ dryRun: true });
    assert.deepEqual(
      [(await engine.queue("mail").getCounts()).waiting, await engine.count({ prefix: "__d-engine/bullmq" })],
      [0, 0],
    );
    assert.deepEqual(await run(), plan);
    assert.deepEqual(plan.queues["mail"], {
      waiting: 4,
      prioritized: 2,
      delayed: 5,
      waitingChildren: 0,
      failed: 3,
      schedulers: 2,
      duplicates: 0,
    });
    assert.equal(await countWrites(), writes);

    const [mail, reports] = [newQueue("mail"), newQueue("reports")];
    assert.deepEqual([await mail.isPaused(), await reports.isPaused()], [false, true]);
    await Promise.all([reports.resume(), oldQueue("reports", load()).resume()]);
    for (const queue of [mail, reports]) assert.deepEqual(await describeQueue(queue), await describeQueue(oldQueue(queue.name)));

    const { next } = (await mail.getJobScheduler("daily"))!;
    assert.equal((await mail.upsertJobScheduler("daily", { every: 24 * HOUR_MS })).id, `repeat:daily:${next}`);
    assert.ok(Number((await mail.add("again", {}, { deduplication: { id: "once" } })).id) < 100);
    const values = new Map<string, unknown[]>();
    newWorker("reports", async (job) => void values.set(job.name, Object.values(await job.getChildrenValues()).sort()));
    newWorker("mail", async () => "late");
    await waitUntil("the flows have ended", async () => values.size === 3 && (await reports.getFailedCount()) === 1);
    assert.deepEqual(Object.fromEntries(values), { first: [], released: ["only"], "half done": ["early", "late"] });
  });
}

test("the guide's example runs, and lets its process exit", { skip }, async (context) => {
  const { server, oldQueue } = await setUp(context);
  await oldQueue("mail").add("job", {});
  const blocks = extractBlocks("docs/bullmq.md").filter(needsRedis);
  assert.notDeepEqual(blocks, []);
  await runBlocks(context, blocks, { REDIS_URL: `redis://127.0.0.1:${server.port}` });
});

test("a repeatable job of BullMQ 5 becomes a scheduler, with its data", { skip }, async (context) => {
  const { oldQueue, newWorker, run, warnings } = await setUp(context);
  await oldQueue("q", loadBullmq5()).add("tick", { n: 1 }, { repeat: { every: 100 } } as bullmq6.JobsOptions);
  await run();
  const seen: unknown[] = [];
  newWorker("q", async ({ data }) => seen.push(data));
  await waitUntil("it has repeated", () => seen.length > 2);
  assert.deepEqual(seen[2], { n: 1 });
  assert.match(warnings.join(), /repeatable job tick/);
});

test("a late job of a queue that Redis did not have at first arrives once, under a new ID", { skip }, async (context) => {
  const { oldQueue, newQueue, run, warnings } = await setUp(context);
  await run();
  const [old, queue] = [oldQueue("lazy"), newQueue("lazy")];
  await queue.add("new", {}, { timestamp: 1 });
  for (const name of ["late", "later"]) {
    await old.add(name, {});
    assert.equal((await run()).jobs, 1);
  }
  assert.deepEqual(
    (await queue.getJobs(undefined, 0, -1, true)).map(({ id, name }) => `${id} ${name}`),
    ["1 new", "redis-1 late", "2 later"],
  );
  assert.match(warnings.join(), /under IDs that start with redis-/);
});

test("a later start imports only what has been added since, and does without Redis", { skip }, async (context) => {
  const { server, redis, oldQueue, newQueue, run, warnings } = await setUp(context);
  const [old, queue] = [oldQueue("q"), newQueue("q")];
  await old.add("first", {});
  await old.add("theirs", {}, { jobId: "custom" });
  await old.upsertJobScheduler("removed", { pattern: "0 0 29 2 *" });
  await old.pause();
  await queue.add("ours", {}, { jobId: "custom" });
  assert.equal((await run({ connection: redis })).queues["q"]!.duplicates, 1);
  assert.deepEqual(await run({ connection: redis }), { jobs: 0, queues: {}, problems: [] });
  await Promise.all([queue.remove("1"), queue.removeJobScheduler("removed"), queue.resume(), queue.add("new", {})]);
  await old.add("late", {});
  assert.equal((await run()).jobs, 1);
  assert.deepEqual(
    (await queue.getJobs(undefined, 0, -1, true)).map(({ name }) => name),
    ["ours", "new", "late"],
  );
  assert.equal(await queue.isPaused(), false);
  await run({ prefix: "other" });
  await old.close();
  await server.close();
  assert.equal((await run({ timeoutMs: 200 })).jobs, 0);
  await assert.rejects(run({ timeoutMs: 200, prefix: "never imported" }), { code: "UNAVAILABLE" });
  assert.match(warnings.join(), /keeps its own.*no queue with the prefix other.*earlier import has completed/);
});

test("a child whose parent's queue has been obliterated is imported, and runs", { skip }, async (context) => {
  const { oldQueue, newWorker, options, own, run } = await setUp(context);
  const children = [{ name: "child", queueName: "q" }];
  await own(new bullmq6.FlowProducer(options)).add({ name: "parent", queueName: "gone", children });
  await oldQueue("gone").obliterate();
  assert.equal((await run()).jobs, 1);
  await once(
    newWorker("q", async () => {}),
    "completed",
  );
});

const addMany = (queue: bullmq6.Queue, count: number, bytes: number): Promise<unknown> =>
  queue.addBulk(Array.from({ length: count }, () => ({ name: "job", data: "x".repeat(bytes) })));

test("a job and a scheduler are imported even if they exceed one request", { skip }, async (context) => {
  const { oldQueue, run } = await setUp(context);
  const [old, data] = [oldQueue("q"), "x".repeat(1_040_000)];
  await old.upsertJobScheduler("s", { every: HOUR_MS }, { data });
  const job = await old.add("job", data, { jobId: data.slice(0, 250_000) });
  await job.updateProgress(data.slice(0, 60_000));
  for (let row = 0; row < 16; row++) await job.log(data.slice(0, 16_000));
  assert.equal((await run()).jobs, 2);
});

const OBSTACLES: Readonly<Record<string, (setting: Setting) => Promise<unknown>>> = {
  "still has a worker": ({ own, options }) => own(new bullmq6.Worker("q", null, options)).waitUntilReady(),
  "still locked": async ({ options, oldQueue }) => {
    const worker = new bullmq6.Worker("q", null, options);
    await worker.getNextJob("token");
    await worker.close();
    const queue = oldQueue("q");
    await waitUntil("the worker has left", async () => (await queue.getWorkersCount()) === 0);
  },
  "queue q needs": ({ oldQueue }) => addMany(oldQueue("q"), 50, 100_000),
  "failed jobs need": async ({ oldQueue, options }) => {
    const queue = oldQueue("q");
    await addMany(queue, 42, 100_000);
    const worker = new bullmq6.Worker("q", () => Promise.reject(new Error("no")), options);
    await waitUntil("all have failed", async () => (await queue.getFailedCount()) === 43);
    await worker.close();
    // Each kind would fit by itself.
    await addMany(queue, 25, 100_000);
  },
  "BullMQ 6 cannot continue": ({ oldQueue }) =>
    oldQueue("q", loadBullmq5()).add("digest", {}, { repeat: { every: HOUR_MS, key: "user:42:digest" } } as bullmq6.JobsOptions),
  "cannot be stored": ({ oldQueue }) => addMany(oldQueue("q"), 1, 20 << 20),
  "another job has that ID": ({ newQueue }) => newQueue("q").add("early", {}, { timestamp: 1 }),
  "flow continues in bull:other": ({ own, options }) =>
    own(new bullmq6.FlowProducer(options)).add({
      name: "parent",
      queueName: "q",
      children: [{ name: "child", queueName: "other" }],
    }),
};

for (const [problem, cause] of Object.entries(OBSTACLES)) {
  test(`the import writes nothing, and reports "${problem}"`, { skip }, async (context) => {
    const setting = await setUp(context, { limits: { maxDataBytes: 8 << 20 } });
    const queues = ["first", "q"];
    for (const name of queues) await setting.oldQueue(name).add("job", {});
    await cause(setting);
    assert.match((await setting.run({ queues, dryRun: true })).problems.join(), new RegExp(problem));
    await assert.rejects(setting.run({ queues }), { code: "REJECTED", message: new RegExp(problem) });
    assert.equal((await setting.engine.queue("first").getCounts()).waiting, 0);
  });

  if (problem !== "another job has that ID")
    test(`an application that has moved starts despite "${problem}"`, { skip }, async (context) => {
      const setting = await setUp(context, { limits: { maxDataBytes: 8 << 20 } });
      const queues = ["first", "q"];
      await setting.run({ queues });
      for (const name of queues) await setting.oldQueue(name).add("job", {});
      await cause(setting);
      for (let start = 0; start < 2; start++) assert.match((await setting.run({ queues })).problems.join(), new RegExp(problem));
      assert.match(setting.warnings.join(), new RegExp(problem));
      const isBlocked = /still|need/.test(problem);
      assert.equal((await setting.engine.queue("first").getCounts()).waiting, isBlocked ? 0 : 1);
    });
}

test("a debounce window keeps its remaining time", { skip }, async (context) => {
  const { redis, oldQueue, newQueue, run } = await setUp(context);
  const options = { delay: HOUR_MS, deduplication: { id: "document", ttl: HOUR_MS, extend: true } };
  await oldQueue("q").add("edit", {}, options);
  await redis.pexpire("bull:q:de:document", 3_000);
  await run();
  const queue = newQueue("q");
  assert.equal(await queue.getDeduplicationJobId("document"), "1");
  await waitUntil("the window has ended", async () => (await queue.getDeduplicationJobId("document")) === null);
});

test("a scheduler of BullMQ 5.34 whose ID has colons continues", { skip }, async (context) => {
  const { oldQueue, newWorker, run } = await setUp(context);
  const earlier = createRequire(`${LIBRARIES}/`)("bullmq-5.34") as typeof bullmq6;
  await oldQueue("q", earlier).upsertJobScheduler("tenant:7:digest", { every: 200 }, { data: { tenant: 7 } });
  assert.equal((await run()).queues["q"]!.schedulers, 1);
  const runs: unknown[] = [];
  newWorker("q", async ({ data }) => void runs.push(data));
  await waitUntil("it has run three times", () => runs.length >= 3);
  assert.deepEqual(runs[2], { tenant: 7 });
});

test("the queues of a Redis Cluster are found", { skip }, async (context) => {
  const { engine, own } = await setUp(context);
  const [busPort] = await freePorts(1);
  const settings = { "cluster-enabled": "yes", "cluster-port": String(busPort), "cluster-announce-ip": "127.0.0.1" };
  const { port } = own(await startRedis(temporaryDirectory() + path.sep, "none", {}, settings));
  const node = new Redis(port);
  own({ close: () => node.disconnect() });
  await node.call("CLUSTER", "ADDSLOTSRANGE", 0, 16_383);
  await waitUntil("the cluster is up", async () => String(await node.call("CLUSTER", "INFO")).includes("cluster_state:ok"));
  const connection = new Cluster([{ host: "127.0.0.1", port }]);
  own({ close: () => connection.disconnect() });
  await own(new bullmq6.Queue("mail", { connection, prefix: "{shop}" })).add("welcome", {});
  assert.equal((await importFromRedis(engine, { connection, prefix: "{shop}" })).jobs, 1);
});

test(
  "calls after close() reject as they do on Redis, unless the connection is the application's own",
  { skip },
  async (context) => {
    const { engine, options, redis } = await setUp(context);
    for (const connection of [options.connection, redis]) {
      const outcomes: unknown[] = [];
      for (const factory of [undefined, createBackendFactory(engine)]) {
        const queue = new bullmq6.Queue("q", { connection }, factory as undefined);
        await queue.add("job", {});
        await queue.close();
        outcomes.push(await Promise.all([queue.count(), queue.add("late", {})].map((call) => call.then(() => "ok", String))));
      }
      assert.deepEqual(outcomes[1], outcomes[0]);
    }
  },
);

test(
  "a parent that has failed is not released by a child that runs while the import is interrupted",
  { skip },
  async (context) => {
    const { own, options, oldQueue, newQueue, newWorker, run } = await setUp(context);
    const children = [0, 1].map(() => ({ name: "child", queueName: "a", opts: { failParentOnFailure: true } }));
    const { job } = await own(new bullmq6.FlowProducer(options)).add({ name: "parent", queueName: "b", children });
    for (const name of ["a", "b"]) {
      const [worker, queue] = [new bullmq6.Worker(name, null, options), oldQueue(name)];
      await (await worker.getNextJob("token")).moveToFailed(new Error("no"), "token");
      await worker.close();
      await waitUntil("the worker has left", async () => (await queue.getWorkersCount()) === 0);
    }
    await assert.rejects(run({ onProgress: ({ phase, doneJobs }) => assert.ok(phase === "checking" || doneJobs < 3) }));
    await once(
      newWorker("a", async () => {}),
      "completed",
    );
    assert.equal(await newQueue("b").getJobState(job.id!), "failed");
  },
);

test("the largest backlog that the check admits does fit", { skip }, async (context) => {
  const { oldQueue, newQueue, run } = await setUp(context, { limits: { maxDataBytes: 2 << 20 } });
  const old = oldQueue("q");
  await addMany(old, 110, 10_000);
  let jobs = 110;
  while ((await run({ dryRun: true })).problems.length > 0) await old.remove(String(jobs--));
  assert.equal((await run()).jobs, jobs);
  await assert.rejects(addMany(newQueue("q"), 5, 10_000), { code: "OVERLOADED" });
});

/** @guarantee jobs */
test("each job runs once, after killed imports and two at once, beside running workers", { skip }, async (context) => {
  const dataDir = temporaryDirectory();
  const { server, own, options, newWorker } = await setUp(context, { dataDir });
  const children = Array.from({ length: 1_000 }, (_, data) => ({ name: "child", queueName: "a", data }));
  await own(new bullmq6.FlowProducer(options)).add({ name: "parent", queueName: "b", children });
  const [runs, childCounts]: [number[], number[]] = [[], []];
  newWorker("a", async ({ data }) => runs.push(data as number));
  newWorker("b", async (job) => childCounts.push(Object.keys(await job.getChildrenValues()).length));
  const program = path.join(import.meta.dirname, "import-process.ts");
  const start = (killAfterJobs: number) =>
    promisify(execFile)(process.execPath, [program, dataDir, `${server.port}`, `${killAfterJobs}`]);
  for (const killAfterJobs of [100, 300]) await assert.rejects(start(killAfterJobs), { signal: "SIGKILL" });
  await waitUntil("some children have run", () => runs.length > 0);
  await Promise.all([start(Infinity), start(Infinity)]);
  await waitUntil("the parent has run", () => childCounts.length > 0);
  assert.deepEqual([runs.toSorted((a, b) => a - b), childCounts], [children.map(({ data }) => data), [children.length]]);
});

/** Unawaited calls, and calls beside running workers. Each returns only what does not depend on timing. */
import { once } from "node:events";
import { DelayedError, type Queue } from "bullmq";
import { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import { seeds } from "../support/depth.ts";
import { waitUntil } from "./applications.ts";
import { repeat, type Scenario } from "./scenario.ts";

const HOUR_MS = 3_600_000;
const UNFINISHED = ["waiting", "active", "delayed"] as const;

const WRITES: readonly ((queue: Queue, jobId: string, serial: number) => Promise<unknown>)[] = [
  (queue, jobId, serial) => queue.add("job", serial, { jobId }).then(({ id }) => id),
  (queue, jobId, serial) => queue.add("job", serial, { jobId, delay: serial * HOUR_MS }).then(({ id }) => id),
  (queue, jobId, serial) => queue.add("job", serial, { jobId, deduplication: { id: "key" } }).then(({ id }) => id),
  (queue, _, serial) => queue.add("job", serial).then(({ id }) => id),
  (queue, jobId) => queue.remove(jobId),
  (queue, jobId) => queue.remove(jobId, { removeChildren: false }),
  (queue, _, serial) => queue.drain(serial % 2 === 0),
  (queue) => queue.clean(-HOUR_MS, 1, "delayed"),
  (queue) => queue.promoteJobs(),
  (queue, jobId, serial) => queue.updateJobProgress(jobId, serial),
  (queue, jobId, serial) => queue.addJobLog(jobId, `row ${serial}`),
];
const READS: typeof WRITES = [
  (queue) => queue.getJobCounts(),
  (queue) => queue.getRanges(["waiting", "delayed"], 0, -1),
  (queue, jobId) => queue.getJobState(jobId),
];

function unawaited(calls: typeof WRITES, length: number): Scenario {
  return async ({ queue }) => {
    const seen = [];
    for (const seed of seeds(4)) {
      const random = new SimRandom(seed);
      const call = (at: number): Promise<unknown> =>
        random
          .pick(calls)(queue, random.pick(["x", "y"]), seed * length + at)
          .catch(String);
      seen.push(await Promise.all(repeat(length, call)));
      seen.push((await queue.getJobs()).map(({ id, data, progress }) => [id, data, progress]));
    }
    return seen;
  };
}

export const CONCURRENT_SCENARIOS: Readonly<Record<string, Scenario>> = {
  "unawaited writes": unawaited(WRITES, 40),
  "unawaited reads and writes": unawaited([...WRITES, ...READS, ...READS], 16),
  "the removals of a parent and then of its child": async (app) => {
    const children = [{ name: "child", queueName: app.name, opts: { jobId: "child", delay: HOUR_MS } }];
    await app.flows().add({ name: "parent", queueName: app.name, opts: { jobId: "parent" }, children });
    let runs = 0;
    const worker = app.worker(async () => runs++);
    await once(worker, "drained");
    await Promise.all([app.queue.remove("parent"), app.queue.remove("child", { removeChildren: false })]);
    await worker.close();
    return runs;
  },
  "a clean that competes with a worker": async (app) => {
    await app.addMany(1_500);
    await once(
      app.worker(async () => {}),
      "completed",
    );
    return (await app.queue.clean(-HOUR_MS, 200, "wait")).length;
  },
  "a bulk add, then a drain and an add, and then a close": async (app) => {
    void app.addMany(2_500);
    // On Redis, a bulk add takes a few microtasks more to reach the connection.
    await new Promise(setImmediate);
    void Promise.all([app.queue.drain(), app.queue.add("last", {})]);
    await new Promise(setImmediate);
    await app.queue.close();
    return await app.openQueue().getRanges(["waiting"], 0, -1);
  },
  "listings and counts of jobs that keep moving": async (app) => {
    await app.addMany(12);
    const [resting] = await app.addMany(1, { delay: HOUR_MS });
    app.worker(
      async (job, token) => {
        await job.moveToDelayed(Date.now() + job.data, token);
        throw new DelayedError();
      },
      { concurrency: 4 },
    );
    const seen = new Set<unknown>();
    for (let i = 0; i < 40; i++) {
      seen.add((await app.queue.getRanges([...UNFINISHED], 0, -1)).length).add(await app.queue.getJobCountByTypes(...UNFINISHED));
      seen.add((await app.queue.getDelayed()).at(-1)?.id === resting!.id);
    }
    return [...seen];
  },
  "the dependencies of a running flow": async (app) => {
    const children = repeat(100, (data) => ({
      name: "child",
      queueName: app.name,
      data,
      opts: { ignoreDependencyOnFailure: true },
    }));
    const { job } = await app.flows().add({ name: "parent", queueName: `${app.name} parents`, children });
    app.worker(({ data }) => (data % 3 === 0 ? Promise.reject(new Error("no")) : Promise.resolve(data)), { concurrency: 4 });
    const totals = new Set<number>();
    for (let isRunning = true; isRunning;) {
      const { processed, ignored, unprocessed } = await job.getDependencies();
      totals.add(Object.keys({ ...processed, ...ignored }).length + unprocessed!.length);
      isRunning = unprocessed!.length > 0;
    }
    return [...totals];
  },
  "retrying jobs that fail again": async (app) => {
    await app.addMany(60);
    app.worker(() => Promise.reject(new Error("down")), { concurrency: 20 });
    const haveFailed = (): Promise<void> => waitUntil("all have failed", async () => (await app.queue.getFailedCount()) === 60);
    await haveFailed();
    await app.queue.retryJobs();
    await haveFailed();
    return (await app.queue.getFailed()).map(({ attemptsMade }) => attemptsMade);
  },
  "a processor that awaits none of its calls": async (app) => {
    const stored = await app.process(async (job) => {
      for (let step = 1; step <= 300; step++)
        void Promise.all([job.log(`${step}`), job.updateProgress(step), job.updateData(step)]);
    });
    return [stored!.progress, stored!.data, await app.queue.getJobLogs(stored!.id!)];
  },
  "waits whose listener has fallen far behind": async (app) => {
    const events = app.events({ autorun: false });
    const jobs = await app.addMany(20);
    const waits = Promise.all(jobs.map((job) => job.waitUntilFinished(events, 60_000).then(({ length }) => length, String)));
    app.worker(({ data }) => (data === 1 ? Promise.reject(new Error("no")) : Promise.resolve("x".repeat(1_000_000 + data))));
    await waitUntil("all have run", async () => (await app.queue.getCompletedCount()) === 19);
    void events.run();
    return await waits;
  },
  "one queue name in several databases": async (app) => {
    const { port } = app.connection as { port: number };
    const connections = [{ port, db: 0 }, { port, db: 1 }, { port, db: "1" }, { url: `redis://127.0.0.1:${port}/2` }];
    const queues = connections.map((connection) => app.openQueue({ connection }));
    for (const queue of queues) await queue.add("job", {});
    const { job } = await app.flows({ connection: { port, db: 2 } }).add({ name: "flow", queueName: app.name });
    await app.queue.obliterate();
    const claimed = await app.worker(null, { connection: { port, db: 1 } }).getNextJob("token");
    await claimed.moveToCompleted(null, "token", false);
    return [await job.getState(), await Promise.all(queues.map((queue) => queue.count()))];
  },
};

/** The limits and the other differences that the guide lists, each with a scenario that shows it. */
import { once } from "node:events";
import { repeat, sloppy, type Scenario, type ScenarioApp } from "./scenario.ts";

const KIB = 1 << 10;
const MIB = 1 << 20;

interface Limit {
  /** A size that has the outcome of Redis, and one that exceeds the limit. */
  readonly sizes: readonly [number, number];
  use(app: ScenarioApp, size: number): Promise<unknown>;
  /** Matches the JSON of the outcome beyond the limit, followed by the warnings. */
  readonly beyond: RegExp;
}

/** Returns a string whose JSON has this size. */
const textOf = (bytes: number): string => "x".repeat(bytes - 2);

/** By their rows in the guide. */
export const LIMITS: Readonly<Record<string, Limit>> = {
  "a job's data": {
    sizes: [MIB, MIB + 1],
    use: async ({ queue }, size) => (await queue.getJob((await queue.add("job", textOf(size))).id!))!.data.length,
    beyond: /"error".*store large values elsewhere/,
  },
  "a job's options, with its name and IDs": {
    sizes: [255 * KIB, 256 * KIB],
    use: async (app, size) => (await app.process(async ({ id }) => id!.length, { jobId: textOf(size) }))!.returnvalue,
    beyond: /"error".*opts/,
  },
  "a return value": {
    sizes: [MIB, MIB + 1],
    use: async (app, size) => {
      const { id } = await app.queue.add("job", {});
      const worker = app.worker(async () => textOf(size));
      await new Promise((resolve) => worker.on("completed", resolve).on("failed", resolve));
      const job = await app.queue.getJob(id!);
      return [await job!.getState(), job!.returnvalue?.length, job!.failedReason];
    },
    beyond: /\["failed",null,".*the result cannot be stored.*exceeds/,
  },
  "a progress value": {
    sizes: [64 * KIB, 64 * KIB + 1],
    use: async (app, size) => {
      const job = await app.process((each) => each.updateProgress(textOf(size)));
      return [await job!.getState(), job!.progress, job!.failedReason];
    },
    beyond: /\["failed",0,".*the progress cannot be stored.*exceeds/,
  },
  "one row of a log": {
    sizes: [16 * KIB, 16 * KIB + 2],
    use: async (app, size) => [
      (await app.process((job) => job.log("é".repeat(size / 2))))!.failedReason,
      await app.queue.getJobLogs("1"),
    ],
    beyond: /logRow: may take 16384 bytes.*"count":0/,
  },
  "a job's whole log": {
    sizes: [64, 70],
    use: async (app, rows) => {
      const ended = await app.process((job) => Promise.all(repeat(rows, (row) => job.log(String(row).padEnd(16_000)))));
      return [(await app.queue.getJobLogs("1")).logs.map(Number), ended!.failedReason];
    },
    beyond: /\[0,1,.*,63\].*log would exceed/,
  },
  "an error's message": {
    sizes: [15 * KIB, 16 * KIB],
    use: async (app, size) => (await app.process(() => Promise.reject(new Error(textOf(size)))))!.failedReason,
    beyond: /x\.\.\. \[truncated\]".*has cut/,
  },
  "a job's stack traces": {
    sizes: [64 * KIB - 2, 64 * KIB],
    use: async (app, size) =>
      (await app.process(() => Promise.reject(Object.assign(new Error("no"), { stack: textOf(size) }))))!.stacktrace![0]!.length,
    beyond: /"result":8192.*has cut/,
  },
  "a custom event": {
    sizes: [63 * KIB, 64 * KIB],
    use: async ({ queue }, size) => typeof (await queue.getBackend().publishEvent({ event: "custom", text: textOf(size) }, 100)),
    beyond: /"error".*store large values elsewhere/,
  },
  "a delay or a TTL": {
    sizes: [36_600, 36_601],
    use: async (app, days) =>
      (await app.queue.getJob((await app.addMany(1, { delay: days * 86_400_000 }))[0]!.id!))!.delay / 86_400_000,
    beyond: /"result":36600/,
  },
  "a flow": {
    sizes: [10_000, 10_001],
    use: async (app, jobs) => {
      const child = {
        name: "child",
        queueName: app.name,
        data: { text: textOf(100) },
        opts: { attempts: 3, removeOnComplete: true },
      };
      const { job } = await app.flows().add({ name: "parent", queueName: app.name, children: repeat(jobs - 1, () => child) });
      return (await job.getDependencies()).unprocessed!.length;
    },
    beyond: /"error".*may have 10000 jobs/,
  },
};

/** By their sentences in the guide. Each has another outcome than on Redis. */
export const DIFFERENCES: Readonly<Record<string, Scenario>> = {
  "A return value, progress or updateData() that JSON would change, such as a Map or NaN, is rejected": async (app) =>
    await (await app.queue.add("job", {})).updateProgress(Number.NaN),
  "A flow is added whole or rejected, where Redis skips a child that already has another parent": async (app) => {
    const children = [{ name: "child", queueName: app.name, opts: { jobId: "child" } }];
    const flows = app.flows();
    for (const name of ["first", "second"]) await flows.add({ name, queueName: app.name, children }).catch(() => {});
    return await app.queue.count();
  },
  "addBulk() rejects if a job's parent is missing, where Redis returns an error code as that job's ID": async (app) =>
    (await app.addMany(1, { parent: { id: "missing", queue: app.queue.qualifiedName } })).length,
  "A negative priority counts as 1, and fractions of priorities, limits and milliseconds are rounded": async (app) => {
    await app.addMany(1, { priority: -3 });
    return (await app.queue.getJob("1"))!.priority;
  },
  "Some arguments on which a script of Redis fails, such as a fractional index, work here": ({ queue }) =>
    queue.getRanges(["delayed"], 0.5, sloppy("x")),
  "The ID of an event is a position in the log, and not a time": async (app) => {
    const [[, id]] = await Promise.all([once(app.events(), "added"), app.addMany(1)]);
    return Number.parseInt(id as string) > Date.UTC(2020);
  },
  "QueueEvents reports a gap if its lastEventId is a time, because event IDs are not times here": async (app) => {
    const events = app.events({ lastEventId: `${Date.now() - 60_000}-0` });
    const outcome = once(events, "added").then(() => "no gap", String);
    await app.addMany(1);
    return await outcome;
  },
  "If you pass a number to getJob(), the job's id is still a string": async (app) => {
    await app.addMany(1);
    return typeof (await app.queue.getJob(sloppy(1)))!.id;
  },
  'getRanges(["repeat"]) returns nothing. Use getJobSchedulers() instead': async ({ queue }) => {
    await queue.upsertJobScheduler("hourly", { every: 3_600_000 });
    return await queue.getRanges(["repeat"]);
  },
};

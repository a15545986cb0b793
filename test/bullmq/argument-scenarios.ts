/** Arguments that BullMQ's types forbid, or that nobody expects. Whichever Redis accepts must have the same outcome here. */
import type { Job } from "bullmq";
import { repeat, sloppy, type Scenario, type ScenarioApp } from "./scenario.ts";

const HOUR_MS = 3_600_000;
const COUNTS = ["2", 1.5, null, 0, -1, ""];
const DELAYS = [`${HOUR_MS}`, HOUR_MS + 0.5, null, -1, 20 * 8_760 * HOUR_MS];
const TEXTS = ["a/b%2F {c}\n\0é", "x".repeat(257), "é".repeat(385), "y/".repeat(5_000)];
const RETENTIONS = [
  null,
  "2",
  -1,
  1.5,
  {},
  { age: 3_600, count: null },
  { age: null },
  { age: "3600" },
  { count: "2" },
  { age: 3_600.5, limit: null },
];

async function describe(job: Job | undefined): Promise<unknown> {
  if (job === undefined) return "missing";
  const { id, name, priority, attemptsMade, deduplicationId, parentKey, processedBy, returnvalue, failedReason, progress } = job;
  return [
    await job.getState(),
    id,
    name,
    priority,
    attemptsMade,
    deduplicationId,
    parentKey,
    processedBy,
    returnvalue,
    failedReason,
    progress,
  ];
}

async function add({ queue }: ScenarioApp, options: object, name = "job"): Promise<unknown> {
  const stored = await queue.getJob((await queue.add(name, {}, options)).id!);
  return [await describe(stored), stored!.opts];
}

async function change({ queue }: ScenarioApp, call: (job: Job) => Promise<unknown>): Promise<unknown> {
  const job = await queue.add("job", {}, { delay: HOUR_MS });
  return [await call(job), await describe(await queue.getJob(job.id!)), await queue.getJobLogs(job.id!)];
}

async function schedule(app: ScenarioApp, id: string, options: object): Promise<unknown> {
  await app.queue.upsertJobScheduler(id, { every: HOUR_MS, ...options });
  await app.queue.promoteJobs();
  const job = await app.worker(null).getNextJob("token");
  await job.moveToCompleted(null, "token", false);
  await app.queue.drain(true);
  const schedulers = (await app.queue.getJobSchedulers()).map(({ key, name, every, iterationCount }) => [
    key,
    name,
    every,
    iterationCount,
  ]);
  return [job.repeatJobKey, schedulers, await app.queue.count(), await app.queue.removeJobScheduler(id), await app.queue.count()];
}

async function runFlow(app: ScenarioApp, queueName: string, id: string, options: object = {}): Promise<unknown> {
  const children = [{ name: "child", queueName, opts: { jobId: `${id}c` } }];
  const { job } = await app.flows(options).add({ name: "parent", queueName, opts: { jobId: id }, children });
  const result = job.waitUntilFinished(app.events(options, queueName));
  app.worker(async (each) => [each.id, each.parentKey, await each.getChildrenValues()], options, queueName);
  return [await result, (await app.openQueue(options, queueName).clean(-HOUR_MS, 0)).toSorted()];
}

const fail = (): Promise<never> => Promise.reject(new Error("no"));
const succeed = (): Promise<number> => Promise.resolve(1);

const ARGUMENTS: Readonly<
  Record<string, readonly [values: readonly unknown[], use: (app: ScenarioApp, value: never) => Promise<unknown>]>
> = {
  "a job's name": [[3, "", null, undefined, true, ...TEXTS], (app, name) => add(app, {}, name)],
  "a job's ID": [[null, "", ...TEXTS], (app, jobId) => add(app, { jobId })],
  "the IDs in a flow": [TEXTS, (app, id) => runFlow(app, app.name, id)],
  "a queue's name": [TEXTS, (app, name: string) => runFlow(app, app.name + name, "p")],
  prefix: [["{a}", "a:b", "p".repeat(300)], (app, prefix) => runFlow(app, app.name, "p", { prefix })],
  "an ID that no job has": [
    [null, undefined, "", 7, TEXTS[3]],
    async ({ queue }, id) => [
      await queue.remove(id),
      await queue.getJobState(id),
      await queue.getJobLogs(id),
      await queue.removeDeduplicationKey(id),
      await queue.removeJobScheduler(id),
    ],
  ],
  "deduplication.id": [
    [7, ...TEXTS],
    async (app, id) => [
      await add(app, { deduplication: { id } }),
      await add(app, { deduplication: { id } }),
      await app.queue.getDeduplicationJobId(id),
    ],
  ],
  "deduplication.ttl": [DELAYS, (app, ttl) => add(app, { deduplication: { id: "key", ttl } })],
  delay: [DELAYS, (app, delay) => add(app, { delay })],
  timestamp: [["1000", 1_000.5, -5, null], (app, timestamp) => add(app, { timestamp })],
  "a null option": [
    ["priority", "lifo", "parent", "deduplication", "backoff", "attempts", "keepLogs"],
    (app, name: string) => add(app, { [name]: null }),
  ],
  "an option that BullMQ does not know": [["fullName"], (app, name: string) => add(app, { [name]: "Ann" })],
  attempts: [COUNTS, async (app, attempts) => describe(await app.process(fail, { attempts, backoff: HOUR_MS }))],
  backoff: [
    [`${HOUR_MS}`, HOUR_MS + 0.5],
    async (app, delay) => describe(await app.process(fail, { attempts: 2, backoff: { type: "fixed", delay } })),
  ],
  removeOnComplete: [RETENTIONS, async (app, removeOnComplete) => describe(await app.process(succeed, { removeOnComplete }))],
  removeOnFail: [RETENTIONS.slice(5, 7), async (app, removeOnFail) => describe(await app.process(fail, { removeOnFail }))],
  "a worker's options": [
    [
      { name: 7 },
      { name: "w".repeat(600) },
      { lockDuration: "30000" },
      { limiter: null },
      { limiter: { max: "5", duration: "1000" } },
      { limiter: { max: 1.5, duration: 1_000.5 } },
      { metrics: { maxDataPoints: "5" } },
      { concurrency: 1.5 },
      { maxStalledCount: 0.5 },
    ],
    async (app, options) => describe(await app.process(succeed, {}, options)),
  ],
  "a token": [
    [7, ...TEXTS],
    async (app, token) => {
      await app.addMany(1);
      const job = await app.worker(null).getNextJob(token);
      return [
        await job.extendLock(token, sloppy("30000")),
        await job.moveToCompleted(1, token, false).then(() => job.getState()),
      ];
    },
  ],
  "what a processor throws": [
    ["text", { message: 7 }, { message: "" }],
    async (app, thrown: Error) => describe(await app.process(() => Promise.reject(thrown))),
  ],
  changeDelay: [DELAYS, (app, delay) => change(app, (job) => job.changeDelay(delay))],
  changePriority: [["2", "0", null, 3_000_000], (app, priority) => change(app, (job) => job.changePriority({ priority }))],
  progress: [[undefined, null, ""], (app, progress) => change(app, (job) => job.updateProgress(progress))],
  "a log row": [[7, null, undefined, { a: 1 }, "\ud800"], (app, row) => change(app, (job) => job.log(row))],
  keepLogs: [
    ["2", null, 0, ""],
    (app, keep) => change(app, ({ id }) => Promise.all(["a", "b", "c"].map((row) => app.queue.addJobLog(id!, row, keep)))),
  ],
  "a range": [
    [
      ["1", "2"],
      [0, 1e9],
      [-2, -1],
      [2, 1],
      [-9, 1],
    ],
    async (app, [start, end]: number[]) => {
      await app.addMany(4, { priority: 1 });
      return await Promise.all([true, false].map((isAscending) => app.queue.getRanges(["prioritized"], start, end, isAscending)));
    },
  ],
  "the limit of clean()": [
    ["2", null, Infinity],
    (app, limit) => app.addMany(3).then(() => app.queue.clean(sloppy("-1000"), limit, "wait")),
  ],
  "the count of promoteJobs()": [
    ["2", 1],
    async (app, count) => {
      await app.addMany(3, { delay: HOUR_MS });
      await app.queue.promoteJobs({ count });
      return await app.queue.getJobCounts();
    },
  ],
  "a global concurrency": [
    [...COUNTS, Infinity],
    ({ queue }, value) => queue.setGlobalConcurrency(value).then(() => queue.isMaxed()),
  ],
  "a global rate limit": [
    ["2", 1.5],
    (app, value) =>
      app.queue
        .setGlobalRateLimit(value, value)
        .then(() => app.process(succeed))
        .then(describe),
  ],
  "a scheduler's ID": [[42, "a:b", ...TEXTS], (app, id) => schedule(app, id, {})],
  "a scheduler's data": [
    ['"'.repeat(500_000)],
    async ({ queue }, data) => (await queue.upsertJobScheduler("s", { every: HOUR_MS }, { data })).data === data,
  ],
  "the sizes of a flow's two jobs": [
    [1_000_000],
    async (app, size) => {
      const job = { name: "job", queueName: app.name, data: "x".repeat(size) };
      return await (await app.flows().add({ ...job, children: [job] })).job.getState();
    },
  ],
  "the number of flows in addBulk()": [
    [300],
    async (app, count) => {
      const node = (jobId: string, more: object = {}) => ({ name: "job", queueName: app.name, opts: { jobId, ...more } });
      const flows = repeat(count, (at) =>
        at % 2 === 0 ? node(`j${at}`, { deduplication: { id: `d${at}` } }) : { ...node(`p${at}`), children: [node(`c${at}`)] },
      );
      const added = await app.flows().addBulk(flows);
      return [
        added.map(({ job }) => job.id),
        (await app.queue.getRanges(["waiting"], 0, -1)).toSorted(),
        await app.queue.getJobCounts(),
      ];
    },
  ],
  "a scheduler's options": [
    [
      { every: `${HOUR_MS}` },
      { every: HOUR_MS + 0.5 },
      { offset: "100" },
      { limit: "5" },
      { tz: null, endDate: null, startDate: null, pattern: null },
    ],
    (app, options) => schedule(app, "s", options),
  ],
};

export const ARGUMENT_SCENARIOS: readonly (readonly [string, Scenario])[] = Object.entries(ARGUMENTS).flatMap(
  ([name, [values, use]]) =>
    values.map(
      (value) =>
        [
          `${name}: ${JSON.stringify(value)?.slice(0, 50)}`,
          (app: ScenarioApp) => use(app, sloppy(structuredClone(value))),
        ] as const,
    ),
);

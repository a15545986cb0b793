/**
 * A BullMQ application with its engine: a producer, and a worker for each of two queues.
 *
 *   node application-process.ts APPLICATION-OPTIONS
 */
import { setTimeout as sleep } from "node:timers/promises";
import { FlowProducer, Queue, setDefaultBackendFactory, Worker, type FlowJob, type Job, type WorkerOptions } from "bullmq";
import { Engine, type EngineOptions } from "d-engine";
import { createBackendFactory } from "d-engine/bullmq";
import { serveCommands, tell, type CommonCommand } from "../support/process-cluster.ts";
import { SCHEDULERS, type Batch, type Report, type StoredJob } from "./history.ts";
import { withBrokenGuarantees } from "./mutant-backend.ts";

export interface ApplicationOptions {
  readonly engine: EngineOptions;
  readonly worker?: Partial<WorkerOptions>;
  readonly isMutant?: boolean;
}

export type ApplicationCommand =
  | { readonly kind: "add"; readonly batch: Batch }
  | { readonly kind: "addOne"; readonly id: string }
  /** "hold" blocks the next plain job until "release", and replies with its ID once it has started. */
  | { readonly kind: "hold" | "release" }
  | { readonly kind: "work" | "schedule" | "unschedule" | "health" | "countUnfinished" | "readCompleted" | "exit" };

export interface ApplicationHealth {
  readonly isLive: boolean;
  /** Whether it is ready, and could continue without any one other replica. */
  readonly isRedundant: boolean;
  readonly isLeader: boolean;
}

interface JobData {
  readonly children?: readonly string[];
}

const PAGE_SIZE = 1_000;
/** On a slow machine, a backlog would delay the jobs that a test waits for. */
const BACKLOG_MAX = 100;
const options = JSON.parse(process.argv[2]!) as ApplicationOptions;
const connection = {};
const report = (event: Report): void => tell(event);
const reportError = (error: unknown): void => report({ kind: "error", text: String((error as Error).stack) });

const engine = await Engine.open(options.engine);
const factory = createBackendFactory(engine);
setDefaultBackendFactory(options.isMutant === true ? withBrokenGuarantees(factory) : factory);
const queues = { jobs: new Queue("jobs", { connection }), steps: new Queue("steps", { connection }) };
const flows = new FlowProducer({ connection }).on("error", reportError);
for (const queue of Object.values(queues)) queue.on("error", reportError);
const workers: Worker[] = [];
let runs = 0;
let onHeld: ((id: string) => void) | undefined;
let release = (): void => {};

/** Each edge of a flow but one crosses queues. */
const queueOf = (id: string): Queue => (/^(?:middle|first)/.test(id) ? queues.steps : queues.jobs);

async function processJob(job: Job<JobData>): Promise<string> {
  const id = job.id!;
  if (job.data.children !== undefined) {
    const childStates = await Promise.all(job.data.children.map((child) => queueOf(child).getJobState(child))).catch(reportError);
    if (childStates) report({ kind: "parentStarted", id, childStates });
  }
  if (job.name === "plain" && onHeld !== undefined) {
    onHeld(id);
    onHeld = undefined;
    await new Promise<void>((resolve) => (release = resolve));
  }
  await sleep(runs % 20);
  if (job.name === "retried" && job.attemptsMade === 0) throw new Error("the first attempt fails");
  return `${process.pid}-${++runs}`;
}

function startWorker(name: string): Worker {
  const worker = new Worker<JobData, string>(name, processJob, { connection, ...options.worker });
  return worker.on("error", reportError).on("completed", ({ id, repeatJobKey, opts }, run) => {
    const iteration = (opts as { repeat?: { count: number } }).repeat?.count;
    report({
      kind: "completed",
      id: id!,
      run,
      occurrence: repeatJobKey ? { scheduler: repeatJobKey, iteration: iteration! } : undefined,
    });
  });
}

function flowNode(jobId: string, ...children: FlowJob[]): FlowJob {
  const job = { name: "step", queueName: queueOf(jobId).name, opts: { jobId } };
  return children.length === 0
    ? { ...job, data: {} }
    : { ...job, data: { children: children.map(({ opts }) => opts!.jobId) }, children };
}

async function add({ plain, retried, flow }: Batch): Promise<void> {
  const acknowledge = (ids: readonly string[], call: Promise<unknown>): Promise<void> =>
    call.then(() => report({ kind: "added", ids }), reportError);
  while ((await queues.jobs.getWaitingCount()) > BACKLOG_MAX) await sleep(50);
  const [root, child, middle, first, second] = flow;
  // One is retried at once, and the other after a delay.
  const bulk = retried.map((jobId, at) => ({ name: "retried", data: {}, opts: { jobId, attempts: 2, backoff: 50 * at } }));
  await Promise.all([
    ...plain.map((jobId) => acknowledge([jobId], queues.jobs.add("plain", {}, { jobId }))),
    acknowledge(retried, queues.jobs.addBulk(bulk)),
    acknowledge(flow, flows.add(flowNode(root, flowNode(child), flowNode(middle, flowNode(first), flowNode(second))))),
  ]);
}

async function readCompleted(): Promise<Map<string, StoredJob>> {
  const stored = new Map<string, StoredJob>();
  for (const queue of Object.values(queues)) {
    const count = await queue.getCompletedCount();
    for (let start = 0; start < count; start += PAGE_SIZE)
      for (const { id, returnvalue, attemptsMade } of await queue.getCompleted(start, start + PAGE_SIZE - 1))
        stored.set(id!, { run: returnvalue as string, attemptsMade });
  }
  return stored;
}

async function execute(command: ApplicationCommand | CommonCommand): Promise<unknown> {
  switch (command.kind) {
    case "add":
      return add(command.batch);
    case "addOne":
      return void (await queues.jobs.add("plain", {}, { jobId: command.id }));
    case "work":
      workers.push(...Object.keys(queues).map(startWorker));
      return void (await Promise.all(workers.map((worker) => worker.waitUntilReady())));
    case "hold":
      return new Promise((resolve) => (onHeld = resolve));
    case "release":
      return release();
    case "schedule":
      // A stored job would hide a second one with its ID.
      for (const [id, repeat] of Object.entries(SCHEDULERS))
        await queues.jobs.upsertJobScheduler(id, repeat, { name: "tick", opts: { removeOnComplete: true } });
      return undefined;
    case "unschedule":
      return Promise.all(Object.keys(SCHEDULERS).map((id) => queues.jobs.removeJobScheduler(id)));
    case "health":
    case "leader": {
      const { live, ready } = engine.health();
      const isRedundant = ready && /^d_engine_failures_tolerated 1$/m.test(await engine.metrics());
      return { isLive: live, isRedundant, isLeader: engine.isLeader() } satisfies ApplicationHealth;
    }
    case "countUnfinished": {
      const count = (queue: Queue): Promise<number> =>
        queue.getJobCountByTypes("waiting", "delayed", "active", "waiting-children");
      return (await count(queues.jobs)) + (await count(queues.steps));
    }
    case "readCompleted":
      return readCompleted();
    case "exit":
      return process.exit(0);
    case "close":
      await Promise.all(workers.map((worker) => worker.close()));
      await Promise.all([flows, ...Object.values(queues)].map((each) => each.close()));
      return engine.close();
  }
}

await serveCommands(async () => engine, execute);

/**
 * One side of bullmq.ts: a BullMQ producer and its worker in one process.
 *
 *   BULLMQ_BACKEND=BACKEND [BULLMQ_CONNECTION=JSON] node bullmq-member.ts ENGINE_OPTIONS
 */
import { createPostgresBackend, Queue, setDefaultBackendFactory, Worker, type BackendFactory } from "bullmq";
import { Engine, type EngineOptions } from "d-engine";
import { createBackendFactory } from "d-engine/bullmq";
import { serveCommands, type CommonCommand, type Leadership } from "../../test/support/process-cluster.ts";

export type BullMqBackend = "d-engine" | "redis" | "postgres";

/** Each replies with its operations per second. */
export type BullMqLoad =
  | { readonly kind: "add"; readonly callers: number; readonly durationMs: number }
  | { readonly kind: "process"; readonly concurrency: number; readonly jobs: number }
  | { readonly kind: "start"; readonly durationMs: number };

const DATA = { text: "x".repeat(200) };
const BULK_SIZE = 500;
const backend = process.env["BULLMQ_BACKEND"] as BullMqBackend;
const connection = JSON.parse(process.env["BULLMQ_CONNECTION"] ?? "{}") as object;
let queues = 0;

async function open(): Promise<Engine | undefined> {
  if (backend === "postgres") setDefaultBackendFactory(createPostgresBackend as unknown as BackendFactory);
  if (backend !== "d-engine") return undefined;
  const opened = await Engine.open(JSON.parse(process.argv[2]!) as EngineOptions);
  setDefaultBackendFactory(createBackendFactory(opened));
  return opened;
}

async function repeat(callers: number, durationMs: number, call: () => Promise<unknown>): Promise<number> {
  const startedAt = performance.now();
  let calls = 0;
  const runCaller = async (): Promise<void> => {
    for (; performance.now() < startedAt + durationMs; calls++) await call();
  };
  await Promise.all(Array.from({ length: callers }, runCaller));
  return (1_000 * calls) / (performance.now() - startedAt);
}

/** Measures from the worker's creation until its last completion is acknowledged. */
async function processBacklog(queue: Queue, concurrency: number, jobs: number): Promise<number> {
  for (let added = 0; added < jobs; added += BULK_SIZE)
    await queue.addBulk(Array.from({ length: Math.min(BULK_SIZE, jobs - added) }, () => ({ name: "job", data: DATA })));
  const startedAt = performance.now();
  const worker = new Worker(queue.name, async () => {}, { connection, concurrency });
  try {
    let completed = 0;
    await new Promise<void>((resolve, reject) => {
      worker.on("error", reject).on("completed", () => ++completed === jobs && resolve());
    });
    return (1_000 * jobs) / (performance.now() - startedAt);
  } finally {
    await worker.close();
  }
}

/** Adds the next job once the previous one has started, and its add is acknowledged. */
async function startOneAtATime(queue: Queue, durationMs: number): Promise<number> {
  let onStarted = (): void => {};
  const worker = new Worker(queue.name, async () => onStarted(), { connection });
  try {
    await worker.waitUntilReady();
    return await repeat(1, durationMs, () =>
      Promise.all([new Promise<void>((resolve) => (onStarted = resolve)), queue.add("job", DATA)]),
    );
  } finally {
    await worker.close();
  }
}

async function execute(command: BullMqLoad | CommonCommand): Promise<unknown> {
  if (command.kind === "close") return engine?.close();
  if (command.kind === "leader") {
    const { term } = await engine!.waitReady({ timeoutMs: 30_000 });
    return { isLeader: engine!.isLeader(), term } satisfies Leadership;
  }
  const queue = new Queue(`queue-${process.pid}-${++queues}`, { connection, defaultJobOptions: { removeOnComplete: 1_000 } });
  try {
    await queue.waitUntilReady();
    if (command.kind === "add") return await repeat(command.callers, command.durationMs, () => queue.add("job", DATA));
    if (command.kind === "process") return await processBacklog(queue, command.concurrency, command.jobs);
    return await startOneAtATime(queue, command.durationMs);
  } finally {
    await queue.obliterate({ force: true });
    await queue.close();
  }
}

const engine = await serveCommands(open, execute);

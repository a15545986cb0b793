/**
 * One side of outbox.ts: a producer and a worker in one process.
 *
 *   DATABASE_URL=URL OUTBOX_LIBRARIES=DIRECTORY OUTBOX_SIDE=SIDE node outbox-member.ts [ENGINE_OPTIONS]
 */
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";
import { Engine, type EngineOptions } from "d-engine";
import { openOutbox } from "d-engine/postgres";
import pg from "pg";
import { serveCommands, type CommonCommand } from "../../test/support/process-cluster.ts";

export type OutboxSide = keyof typeof SIDES;

export type OutboxLoad =
  | { readonly kind: "load"; readonly durationMs: number; readonly clients: number; readonly pauseMs: number }
  | { readonly kind: "starts"; readonly count: number }
  | { readonly kind: "work" | "isRelay" };

/** The times are those of now(), by order. */
export interface OutboxResult {
  readonly startedAt: number;
  readonly committedAt: readonly number[];
}

type AddJob = (client: pg.PoolClient, data: { readonly order: number }) => Promise<unknown>;

/** Each job of graphile-worker needs a connection. Ours and those of pg-boss are claimed in batches. */
const [CONCURRENCY, BATCH_SIZE] = [24, 100];
const { DATABASE_URL: connectionString, OUTBOX_LIBRARIES, OUTBOX_SIDE } = process.env;
const load = createRequire(`${OUTBOX_LIBRARIES}/`);
const pool = new pg.Pool({ connectionString, max: 16, idleTimeoutMillis: 0 });
/** In milliseconds. All processes of a machine share this clock. */
const now = (): number => Number(process.hrtime.bigint()) / 1e6;
/** When each job's handler started, by order. */
const starts = new Map<number, number>();
const onStarted = (order: number): void => void starts.set(order, now());
let isRelay = (): boolean => true;
let startWorker = (): unknown => undefined;

async function openEngine(name: string): Promise<AddJob> {
  const engine = await Engine.open(JSON.parse(process.argv[2]!) as EngineOptions);
  const queue = engine.queue<{ order: number }>("jobs");
  const outbox = await openOutbox(engine, { database: pool, name });
  isRelay = () => outbox.state === "running";
  startWorker = () => queue.work({ concurrency: BATCH_SIZE }, ({ data }) => onStarted(data.order));
  return (client, data) => outbox.add(client, queue, data);
}

async function openGraphileWorker(tuning: object): Promise<AddJob> {
  const { run, Logger } = load("graphile-worker") as {
    run(options: object): Promise<unknown>;
    Logger: new (factory: unknown) => object;
  };
  const taskList = { job: ({ order }: { order: number }) => onStarted(order) };
  const worker = { connectionString, concurrentJobs: CONCURRENCY, maxPoolSize: CONCURRENCY + 1, ...tuning };
  await run({ taskList, logger: new Logger(() => () => {}), preset: { worker } });
  return (client, data) => client.query("SELECT FROM graphile_worker.add_job('job', $1::json)", [JSON.stringify(data)]);
}

async function openPgBoss(): Promise<AddJob> {
  type Boss = Record<"start" | "createQueue" | "work" | "send", (...values: unknown[]) => Promise<unknown>>;
  const { PgBoss } = load("pg-boss") as { PgBoss: new (options: object) => Boss };
  const boss = new PgBoss({ connectionString, useListenNotify: true });
  await boss.start();
  await boss.createQueue("jobs", { notify: true });
  const options = {
    batchSize: BATCH_SIZE,
    burstWhenBatchFull: true,
    pollingIntervalSeconds: 0.5,
    notifyPollingIntervalSeconds: 0.5,
  };
  await boss.work("jobs", options, async (jobs: { data: { order: number } }[]) =>
    jobs.forEach(({ data }) => onStarted(data.order)),
  );
  return (client, data) =>
    boss.send("jobs", data, { db: { executeSql: (text: string, values: unknown[]) => client.query(text, values) } });
}

const SIDES = {
  "no job": async (): Promise<AddJob> => async (_client, data) => onStarted(data.order),
  "d-engine, one replica": (): Promise<AddJob> => openEngine("one"),
  "d-engine, two replicas": (): Promise<AddJob> => openEngine("two"),
  "d-engine, worker on the other replica": (): Promise<AddJob> => openEngine("apart"),
  "graphile-worker": (): Promise<AddJob> => openGraphileWorker({}),
  "graphile-worker, batching": (): Promise<AddJob> =>
    openGraphileWorker({ localQueue: { size: 500 }, completeJobBatchDelay: 0, failJobBatchDelay: 0 }),
  "pg-boss, notify and batches": (): Promise<AddJob> => openPgBoss(),
};

/** Waits for this many handlers, and then forgets them. */
async function takeStarts(count: number): Promise<number[]> {
  while (starts.size < count) await sleep(1);
  const times = Array.from({ length: count }, (_, order) => starts.get(order)!);
  starts.clear();
  return times;
}

async function handle(command: OutboxLoad | CommonCommand): Promise<unknown> {
  if (command.kind === "work") return void startWorker();
  if (command.kind === "starts") return await takeStarts(command.count);
  if (command.kind !== "load") return isRelay();
  const { durationMs, clients, pauseMs } = command;
  const [committedAt, startedAt] = [[] as number[], now()];
  let next = 0;
  const produce = async (): Promise<void> => {
    const client = await pool.connect();
    while (now() < startedAt + durationMs) {
      const order = next++;
      await client.query("BEGIN");
      await client.query("INSERT INTO orders DEFAULT VALUES");
      await addJob(client, { order });
      // A handler can start before the response to COMMIT has been read.
      committedAt[order] = now();
      await client.query("COMMIT");
      if (pauseMs > 0) await sleep(pauseMs * (0.5 + Math.random()));
    }
    client.release();
  };
  await Promise.all(Array.from({ length: clients }, produce));
  return { startedAt, committedAt } satisfies OutboxResult;
}

const addJob = await serveCommands(SIDES[OUTBOX_SIDE as OutboxSide], handle);

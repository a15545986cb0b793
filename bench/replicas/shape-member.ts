/** A web process or a worker of shapes.ts. Its first argument is a ShapeMember. */
import { realpathSync } from "node:fs";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, QueueEvents, setDefaultBackendFactory, Worker } from "bullmq";
import type { EngineOptions } from "d-engine";
import { serveCommands } from "../../test/support/process-cluster.ts";

export interface ShapeMember {
  /** A reader has only the cache. */
  readonly role: "web" | "worker" | "reader";
  readonly redisPort: number;
  /** Undefined on Redis. */
  readonly engine: EngineOptions | undefined;
}

/** "requests" resolves with their mean latency, and the others with their throughput. */
export type ShapeLoad = { readonly durationMs: number } & (
  | { readonly kind: "cache"; readonly keys: number; readonly setEvery: number }
  | { readonly kind: "jobs"; readonly queue: 0 | 1; readonly batch: number }
  | { readonly kind: "requests"; readonly intervalMs: number }
);

interface Keyv {
  get(key: string): Promise<unknown>;
  set(key: string, value: unknown, ttlMs: number): Promise<boolean>;
}

const KEYS = 1_000;
const VALUE = { text: "v".repeat(1_000) };
const JOB = { name: "job", data: { text: "d".repeat(200) } };
/** That of each queue's worker. As in most applications, most queues are idle. */
const CONCURRENCIES = [1, 10, 1, 1, 1, 1, 1, 1, 1, 1];

const { role, redisPort, engine } = JSON.parse(process.argv[2]!) as ShapeMember;
const load = createRequire(`${realpathSync(process.env["KEYV_LIBRARIES"]!)}/`);
const connection = { host: "127.0.0.1", port: redisPort };

/** Each side loads only its own store, because memory is measured too. */
async function openStore(): Promise<object> {
  if (engine === undefined) {
    const { default: RedisStore } = load("@keyv/redis") as { default: new (options: object) => object };
    return new RedisStore({ socket: connection });
  }
  const opened = await (await import("d-engine")).Engine.open(engine);
  await opened.waitReady({ timeoutMs: 60_000 });
  setDefaultBackendFactory((await import("d-engine/bullmq")).createBackendFactory(opened));
  return (await import("d-engine/keyv")).createKeyvStore(opened);
}

const library = load("keyv") as { Keyv: new (options: object) => Keyv };
const cache = new library.Keyv({ store: await openStore(), throwOnErrors: true });
const queues =
  role === "web"
    ? CONCURRENCIES.map((_, at) => new Queue(`q${at}`, { connection, defaultJobOptions: { removeOnComplete: 1_000 } }))
    : [];
const events = queues.slice(0, 2).map(({ name }) => new QueueEvents(name, { connection }));
const workers =
  role === "worker"
    ? CONCURRENCIES.map((concurrency, at) => new Worker(`q${at}`, () => Promise.resolve(1), { connection, concurrency }))
    : [];

const pick = (keys = KEYS): number => Math.floor(Math.random() * keys);
const set = (key: number): Promise<boolean> => cache.set(`k${key}`, VALUE, 3_600_000);

async function get(key: number): Promise<void> {
  if ((await cache.get(`k${key}`)) === undefined) throw new Error("the cache has missed, so the measurement is invalid");
}

async function warmUp(): Promise<void> {
  await Promise.all([...events, ...workers].map((each) => each.waitUntilReady()));
  if (role === "web") for (const call of [set, get]) await Promise.all(Array.from({ length: KEYS }, (_, key) => call(key)));
}

async function throughputOf(durationMs: number, call: (count: number) => Promise<unknown>): Promise<number> {
  const startedAt = performance.now();
  let count = 0;
  while (performance.now() < startedAt + durationMs) await call(++count);
  return (1_000 * count) / (performance.now() - startedAt);
}

async function runJobs(at: number, batch: number): Promise<void> {
  const queue = queues[at]!;
  const jobs =
    batch === 1 ? [await queue.add(JOB.name, JOB.data)] : await queue.addBulk(Array.from({ length: batch }, () => JOB));
  await jobs.at(-1)!.waitUntilFinished(events[at]!, 30_000);
}

async function latencyOfRequests(count: number, intervalMs: number): Promise<number> {
  let totalMs = 0;
  for (let request = 0; request < count; request++) {
    const interval = sleep(intervalMs);
    const startedAt = performance.now();
    for (let reads = 0; reads < 3; reads++) await get(pick());
    if (request % 5 === 1) await set(pick());
    if (request % 10 === 0) await queues[2]!.add(JOB.name, JOB.data);
    totalMs += performance.now() - startedAt;
    await interval;
  }
  return totalMs / count;
}

await serveCommands<void, ShapeLoad>(warmUp, async (command) => {
  if (command.kind === "cache")
    return await throughputOf(command.durationMs, (count) => (count % command.setEvery === 0 ? set : get)(pick(command.keys)));
  if (command.kind === "jobs")
    return command.batch * (await throughputOf(command.durationMs, () => runJobs(command.queue, command.batch)));
  return command.kind === "requests"
    ? await latencyOfRequests(command.durationMs / command.intervalMs, command.intervalMs)
    : undefined;
});

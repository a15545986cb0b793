/**
 * A replica of the soak: an application with default settings, which adds and runs jobs, takes locks, limits
 * requests, broadcasts and runs a state machine. It also uses BullMQ, and Keyv from the directory in KEYV_LIBRARIES.
 *
 *   node replica-process.ts ENGINE-OPTIONS
 */
import { createHash, randomBytes, randomInt } from "node:crypto";
import { createRequire } from "node:module";
import { PerformanceObserver } from "node:perf_hooks";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, setDefaultBackendFactory, Worker } from "bullmq";
import { Engine, EngineError, type EngineOptions, type LogRecord } from "d-engine";
import { createBackendFactory } from "d-engine/bullmq";
import { createKeyvStore } from "d-engine/keyv";
import { serveCommands, tell } from "../../support/process-cluster.ts";
import {
  CALL_INTERVAL_MS,
  COMPLETIONS_KEY,
  CONTENDED_LIMIT,
  INTERVALS_PER_CALL,
  isCounted,
  now,
  type CallKind,
  type SoakCommand,
  type SoakEvent,
} from "./replica-load.ts";
import { STALL_MS_MIN, STALLED_JOB, type Disturbance } from "./soak-incidents.ts";
import { probeEventLoop } from "./stall-probes.ts";
import { TALLY_MACHINE } from "./tally-machine.ts";

interface CachedValue {
  readonly writeId: string;
  readonly text: string;
  readonly digest: string;
}

interface Keyv {
  get(key: string): Promise<CachedValue | undefined>;
  set(key: string, value: CachedValue, ttlMs?: number): Promise<boolean>;
  delete(key: string): Promise<boolean>;
}

const LOCK_NAMES = 1_000;
/** All replicas overwrite these several times a second, which would expose a stale read. */
const HOT_CACHE_KEYS = 5;
/** These take about four times the capacity of the caches, which they fill within a few minutes. */
const COLD_CACHE_KEYS = 8_000;
const COLD_VALUE_BYTES_MAX = 80_000;
const PLANNED_FAILURE = new Error("the first attempt fails");

const report = (event: SoakEvent): void => tell(event);
const disturb = (disturbance: Disturbance): void => report({ kind: "disturbance", ...disturbance });
/** Random, so that the backup cannot compress it away. */
const payload = (): string => randomBytes(100).toString("hex");

function codeOf(error: Error): string {
  if (EngineError.is(error, "TIMEOUT")) return `TIMEOUT, ${error.details.waitedFor}`;
  if (EngineError.is(error, "LOST") && error.message.includes("its worker died")) return STALLED_JOB;
  return EngineError.is(error) ? error.code : error.name;
}

function reportError(operation: string, error: unknown, fromMs = now()): void {
  if (error === PLANNED_FAILURE) return;
  report({ kind: "error", operation, code: codeOf(error as Error), message: (error as Error).message, fromMs, toMs: now() });
}

function log({ level, message, fields }: LogRecord): void {
  const [text, toMs] = [`${level}: ${message} ${JSON.stringify(fields)}`, now()];
  if (level === "error")
    report({ kind: "error", operation: "the engine", code: "a log record", message: text, fromMs: toMs, toMs });
  else if (message === "slow log sync") disturb({ cause: "a slow log sync", fromMs: toMs - Number(fields["syncMs"]), toMs });
  else if (message.includes("slow request"))
    disturb({ cause: "a slow request", text, fromMs: toMs - Number(fields["durationMs"] ?? 0), toMs });
  else disturb({ cause: "a log record", text, fromMs: toMs, toMs });
}

async function reportLeaderlessPeriods(): Promise<void> {
  let lostAtMs: number | undefined;
  for await (const leader of engine.watchLeader()) {
    const toMs = now();
    if (leader === undefined) lostAtMs ??= toMs;
    else {
      if (lostAtMs !== undefined) disturb({ cause: "no leader", fromMs: lostAtMs, toMs });
      lostAtMs = undefined;
    }
  }
}

probeEventLoop("a blocked event loop", disturb);
new PerformanceObserver((list) => {
  for (const { startTime, duration } of list.getEntries()) {
    const fromMs = now() - performance.now() + startTime;
    if (duration >= STALL_MS_MIN) disturb({ cause: "a GC pause", fromMs, toMs: fromMs + duration });
  }
}).observe({ type: "gc" });

const engine = await serveCommands(
  () => Engine.open({ ...(JSON.parse(process.argv[2]!) as EngineOptions), log }),
  async ({ kind }: { readonly kind: SoakCommand["kind"] | "leader" | "close" }): Promise<unknown> => {
    switch (kind) {
      case "lead":
        return engine.cluster.moveLeader(engine.memberId);
      case "leader":
        return { isLeader: engine.isLeader() };
      case "stopLoad":
        clearInterval(timer);
        return Promise.all(inFlight).then(() => {});
      case "isDrained": {
        const { waiting, delayed, active } = await queue.getCounts();
        return waiting + delayed + active + (await bullmq.getJobCountByTypes("waiting", "delayed", "active")) === 0;
      }
      case "countFailedBullmqJobs":
        return bullmq.getFailedCount();
      case "readEvictions":
        return Number(/^d_engine_cache_evictions_total (\d+)/m.exec(await engine.metrics())?.[1]);
      case "readCompletions":
        return Number((await engine.get(COMPLETIONS_KEY))?.text());
      case "readTally":
        return (await tally).query(({ total }) => total);
      case "close":
        return engine.close();
    }
  },
);

void reportLeaderlessPeriods();

const self = randomBytes(4).toString("hex");
const queue = engine.queue<string>("soak");
const visitors = engine.rateLimiter("visitors", { max: 100, windowMs: 60_000 });
const contended = engine.rateLimiter("contended", CONTENDED_LIMIT);
const channel = engine.channel<{ publisher: string; serial: number; sentAtMs: number; text: string }>("soak");
const tally = engine.machine(TALLY_MACHINE, { onError: (error) => reportError("the machine", error) });

queue.work({ concurrency: 10, onError: (error) => reportError("the worker", error) }, async ({ id, attempt }, { stage }) => {
  if (id.endsWith("99") && attempt === 1) throw PLANNED_FAILURE;
  if (isCounted(id)) stage({ success: [{ increment: COMPLETIONS_KEY }] });
  report({ kind: "ran", id });
  await sleep(randomInt(20));
  return payload();
});

setDefaultBackendFactory(createBackendFactory(engine));
const bullmq = new Queue<string>("soak-bullmq", {
  connection: {},
  defaultJobOptions: { attempts: 2, removeOnComplete: 1_000 },
}).on("error", (error) => reportError("BullMQ's queue", error));

new Worker<string>(
  bullmq.name,
  async ({ id, attemptsMade }) => {
    if (id!.endsWith("99") && attemptsMade === 0) throw PLANNED_FAILURE;
    report({ kind: "bullmqRan", id: id!, atMs: now() });
    await sleep(randomInt(20));
    return payload();
  },
  { connection: {}, concurrency: 10 },
)
  .on("completed", ({ id }) => report({ kind: "bullmqCompleted", id: id!, atMs: now() }))
  .on("failed", (_, error) => reportError("a job of BullMQ's worker", error))
  .on("error", (error) => reportError("BullMQ's worker", error));

const libraries = createRequire(`${process.env["KEYV_LIBRARIES"]}/`);
const { Keyv } = libraries("keyv") as { readonly Keyv: new (options: object) => Keyv };
const cache = new Keyv({ store: createKeyvStore(engine), throwOnErrors: true });
const cacheKeyOf = (serial: number): string =>
  serial % 2 === 0 ? `hot/${randomInt(HOT_CACHE_KEYS)}` : `cold/${randomInt(COLD_CACHE_KEYS)}`;
const digestOf = (...parts: readonly string[]): string => createHash("sha256").update(parts.join()).digest("base64");

const calls: Readonly<Record<CallKind, (serial: number) => Promise<void>>> = {
  async job(serial) {
    const id = `${self}-${serial}`;
    await queue.add(payload(), { id, delayMs: serial % 7 === 0 ? 5_000 : 0 });
    report({ kind: "added", id });
  },
  async lock(serial) {
    // Most locks are uncontended, and many are used only once.
    const name =
      serial % 50 === 0 ? "locks/shared" : serial % 2 === 0 ? `locks/${randomInt(LOCK_NAMES)}` : `locks/${self}-${serial}`;
    await engine.withLock(name, async ({ token }) => {
      const fromMs = now();
      await sleep(1);
      report({ kind: "held", name, token, fromMs, toMs: now() });
    });
  },
  async limit(serial) {
    if (serial % 5 > 0) await visitors.consume(`${self}-${serial >> 2}`);
    else if ((await contended.consume("key")).allowed) report({ kind: "allowed" });
  },
  broadcast: (serial) => channel.publish({ publisher: self, serial, sentAtMs: now(), text: payload() }),
  async "BullMQ job"(serial) {
    const id = `${self}-${serial}`;
    await bullmq.add("soak", payload(), { jobId: id, delay: serial % 7 === 0 ? 5_000 : 0 });
    report({ kind: "bullmqAdded", id, atMs: now() });
  },
  async "cache write"(serial) {
    const [key, writeId] = [cacheKeyOf(serial), `${self}-${serial}`];
    const text = key.startsWith("hot") ? payload() : randomBytes(randomInt(COLD_VALUE_BYTES_MAX / 2)).toString("hex");
    const fromMs = now();
    if (serial % 11 === 0) await cache.delete(key);
    else await cache.set(key, { writeId, text, digest: digestOf(key, writeId, text) }, serial % 5 === 0 ? 30_000 : undefined);
    report({ kind: "cacheWritten", key, writeId, fromMs, toMs: now() });
  },
  async "cache read"(serial) {
    const [key, fromMs] = [cacheKeyOf(serial), now()];
    const value = await cache.get(key);
    if (value === undefined) return report({ kind: "cacheMiss" });
    const { writeId, text, digest } = value;
    if (digest === digestOf(key, writeId, text)) report({ kind: "cacheHit", key, writeId, fromMs, toMs: now() });
    else report({ kind: "violation", text: `the cache returned a value that nobody wrote to ${key}` });
  },
  async command(serial) {
    report({ kind: "tallied", sender: self, serial, ...(await (await tally).execute("add", self)) });
  },
};

const inFlight = new Set<Promise<void>>();
let lastSerial = 0;
const timer = setInterval(() => {
  lastSerial++;
  for (const [call, run] of Object.entries(calls) as [CallKind, (typeof calls)[CallKind]][]) {
    const serial = lastSerial / (INTERVALS_PER_CALL[call] ?? 1);
    if (!Number.isInteger(serial)) continue;
    const startedAt = now();
    const running = run(serial)
      .catch((error: unknown) => {
        if (!EngineError.is(error)) throw error;
        reportError(call, error, startedAt);
      })
      .then(() => {
        inFlight.delete(running);
        // A broadcast is timed until its delivery.
        if (call !== "broadcast") report({ kind: "latency", call, ms: now() - startedAt });
      });
    inFlight.add(running);
  }
}, CALL_INTERVAL_MS);

for await (const event of channel.subscribe()) {
  if (event.kind !== "message") report({ kind: "gap" });
  else
    report({
      kind: "message",
      publisher: event.data.publisher,
      serial: event.data.serial,
      sentAtMs: event.data.sentAtMs,
      atMs: now(),
    });
}

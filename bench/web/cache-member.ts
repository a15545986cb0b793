/** A replica for cache.ts. It runs the same Keyv program on its engine and on Redis, and can flood its cache. */
import { randomBytes } from "node:crypto";
import { realpathSync } from "node:fs";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";
import { Engine, type EngineOptions } from "d-engine";
import { createKeyvStore } from "d-engine/keyv";
import { serveCommands } from "../../test/support/process-cluster.ts";

export type CacheSide = "d-engine" | "Redis";

export type CacheLoad =
  /** Resolves with the calls per second. Every `setEvery`th call is a set. */
  | {
      readonly kind: "keyv";
      readonly side: CacheSide;
      readonly callers: number;
      readonly setEvery: number;
      readonly durationMs: number;
    }
  /** Resolves with a FloodResult. */
  | { readonly kind: "flood"; readonly writesPerSecond: number; readonly durationMs: number };

export interface FloodResult {
  readonly lockMs: readonly number[];
  readonly writes: number;
  readonly rssBytes: number;
}

interface Keyv {
  get(key: string): Promise<typeof VALUE | undefined>;
  set(key: string, value: typeof VALUE, ttlMs: number): Promise<boolean>;
}

const KEYS = 1_000;
const VALUE = { text: "x".repeat(1_000) };
const TTL_MS = 3_600_000;
const FLOOD_VALUE_BYTES = 10_000;
const LOCK_PAUSE_MS = 20;

const opened: Partial<Record<CacheSide, Keyv>> = {};
let floodedKeys = 0;

async function openKeyv(side: CacheSide): Promise<Keyv> {
  const load = createRequire(`${realpathSync(process.env["KEYV_LIBRARIES"]!)}/`);
  const libraries = {
    keyv: load("keyv") as { readonly Keyv: new (options: object) => Keyv },
    redis: load("@keyv/redis") as { readonly default: new (url: string) => object },
  };
  const store = side === "Redis" ? new libraries.redis.default(process.env["REDIS_URL"]!) : createKeyvStore(engine);
  const keyv = new libraries.keyv.Keyv({ store, throwOnErrors: true });
  // The first call connects.
  await keyv.get("k0");
  await Promise.all(Array.from({ length: KEYS }, (_, at) => keyv.set(`k${at}`, VALUE, TTL_MS)));
  return keyv;
}

async function runKeyv({ side, callers, setEvery, durationMs }: CacheLoad & { kind: "keyv" }): Promise<number> {
  const keyv = (opened[side] ??= await openKeyv(side));
  let calls = 0;
  const startedAt = performance.now();
  const call = async (): Promise<void> => {
    while (performance.now() - startedAt < durationMs) {
      const key = `k${Math.floor(Math.random() * KEYS)}`;
      if (++calls % setEvery === 0) await keyv.set(key, VALUE, TTL_MS);
      else if ((await keyv.get(key))?.text !== VALUE.text) throw new Error(`${side} has missed, so the measurement is invalid`);
    }
  };
  await Promise.all(Array.from({ length: callers }, call));
  return (1_000 * calls) / (performance.now() - startedAt);
}

/** Takes a lock again and again, while it writes new keys at a steady rate. Their values are random, so they do not compress. */
async function flood({ writesPerSecond, durationMs }: CacheLoad & { kind: "flood" }): Promise<FloodResult> {
  const cache = engine.cache("flood");
  const startedAt = performance.now();
  const lockMs: number[] = [];
  const writes: Promise<unknown>[] = [];
  const write = async (): Promise<void> => {
    while (writes.length < (writesPerSecond * durationMs) / 1_000) {
      const delayMs = startedAt + (1_000 * writes.length) / writesPerSecond - performance.now();
      if (delayMs > 0) await sleep(delayMs);
      writes.push(cache.set(`${engine.name} ${floodedKeys++}`, randomBytes(FLOOD_VALUE_BYTES)));
    }
    await Promise.all(writes);
  };
  const lock = async (): Promise<void> => {
    for (; performance.now() - startedAt < durationMs; await sleep(LOCK_PAUSE_MS)) {
      await cache.get(`${engine.name} ${floodedKeys - 1_000}`);
      const requestedAt = performance.now();
      await engine.withLock(`locks/${engine.name}`, () => lockMs.push(performance.now() - requestedAt));
    }
  };
  await Promise.all([write(), lock()]);
  return { lockMs, writes: writes.length, rssBytes: process.memoryUsage.rss() };
}

const engine: Engine = await serveCommands<Engine, CacheLoad>(
  () => Engine.open(JSON.parse(process.argv[2]!) as EngineOptions),
  async (command) => {
    if (command.kind === "close") return await engine.close();
    if (command.kind === "keyv") return await runKeyv(command);
    if (command.kind === "flood") return await flood(command);
    const { term } = await engine.waitReady({ timeoutMs: 60_000 });
    return { isLeader: engine.isLeader(), term };
  },
);

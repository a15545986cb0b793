/** What the stores add to their libraries' behavior, which test/adapters/rate-limit-stores.interop.test.ts compares. */
import assert from "node:assert/strict";
import { test } from "node:test";
import fastifyRateLimit from "@fastify/rate-limit";
import type { Options, Store } from "express-rate-limit";
import { fastify, type FastifyInstance } from "fastify";
import { RateLimiterRes } from "rate-limiter-flexible";
import type { Client } from "../../../client/client.ts";
import { openCluster } from "../../queues/test/queue-fixture.ts";
import { createExpressRateLimitStore, type RateLimitStoreOptions } from "./express-rate-limit.ts";
import { createFastifyRateLimitStore } from "./fastify-rate-limit.ts";
import { createThrottlerStorage } from "./nestjs-throttler.ts";
import { RateLimiterDEngine } from "./rate-limiter-flexible.ts";
import { UNKNOWN_LIMIT_EXACT_HITS } from "../limits.ts";

const MINUTE_MS = 60_000;

function openExpressStore(client: Client, settings: Partial<Options>, options?: RateLimitStoreOptions): Store {
  const store = createExpressRateLimitStore(client, options);
  void store.init!({ windowMs: MINUTE_MS, requestPropertyName: "rateLimit", ...settings } as Options);
  return store;
}

async function openFastify(client: Client, options?: RateLimitStoreOptions): Promise<FastifyInstance> {
  const app = fastify();
  await app.register(fastifyRateLimit, { max: 100, timeWindow: MINUTE_MS, store: createFastifyRateLimitStore(client, options) });
  return app;
}

async function repeat<T>(times: number, action: (at: number) => T | Promise<T>): Promise<T[]> {
  const results: T[] = [];
  for (let at = 0; at < times; at++) results.push(await action(at));
  return results;
}

async function countEntries(client: Client, action: () => Promise<unknown>): Promise<number> {
  const { appliedIndex } = await client.maintenance.status();
  await action();
  return (await client.maintenance.status()).appliedIndex - appliedIndex;
}

function isAllowed(result: Promise<RateLimiterRes>): Promise<boolean> {
  return result.then(
    () => true,
    (denial: unknown) => (denial instanceof RateLimiterRes ? false : Promise.reject(denial as Error)),
  );
}

test("a store enforces a limit above 800,000,000", async (context) => {
  const limiter = new RateLimiterDEngine({
    storeClient: (await openCluster(context)).engine("n1"),
    points: 2e9,
    duration: 86_400,
  });
  assert.equal((await repeat(12, () => isAllowed(limiter.consume("ann", 3e8)))).filter(Boolean).length, 6);
});

test("the refund of a denied hit does not cancel an allowed one, and neither is written", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  const app = await openFastify(engine);
  const check = app.createRateLimit({ max: 2 });
  // oxlint-disable-next-line oxc/no-async-endpoint-handlers -- Fastify awaits its handlers
  app.get("/", { config: { rateLimit: false } }, async (request) => {
    const result = await check(request);
    if (result.isAllowed || !result.isExceeded) return "served";
    await check(request, { refund: true } as never);
    return "denied";
  });
  const request = async (): Promise<string> => (await app.inject("/")).body;
  assert.deepEqual(await repeat(2, request), ["served", "served"]);
  assert.ok(
    (await countEntries(engine, async () => assert.deepEqual(new Set(await repeat(20, request)), new Set(["denied"])))) <= 2,
  );
});

test("a limit without a route has its own counters, even if its window is computed or it is new", async (context) => {
  const app = await openFastify((await openCluster(context)).engine("n1"));
  let leftMs = MINUTE_MS;
  const limit = { max: 2, timeWindow: () => leftMs-- };
  const config = { rateLimit: false } as const;
  for (const path of ["/one", "/two"]) app.get(path, { config, preHandler: app.rateLimit(limit) }, () => "ok");
  app.get("/late", { config }, async (request, reply) => {
    const result = await app.createRateLimit({ max: 2 })(request);
    return reply.code(!result.isAllowed && result.isExceeded ? 429 : 200).send();
  });
  for (const path of ["/one", "/two", "/late"])
    assert.deepEqual(await repeat(3, async () => (await app.inject(path)).statusCode), [200, 200, 429], path);
});

test("replicas share the count of express-slow-down, and unnamed middlewares do not share theirs", async (context) => {
  const { engines } = await openCluster(context, { nodes: 2 });
  const settings = { limit: 0, requestPropertyName: "slowDown" };
  const stores = engines.map((engine) => openExpressStore(engine, settings));
  assert.deepEqual(await repeat(6, async (at) => (await stores[at % 2]!.increment("ann")).totalHits), [1, 2, 3, 4, 5, 6]);
  const second = openExpressStore(engines[0]!, { limit: 5 });
  assert.equal((await second.increment("ann")).totalHits, 1);
  const [one, two] = [1, 2].map(() => openExpressStore(engines[1]!.namespace("named/"), { limit: 5 }, { name: "api" }));
  assert.deepEqual([(await one!.increment("ann")).totalHits, (await two!.increment("ann")).totalHits], [1, 2]);
  const client = engines[1]!.namespace("unnamed/");
  const twins = [1, 2].map(() => openExpressStore(client, { limit: 5 }));
  for (const store of twins) assert.equal((await store.increment("ann")).totalHits, 1);
});

test("a throttler's block starts at the first hit over the current limit, and lasts its duration", async (context) => {
  const cluster = await openCluster(context);
  const storage = createThrottlerStorage(cluster.engine("n1"));
  const blockSeconds = async (key: string, limits: readonly number[]): Promise<number | undefined> =>
    (await repeat(limits.length, (at) => storage.increment(key, 10_000, limits[at]!, 30_000, "default"))).at(-1)
      ?.timeToBlockExpire;
  assert.deepEqual([await blockSeconds("lowered", [5, 5, 5, 2]), await blockSeconds("raised", [2, 2, 2, 5])], [30, 30]);
  await cluster.clock.advance(25_000);
  assert.equal(await blockSeconds("lowered", [2, 2, 2, 2]), 5);
  await cluster.clock.advance(5_000);
  assert.equal(await blockSeconds("lowered", [2]), 0);
});

/** @guarantee rate-limits */
test("a flood of keys denies only new keys of its own route, throttler or key prefix, without an error", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  const app = await openFastify(engine, { maxKeys: 3 });
  app.get("/", () => "home");
  app.get("/login", { config: { rateLimit: { max: 5, keyGenerator: ({ url }) => url } } }, () => "login");
  const status = async (url: string): Promise<number> => (await app.inject(url)).statusCode;
  assert.deepEqual(await repeat(5, (at) => status(`/login?${at}`)), [200, 200, 200, 429, 429]);
  assert.ok((await countEntries(engine, () => repeat(20, (at) => status(`/login?new${at}`)))) <= 2);
  assert.deepEqual([await status("/"), await status("/login?0")], [200, 200]);

  const storage = createThrottlerStorage(engine, { maxKeys: 1 });
  const isBlocked = async (key: string, name: string): Promise<boolean> =>
    (await storage.increment(key, MINUTE_MS, 5, MINUTE_MS, name)).isBlocked;
  assert.deepEqual(
    [await isBlocked("a", "login"), await isBlocked("b", "login"), await isBlocked("b", "api")],
    [false, true, false],
  );

  const consume = (key: string, keyPrefix: string, ifFull?: "allow"): Promise<boolean> =>
    isAllowed(
      new RateLimiterDEngine({
        storeClient: engine,
        keyPrefix,
        points: 5,
        duration: 60,
        blockDuration: 60,
        maxKeys: 1,
        ifFull,
      }).consume(key),
    );
  assert.deepEqual(
    [await consume("a", "login"), await consume("b", "login"), await consume("b", "login", "allow"), await consume("b", "api")],
    [true, false, true, true],
  );

  const computed = openExpressStore(engine, { limit: () => 1e6 }, { maxKeys: 1 });
  await computed.increment("a");
  assert.ok((await computed.increment("b")).totalHits > 1e6);
});

/** @guarantee rate-limits */
test("denied hits are counted exactly by their own client, and reach the others in batches", async (context) => {
  const { engines } = await openCluster(context, { nodes: 2 });
  for (const [limit, exactHits] of [
    [5, 5],
    [() => 5, UNKNOWN_LIMIT_EXACT_HITS],
  ] as const) {
    const [one, two] = engines.map((engine) => openExpressStore(engine, { limit }));
    await Promise.all(Array.from({ length: exactHits }, async () => one!.increment("ann")));
    const deny = async (at: number): Promise<void> => assert.equal((await one!.increment("ann")).totalHits, exactHits + at + 1);
    assert.ok((await countEntries(engines[0]!, () => repeat(100, deny))) <= 6);
    assert.equal((await one!.get!("ann"))?.totalHits, exactHits + 100);
    assert.ok((await two!.get!("ann"))!.totalHits > exactHits + 100 - 34);
    await two!.resetKey("ann");
    assert.equal((await one!.increment("ann")).totalHits, 1);
  }
});

test("denied hits that extend their window are written only as it runs out, and hold it to the last of them", async (context) => {
  const cluster = await openCluster(context);
  const app = await openFastify(cluster.engine("n1"));
  app.get("/", { config: { rateLimit: { max: 1, timeWindow: 16_000, continueExceeding: true } } }, () => "ok");
  const after = async (ms: number): Promise<number> => {
    await cluster.clock.advance(ms);
    return (await app.inject("/")).statusCode;
  };
  assert.equal(await after(0), 200);
  assert.ok((await countEntries(cluster.engine("n1"), () => repeat(25, () => after(20)))) <= 3);
  assert.deepEqual(
    [await after(1_000), await after(15_500), await after(15_500), await after(1_000), await after(16_100)],
    [429, 429, 429, 429, 200],
  );
});

test("a fraction of a point costs a whole one, and what is no number is rejected", async (context) => {
  const limiter = new RateLimiterDEngine({ storeClient: (await openCluster(context)).engine("n1"), points: 3, duration: 60 });
  assert.equal((await limiter.consume("ann", 0.5)).isFirstInDuration, true);
  assert.deepEqual(await repeat(3, () => isAllowed(limiter.consume("ann", 0.01))), [true, true, false]);
  assert.equal((await limiter.penalty("bob", 1.5)).consumedPoints, 2);
  assert.equal((await limiter.reward("bob", 0.5)).consumedPoints, 1);
  await assert.rejects(limiter.consume("bob", Number.NaN), { code: "INVALID_ARGUMENT" });
});

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Options } from "express-rate-limit";
import type { Client } from "../../../client/client.ts";
import { createTestCluster } from "../../../testing/test-cluster.ts";
import { openCluster } from "../../queues/test/queue-fixture.ts";
import { createExpressRateLimitStore } from "../adapters/express-rate-limit.ts";
import { endsWithItsWindow, neverDeniesEarly, staysWithinTolerance, TOLERANT } from "../test/tolerance-scenarios.ts";
import { RateLimiterDEngine } from "../adapters/rate-limiter-flexible.ts";

const logLength = async (client: Client): Promise<number> => (await client.maintenance.status()).appliedIndex;

/** @guarantee rate-limits */
test("a key exceeds its limit by at most the tolerance, however many replicas are cut off and killed", () =>
  staysWithinTolerance(createTestCluster, 1));

/** @guarantee rate-limits */
test("a limiter with a tolerance never denies a key early", () => neverDeniesEarly(createTestCluster, 1));

/** @guarantee rate-limits */
test("a replica that is cut off allows hits only until their window ends", () => endsWithItsWindow(createTestCluster, 1));

test("after a key's first hit, its hits take no time and are reported together", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const remote = await cluster.connect();
  const keys = Array.from({ length: 50 }, (_, at) => `user${at}`);
  // Limiters may be created per request.
  const hitAll = () => Promise.all(keys.map((key) => remote.rateLimiter("api", TOLERANT).consume(key)));
  await hitAll();
  const [entriesBefore, startedAt] = [await logLength(remote), Number(cluster.clock.now())];
  for (const used of [2, 3, 4]) assert.ok((await hitAll()).every((result) => result.allowed && result.used === used));
  assert.equal(Number(cluster.clock.now()), startedAt);
  await cluster.clock.advance(1_200);
  assert.ok((await logLength(remote)) - entriesBefore <= 3);
  assert.equal((await cluster.engine("n2").rateLimiter("api", TOLERANT).get("user7"))?.used, 4);
});

/** @guarantee rate-limits */
test("a client that has not hit a key for seconds sees what the others have consumed", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const busy = cluster.engine("n1").rateLimiter("api", TOLERANT);
  for (const [at, client] of [...cluster.engines.slice(1), await cluster.connect()].entries()) {
    const limiter = client.rateLimiter("api", TOLERANT);
    const store = createExpressRateLimitStore(client, { name: "api", tolerance: TOLERANT.tolerance });
    void store.init!({ limit: TOLERANT.max, windowMs: TOLERANT.windowMs } as Options);
    await Promise.all([limiter.consume(`ann${at}`), store.increment(`bob${at}`)]);
    await Promise.all([busy.consume(`ann${at}`, { cost: TOLERANT.max - 1 }), busy.consume(`bob${at}`, { cost: 100 })]);
    await cluster.clock.advance(2_000);
    const { allowed, remaining } = await limiter.consume(`ann${at}`);
    assert.deepEqual([allowed, remaining, (await store.increment(`bob${at}`)).totalHits], [false, 0, 102]);
  }
});

test("a hit after a pause needs no quorum", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const limiter = cluster.engine("n1").rateLimiter("api", TOLERANT);
  await limiter.consume("ann");
  cluster.partition(["n1"], ["n2", "n3"]);
  await cluster.clock.advance(TOLERANT.windowMs * 0.9);
  assert.equal((await limiter.consume("ann", { timeoutMs: 300 })).used, 2);
});

/** @guarantee rate-limits */
test("a limit that is too small to share stays exact", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const limiters = cluster.engines.map((engine) => engine.rateLimiter("logins", { max: 5, windowMs: 60_000, tolerance: 0.5 }));
  const used: number[] = [];
  for (let hits = 0; hits < 12; hits++) {
    const result = await limiters[hits % 3]!.consume("ann");
    if (result.allowed) used.push(result.used);
  }
  assert.deepEqual(used, [1, 2, 3, 4, 5]);
});

test("get(), refund(), set() and reset() account for the hits that have not been reported", async (context) => {
  const limiter = (await openCluster(context)).engine("n1").rateLimiter("api", TOLERANT);
  const hit = async (count: number): Promise<void> => {
    for (let hits = 0; hits < count; hits++) await limiter.consume("ann");
  };
  await hit(3);
  assert.equal((await limiter.get("ann"))?.used, 3);
  await hit(2);
  assert.equal((await limiter.refund("ann", 4))?.used, 1);
  await hit(2);
  await limiter.reset("ann");
  assert.equal((await limiter.consume("ann")).used, 1);
  await limiter.set("ann", { used: TOLERANT.max, resetAfterMs: 1_000 });
  assert.equal((await limiter.consume("ann")).allowed, false);
});

test("a store with a tolerance counts without the log, and its library still denies", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const stores = cluster.engines.map((engine) => createExpressRateLimitStore(engine, { name: "api", tolerance: 0.1 }));
  for (const store of stores) void store.init!({ limit: 1_000, windowMs: 60_000 } as Options);
  const before = await logLength(cluster.engine("n1"));
  let allowed = 0;
  for (let hits = 0; hits < 1_200; hits++) if ((await stores[hits % 3]!.increment("ann")).totalHits <= 1_000) allowed++;
  assert.ok(allowed >= 1_000 && allowed <= 1_100, String(allowed));
  assert.ok((await logLength(cluster.engine("n1"))) - before < 200);
});

test("a tolerance is a fraction, and only fixed windows have one", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  assert.throws(() => engine.rateLimiter("api", { ...TOLERANT, tolerance: 10 }), { code: "INVALID_ARGUMENT" });
  assert.throws(() => engine.rateLimiter("api", { ...TOLERANT, algorithm: "tokenBucket" } as never), /tolerance/);
});

test("rate-limiter-flexible's limiter decides hits locally within a tolerance", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const limiter = new RateLimiterDEngine({ storeClient: cluster.engine("n2"), points: 10_000, duration: 60, tolerance: 0.1 });
  await limiter.consume("ann");
  const startedAt = Number(cluster.clock.now());
  for (const used of [2, 3, 4]) assert.equal((await limiter.consume("ann")).consumedPoints, used);
  assert.equal(Number(cluster.clock.now()), startedAt);
});

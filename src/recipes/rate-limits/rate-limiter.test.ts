import assert from "node:assert/strict";
import { test } from "node:test";
import type { Client } from "../../client/client.ts";
import type { RateLimiter } from "../../client/rate-limit.ts";
import { EngineError } from "../../errors.ts";
import { RATE_LIMIT_AMOUNT_MAX, RATE_LIMIT_WINDOW_MS_MAX } from "../limits.ts";
import { openCluster } from "../test/queue-fixture.ts";
import { RATE_LIMITS_PREFIX } from "./window-codec.ts";

const LIMIT = { max: 10, windowMs: 5_000 };

async function logLength(client: Client): Promise<number> {
  return (await client.maintenance.status()).appliedIndex;
}

test("concurrent requests on all replicas and a remote client get exactly the limit in each window", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const limiters = [...cluster.engines, await cluster.connect()].map((client) => client.rateLimiter("api", LIMIT));
  for (let window = 0; window < 2; window++) {
    const results = await Promise.all(Array.from({ length: 40 }, (_, at) => limiters[at % 4]!.consume("ann")));
    const allowed = results.filter((result) => result.allowed);
    assert.deepEqual(allowed.map(({ remaining }) => remaining).sort(), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
    assert.ok(allowed.every(({ retryAfterMs }) => retryAfterMs === 0));
    assert.equal((await limiters[0]!.consume("bob")).remaining, 9);
    await cluster.clock.advance(4_000);
    for (const limiter of limiters) {
      const { allowed, remaining, retryAfterMs } = await limiter.consume("ann");
      assert.deepEqual([allowed, remaining], [false, 0]);
      assert.ok(retryAfterMs > 500 && retryAfterMs <= 1_000, String(retryAfterMs));
    }
    await cluster.clock.advance(1_500);
    assert.equal(await cluster.engine("n1").count({ all: true }), 0);
  }
});

test("a request takes one call, and a key that is over its limit costs no log entry", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const remote = await cluster.connect();
  await remote.rateLimiter("warm-up", LIMIT).consume("ann");
  cluster.link("c1", "n1", { delayMs: 100 });
  // The memory of exhausted keys must outlive both the limiter and the namespace.
  const consume = async (): Promise<boolean> => {
    const startedAt = cluster.clock.now().getTime();
    const { allowed } = await remote
      .namespace("app/")
      .rateLimiter("api", { ...LIMIT, max: 2 })
      .consume("ann");
    assert.equal(Math.floor((cluster.clock.now().getTime() - startedAt) / 100), 1);
    return allowed;
  };
  assert.deepEqual([await consume(), await consume()], [true, true]);
  const before = await logLength(engine);
  for (let count = 0; count < 20; count++) assert.equal(await consume(), false);
  // The leader itself logs the lease clock now and then.
  assert.ok((await logLength(engine)) - before <= 3);
  await cluster.clock.advance(5_000);
  assert.equal(await consume(), true);
});

test("costs, refunds, blocks and resets take effect on all replicas at once", async (context) => {
  const cluster = await openCluster(context, { nodes: 2 });
  const [one, two] = [cluster.engine("n1").rateLimiter("api", LIMIT), cluster.engine("n2").rateLimiter("api", LIMIT)];
  const consume = async (cost: number, max?: number): Promise<unknown> => {
    const { allowed, remaining } = await one.consume("ann", { cost, max });
    return [allowed, remaining];
  };
  assert.deepEqual(await consume(11), [false, 10]);
  assert.equal(await two.refund("ann"), undefined);
  assert.deepEqual(
    [await consume(7), await consume(4), await consume(3)],
    [
      [true, 3],
      [false, 3],
      [true, 0],
    ],
  );
  assert.deepEqual(await consume(1, 20), [true, 9]);
  assert.equal((await two.refund("ann", 2))?.used, 9);
  assert.deepEqual(await consume(1), [true, 0]);
  assert.equal((await two.refund("ann", 99))?.used, 0);
  await two.set("ann", { used: 10, resetAfterMs: 26_000 });
  await cluster.clock.advance(6_000);
  assert.equal(Math.round((await one.consume("ann")).retryAfterMs / 1_000), 20);
  assert.deepEqual([await two.reset("ann"), await two.reset("ann")], [true, false]);
  assert.deepEqual(await consume(10), [true, 0]);
  assert.equal(await two.resetAll(), 1);
  assert.equal(await one.get("ann"), undefined);
});

test("the largest limit and windows of every magnitude are stored accurately", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  const limiter = engine.rateLimiter("api", { max: RATE_LIMIT_AMOUNT_MAX, windowMs: 1 });
  for (const windowMs of [1_000, 100_000, 100_001, 900_000, 86_400_000, RATE_LIMIT_WINDOW_MS_MAX]) {
    const consume = (cost: number) => limiter.consume(String(windowMs), { cost, windowMs });
    assert.equal((await consume(RATE_LIMIT_AMOUNT_MAX - 1)).remaining, 1);
    assert.equal((await consume(1)).allowed, true);
    const { retryAfterMs } = await consume(1);
    assert.ok(retryAfterMs <= windowMs && retryAfterMs > windowMs - 100, `${retryAfterMs} of ${windowMs}`);
  }
});

test("a flood of long keys on many limiters is bounded, stops writing, and leaves space for locks", async (context) => {
  const cluster = await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: 1 << 20 } } });
  const engine = cluster.engine("n1");
  const limiters = ["a", "b", "c"].map((name) => engine.rateLimiter(name, LIMIT));
  const keyOf = (at: number): string => "k".repeat(10_000) + at;
  const flood = async (limiter: number): Promise<number> => {
    const outcomes = await Promise.allSettled(Array.from({ length: 300 }, (_, at) => limiters[limiter]!.consume(keyOf(at))));
    for (const outcome of outcomes) assert.ok(outcome.status === "fulfilled" || EngineError.is(outcome.reason, "OVERLOADED"));
    return outcomes.filter(({ status }) => status === "fulfilled").length;
  };
  assert.deepEqual([await flood(0), await flood(1), await flood(2)], [128, 128, 0]);
  const before = await logLength(engine);
  for (let at = 0; at < 20; at++) await assert.rejects(limiters[0]!.consume(`new${at}`), { code: "OVERLOADED" });
  assert.ok((await logLength(engine)) - before <= 1);
  await assert.rejects(limiters[0]!.set("new", { used: 1, resetAfterMs: 1 }), { code: "OVERLOADED" });
  assert.equal((await limiters[0]!.consume(keyOf(0))).remaining, 8);
  assert.ok((await engine.range({ all: true })).kvs.every(({ key }) => key.length < 100));
  await engine.withLock("locks/a", () => {});
  await cluster.clock.advance(6_000);
  assert.equal(await flood(2), 128);
});

test("a full limiter stops writing even if it is created per request, and admits a key as soon as there is capacity", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  const open = (): RateLimiter => engine.rateLimiter("api", { ...LIMIT, maxKeys: 1 });
  const limiter = open();
  await limiter.consume("ann");
  await assert.rejects(limiter.consume("bob"), { code: "OVERLOADED" });
  const before = await logLength(engine);
  for (let at = 0; at < 20; at++) await assert.rejects(open().consume(`new${at}`), { code: "OVERLOADED" });
  assert.ok((await logLength(engine)) - before <= 1);
  await limiter.reset("ann");
  assert.ok((await limiter.consume("bob")).allowed);
});

test("a replica with eventual reads does not deny a key that has been reset", async (context) => {
  const cluster = await openCluster(context, { nodes: 3, engine: { consistency: "eventual" } });
  const leader = await cluster.leader();
  const follower = cluster.engines.find((engine) => engine !== leader)!;
  const limiter = follower.rateLimiter("api", { ...LIMIT, max: 1 });
  await limiter.consume("ann");
  cluster.link(leader.name, follower.name, { delayMs: 100 });
  await leader.rateLimiter("api", LIMIT).reset("ann");
  assert.ok((await limiter.consume("ann")).allowed);
});

test("a limiter works in a namespace with the documented permissions", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  const permissions = [
    { access: "read", target: { prefix: `app/${RATE_LIMITS_PREFIX}` } },
    { access: "write", target: { prefix: `app/${RATE_LIMITS_PREFIX}api/` } },
  ] as const;
  await engine.auth.addRole({ name: "app", permissions });
  await engine.auth.addUser({ name: "app", roles: ["app"] });
  const client = engine.as("app").namespace("app/");
  const limiter = client.rateLimiter("api", { ...LIMIT, max: 1 });
  assert.deepEqual([(await limiter.consume("ann")).allowed, (await limiter.consume("ann")).allowed], [true, false]);
  assert.ok((await engine.rateLimiter("api", { ...LIMIT, max: 1 }).consume("ann")).allowed);
  assert.equal(await limiter.resetAll(), 1);
  await assert.rejects(client.rateLimiter("other", LIMIT).consume("ann"), { code: "PERMISSION_DENIED" });
});

test("any string is a key, and invalid arguments and foreign values are rejected", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  const limiter = engine.rateLimiter("api", LIMIT);
  for (const key of ["", "\0", "a/b", "\uD800", "\uD801", "\uFFFD"]) assert.equal((await limiter.consume(key)).used, 1);
  const invalid = { code: "INVALID_ARGUMENT" };
  for (const options of [undefined, { max: 1 }, { max: -1, windowMs: 1 }, { ...LIMIT, maxKeys: 0 }, { ...LIMIT, limit: 1 }])
    assert.throws(() => engine.rateLimiter("api", options as never), invalid);
  assert.throws(() => engine.rateLimiter("a/b", LIMIT), invalid);
  await assert.rejects(limiter.consume(undefined as never), invalid);
  for (const cost of [0, -1, 0.5, Number.NaN]) await assert.rejects(limiter.consume("a", { cost }), invalid);
  await engine.put(`${RATE_LIMITS_PREFIX}api/foreign`, "text");
  await assert.rejects(limiter.consume("foreign"), { code: "INVALID_VALUE" });
});

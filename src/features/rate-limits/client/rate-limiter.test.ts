import assert from "node:assert/strict";
import { test } from "node:test";
import type { Client } from "../../../client/client.ts";
import type { RateLimiter } from "../api.ts";
import { openCluster } from "../../queues/test/queue-fixture.ts";
import type { WindowLimiter } from "./window-limiter.ts";
import { RATE_LIMIT_PAGE_KEYS, RATE_LIMIT_WINDOW_MS_MAX } from "../limits.ts";
import { RATE_LIMITS_PREFIX } from "./base-limiter.ts";

const LIMIT = { max: 10, windowMs: 5_000 };
const BUCKET = { algorithm: "tokenBucket", max: 1, windowMs: 1_000 } as const;

async function logLength(client: Client): Promise<number> {
  return (await client.maintenance.status()).appliedIndex;
}

/** @guarantee rate-limits */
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
    await cluster.clock.advance(3_000);
    assert.deepEqual((await cluster.engine("n1").inspect.listRateLimiters()).limiters, []);
  }
  assert.equal((await cluster.engine("n1").maintenance.status()).revision, 1, "hits create no revision");
});

/** @guarantee rate-limits */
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
  const limiter = engine.rateLimiter("api", { max: Number.MAX_SAFE_INTEGER, windowMs: 1 });
  for (const windowMs of [1_000, 100_000, 100_001, 900_000, 86_400_000, RATE_LIMIT_WINDOW_MS_MAX]) {
    const consume = (cost: number) => limiter.consume(String(windowMs), { cost, windowMs });
    assert.equal((await consume(Number.MAX_SAFE_INTEGER - 1)).remaining, 1);
    assert.equal((await consume(1)).allowed, true);
    const { retryAfterMs } = await consume(1);
    assert.ok(retryAfterMs <= windowMs && retryAfterMs > windowMs - 100, `${retryAfterMs} of ${windowMs}`);
  }
});

/** @guarantee rate-limits */
test("a flood of long keys fills only its own limiter, stops writing, and leaves space for locks", async (context) => {
  const warnings: string[] = [];
  const log = ({ message }: { readonly message: string }): void => void warnings.push(message);
  const cluster = await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: 160 << 10 }, log } });
  const engine = cluster.engine("n1");
  await cluster.clock.advance(2_000);
  const limiters = ["a", "b", "c"].map((name) => engine.rateLimiter(name, LIMIT));
  const keyOf = (at: number): string => "k".repeat(10_000) + at;
  const flood = async (limiter: number): Promise<number> => {
    const results = await Promise.all(Array.from({ length: 300 }, (_, at) => limiters[limiter]!.consume(keyOf(at))));
    for (const { allowed, overflowed, retryAfterMs } of results)
      assert.ok(allowed ? !overflowed : overflowed && retryAfterMs > 4_000);
    return results.filter(({ allowed }) => allowed).length;
  };
  // The space for counters holds about 440 of these keys, and each limiter takes half of what is left.
  const counts = [await flood(0), await flood(1), await flood(2)];
  assert.deepEqual(
    counts.map((count) => Math.round(count / 55)),
    [4, 2, 1],
    String(counts),
  );
  const before = await logLength(engine);
  for (let at = 0; at < 20; at++) assert.equal((await limiters[0]!.consume(`new${at}`)).allowed, false);
  assert.ok((await logLength(engine)) - before <= 1);
  await assert.rejects(limiters[0]!.set("new", { used: 1, resetAfterMs: 1 }), { code: "OVERLOADED" });
  assert.equal((await limiters[0]!.consume(keyOf(0))).remaining, 8);
  assert.equal(warnings.filter((message) => /rate limiter "a" .* denies new keys/.test(message)).length, 1);
  await engine.withLock("locks/a", () => {});
  await cluster.clock.advance(8_000);
  assert.equal(await flood(2), counts[0]);
});

/** @guarantee rate-limits */
test("in a full store, counted keys are still served and new ones are denied without an error", async (context) => {
  const cluster = await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: 1 << 20 } } });
  const engine = cluster.engine("n1");
  const limiter = engine.rateLimiter("api", { ...LIMIT, windowMs: 600_000 });
  await cluster.clock.advance(2_000);
  await limiter.consume("ann");
  await assert.rejects(
    async () => {
      for (let at = 0; at < 200; at++) await engine.put(`filler/${at}`, "x".repeat(10_000));
    },
    { code: "NO_SPACE" },
  );
  // The minimum of all counters is 16 KiB, of which one limiter gets half.
  const results = await Promise.all(Array.from({ length: 100 }, (_, at) => limiter.consume(`user${at}`)));
  assert.deepEqual([(await limiter.consume("ann")).used, results[20]!.overflowed, results[99]!.overflowed], [2, false, true]);
});

test("a full limiter stops writing even if created per request, and admits a key once it can", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  const open = (ifFull?: "allow"): RateLimiter => engine.rateLimiter("api", { ...LIMIT, maxKeys: 1, ifFull });
  const limiter = open();
  await limiter.consume("ann");
  assert.equal((await limiter.consume("bob")).allowed, false);
  const before = await logLength(engine);
  for (let at = 0; at < 20; at++) assert.equal((await open().consume(`new${at}`)).allowed, false);
  const { allowed, overflowed, retryAfterMs } = await open("allow").consume("bob");
  assert.deepEqual([allowed, overflowed, retryAfterMs], [true, true, 0]);
  assert.ok((await logLength(engine)) - before <= 1);
  await limiter.reset("ann");
  assert.ok((await limiter.consume("bob")).allowed);
});

test("a limiter is full at its user's limit or its prefix's, and then stops writing", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  await engine.auth.addRole({ name: "app", permissions: [{ access: "readwrite", target: { prefix: "app/" } }] });
  await engine.auth.addUser({ name: "app", roles: ["app"] });
  await engine.auth.setLimits({ user: "app" }, { maxKeys: 3 });
  await engine.auth.setLimits({ prefix: "team/" }, { maxKeys: 3 });
  for (const client of [engine.as("app").namespace("app/"), engine.namespace("team/")]) {
    const limiter = client.rateLimiter("api", LIMIT);
    const before = await logLength(engine);
    let allowed = 0;
    for (let at = 0; at < 20; at++) allowed += Number((await limiter.consume(String(at))).allowed);
    assert.equal(allowed, 2, "the limiter's own record is the third");
    assert.ok((await logLength(engine)) - before <= 5);
  }
});

test("resetAll() and the list of keys cover more keys than one command or lookup may", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  const limiter = engine.rateLimiter("a/b", LIMIT) as WindowLimiter;
  const keys = RATE_LIMIT_PAGE_KEYS + 10;
  await Promise.all(Array.from({ length: keys }, (_, at) => limiter.consume(`é${at}`)));
  assert.deepEqual((await engine.inspect.listRateLimiters()).limiters, [{ name: "a/b", namespace: "", keys }]);
  const listed = new Set<string>();
  for await (const { key } of limiter.listKeys({})) listed.add(key);
  assert.deepEqual([listed.size, listed.has("é7")], [keys, true]);
  assert.equal(await limiter.resetAll(), keys);
  assert.deepEqual((await engine.inspect.listRateLimiters()).limiters, []);
});

test("a token bucket allows a burst, refills continuously, and denies without writing", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const bucket = engine.rateLimiter("api", { ...BUCKET, maxBurst: 3 });
  assert.equal((await bucket.consume("ann", { cost: 4 })).allowed, false);
  for (const remaining of [2, 1, 0]) assert.equal((await bucket.consume("ann")).remaining, remaining);
  const before = await logLength(engine);
  for (let at = 0; at < 20; at++) assert.equal((await bucket.consume("ann")).allowed, false);
  assert.ok((await logLength(engine)) - before <= 2);
  const { retryAfterMs } = await bucket.consume("ann");
  assert.ok(retryAfterMs > 500 && retryAfterMs <= 1_000, String(retryAfterMs));
  await cluster.clock.advance(retryAfterMs + 10);
  assert.deepEqual([(await bucket.consume("ann")).allowed, (await bucket.consume("ann")).allowed], [true, false]);
  assert.equal((await bucket.refund("ann", 2))?.used, 1);
  await cluster.clock.advance(1_100);
  assert.equal(await bucket.get("ann"), undefined);
});

/** @guarantee rate-limits */
test("callers on all replicas wait for evenly spaced turns, in order, with one write each", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const before = await logLength(await cluster.leader());
  const turns: { readonly caller: number; readonly at: number }[] = [];
  const waits = [];
  for (let caller = 0; caller < 6; caller++) {
    const bucket = cluster.engines[caller % 3]!.rateLimiter("api", BUCKET);
    waits.push(bucket.wait("host", { timeoutMs: 60_000 }).then(() => turns.push({ caller, at: cluster.clock.now().getTime() })));
    await cluster.clock.advance(50);
  }
  await Promise.all(waits);
  assert.deepEqual(
    turns.map(({ caller, at }) => [caller, Math.round((at - turns[0]!.at) / 100)]),
    [0, 1, 2, 3, 4, 5].map((caller) => [caller, caller * 10]),
  );
  assert.ok((await logLength(await cluster.leader())) - before <= 6 + 8);
});

test("denials stay out of the log, even between the allowed hits of a busy bucket or of cheaper requests", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const bucket = engine.rateLimiter("bucket", { ...BUCKET, max: 100, maxBurst: 1 });
  const window = engine.rateLimiter("window", { max: 1_000, windowMs: 60_000 });
  for (const hit of [() => bucket.consume("key"), (at: number) => window.consume("key", { cost: at % 2 === 0 ? 600 : 1 })]) {
    const before = await logLength(engine);
    let allowed = 0;
    for (let at = 0; at < 100; at++) {
      allowed += Number((await hit(at)).allowed);
      await cluster.clock.advance(1);
    }
    assert.ok(allowed <= 60 && (await logLength(engine)) - before <= allowed + 5);
  }
});

test("callers that disagree on the algorithm share the limit, and a wait outlasts the call timeout", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  const limit = { max: 2, windowMs: 60_000 };
  const bucket = engine.rateLimiter("api", { ...BUCKET, ...limit });
  const limiters = [engine.rateLimiter("api", limit), bucket];
  let allowed = 0;
  for (let i = 0; i < 10; i++) allowed += Number((await limiters[i % 2]!.consume("key")).allowed);
  assert.equal(allowed, 2);
  await bucket.wait("key");
});

test("a wait that would time out reserves nothing, and one that is aborted or closed leaves its turn unused", async (context) => {
  const cluster = await openCluster(context);
  const remote = await cluster.connect();
  const options = { ...BUCKET, windowMs: 60_000, maxKeys: 1 };
  const bucket = remote.rateLimiter("api", options);
  await bucket.wait("host");
  await assert.rejects(bucket.wait("host", { timeoutMs: 5_000 }), { code: "TIMEOUT", mayHaveApplied: false });
  await assert.rejects(bucket.wait("host", { cost: 2 }), { code: "INVALID_ARGUMENT" });
  await assert.rejects(bucket.wait("other"), { code: "OVERLOADED" });
  assert.equal((await bucket.get("host"))?.used, 1);
  const controller = new AbortController();
  const aborted = assert.rejects(bucket.wait("host", { timeoutMs: Infinity, signal: controller.signal }), { code: "ABORTED" });
  const closed = assert.rejects(bucket.wait("host", { timeoutMs: Infinity }), { code: "CLOSED" });
  await cluster.clock.advance(1_000);
  controller.abort();
  await Promise.all([aborted, remote.close(), closed]);
  assert.equal((await cluster.engine("n1").rateLimiter("api", options).get("host"))?.used, 3);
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

/** @guarantee rate-limits */
test("a limiter works in a namespace with the documented permissions", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  const permissions = [
    { access: "readwrite", target: { prefix: `app/${RATE_LIMITS_PREFIX}api/` } },
    { access: "read", target: { prefix: `app/${RATE_LIMITS_PREFIX}other/` } },
  ] as const;
  await engine.auth.addRole({ name: "app", permissions });
  await engine.auth.addUser({ name: "app", roles: ["app"] });
  const client = engine.as("app").namespace("app/");
  const limiter = client.rateLimiter("api", { ...LIMIT, max: 1 });
  assert.deepEqual([(await limiter.consume("ann")).allowed, (await limiter.consume("ann")).allowed], [true, false]);
  assert.ok((await engine.rateLimiter("api", { ...LIMIT, max: 1 }).consume("ann")).allowed);
  assert.equal(await limiter.resetAll(), 1);
  await assert.rejects(client.rateLimiter("other", LIMIT).consume("ann"), { code: "PERMISSION_DENIED" });
  assert.equal(await client.rateLimiter("other", LIMIT).get("ann"), undefined);
  await assert.rejects(client.rateLimiter("third", LIMIT).get("ann"), { code: "PERMISSION_DENIED" });
  assert.deepEqual((await engine.as("app").inspect.listRateLimiters()).limiters, []);
});

test("any string is a key, and invalid arguments are rejected", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  const limiter = engine.rateLimiter("api", LIMIT);
  for (const key of ["", "\0", "a/b", "\uD800", "\uD801", "\uFFFD"]) assert.equal((await limiter.consume(key)).used, 1);
  const invalid = { code: "INVALID_ARGUMENT" };
  for (const options of [undefined, { max: 1 }, { max: -1, windowMs: 1 }, { ...LIMIT, maxKeys: 0 }, { ...LIMIT, limit: 1 }])
    assert.throws(() => engine.rateLimiter("api", options as never), invalid);
  for (const options of [
    { algorithm: "leaky" },
    { maxBurst: 1 },
    { ifFull: "evict" },
    { ...BUCKET, max: 0 },
    { ...BUCKET, maxBurst: 0 },
  ])
    assert.throws(() => engine.rateLimiter("api", { ...LIMIT, ...options } as never), invalid);
  assert.throws(() => engine.rateLimiter("", LIMIT), invalid);
  await assert.rejects(limiter.consume(undefined as never), invalid);
  for (const cost of [0, -1, 0.5, Number.NaN]) await assert.rejects(limiter.consume("a", { cost }), invalid);
});

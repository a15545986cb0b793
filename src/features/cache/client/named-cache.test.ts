import assert from "node:assert/strict";
import { test } from "node:test";
import { openCluster } from "../../queues/test/queue-fixture.ts";
import type { Cache } from "../api.ts";
import { CACHE_KEY_BYTES_MAX } from "../limits.ts";
import { CACHE_DELETE_STEP_ENTRIES } from "../state/cache-machine.ts";

async function keysOf(cache: Cache, prefix: string, limit: number): Promise<string[]> {
  const keys: string[] = [];
  let cursor: string | undefined;
  do {
    const page = await cache.list({ prefix, limit, cursor });
    keys.push(...page.entries.map(({ key }) => key));
    ({ cursor } = page);
  } while (cursor !== undefined);
  return keys;
}

test("every operation works alike from memory and through a connection", async (context) => {
  const cluster = await openCluster(context, { nodes: 1 });
  for (const client of [cluster.engine("n1"), await cluster.connect()]) {
    const cache = client.cache("c");
    const values = ["", "7", "ü\ud800", 7, null, { a: [false] }, Buffer.of(0, 255)];
    const keys = values.map((_, at) => `é${at}`);
    await Promise.all(values.map((value, at) => cache.set(keys[at]!, value)));
    await cluster.clock.advance(300);
    assert.deepEqual(await cache.getMany([...keys, "none", keys[0]!]), [...values, undefined, ""]);
    assert.equal(await client.cache("other").get("é0"), undefined);
    assert.deepEqual([await cache.set("é0", 1, { ifAbsent: true }), await cache.set("", 1, { ifAbsent: true })], [false, true]);
    assert.deepEqual(await keysOf(cache, "é", 2), keys);
    assert.deepEqual([await cache.delete(""), await cache.delete("")], [true, false]);
    assert.deepEqual(await Promise.all([cache.getAndDelete("é5"), cache.getAndDelete("é5")]), [{ a: [false] }, undefined]);

    assert.deepEqual([await cache.increment("n", 2, { ttlMs: 500 }), await cache.increment("n", -5, { ttlMs: 9_000 })], [2, -3]);
    assert.deepEqual([await cache.increment("é1"), await cache.get("é1")], [8, "8"]);
    await assert.rejects(cache.increment("é4"), { code: "INVALID_VALUE" });
    await client.cache("c", { ttlMs: 500 }).set("kept", 1);
    assert.ok((await cache.getTtl("kept"))! <= 500);
    assert.deepEqual(
      [await cache.setTtl("kept", Infinity), await cache.setTtl("é3", 500), await cache.setTtl("none", 1)],
      [true, true, false],
    );
    await cluster.clock.advance(510);
    assert.deepEqual(await Promise.all(["n", "é3", "kept"].map((key) => cache.getTtl(key))), [undefined, undefined, Infinity]);
    assert.deepEqual([await cache.deletePrefix("é"), await cache.clear(), await keysOf(cache, "", 10)], [5, 1, []]);
  }
});

test("long keys and large values work through a server, and invalid ones are rejected", async (context) => {
  const cluster = await openCluster(context, { nodes: 1 });
  const cache = (await cluster.connect({ log: () => {} })).cache("c");
  const keys = ["a", "b", "c", "d", "e", "f"].map((last) => last.padStart(CACHE_KEY_BYTES_MAX, "\0"));
  const large = "x".repeat(1 << 20);
  const values = keys.map((_, at) => (at < 2 ? large : at));
  await Promise.all(keys.map((key, at) => cache.set(key, values[at])));
  assert.deepEqual([await cache.getMany(keys), await keysOf(cache, "", 100)], [values, keys]);
  const tooLarge = large.repeat(2);
  for (const call of [
    cache.set("a", tooLarge),
    cache.set("a", tooLarge, { ifAbsent: true }),
    cache.set("a", { limits: new Map() }),
    cache.getOrLoad("b", () => [Number.NaN]),
    cache.get(`${keys[0]}x`),
    cache.get("\ud800"),
    cache.get(1 as never),
    cache.getMany("a" as never),
    cache.set("a", undefined),
    cache.set("a", 1n),
    cache.set("a", 1, { ttlMs: 0 }),
    cache.set("a", 1, { ttl: 1 } as never),
    cache.setTtl("a", undefined as never),
    cache.increment("a", 0.5),
    cache.deletePrefix(undefined as never),
    cache.list({ cursor: "x" }),
    cache.getOrLoad("a", undefined as never),
  ].map((promise) => assert.rejects(promise, { code: "INVALID_ARGUMENT" })))
    await call;
  await assert.rejects(cache.get("a", { signal: AbortSignal.abort() }), { code: "ABORTED" });
});

/** @guarantee caches */
test("a read needs no network, is never stale, and fails without a quorum", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const leader = await cluster.leader();
  const follower = cluster.engines.find(({ name }) => name !== leader.name)!;
  const [near, far] = [leader.cache("c"), follower.cache("c")];
  await near.set("a", 1);
  for (let round = 0; round < 6; round++) await Promise.all([far.get("a"), cluster.clock.sleep(100)]);
  cluster.link(leader.name, follower.name, { delayMs: 200 });
  const startedAt = cluster.clock.now();
  assert.deepEqual([await far.get("a"), cluster.clock.now()], [1, startedAt]);
  await near.set("a", 2);
  assert.equal(await far.get("a"), 2);
  const pending = far.set("a", 3);
  await assert.rejects(far.get("a", { timeoutMs: 1 }), { code: "TIMEOUT", message: /pending write/ });
  assert.deepEqual([await far.get("a"), await pending], [3, true]);
  cluster.partition(
    [follower.name],
    cluster.engines.flatMap(({ name }) => (name === follower.name ? [] : [name])),
  );
  await near.delete("a");
  await assert.rejects(far.get("a", { timeoutMs: 500 }), { message: /quorum|leader/ });
});

test("a read waits for its client's pending deletion of a prefix that covers it, through all steps", async (context) => {
  const cluster = await openCluster(context, { nodes: 1 });
  const engine = cluster.engine("n1");
  const cache = engine.cache("c");
  const keys = [...Array.from({ length: CACHE_DELETE_STEP_ENTRIES }, (_, at) => `a${at}`), "az", "b"];
  await Promise.all([...keys.map((key) => cache.set(key, 1)), engine.cache("other").set("az", 1)]);
  await Promise.all([cache.get("b"), cluster.clock.sleep(100)]);
  const deletions = [cache.deletePrefix("a"), cache.deletePrefix("a1")];
  const unrelated = Promise.all([cache.get("b"), engine.cache("other").get("az")]);
  const covered = engine.cache("c").get("az");
  assert.deepEqual([await Promise.race([unrelated, ...deletions]), await covered], [[1, 1], undefined]);
  assert.deepEqual(await Promise.all([cache.clear(), cache.get("b")]), [1, undefined]);
});

test("the steps of a deletion outrun concurrent writers, and share one timeout", async (context) => {
  const cluster = await openCluster(context, { nodes: 2 });
  const leader = await cluster.leader();
  cluster.link("n1", "n2", { delayMs: 10 });
  const cache = leader.cache("c");
  const writeRound = (round: number, count = CACHE_DELETE_STEP_ENTRIES + 1): Promise<unknown> =>
    Promise.all(Array.from({ length: count }, (_, at) => cache.set(`${round}/${at}`, 1)));
  await writeRound(0);
  let isCleared = false;
  const cleared = cache.clear().finally(() => (isCleared = true));
  for (let round = 1; !isCleared; round++) {
    assert.ok(round < 6, "clear() keeps running");
    await writeRound(round);
  }
  await cleared;

  await writeRound(0, 3 * CACHE_DELETE_STEP_ENTRIES);
  const startedAt = Number(cluster.clock.now());
  await cache.delete("none");
  const timeoutMs = Math.ceil(1.5 * (Number(cluster.clock.now()) - startedAt));
  await assert.rejects(cache.clear({ timeoutMs }), { code: "TIMEOUT", mayHaveApplied: true, message: /only a part/ });
});

test("a cache works in a namespace, needs permissions, and counts toward no limit on storage", async (context) => {
  const cluster = await openCluster(context, { nodes: 1 });
  const engine = cluster.engine("n1");
  const target = { prefix: "app/__d-engine/caches/c/" };
  for (const access of ["read", "write", "readwrite"] as const) {
    await engine.auth.addRole({ name: access, permissions: [{ access, target }] });
    await engine.auth.addUser({ name: access, roles: [access] });
  }
  await engine.auth.setLimits({ prefix: "app/" }, { maxKeys: 1 });
  const open = (user: string, name = "c"): Cache => engine.as(user).namespace("app/").cache(name);
  for (const key of ["a", "b"]) await open("readwrite").set(key, 1);
  await engine.put("app/key", "");
  assert.deepEqual([await open("read").get("a"), await engine.cache("c").get("a")], [1, undefined]);
  for (const call of [
    () => open("read").set("a", 2),
    () => open("read").clear(),
    () => open("write").get("a"),
    () => open("write").list(),
    () => open("write").increment("a"),
    () => open("readwrite", "other").get("a"),
  ])
    await assert.rejects(call(), { code: "PERMISSION_DENIED" });
});

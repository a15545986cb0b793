import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { LRUCache } from "lru-cache";
import { unlessShort } from "../../../../test/support/depth.ts";
import { Lister, parseListOptions } from "../../../client/listings/lister.ts";
import { scopeOf } from "../../../client/scope/scope.ts";
import { SimRandom } from "../../../testing/simulated/sim-random.ts";
import { openCluster } from "../../queues/test/queue-fixture.ts";
import type { Cache } from "../api.ts";
import { CACHE_DELETE_STEP_ENTRIES } from "../state/cache-machine.ts";
import { readCaches } from "./named-cache.ts";
import { REPORT_INTERVAL_MS } from "../limits.ts";

const MIB = 1 << 20;
const ENTRY_OVERHEAD_BYTES = 450;
const VALUE = "x".repeat(1_000);

/** The LRU cache holds as many entries. The popular keys change halfway if `shifts`. */
async function compareWithLru(context: TestContext, skew: number, quotaBytes: number, shifts: boolean): Promise<void> {
  const cluster = await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: quotaBytes } } });
  const engine = cluster.engine("n1");
  const cache = engine.cache("c");
  const lru = new LRUCache<string, true>({ max: Math.floor((quotaBytes * 7) / 8 / (VALUE.length + ENTRY_OVERHEAD_BYTES)) });
  let total = 0;
  const cumulative = Array.from({ length: 10 * lru.max }, (_, rank) => (total += (rank + 1) ** -skew));
  const random = new SimRandom(1);
  const rounds = lru.max;
  const counts = { ours: 0, lru: 0, reads: 0, allHits: 0 };
  for (let round = 0; round < rounds; round++) {
    const isMeasured = Number(round >= rounds / 4);
    const read = async (): Promise<void> => {
      const draw = random.fraction() * total;
      const key = `${shifts && round >= rounds / 2 ? "b" : "a"}${cumulative.findIndex((sum) => sum >= draw)}`;
      counts.reads += isMeasured;
      if (lru.get(key) === true) counts.lru += isMeasured;
      else lru.set(key, true);
      if ((await cache.get(key)) === undefined) return void (await cache.set(key, VALUE));
      counts.ours += isMeasured;
      counts.allHits++;
    };
    await Promise.all(Array.from({ length: 24 }, read));
  }
  context.diagnostic(`hit rate ${(counts.ours / counts.reads).toFixed(3)}, LRU ${(counts.lru / counts.reads).toFixed(3)}`);
  assert.ok(counts.ours >= 0.95 * counts.lru, JSON.stringify(counts));
  await cluster.clock.advance(REPORT_INTERVAL_MS + 100);
  const [usage] = (await readCaches(new Lister(scopeOf(engine), ""), parseListOptions("caches"))).caches;
  assert.deepEqual([usage!.hits, usage!.hits + usage!.misses], [counts.allHits, 24 * rounds]);
  assert.ok(usage!.bytes <= usage!.maxBytes && usage!.bytes > usage!.maxBytes / 2);
}

for (const [skew, shifts] of [
  [0.99, false] as const,
  ...unlessShort([
    [0.8, false],
    [1.2, false],
    [0.99, true],
  ] as const),
])
  test(`the hit rate is at least 0.95 of an LRU cache's, with a Zipf exponent of ${skew}${shifts ? " and a shift" : ""}`, (context) =>
    compareWithLru(context, skew, MIB / 2, shifts));

/** @guarantee caches */
test("a flooded cache takes no space from keys, and never fails once they have taken it all", async (context) => {
  const countKeys = async (hasCache: boolean): Promise<number> => {
    const cluster = await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: 2 << 20 } } });
    const engine = cluster.engine("n1");
    const cache = engine.cache("c");
    const flood = (round: number): Promise<unknown> =>
      Promise.all(Array.from({ length: hasCache ? 8 : 0 }, (_, at) => cache.set(`${round} ${at}`, VALUE.repeat(10))));
    let keys = 0;
    await assert.rejects(
      async () => {
        for (; ; keys++) await Promise.all([flood(keys), engine.put(`k${keys}`, VALUE.repeat(30))]);
      },
      { code: "NO_SPACE" },
    );
    await flood(-1);
    assert.ok((await cache.list()).entries.length <= 3);
    assert.equal(await cache.getOrLoad("a", () => VALUE.repeat(100)), VALUE.repeat(100));
    return keys;
  };
  assert.equal(await countKeys(true), await countKeys(false));
});

test("a cache has its minimum even if keys have filled the quota to the last kilobytes", async (context) => {
  const { engine } = await openSmallEngine(context, 0);
  await engine.put("large", "x".repeat(MIB - 1_500));
  await engine.cache("c").set("a", VALUE.repeat(5));
  assert.equal(await engine.cache("c").get("a"), VALUE.repeat(5));
});

test("a cache evicts nothing while the quota has free space, and shrinks when keys need it", async (context) => {
  const { engine } = await openSmallEngine(context, 0);
  const cache = engine.cache("c");
  assert.equal(await fill(cache, 600), 600);
  await engine.put("large", "x".repeat(700_000));
  await engine.put("next", "");
  assert.ok((await fill(cache, 20)) < 200);
  await assert.rejects(cache.set("large", VALUE.repeat(200)), { code: "NO_SPACE", mayHaveApplied: false });
});

/** All caches together hold about 150 values. */
async function openSmallEngine(context: TestContext, ballastBytes = 700_000) {
  const cluster = await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: MIB } } });
  await cluster.engine("n1").put("ballast", "x".repeat(ballastBytes));
  return { cluster, engine: cluster.engine("n1") };
}

/** Writes so many values, reads each, and resolves with how many are left. */
async function fill(cache: Cache, count: number): Promise<number> {
  for (let at = 0; at < count; at++) await Promise.all([cache.set(String(at), VALUE), cache.get(String(at))]);
  return await sizeOf(cache);
}

async function sizeOf(cache: Cache): Promise<number> {
  return (await cache.list({ limit: 1_000 })).entries.length;
}

/**
 * @guarantee caches
 *
 * A cache is never stale, and takes nothing from other data.
 *
 * - Once a cache (docs/cache.md) has acknowledged a write, no process returns the older value. Each reads
 *   from its own memory.
 * - A client that stops responding delays only writes to the entries that it holds, for at most 280 ms. Beyond
 *   25 ms per write, the clients of one user can make writes wait for about a tenth of the time, on each member.
 * - Across replicas, `getOrLoad` runs one loader per key, takes over from one that dies, and never stores a
 *   value that was loaded before an invalidation.
 * - All members evict the same entries. A cache counts toward no quota, so it makes no other write fail.
 * - A write evicts nothing from a user who holds less than its own, nor from a smaller cache of the same user,
 *   unless that cache has been unused for an hour.
 * - Within a cache, an entry is evicted only after all entries that were last used before it was written.
 * - Its contents survive restarts and the loss of a minority. No key or value is in a backup or a snapshot file.
 *
 * Exceptions:
 *
 * - Those of `sessions` about clocks and unacknowledged writes apply.
 * - The writes of one process in one tick wait together, and a client can be only 1,024 writes ahead of one that
 *   waits. Other writes also share those 280 ms if they name no record, as `destroyByUser` does, after a change
 *   to users or roles, while more than 4,096 entries wait, or if they delete a prefix while the client has more
 *   than 512 pending invalidations.
 * - Within a cache that users share, a write evicts by recency, whoever owns the entry.
 * - With discovery, a cluster ends when its last replica closes. The next one starts from the backup, so its
 *   caches are empty.
 * - A second loader may start while one runs whose key was written or evicted, or whose replica was cut off or
 *   blocked for four seconds.
 * - A cache takes memory and disk space beyond the quota's count. While a disk is full, it accepts only
 *   deletions.
 */
test("no entry outlasts one that was written after its last use", async (context) => {
  // With many pages, the cache is crowded when their reads are reported, which is after the tags were written.
  for (const pages of [10, 100]) {
    const { cluster, engine } = await openSmallEngine(context);
    const [cache, other] = [engine.cache("c"), (await cluster.connect()).cache("c")];
    await other.set("tag/overwritten", 1);
    await fill(cache, pages);
    await cluster.clock.advance(2 * REPORT_INTERVAL_MS);
    await cache.getMany(["0", "1", "2"]);
    await Promise.all([other.set("tag/overwritten", 2), other.set("tag/new", 1)]);
    await cluster.clock.advance(2 * REPORT_INTERVAL_MS);
    for (let at = 0; (await cache.list({ prefix: "tag/" })).entries.length === 2; at++) await cache.set(`flood${at}`, VALUE);
    assert.match((await cache.list({ limit: 1 })).entries[0]!.key, /^flood/);
  }
});

/** @guarantee caches */
test("a flood of one cache evicts nothing from smaller ones, and a full one gives way to a new one", async (context) => {
  const { engine } = await openSmallEngine(context);
  const small = Array.from({ length: 20 }, (_, at) => engine.cache(`small${at}`));
  for (const cache of small) await cache.set("unread", 1);
  const flooded = await fill(engine.cache("flood"), 400);
  const added = await fill(engine.cache("new"), 400);
  assert.ok(flooded > 100 && Math.abs(added - flooded / 2) < 10, `${added} of ${flooded}`);
  for (const cache of small) assert.equal(await cache.get("unread"), 1);
});

/** @guarantee caches */
test("a user who floods many caches takes no more than an equal share from others", async (context) => {
  const { engine } = await openSmallEngine(context);
  await engine.auth.addRole({ name: "eve", permissions: [{ access: "readwrite", target: { prefix: "eve/" } }] });
  await engine.auth.addUser({ name: "eve", roles: ["eve"] });
  const eve = engine.as("eve").namespace("eve/");
  const cache = engine.cache("c");
  await fill(cache, 50);
  for (let at = 0; at < 100; at++) await fill(eve.cache(`flood${at}`), 3);
  assert.equal(await sizeOf(cache), 50);
  assert.ok((await fill(cache, 200)) > 65, "the application gets its half back");
});

test("one entry of another user does not shield a large cache", async (context) => {
  const { engine } = await openSmallEngine(context);
  await engine.auth.addRole({ name: "team", permissions: [{ access: "readwrite", target: { prefix: "team/" } }] });
  for (const name of ["bob", "eve"]) await engine.auth.addUser({ name, roles: ["team"] });
  const shared = (user: string): Cache => engine.as(user).namespace("team/").cache("c");
  await shared("bob").set("oldest", 1);
  await fill(shared("eve"), 100);
  const [own, others] = [await fill(engine.cache("c"), 200), await sizeOf(shared("eve"))];
  assert.ok(Math.abs(own - others) < 10, `${own} and ${others}`);
});

test("a cache that has not been used for an hour loses its share, and one that is only read keeps it", async (context) => {
  const { cluster, engine } = await openSmallEngine(context);
  const [abandoned, read] = [engine.cache("abandoned"), engine.cache("read")];
  for (const cache of [abandoned, read]) await fill(cache, 20);
  for (let round = 0; round < 2; round++) {
    await cluster.clock.advance(1_810_000);
    await read.get("0");
  }
  await fill(engine.cache("flood"), 200);
  assert.deepEqual([await sizeOf(abandoned), await sizeOf(read)], [0, 20]);
});

/** @guarantee caches */
test("the contents survive a restart of all replicas, and the loss of each one's disk in turn", async (context) => {
  const cluster = await openCluster(context, { nodes: 3, engine: { ifWiped: "replace" } });
  const keys = Array.from({ length: 2 * CACHE_DELETE_STEP_ENTRIES + 1 }, (_, at) => `k${at}`);
  const cache = cluster.engine("n1").cache("c");
  await Promise.all(keys.map((key) => cache.set(key, key)));
  const names = ["n1", "n2", "n3"];
  for (const name of names) await cluster.crash(name);
  await Promise.all(names.map((name) => cluster.restart(name)));
  for (const name of names) {
    await cluster.clock.advance(3_000);
    await cluster.wipe(name);
    const engine = await cluster.restart(name);
    await engine.waitReady();
    assert.deepEqual(await engine.cache("c").getMany(keys), keys);
  }
  assert.equal(await cluster.engine("n1").cache("c").clear(), keys.length);
});

test("evicting an entry before its TTL causes one warning a day, and an expiry none", async (context) => {
  const warnings: string[] = [];
  const log = ({ message }: { readonly message: string }): void => void (message.includes("evicts") && warnings.push(message));
  const cluster = await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: MIB }, log } });
  const cache = cluster.engine("n1").cache("payloads");
  for (let at = 0; at < 1_000; at++) {
    await cache.set(`brief ${at}`, VALUE, { ttlMs: 100 });
    await cluster.clock.advance(10);
  }
  assert.deepEqual(warnings, []);
  for (let at = 0; at < 1_000; at++) await cache.set(`lasting ${at}`, VALUE, { ttlMs: 3_600_000 });
  assert.deepEqual(warnings, ['cache "payloads" evicts entries before their TTL, because the caches are full']);
});

import assert from "node:assert/strict";
import { test } from "node:test";
import { openCluster, until } from "../../queues/test/queue-fixture.ts";
import { CACHE_CLAIM_MS, CACHE_VALUE_BYTES_MAX } from "../limits.ts";

const never = (): Promise<never> => new Promise(() => {});

/** @guarantee caches */
test("one loader runs for all replicas however long it takes, and another takes over if its replica dies", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const leader = await cluster.leader();
  const caches = [...cluster.engines, await cluster.connect()].map((client) => client.cache("c", { ttlMs: 60_000 }));
  let loads = 0;
  const load = (): Promise<object> => cluster.clock.sleep(1.5 * CACHE_CLAIM_MS).then(() => ({ load: ++loads }));
  const values = await Promise.all([...caches, ...caches].map((cache) => cache.getOrLoad("a", load)));
  assert.deepEqual(
    values,
    Array.from(values, () => ({ load: 1 })),
  );
  assert.equal(new Set(values).size, values.length, "each caller has its own copy");
  assert.ok((await caches[0]!.getTtl("a"))! <= 60_000);

  const doomed = cluster.engines.find(({ name }) => name !== leader.name)!;
  let signal: AbortSignal | undefined;
  const lost = doomed.cache("c").getOrLoad("b", (loading) => (({ signal } = loading), never()));
  const rejection = assert.rejects(lost, { code: "CLOSED" });
  await until(cluster, () => signal !== undefined);
  const waiting = leader.cache("c").getOrLoad("b", () => "second");
  const crashedAt = cluster.clock.now();
  await cluster.crash(doomed.name);
  assert.equal(await waiting, "second");
  assert.ok(Number(cluster.clock.now()) - Number(crashedAt) < CACHE_CLAIM_MS + 1_000 && signal!.aborted);
  await rejection;
});

/** @guarantee caches */
test("a value that was loaded before an invalidation is neither stored nor given to later callers", async (context) => {
  const cluster = await openCluster(context, { nodes: 1 });
  const [cache, other] = [cluster.engine("n1").cache("c"), (await cluster.connect()).cache("c")];
  const invalidations = [
    () => other.delete("a"),
    () => other.getAndDelete("a"),
    () => other.clear(),
    () => other.set("a", "new"),
  ];
  for (const invalidate of invalidations) {
    await cache.delete("a");
    let finish: ((value: string) => void) | undefined;
    const early = cache.getOrLoad("a", () => new Promise((resolve) => (finish = resolve)));
    await until(cluster, () => finish !== undefined);
    assert.deepEqual([await other.get("a"), (await other.list()).entries], [undefined, []]);
    await invalidate();
    const late = cache.getOrLoad("a", () => "new");
    await cluster.clock.advance(10);
    finish!("old");
    assert.deepEqual([await early, await late, await other.get("a")], ["old", "new", "new"]);
  }
});

test("a loader that fails, hangs or finds nothing stores nothing, and holds up no one", async (context) => {
  const cluster = await openCluster(context, { nodes: 1 });
  const cache = cluster.engine("n1").cache("c");
  let loads = 0;
  const findNothing = (): undefined => void loads++;
  await Promise.all([1, 2, 3].map(async () => assert.equal(await cache.getOrLoad("a", findNothing), undefined)));
  assert.equal(loads, 1);
  const startedAt = cluster.clock.now();
  await assert.rejects(
    cache.getOrLoad("a", () => assert.fail("database is down")),
    /database is down/,
  );
  await assert.rejects(cache.getOrLoad("a", { maxLoadMs: 100 }, never), { code: "TIMEOUT", message: /maxLoadMs/ });
  await assert.rejects(
    cache.getOrLoad("a", () => 1n),
    { code: "INVALID_ARGUMENT" },
  );
  const impatient = cache.getOrLoad("a", { timeoutMs: 50 }, () => cluster.clock.sleep(100).then(() => "slow"));
  await assert.rejects(impatient, { code: "TIMEOUT" });
  assert.equal(await cache.getOrLoad("a", never), "slow");
  assert.ok(Number(cluster.clock.now()) - Number(startedAt) < CACHE_CLAIM_MS);
});

test("a result that is too large reaches all callers, after one load at a time on each replica", async (context) => {
  const cluster = await openCluster(context, { nodes: 3, engine: { log: () => {} } });
  const events: string[] = [];
  const load = async (): Promise<string> => {
    events.push("start");
    await cluster.clock.sleep(100);
    events.push("end");
    return "x".repeat(CACHE_VALUE_BYTES_MAX + 1);
  };
  const startedAt = Number(cluster.clock.now());
  const callers = [...cluster.engines, ...cluster.engines];
  for (const value of await Promise.all(callers.map((engine) => engine.cache<string>("c").getOrLoad("a", load))))
    assert.equal(value.length, CACHE_VALUE_BYTES_MAX + 1);
  assert.deepEqual(events, ["start", "end", "start", "end", "start", "end"]);
  assert.ok(Number(cluster.clock.now()) - startedAt < CACHE_CLAIM_MS, "nobody waits for a claim to expire");
});

test("a replica whose loads keep finding nothing lets the others have their turn", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const busy = await cluster.leader();
  const other = cluster.engines.find(({ name }) => name !== busy.name)!;
  const findNothing = (): Promise<undefined> => cluster.clock.sleep(500).then(() => undefined);
  const calls: Promise<unknown>[] = [];
  let hasLoaded = false;
  for (let step = 0; step < 25; step++) {
    calls.push(busy.cache("c").getOrLoad("gone", findNothing));
    if (step === 5) calls.push(other.cache("c").getOrLoad("gone", () => void (hasLoaded = true)));
    await cluster.clock.advance(200);
  }
  assert.ok(hasLoaded);
  await Promise.all(calls);
});

test("a caller that has waited for longer than it would load, loads without storing", async (context) => {
  const cluster = await openCluster(context, { nodes: 1 });
  const slow = cluster
    .engine("n1")
    .cache("c")
    .getOrLoad("a", () => cluster.clock.sleep(20_000).then(() => "slow"));
  const cache = (await cluster.connect()).cache("c");
  await cluster.clock.advance(100);
  assert.deepEqual([await cache.getOrLoad("a", { maxLoadMs: 100 }, () => "own"), await cache.get("a")], ["own", undefined]);
  assert.deepEqual([await slow, await cache.get("a")], ["slow", "slow"]);
});

test("closing a view does not fail the load that it shares with another", async (context) => {
  const cluster = await openCluster(context, { nodes: 1 });
  const views = [1, 2].map(() => cluster.engine("n1").namespace("tenant/"));
  const [first, second] = views.map((view) => view.cache("c").getOrLoad("a", () => cluster.clock.sleep(100).then(() => 1)));
  first!.catch(() => {});
  await cluster.clock.advance(50);
  await views[0]!.close();
  assert.equal(await second, 1);
});

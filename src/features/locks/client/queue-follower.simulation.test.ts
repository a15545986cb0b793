import assert from "node:assert/strict";
import { test } from "node:test";
import type { Client } from "../../../client/client.ts";
import { hasErrorCode } from "../../../client/test/error-code.ts";
import { isKey } from "../../../client/validation.ts";
import type { Engine } from "../../../index.ts";
import { openCluster, until } from "../../queues/test/queue-fixture.ts";
import { countQueueKeys } from "../../../client/test/wait-helpers.ts";
import { isCandidate } from "./lock-keys.ts";
import { LOCK_WATCH_DELAY_MS } from "./candidate.ts";
import { LOCK_QUEUE_PAGE_KEYS } from "../limits.ts";

const WAITERS = 60;

async function readMetric(engine: Engine, name: string): Promise<number> {
  return Number(new RegExp(`^${name} (\\d+)$`, "m").exec(await engine.metrics())![1]);
}

const countWatches = (engine: Engine): Promise<number> => readMetric(engine, "etcd_debugging_mvcc_watcher_total");

/** @guarantee locks */
test("waiters of several clients acquire a lock in order, whichever of them give up or lose their keys", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const [engine] = cluster.engines;
  const holder = await engine!.lock("a");
  const order: number[] = [];
  const controllers = Array.from({ length: WAITERS }, () => new AbortController());
  const waiters: Promise<unknown>[] = [];
  for (const [at, { signal }] of controllers.entries()) {
    const waiter = cluster.engines[at % 5 === 4 ? 1 : 0]!.withLock("a", { signal, timeoutMs: 600_000 }, () => order.push(at));
    waiters.push(waiter.catch((error: unknown) => assert.ok(hasErrorCode("ABORTED")(error))));
    await until(cluster, async () => (await countQueueKeys(engine!, "a")) === at + 2);
  }
  const aborted = [0, 1, 2, 4, 30, 59];
  const { kvs } = await engine!.range({ prefix: "a/" }, { sortBy: "createRevision" });
  await engine!.delete(kvs.filter((kv) => isCandidate("a", kv))[1 + 20]!.key);
  for (const at of aborted) controllers[at]!.abort();
  await holder.release();
  await Promise.all(waiters);
  const undisturbed = [...controllers.keys()].filter((at) => !aborted.includes(at) && at !== 20);
  assert.deepEqual(order, [...undisturbed, 20]);
});

test("a client's waiters for a lock share one watch", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const holder = await engine.lock("a");
  const waiters = Array.from({ length: WAITERS }, () => engine.withLock("a", () => {}));
  await cluster.clock.advance(1_000);
  assert.equal(await countWatches(engine), 2, "one for the holder and one for the waiters");
  await holder.release();
  await Promise.all(waiters);
});

test("a handover within a client reads nothing and opens no watch", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const holder = await engine.lock("a");
  const waiters = Array.from({ length: WAITERS }, () => engine.withLock("a", ({ signal }) => signal.throwIfAborted()));
  await cluster.clock.advance(100);
  const calls = (["range", "scan", "watch", "txn"] as const).map((method) => context.mock.method(engine, method));
  const { revision } = await engine.put("k", "");
  await holder.release();
  await Promise.all(waiters);
  assert.deepEqual(
    calls.map(({ mock }) => mock.callCount()),
    [0, 0, 0, 0],
  );
  assert.equal((await engine.put("k", "")).revision, revision + WAITERS + 2);
});

/** @guarantee locks */
test("a short hold that reads its signal opens no watch, and a longer one sees an early deletion", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const watch = context.mock.method(engine, "watch");
  await engine.withLock("a", ({ signal }) => signal.throwIfAborted());
  await cluster.clock.advance(10 * LOCK_WATCH_DELAY_MS);
  assert.equal(watch.mock.callCount(), 0);
  const { signal, key } = await engine.lock("a");
  await engine.delete(key);
  await cluster.clock.advance(LOCK_WATCH_DELAY_MS + 5);
  assert.ok(hasErrorCode("LOST")(signal.reason));
});

/** @guarantee locks */
test("clients that are far back do not watch the whole queue, and still acquire the lock in order", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const holder = await engine.lock("n/a");
  const watch = context.mock.method(engine, "watch");
  const order: number[] = [];
  const waiters: Promise<unknown>[] = [];
  // Each namespace is a client of its own. The last one has two waiters.
  const clients = Array.from({ length: WAITERS - 1 }, () => engine.namespace("n/"));
  for (const [at, client] of [...clients, clients.at(-1)!].entries()) {
    waiters.push(client.withLock("a", { timeoutMs: 600_000 }, () => order.push(at)));
    await until(cluster, async () => (await countQueueKeys(engine, "n/a")) === at + 2);
  }
  await cluster.clock.advance(100);
  const prefixWatches = watch.mock.calls.filter(({ arguments: [target] }) => !isKey(target));
  assert.equal(prefixWatches.length, LOCK_QUEUE_PAGE_KEYS);
  await holder.release();
  await Promise.all(waiters);
  assert.deepEqual(order, [...waiters.keys()]);
  await cluster.clock.advance(100);
  assert.equal(await countWatches(engine), 0);
});

test("an old key that becomes a candidate goes ahead of the waiters that are younger", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const holder = await engine.lock("a");
  const lease = await engine.lease({ id: "abc", ttlMs: 60_000 });
  await engine.put("a/abc", "");
  let hasRun = false;
  const waiter = engine.withLock("a", () => (hasRun = true));
  await cluster.clock.advance(100);
  await engine.put("a/abc", "", { lease });
  await holder.release();
  await cluster.clock.advance(100);
  assert.equal(hasRun, false);
  await lease.revoke();
  await waiter;
});

test("a try that fails does not read the whole queue", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  const scan = context.mock.method(engine, "scan");
  const semaphore = engine.semaphore("s", { permits: LOCK_QUEUE_PAGE_KEYS + 4 });
  const countAcquired = async (attempt: () => Promise<unknown>): Promise<number> =>
    (await Promise.all(Array.from({ length: WAITERS }, attempt))).filter((lock) => lock !== undefined).length;
  assert.equal(await countAcquired(() => engine.tryLock("a")), 1);
  assert.equal(await countAcquired(() => engine.tryLock("a", { mode: "shared" })), 0);
  assert.equal(await countAcquired(() => semaphore.tryAcquire()), LOCK_QUEUE_PAGE_KEYS + 4);
  assert.equal(scan.mock.callCount(), 0);
});

test("clients that are far back for several names do not watch the whole queue", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const holder = await engine.lock("n/a");
  const watch = context.mock.method(engine, "watch");
  const waiters = Array.from({ length: WAITERS }, () => engine.namespace("n/").withLock(["a", "b"], () => {}));
  await cluster.clock.advance(100);
  assert.equal(watch.mock.calls.filter(({ arguments: [target] }) => !isKey(target)).length, LOCK_QUEUE_PAGE_KEYS);
  await holder.release();
  await Promise.all(waiters);
});

async function openUser(engine: Engine): Promise<Client> {
  await engine.auth.addRole({ name: "r", permissions: [{ access: "readwrite", target: { prefix: "a/" } }] });
  await engine.auth.addUser({ name: "u", roles: ["r"] });
  return engine.as("u");
}

test("waiters keep their positions if a rate limit rejects the read of their queue", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const user = await openUser(engine);
  // Five grants and five puts use up the budget.
  await engine.auth.setLimits({ user: "u" }, { maxOperationsPerSecond: 10 });
  await user.get("a/k");
  await cluster.clock.advance(1_000);
  const { revision } = await engine.put("k", "");
  const tokens = await Promise.all(Array.from({ length: 5 }, () => user.withLock("a", ({ token }) => token - revision)));
  assert.deepEqual(tokens, [1, 2, 3, 4, 5]);
});

test("waiters that fail together each get their own error", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const user = await openUser(engine);
  await engine.lock("a");
  const failures = Promise.all([1, 2].map(() => user.lock("a").catch((error: unknown) => error)));
  await cluster.clock.advance(100);
  await engine.auth.revokeRole("u", "r");
  const errors = await failures;
  assert.ok(errors.every(hasErrorCode("PERMISSION_DENIED")));
  assert.notEqual(errors[0], errors[1]);
});

test("a lock that is mistaken for its signal says so", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  const ported = (signal: unknown): boolean => (signal as AbortSignal).aborted;
  await assert.rejects(engine.withLock("a", ported), { code: "INVALID_ARGUMENT", message: /\(\{ signal \}\)/ });
});

import assert from "node:assert/strict";
import { test } from "node:test";
import { hasErrorCode } from "../../client/test/error-code.ts";
import { LOCK_ACTIVE_WAITERS_MAX } from "../limits.ts";
import { openCluster, until } from "../test/queue-fixture.ts";
import { countQueueKeys } from "../../client/test/wait-helpers.ts";
import { isCandidate } from "./lock-keys.ts";

const WAITERS = 60;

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

test("only the first of a client's waiters for a lock watch its queue", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const holder = await engine.lock("a");
  const waiters = Array.from({ length: WAITERS }, () => engine.withLock("a", () => {}));
  await cluster.clock.advance(1_000);
  const watches = Number(/^etcd_debugging_mvcc_watcher_total (\d+)$/m.exec(await engine.metrics())![1]);
  assert.ok(watches <= 1 + LOCK_ACTIVE_WAITERS_MAX, `${watches} watches`);
  await holder.release();
  await Promise.all(waiters);
});

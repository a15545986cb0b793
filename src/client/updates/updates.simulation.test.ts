import assert from "node:assert/strict";
import { test } from "node:test";
import { createTestCluster } from "../../testing/test-cluster.ts";
import type { KeyValue } from "../kv.ts";

const addOne = (kv: KeyValue | undefined): string => String(Number(kv?.text() ?? 0) + 1);

/**
 * @guarantee contended-keys
 *
 * Calls on a contended key do not conflict.
 *
 * - Each increment is counted exactly once, and the key keeps its lease.
 * - Updates of the same key through one client are serialized. Each calls its function once, unless another
 *   writer modifies the key.
 */
test("no update in a queue that outlasts the default timeout fails while the queue makes progress", async (context) => {
  const cluster = await createTestCluster({ seed: 1, nodes: 1 });
  context.after(() => cluster.close());
  cluster.disk("n1", "slow");
  const startedAt = cluster.clock.now().getTime();
  await Promise.all(Array.from({ length: 100 }, () => cluster.engine("n1").update("n", addOne)));
  assert.ok(cluster.clock.now().getTime() - startedAt > 5_000);
  assert.equal((await cluster.engine("n1").get("n"))?.text(), "100");
});

/** @guarantee contended-keys */
test("concurrent updates of one key on all members are never lost", async (context) => {
  const cluster = await createTestCluster({ seed: 1 });
  context.after(() => cluster.close());
  await Promise.all(Array.from({ length: 150 }, (_, i) => cluster.engines[i % 3]!.update("n", addOne)));
  assert.equal((await cluster.engine("n1").get("n"))?.text(), "150");
});

/** @guarantee contended-keys */
test("a queued update sees every write acknowledged before its call", async (context) => {
  const cluster = await createTestCluster({ seed: 1 });
  context.after(() => cluster.close());
  const leader = await cluster.leader();
  const late = cluster.engines.find((engine) => engine !== leader)!;
  cluster.link(leader.name, late.name, { delayMs: 200 });
  const first = late.update("k", () => "first");
  while (!(await leader.compareAndSwap("k", "first", "second"))) await cluster.clock.sleep(10);
  let seen: string | undefined;
  await Promise.all([first, late.update("k", (kv) => void (seen = kv?.text()))]);
  assert.equal(seen, "second");
});

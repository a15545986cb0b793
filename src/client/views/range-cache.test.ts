import assert from "node:assert/strict";
import { test } from "node:test";
import { z } from "zod";
import { Engine } from "../../index.ts";
import { createTestCluster } from "../../testing/test-cluster.ts";

/** @guarantee views */
test("a partitioned view keeps its state and reports how stale it is", async (context) => {
  const cluster = await createTestCluster({ seed: 1 });
  context.after(() => cluster.close());
  await cluster.engine("n2").put("a", "1");
  const view = await cluster.engine("n1").view({ all: true });
  await cluster.clock.advance(10_000);
  assert.ok(view.stalenessMs() < 1_100);
  cluster.partition(["n2", "n3"]);
  await cluster.engine("n2").put("a", "2");
  await cluster.clock.advance(30_000);
  assert.deepEqual([view.get("a")?.text(), view.stalenessMs() > 30_000], ["1", true]);
  await cluster.settle();
  await cluster.clock.advance(2_000);
  assert.deepEqual([view.get("a")?.text(), view.stalenessMs() < 1_100], ["2", true]);
});

/** @guarantee views */
test("a view applies a huge revision atomically, and a reader that falls far behind gets a reset", async (context) => {
  const engine = await Engine.open({ dataDir: "memory:", thread: "inline", timeoutMs: 60_000 });
  context.after(() => engine.close());
  const view = await engine.view({ all: true });
  const changes = view.watchChanges()[Symbol.asyncIterator]();
  const puts = await Promise.all(Array.from({ length: 10_100 }, (_, i) => engine.put(`k${i}`, "")));
  await view.waitForRevision(puts.at(-1)!.revision, { timeoutMs: 60_000 });
  const reset = await changes.next();
  assert.ok(reset.done !== true && reset.value.kind === "reset" && reset.value.kvs.length === 10_100);
  const [step] = await Promise.all([changes.next(), engine.delete({ all: true })]);
  assert.ok(step.done !== true && step.value.kind === "events");
  assert.deepEqual([step.value.events.length, view.size], [10_100, 0]);
});

/** @guarantee views */
test("a collection watch reports a gap before it restarts", async (context) => {
  const cluster = await createTestCluster({ seed: 1, nodes: 1 });
  context.after(() => cluster.close());
  const numbers = cluster.engine("n1").collection("numbers", { schema: z.number() });
  const { revision } = await numbers.put("a", 1);
  await numbers.delete("a");
  await cluster.engine("n1").maintenance.compact((await numbers.put("b", 2)).revision);
  const received: string[] = [];
  for await (const event of numbers.watch({ fromRevision: revision, ifCompacted: "reset" }))
    if (received.push(event.kind === "put" ? event.item.id : event.kind) === 2) break;
  assert.deepEqual(received, ["reset", "b"]);
});

/** @guarantee views */
test("a large view opens in slices, between which the application runs", async (context) => {
  const engine = await Engine.open({ dataDir: "memory:", thread: "inline", timeoutMs: 60_000 });
  context.after(() => engine.close());
  const count = 2_500;
  await Promise.all(Array.from({ length: count }, (_, i) => engine.put(`numbers/${i}`, i === 0 ? "null" : "1")));
  let parsed = 0;
  const parsedBeforeYield = Promise.withResolvers<number>();
  const schema = z.number().refine(() => {
    if (++parsed === 1) setImmediate(() => parsedBeforeYield.resolve(parsed));
    return true;
  });
  const view = await engine.collection("numbers", { schema }).view();
  assert.ok((await parsedBeforeYield.promise) <= 1_000);
  assert.deepEqual([view.size, [...view].length], [count - 1, count - 1]);
});

import assert from "node:assert/strict";
import { test } from "node:test";
import { Engine } from "../index.ts";
import { createTestCluster } from "../testing/test-cluster.ts";
import { freeAddresses } from "../host/test/free-addresses.ts";

async function placeOrder(call: Promise<unknown>): Promise<void> {
  await call;
}

async function cancelOrder(call: Promise<unknown>): Promise<void> {
  await call;
}

/** @guarantee fast-failure */
test("calls that fail in the same batch each have their own caller's stack", async (context) => {
  const bootstrap = await freeAddresses(["n1", "n2"]);
  const peer = { listen: bootstrap["n1"]! };
  const engine = await Engine.open({ dataDir: "memory:", name: "n1", peer, bootstrap, timeoutMs: 20 });
  context.after(() => engine.close());
  const watch = engine.watch("a", { signal: AbortSignal.timeout(20) })[Symbol.asyncIterator]();
  for (const call of [() => watch.next(), () => engine.put("a", ""), () => engine.get("a"), () => engine.increment("a")]) {
    await Promise.all([
      assert.rejects(placeOrder(call()), { stack: /placeOrder/ }),
      assert.rejects(cancelOrder(call()), { stack: /cancelOrder/ }),
    ]);
  }
});

/** @guarantee fast-failure */
test("a test cluster's error has its caller's stack", async (context) => {
  const cluster = await createTestCluster({ seed: 1, nodes: 1 });
  context.after(() => cluster.close());
  await assert.rejects(placeOrder(cluster.engine("n1").leases.revoke("1")), { stack: /placeOrder/ });
});

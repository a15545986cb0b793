import assert from "node:assert/strict";
import { test } from "node:test";
import { connectForTest, createBatchReader } from "../../src/remote/test/clients.ts";
import { startServed } from "../../src/server/test/wire.ts";

test("on etcd's protocol, more watches than a connection has streams all work, and so do other calls", async (context) => {
  const { address } = await startServed(context, { maxConcurrentStreams: 8 });
  const client = await connectForTest(context, { endpoints: [address], protocol: "etcd", timeoutMs: 60_000 });
  const watches = Array.from({ length: 30 }, (_, index) => client.watch(`key/${index}`));
  await Promise.all(watches.map((watch) => watch.ready()));
  await Promise.all(watches.map((_, index) => client.put(`key/${index}`, String(index))));
  for (const [index, watch] of watches.entries()) {
    const batch = await createBatchReader(watch)();
    assert.deepEqual(batch.kind === "events" && batch.events.map((event) => event.kind === "put" && event.kv.key), [
      `key/${index}`,
    ]);
  }
  let holders = 0;
  await Promise.all(Array.from({ length: 12 }, () => client.withLock("lock", { leaseTtlMs: 60_000 }, () => holders++)));
  assert.equal(holders, 12);
});

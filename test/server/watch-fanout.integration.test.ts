/**
 * Tests many watches on one key. Each must receive every event, and a stalled client must use
 * almost no server memory.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { ProtoMessage } from "../../src/wire/schema/messages.ts";
import { bytes, startServed } from "../../src/server/test/wire.ts";

const WATCHES = 1_000;
const WRITES = 300;
const VALUE = "x".repeat(1_000);

/** @guarantee etcd-clients */
void test("1,000 watches on a stalled connection use almost no memory, then resume where they left off", async (context) => {
  const { engine, client } = await startServed(context);
  const call = client.stream("etcdserverpb.Watch", "Watch");
  const responses: AsyncIterator<ProtoMessage<"etcdserverpb.WatchResponse">> = call[Symbol.asyncIterator]();
  for (let i = 0; i < WATCHES; i++) call.send({ create_request: { key: bytes("k") } });
  for (let i = 0; i < WATCHES; i++) {
    const { value } = await responses.next();
    assert.equal((value as ProtoMessage<"etcdserverpb.WatchResponse">).created, true);
  }
  const before = process.memoryUsage().rss;
  let written = 0;
  const writer = async (): Promise<void> => {
    while (written < WRITES) await engine.put("k", `${written++}${VALUE}`);
  };
  await Promise.all([writer(), writer(), writer()]);
  const growthBytes = process.memoryUsage().rss - before;
  // If each watch buffered its own events, they would take 300 MB.
  assert.ok(growthBytes < 100 << 20, `RSS grew by ${growthBytes >> 20} MiB`);

  const revisions = new Map<string, number[]>();
  for (let events = 0; events < WATCHES * WRITES;) {
    const response = (await responses.next()).value as ProtoMessage<"etcdserverpb.WatchResponse">;
    let seen = revisions.get(response.watch_id);
    if (seen === undefined) revisions.set(response.watch_id, (seen = []));
    for (const { kv } of response.events) seen.push(kv!.mod_revision);
    events += response.events.length;
    assert.equal(response.header!.revision, seen.at(-1));
  }
  assert.equal(revisions.size, WATCHES);
  const [first] = revisions.values();
  assert.equal(new Set(first).size, WRITES);
  assert.deepEqual(
    first,
    first!.toSorted((a, b) => a - b),
  );
  for (const seen of revisions.values()) assert.deepEqual(seen, first);
  call.cancel();
});

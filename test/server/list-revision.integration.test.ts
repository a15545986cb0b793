/** Clients list and then watch from the next revision, so the header revision must match the contents. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { ProtoMessage } from "../../src/wire/schema/messages.ts";
import { bytes, startServed } from "../../src/server/test/wire.ts";

type RangeResponse = ProtoMessage<"etcdserverpb.RangeResponse">;

const KV = "etcdserverpb.KV";
const ALL = { key: bytes("a"), range_end: bytes("b") };

for (const megabytes of [0, 1, 20]) {
  /** @guarantee etcd-clients */
  void test(`every kind of ${megabytes} MB list reports the revision of its contents during writes`, async (context) => {
    const { client, engine } = await startServed(context, {}, { timeoutMs: 60_000 });
    for (let i = 0; i < megabytes; i++) await engine.put(`a/large/${i}`, new Uint8Array(1_000_000));
    // Every later revision writes this key, so its modRevision is the list's revision.
    const { revision: pastRevision } = await engine.put("a/0", "");
    let isDone = false;
    const writer = (async () => {
      while (!isDone) await engine.put("a/0", "");
    })();

    const stream = async (request: object): Promise<readonly RangeResponse[]> => {
      const parts: RangeResponse[] = [];
      for await (const part of client.serverStream(KV, "RangeStream", request)) parts.push(part.range_response!);
      return parts;
    };
    const range = async (request: object): Promise<readonly RangeResponse[]> => [await client.call(KV, "Range", request)];
    try {
      for (const [name, list] of Object.entries({ Range: range, RangeStream: stream })) {
        for (const options of [{}, { serializable: true }, { sort_target: 3 }, { limit: 21 }]) {
          for (let round = 0; round < (megabytes === 0 ? 50 : 1); round++) {
            const parts = await list({ ...ALL, ...options });
            const contentsRevision = Math.max(...parts.flatMap(({ kvs }) => kvs.map((kv) => kv.mod_revision)));
            assert.equal(parts.at(-1)!.header!.revision, contentsRevision, `${name} ${JSON.stringify(options)}`);
          }
        }
        const { revision } = await engine.put("a/0", "");
        const { header } = (await list({ ...ALL, revision: pastRevision })).at(-1)!;
        assert.ok(header!.revision >= revision, `${name} at a past revision must report the current revision`);
      }
    } finally {
      isDone = true;
      await writer;
    }
  });
}

/** @guarantee etcd-clients */
void test("a read of a past revision never reports a revision at which that was already compacted", async (context) => {
  const { client, engine } = await startServed(context, {}, { timeoutMs: 60_000 });
  // Counting these takes many slices, between which the compaction and the write are applied.
  for (let batch = 0; batch < 50; batch++)
    await Promise.all(Array.from({ length: 1_000 }, (_, i) => engine.put(`a/${batch}/${i}`, "")));
  for (let served = 0, round = 0; served < 10; round++) {
    assert.ok(round < 1_000, "the compaction always came first");
    const { revision } = await engine.put("a/0", "");
    const [read] = await Promise.allSettled([
      client.call(KV, "Range", { ...ALL, revision: revision - 1, limit: 1 }),
      client.call(KV, "Compact", { revision }).then(() => engine.put("a/0", "")),
    ]);
    if (read.status === "rejected") assert.match(String(read.reason), /compacted/);
    else {
      assert.equal(read.value.header!.revision, revision);
      served++;
    }
  }
});

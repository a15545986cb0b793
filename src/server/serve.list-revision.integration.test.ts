/** Clients list and then watch from the next revision, so the header revision must match the contents. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { ProtoMessage } from "../wire/schema/messages.ts";
import { bytes, startServed } from "./test/wire.ts";

type RangeResponse = ProtoMessage<"etcdserverpb.RangeResponse">;

const KV = "etcdserverpb.KV";
const ALL = { key: bytes("a"), range_end: bytes("b") };

for (const megabytes of [0, 1, 20]) {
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

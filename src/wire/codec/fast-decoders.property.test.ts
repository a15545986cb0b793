/** Compares the hand-optimized codecs with the table-driven ones. */
import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { ByteWriter } from "../../core/bytes.ts";
import { decodeKv, type UnpackedKv } from "../../core/kv/table/packed-kv.ts";
import type { PackedEvents } from "../../server/grpc/backend.ts";
import { decodePutRequest, decodeRangeRequest } from "./fast-decoders.ts";
import { messageToJson } from "./json-codec.ts";
import {
  encodeDeleteResponse,
  encodePointResponse,
  encodePutResponse,
  encodeRangeResponse,
  ResponseHeaderEncoder,
} from "../../server/grpc/kv-responses.ts";
import { decodeProto, encodeProto } from "./message-codec.ts";
import type { MessageName } from "../schema/messages.ts";
import { createEventBatch, encodeEvents, splitIntoFragments, watchIdField } from "../../server/grpc/watch-responses.ts";
import { WATCH_FRAGMENT_BYTES_MAX } from "../../server/limits.ts";
import { messageArbitrary } from "../test/message-arbitraries.ts";
import { MalformedMessage } from "./proto-reader.ts";
import { propertyRuns } from "../../../test/support/depth.ts";

const CLUSTER = "cdf818194e3a8c32";
const MEMBER = "000000000000002a";
const heads = new ResponseHeaderEncoder({ clusterId: CLUSTER, memberId: MEMBER }, () => 7);

const DECODERS = {
  "etcdserverpb.RangeRequest": decodeRangeRequest,
  "etcdserverpb.PutRequest": decodePutRequest,
} as const;

for (const [name, decode] of Object.entries(DECODERS) as [MessageName, (bytes: Uint8Array) => object][]) {
  void test(`${name}: the hand-written decoder matches the table-driven one`, async () => {
    await fc.assert(
      fc.property(
        messageArbitrary(name),
        fc.array(fc.tuple(fc.nat(), fc.nat({ max: 255 })), { maxLength: 2 }),
        (message, changes) => {
          const bytes = Uint8Array.from(encodeProto(name, message as never));
          for (const [offset, byte] of changes) if (bytes.length > 0) bytes[offset % bytes.length] = byte;
          const byHand = attempt(() => decode(bytes));
          const byTable = attempt(() => decodeProto(name, bytes));
          assert.deepEqual(byHand, byTable);
        },
      ),
      propertyRuns(1_000),
    );
  });
}

/** Returns the decoded message, or "malformed" if decoding fails. */
function attempt(decode: () => object): unknown {
  try {
    return { ...decode() };
  } catch (error) {
    assert.ok(error instanceof MalformedMessage, String(error));
    return "malformed";
  }
}

const revisions = fc.oneof(
  fc.integer({ min: 1, max: 400 }),
  fc.maxSafeNat().map((n) => Math.max(1, n)),
);
const kvs: fc.Arbitrary<UnpackedKv> = fc.record({
  key: fc.uint8Array({ minLength: 1, maxLength: 200 }),
  value: fc.uint8Array({ maxLength: 400 }),
  createRevision: revisions,
  modRevision: revisions,
  version: revisions,
  lease: fc.option(
    fc.bigInt({ min: 1n, max: (1n << 64n) - 1n }).map((id) => id.toString(16).padStart(16, "0")),
    { nil: undefined },
  ),
  next: fc.constant(0),
});

/** Packs a kv as the node does. */
function pack(writer: ByteWriter, kv: UnpackedKv): void {
  const high = kv.lease === undefined ? 0 : Number.parseInt(kv.lease.slice(0, 8), 16);
  const low = kv.lease === undefined ? 0 : Number.parseInt(kv.lease.slice(8), 16);
  for (const number of [kv.createRevision, kv.modRevision, kv.version]) writer.f64(number);
  for (const number of [high, low, kv.key.length, kv.value.length]) writer.u32(number);
  writer.raw(kv.key);
  writer.raw(kv.value);
}

function kvJson(kv: UnpackedKv, withValue = true): object {
  return messageToJson("mvccpb.KeyValue", {
    key: kv.key,
    create_revision: kv.createRevision,
    mod_revision: kv.modRevision,
    version: kv.version,
    value: withValue ? kv.value : undefined,
    lease: kv.lease,
  }) as object;
}

function json(name: MessageName, bytes: Uint8Array): unknown {
  return messageToJson(name, decodeProto(name, bytes));
}

function headerOf(revision: number): object {
  return { cluster_id: BigInt(`0x${CLUSTER}`).toString(), member_id: "42", revision: String(revision), raft_term: "7" };
}

void test("responses encoded directly from packed results have the same content", async () => {
  await fc.assert(
    fc.property(
      fc.array(kvs, { maxLength: 4 }),
      revisions,
      fc.boolean(),
      fc.nat({ max: 1_000 }),
      (results, revision, more, count) => {
        const writer = new ByteWriter();
        for (const kv of results) pack(writer, kv);
        const header = headerOf(revision);
        const list = results.length === 0 ? {} : { kvs: results.map((kv) => kvJson(kv)) };
        const rest = { ...(more ? { more } : {}), ...(count > 0 ? { count: String(count) } : {}) };
        const range = encodeRangeResponse(heads, { kvs: writer.take(), returned: results.length, count, more, revision });
        assert.deepEqual(json("etcdserverpb.RangeResponse", range), { header, ...list, ...rest });

        const first = results[0];
        const put = encodePutResponse(heads, revision, first);
        assert.deepEqual(json("etcdserverpb.PutResponse", put), {
          header,
          ...(first === undefined ? {} : { prev_kv: kvJson(first) }),
        });

        for (const keys_only of [true, false]) {
          for (const count_only of [true, false]) {
            const point = encodePointResponse(heads, revision, first, { keys_only, count_only });
            const single = first === undefined ? {} : { ...(count_only ? {} : { kvs: [kvJson(first, !keys_only)] }), count: "1" };
            assert.deepEqual(json("etcdserverpb.RangeResponse", point), { header, ...single });
          }
        }

        const deletion = encodeDeleteResponse(heads, revision, count, results);
        assert.deepEqual(json("etcdserverpb.DeleteRangeResponse", deletion), {
          header,
          ...(count > 0 ? { deleted: String(count) } : {}),
          ...(results.length > 0 ? { prev_kvs: results.map((kv) => kvJson(kv)) } : {}),
        });
      },
    ),
    propertyRuns(150),
  );
});

/** Packs events as the node does: u8 flags | kv | [previous kv]. */
function packEvents(
  events: readonly { readonly kv: UnpackedKv; readonly isDelete: boolean; readonly before: UnpackedKv | undefined }[],
): PackedEvents {
  const writer = new ByteWriter();
  for (const { kv, isDelete, before } of events) {
    writer.u8((isDelete ? 1 : 0) | (before === undefined ? 0 : 4));
    pack(writer, kv);
    if (before !== undefined) pack(writer, before);
  }
  return { revision: 9, bytes: writer.take(), count: events.length, more: false };
}

void test("events are encoded once and delivered with each watch's own ID", async () => {
  const events = fc.record({ kv: kvs, isDelete: fc.boolean(), before: fc.option(kvs, { nil: undefined }) });
  const ids = fc.bigInt({ min: 0n, max: (1n << 64n) - 1n });
  await fc.assert(
    fc.property(fc.array(events, { minLength: 1, maxLength: 4 }), ids, ids, (list, firstId, secondId) => {
      const packed = packEvents(list);
      const expected = list.map(({ kv, isDelete, before }) => ({
        ...(isDelete ? { type: "DELETE" } : {}),
        kv: kvJson(kv),
        ...(before === undefined ? {} : { prev_kv: kvJson(before) }),
      }));
      const batch = createEventBatch([packed], { next: 1, isFull: false });
      for (const id of [firstId, secondId]) {
        const idField = watchIdField(id.toString(16).padStart(16, "0"));
        const response = Buffer.concat([heads.encode(batch.revision), idField, batch.encoded]);
        const signed = BigInt.asIntN(64, id);
        assert.deepEqual(json("etcdserverpb.WatchResponse", response), {
          header: headerOf(9),
          ...(signed === 0n ? {} : { watch_id: signed.toString() }),
          events: expected,
        });
      }
    }),
    propertyRuns(100),
  );
});

void test("an oversized response is fragmented between events for clients that opt in", () => {
  const value = new Uint8Array(700_000);
  const kv = (i: number): UnpackedKv => ({
    key: Uint8Array.of(i),
    value,
    createRevision: 9,
    modRevision: 9,
    version: 1,
    lease: undefined,
    next: 0,
  });
  const packed = packEvents(Array.from({ length: 7 }, (_, i) => ({ kv: kv(i), isDelete: false, before: undefined })));
  const parts = splitIntoFragments(encodeEvents([packed])).map((part) => decodeProto("etcdserverpb.WatchResponse", part));
  assert.deepEqual(
    parts.map(({ events }) => events.length),
    [2, 2, 2, 1],
  );
  assert.deepEqual(
    parts.flatMap(({ events }) => events.map((event) => event.kv!.key[0])),
    [0, 1, 2, 3, 4, 5, 6],
  );
  // A single event is never split.
  const huge = packEvents([
    { kv: { ...kv(1), value: new Uint8Array(WATCH_FRAGMENT_BYTES_MAX) }, isDelete: false, before: undefined },
  ]);
  assert.equal(splitIntoFragments(encodeEvents([huge])).length, 1);
});

void test("the test helpers pack the same bytes as the node", async () => {
  await fc.assert(
    fc.property(kvs, (kv) => {
      const writer = new ByteWriter();
      pack(writer, kv);
      const { next, ...decoded } = decodeKv(writer.take(), 0);
      assert.ok(next > 0);
      assert.deepEqual({ ...decoded, next: 0 }, { ...kv });
    }),
    propertyRuns(50),
  );
});

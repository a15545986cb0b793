import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import {
  parseSnapshotMeta,
  decodeForward,
  decodeForwardAck,
  decodeSnapshotAck,
  decodeSnapshotBegin,
  decodeSnapshotChunk,
  encodeForward,
  encodeForwardAck,
  encodeSnapshotAck,
  encodeSnapshotBegin,
  encodeSnapshotChunk,
} from "./peer-frames.ts";
import { createInitialBase } from "../membership/identity/initial-base.ts";

const join = (parts: readonly Uint8Array[]): Uint8Array => new Uint8Array(Buffer.concat(parts));
const number = fc.integer({ min: 0, max: Number.MAX_SAFE_INTEGER });
const meta = createInitialBase([
  {
    id: "00000000000000aa",
    name: "n1",
    peerAddress: "127.0.0.1:1",
    clientAddresses: [],
    incarnation: "0123456789abcdef",
    promotable: false,
  },
  {
    id: "00000000000000bb",
    name: "n2",
    peerAddress: "127.0.0.1:2",
    clientAddresses: ["x:1"],
    incarnation: "fedcba9876543210",
    promotable: false,
  },
]);

test("every frame round-trips", async () => {
  await fc.assert(
    fc.property(
      number,
      number,
      fc.uint8Array({ maxLength: 200 }),
      fc.constantFrom("receiving", "installed", "rejected"),
      (a, b, bytes, outcome) => {
        const forward = { term: a, ordinal: b, record: bytes, isUrgent: outcome !== "receiving" };
        assert.deepEqual(decodeForward(join(encodeForward(forward))), forward);
        const ack = { term: a, nextOrdinal: b, bootId: 7, isUrgent: outcome === "rejected", attempt: b % 256 };
        assert.deepEqual(decodeForwardAck(join(encodeForwardAck(ack))), ack);
        assert.deepEqual(decodeSnapshotChunk(join(encodeSnapshotChunk({ transfer: a, offset: b, bytes }))), {
          transfer: a,
          offset: b,
          bytes,
        });
        assert.deepEqual(decodeSnapshotAck(join(encodeSnapshotAck({ transfer: a, received: b, outcome }))), {
          transfer: a,
          received: b,
          outcome,
        });
        const begin = { term: a, transfer: b, storedBytes: 9, meta };
        assert.deepEqual(decodeSnapshotBegin(join(encodeSnapshotBegin(begin))), begin);
      },
    ),
  );
  // Snapshot metadata as stored on the leader's own disk.
  const marked = { ...meta, clockMark: { term: 1, clockMs: 5, now: 7, wallNow: 9, origin: "one start" } };
  const begin = { term: 1, transfer: 2, storedBytes: 9 };
  assert.deepEqual(join(encodeSnapshotBegin({ ...begin, meta: marked })), join(encodeSnapshotBegin({ ...begin, meta })));
});

test("hostile bytes decode to undefined without throwing", async () => {
  const decoders = [decodeForward, decodeForwardAck, decodeSnapshotBegin, decodeSnapshotChunk, decodeSnapshotAck];
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 300 }), (bytes) => {
      for (const decode of decoders) decode(bytes);
    }),
  );
  const whole = join(encodeSnapshotBegin({ term: 1, transfer: 2, storedBytes: 9, meta }));
  for (let length = 0; length < whole.byteLength; length++)
    assert.equal(decodeSnapshotBegin(whole.subarray(0, length)), undefined);
  await fc.assert(
    fc.property(fc.nat({ max: whole.byteLength - 1 }), fc.nat({ max: 255 }), (at, byte) => {
      const mutated = whole.slice();
      mutated[at] = byte;
      decodeSnapshotBegin(mutated);
    }),
  );
});

test("malformed snapshot metadata is rejected", () => {
  assert.deepEqual(parseSnapshotMeta(meta), meta);
  const { configuration } = meta;
  for (const invalid of [
    null,
    7,
    {},
    { ...meta, lastIncludedIndex: -1 },
    { ...meta, lastIncludedTerm: 1.5 },
    { ...meta, clockMs: Number.NaN },
    { ...meta, configuration: { ...configuration, incoming: ["x"] } },
    { ...meta, configuration: { ...configuration, members: [{ id: "00000000000000aa" }] } },
    { ...meta, configuration: { ...configuration, learners: undefined } },
    {
      ...meta,
      configuration: {
        ...configuration,
        members: [{ ...configuration.members[0], clientAddresses: Array.from({ length: 17 }, () => "x") }],
      },
    },
    { ...meta, configuration: { ...configuration, members: Array.from({ length: 65 }, () => configuration.members[0]) } },
  ]) {
    assert.equal(parseSnapshotMeta(invalid), undefined);
  }
});

test("a snapshot of a sealed cluster arrives sealed", () => {
  const begin = {
    term: 1,
    transfer: 2,
    storedBytes: 9,
    meta: { ...meta, configuration: { ...meta.configuration, isSealed: true as const } },
  };
  assert.deepEqual(decodeSnapshotBegin(join(encodeSnapshotBegin(begin))), begin);
});

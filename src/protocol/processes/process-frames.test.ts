import assert from "node:assert/strict";
import { test } from "node:test";
import { encodeProcessFrame, ProcessFrameReader } from "./process-frames.ts";

const MESSAGE = { kind: "é", a: Uint8Array.of(1, 2), b: [{ c: Uint8Array.of(3) }], d: Number.POSITIVE_INFINITY };

test("a frame has the documented bytes", () => {
  const json = Buffer.from('{"kind":"é","a":{"$":[0,2]},"b":[{"c":{"$":[2,1]}}],"d":{"$":"Infinity"}}');
  const header = Buffer.from(["4a000000", "03000000", "000000000000f03f"].join(""), "hex");
  assert.deepEqual(encodeProcessFrame(MESSAGE, 1), Buffer.concat([header, json, Uint8Array.of(1, 2, 3)]));
});

test("frames are read however the stream is split", () => {
  const stream = Buffer.concat([encodeProcessFrame(MESSAGE, 1), encodeProcessFrame({ kind: "next" }, 2)]);
  for (let size = 1; size <= stream.length; size++) {
    const reader = new ProcessFrameReader(1_000);
    const frames = [];
    for (let at = 0; at < stream.length; at += size) frames.push(...reader.push(stream.subarray(at, at + size)));
    assert.deepEqual(frames, [
      { message: MESSAGE, revision: 1 },
      { message: { kind: "next" }, revision: 2 },
    ]);
  }
});

test("a frame that is too large is rejected by its header", () => {
  assert.throws(() => new ProcessFrameReader(50).push(Buffer.from(encodeProcessFrame(MESSAGE).subarray(0, 16))), RangeError);
});

test("the most frequent messages have no JSON, and keep every field", () => {
  const bytes = Uint8Array.of(1, 2, 3);
  const call = { call: 2 ** 50 + 1, timeoutMs: Number.POSITIVE_INFINITY, issuedAt: 0.5 };
  const flags = { inSessions: false, isUrgent: false, isAuthChange: false, isWide: false, isRelayed: false };
  const lookup = { kind: "lookup", ...call, key: Uint8Array.of(9), query: bytes, waitMs: 7, minRevision: 8, caller: undefined };
  for (const message of [
    ...Object.keys(flags).map((flag) => ({ kind: "write", ...call, record: bytes, commands: 2, ...flags, [flag]: true })),
    { ...lookup, consistency: "lease", maxStalenessMs: undefined },
    { ...lookup, consistency: "eventual", maxStalenessMs: 5 },
    { kind: "written", call: 1, results: bytes },
    { kind: "listing", call: 1, result: new Uint8Array(100_000).fill(1) },
  ]) {
    const frame = Buffer.from(encodeProcessFrame(message, 3));
    assert.deepEqual([frame.readUInt32LE(0), new ProcessFrameReader(1 << 20).push(frame)], [0, [{ message, revision: 3 }]]);
  }
});

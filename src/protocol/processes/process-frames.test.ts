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

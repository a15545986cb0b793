import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { frame } from "../test/raw-peer.ts";
import { Http2FrameReader, type FrameSink } from "./frame-reader.ts";

interface ReceivedFrame {
  readonly type: number;
  readonly flags: number;
  readonly streamId: number;
  readonly payload: string;
}

class Collector implements FrameSink {
  readonly frames: ReceivedFrame[] = [];
  oversizedLength = -1;
  stopAfter = Number.POSITIVE_INFINITY;

  onFrame(type: number, flags: number, streamId: number, source: Buffer, start: number, end: number): boolean {
    this.frames.push({ type, flags, streamId, payload: source.toString("hex", start, end) });
    return this.frames.length < this.stopAfter;
  }

  onFrameTooLarge(length: number): void {
    this.oversizedLength = length;
  }
}

const anyFrame = fc.record({
  type: fc.nat(255),
  flags: fc.nat(255),
  streamId: fc.nat(0x7fff_ffff),
  payload: fc.uint8Array({ maxLength: 60 }),
});

test("the same frames are read however their bytes are split", async () => {
  await fc.assert(
    fc.property(fc.array(anyFrame, { maxLength: 12 }), fc.array(fc.nat(80), { minLength: 1, maxLength: 60 }), (frames, cuts) => {
      const bytes = Buffer.concat(frames.map((input) => frame(input.type, input.flags, input.streamId, input.payload)));
      const collector = new Collector();
      const reader = new Http2FrameReader(collector);
      let offset = 0;
      for (let i = 0; offset < bytes.length; i++) {
        const end = Math.min(bytes.length, offset + (cuts[i % cuts.length]! || 1));
        // Pass a copy and overwrite it afterward, because frames may use a chunk only during the
        // call.
        const chunk = Buffer.from(bytes.subarray(offset, end));
        reader.push(chunk);
        chunk.fill(0xee);
        offset = end;
      }
      assert.deepEqual(
        collector.frames,
        frames.map((input) => ({ ...input, payload: Buffer.from(input.payload).toString("hex") })),
      );
      assert.equal(reader.isInFrame, false);
    }),
  );
});

for (const cut of [0, 3, 9, 12]) {
  test(`an oversized frame is rejected from its header, split at ${cut}, and nothing after it is read`, () => {
    const collector = new Collector();
    const reader = new Http2FrameReader(collector);
    const bytes = Buffer.concat([frame(0, 0, 1, Buffer.alloc(16_385)), frame(0, 0, 1)]);
    reader.push(bytes.subarray(0, cut));
    reader.push(bytes.subarray(cut));
    assert.equal(collector.oversizedLength, 16_385);
    assert.deepEqual(collector.frames, []);
  });
}

test("a sink that returns false receives nothing more", () => {
  const collector = new Collector();
  collector.stopAfter = 1;
  const reader = new Http2FrameReader(collector);
  reader.push(Buffer.concat([frame(0, 0, 1), frame(0, 0, 1)]));
  assert.equal(collector.frames.length, 1);
});

test("the reserved bit of the stream ID is ignored", () => {
  const collector = new Collector();
  const bytes = frame(0, 0, 1);
  bytes[5] = 0x80;
  new Http2FrameReader(collector).push(bytes);
  assert.equal(collector.frames[0]?.streamId, 1);
});

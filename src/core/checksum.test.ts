import assert from "node:assert/strict";
import { test } from "node:test";
import zlib from "node:zlib";
import * as fc from "fast-check";
import { crc32, crc32Between } from "./checksum.ts";

function bitwise(bytes: Uint8Array): number {
  let crc = 0xffff_ffff;
  for (const byte of bytes) {
    crc ^= byte;
    for (let bit = 0; bit < 8; bit++) crc = (crc & 1) === 1 ? (crc >>> 1) ^ 0xedb88320 : crc >>> 1;
  }
  return ~crc >>> 0;
}

test("crc32 produces the standard check value", () => {
  assert.equal(crc32(new TextEncoder().encode("123456789")), 0xcbf43926);
});

test("crc32 matches the bitwise definition, in one chunk or two", async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 100 }), fc.nat(100), (bytes, split) => {
      assert.equal(crc32(bytes), bitwise(bytes));
      assert.equal(crc32(bytes.subarray(split), crc32(bytes.subarray(0, split))), bitwise(bytes));
    }),
  );
});

test("the checksum of a slice of a view matches zlib's", async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ minLength: 3, maxLength: 600, size: "max" }), fc.nat(), fc.nat(), (buffer, first, second) => {
      const bytes = buffer.subarray(3);
      const [from, to] = [first % (bytes.length + 1), second % (bytes.length + 1)].sort((a, b) => a - b) as [number, number];
      const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
      assert.equal(crc32Between(view, from, to), zlib.crc32(bytes.subarray(from, to)));
    }),
  );
});

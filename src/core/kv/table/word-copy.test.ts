import assert from "node:assert/strict";
import { test } from "node:test";
import { copyFromSlab, copyIntoSlab } from "./word-copy.ts";

test("bytes of any length and alignment round-trip through a slab without affecting their neighbors", () => {
  for (const length of [0, 1, 2, 3, 4, 48, 49, 50, 51, 256, 1_023, 1_024, 1_025, 16_383, 16_384, 16_385, 40_002]) {
    const from = Uint8Array.from({ length: length + 1 }, (_, at) => (at * 7) % 251).subarray(1);
    const words = new Uint32Array(new SharedArrayBuffer(8 + 4 * Math.ceil(length / 4))).fill(9);
    copyIntoSlab(from, words, new Uint8Array(words.buffer), 1);
    assert.deepEqual([words[0], words.at(-1)], [9, 9]);
    for (const memory of [ArrayBuffer, SharedArrayBuffer]) {
      const to = new Uint8Array(new memory(length + 5), 3).fill(5);
      copyFromSlab(words, 1, length, new DataView(to.buffer, 3), 1);
      assert.deepEqual([...to], [5, ...from, 5]);
    }
  }
});

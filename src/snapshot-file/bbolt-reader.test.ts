import assert from "node:assert/strict";
import { test } from "node:test";
import { BboltReader, readBboltMeta } from "./bbolt-reader.ts";
import { BboltWriter, listBucket } from "./bbolt-writer.ts";

/** Writes a bucket with these keys, and returns the number of leaves that are read back. */
function countLeaves(keys: readonly string[], valueBytes: number): number {
  const writer = new BboltWriter();
  const entries = keys.map((key) => [Buffer.from(key), new Uint8Array(valueBytes)] as const);
  Array.from(writer.write([listBucket("b", entries)]));
  const bytes = writer.output.written();
  const file = { size: bytes.length, read: (at: number, length: number) => bytes.subarray(at, at + length) };
  const reader = new BboltReader(file, readBboltMeta(bytes));
  Array.from(reader.findBuckets(["b"]));
  return [...reader.leaves("b")].length;
}

test("keys must ascend strictly, both within a leaf and from one to the next", () => {
  for (const [valueBytes, leaves] of [
    [1, 1],
    [4_000, 4],
  ] as const) {
    assert.equal(countLeaves(["a", "aa", "ab", "b"], valueBytes), leaves);
    for (const last of ["aa", "a", "a0", "0z"])
      assert.throws(() => countLeaves(["a", "aa", last], valueBytes), { code: "CORRUPT", message: /ascending order/ });
  }
});

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { test } from "node:test";
import { copyToShared } from "./node-shared-memory.ts";

test("bytes of any length are copied to their offset in a view, and nothing else changes", () => {
  for (const length of [0, 1, 1_023, 1_024, 5_001]) {
    const from = new Uint8Array(randomBytes(length + 1)).subarray(1);
    const [shared, expected] = [new Uint8Array(new SharedArrayBuffer(6_000)), new Uint8Array(6_000)];
    copyToShared(from, shared.subarray(10), 3);
    expected.set(from, 13);
    assert.deepEqual(new Uint8Array(shared), expected);
  }
});

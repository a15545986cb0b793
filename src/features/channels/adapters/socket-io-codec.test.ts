import assert from "node:assert/strict";
import { test } from "node:test";
import { decodeClusterMessage, encodeClusterMessage } from "./socket-io-codec.ts";

test("a small value whose encoding would exceed the limit is rejected", () => {
  const bytes = Buffer.alloc(1 << 20);
  const repeated = (count: number): object => ({ data: Array.from({ length: count }, () => bytes) });
  const belowLongKey = { ["k".repeat(100_000)]: Array.from({ length: 1_000 }, () => new Date(0)) };
  const texts = { data: Array<string>(1_000).fill("x".repeat(1 << 20)) };
  for (const message of [repeated(65), belowLongKey, texts])
    assert.throws(() => encodeClusterMessage(message), { code: "INVALID_ARGUMENT" });
  assert.deepEqual(decodeClusterMessage(encodeClusterMessage(repeated(7))), repeated(7));
});

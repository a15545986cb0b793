import assert from "node:assert/strict";
import { test } from "node:test";
import { freeBuffer } from "./free-buffer.ts";

test("a large buffer is freed, unless it is the start of a pool that the application has enlarged", (context) => {
  const { poolSize } = Buffer;
  context.after(() => (Buffer.poolSize = poolSize));
  Buffer.poolSize = 256 << 10;
  const [pooled, own] = [Buffer.allocUnsafe(100 << 10), Buffer.allocUnsafe(200 << 10)];
  freeBuffer(pooled);
  freeBuffer(own);
  assert.deepEqual([pooled.length, own.length], [100 << 10, 0]);
});

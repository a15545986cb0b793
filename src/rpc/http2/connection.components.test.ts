/**
 * Tests the connection components that need no peer: limits, budgets, queues, closed-stream
 * tracking, and message headers.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { TokenBucket } from "./token-bucket.ts";
import { ClosedStreams } from "./closed-streams.ts";
import { HTTP2_LIMITS } from "../limits.ts";
import { sweepIntervalMs } from "./connection-timeouts.ts";
import { errorCodeName } from "./protocol.ts";
import { StreamSendQueue } from "./send-queue.ts";

test("timeouts are checked four times within the shortest one, and at least once a second", () => {
  assert.equal(sweepIntervalMs(HTTP2_LIMITS), 1000);
  assert.equal(sweepIntervalMs({ ...HTTP2_LIMITS, frameTimeoutMs: 100 }), 25);
  assert.equal(sweepIntervalMs(HTTP2_LIMITS, 40), 10);
});

test("a token bucket allows its burst, then whatever time and work have earned", () => {
  const budget = new TokenBucket(3, 0);
  assert.deepEqual(
    [1, 2, 3, 4].map(() => budget.spend()),
    [true, true, true, false],
  );
  budget.earn();
  assert.deepEqual(
    [1, 2].map(() => budget.spend()),
    [true, false],
  );
  for (let i = 0; i < 10; i++) budget.earn();
  assert.deepEqual(
    [1, 2, 3, 4].map(() => budget.spend()),
    [true, true, true, false],
  );
  const fastRefill = new TokenBucket(1, 1e9);
  for (let i = 0; i < 100; i++) assert.equal(fastRefill.spend(), true);
});

test("recently closed streams are remembered", () => {
  const closed = new ClosedStreams();
  assert.equal(closed.lookUp(1), "skipped");
  closed.add(1, false);
  closed.add(5, true);
  assert.deepEqual(
    [1, 3, 5].map((id) => closed.lookUp(id)),
    ["ended", "skipped", "reset"],
  );
  closed.add(1 + 512, false);
  assert.equal(closed.lookUp(1), "forgotten");
  closed.add(2_147_483_647, true);
  assert.equal(closed.lookUp(2_147_483_647), "reset");
});

test("a send queue returns bytes in order, however they are enqueued and dequeued", async () => {
  await fc.assert(
    fc.property(
      fc.array(fc.oneof(fc.nat(6000), fc.constantFrom(0, 4096, 4097, 20_000)), { maxLength: 20 }),
      fc.array(fc.tuple(fc.boolean(), fc.integer({ min: 1, max: 9000 })), { minLength: 1, maxLength: 20 }),
      (writes, reads) => {
        const queue = new StreamSendQueue();
        const expected: number[] = [];
        const actual: number[] = [];
        let next = 0;
        for (const [i, length] of writes.entries()) {
          const bytes = Uint8Array.from({ length }, () => next++ & 0xff);
          expected.push(...bytes);
          queue.push(bytes);
          // Small writes are copied, so the caller may reuse their memory. It must not modify large
          // ones.
          if (length <= 4096) bytes.fill(0);
          const [shouldCopy, count] = reads[i % reads.length]!;
          const readBytes = Math.min(count, queue.bytes);
          if (readBytes === 0) continue;
          if (shouldCopy) {
            const target = Buffer.alloc(readBytes);
            queue.copyTo(target, 0, readBytes);
            actual.push(...target);
          } else {
            actual.push(...queue.dequeue(readBytes));
          }
        }
        while (queue.bytes > 0) actual.push(...queue.dequeue(queue.bytes));
        assert.deepEqual(actual, expected);
      },
    ),
    { numRuns: 50 },
  );
});

test("error codes have names", () => {
  assert.equal(errorCodeName(11), "ENHANCE_YOUR_CALM");
  assert.equal(errorCodeName(99), "code 99");
});

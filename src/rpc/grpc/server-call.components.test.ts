/** Tests the components of a call: deadlines, message framing, the inbox and budgets. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { gzipSync } from "node:zlib";
import * as fc from "fast-check";
import { grpcMessage } from "../test/raw-peer.ts";
import { Deadlines, type Expiring } from "./deadlines.ts";
import { MessageQueue } from "./message-queue.ts";
import { ByteBudget } from "../../host/memory/byte-budget.ts";
import { MessageReader } from "./message-framing.ts";
import type { RpcError } from "./status.ts";

test("deadlines expire in order, and removed ones never do", async () => {
  const deadlines = new Deadlines({ keepsAlive: true });
  const expired: number[] = [];
  const startMs = performance.now();
  const createEntry = (afterMs: number): Expiring => ({
    deadline: startMs + afterMs,
    heapIndex: -1,
    onDeadline: () => void expired.push(afterMs),
  });
  const times = Array.from({ length: 200 }, (_, i) => ((i * 7919) % 200) / 10);
  const entries = times.map(createEntry);
  for (const entry of entries) deadlines.add(entry);
  for (const [i, entry] of entries.entries()) if (i % 3 === 0) deadlines.remove(entry);
  for (const entry of entries) if (entry.heapIndex === -1) deadlines.remove(entry);
  await new Promise<void>((resolve) => deadlines.add({ ...createEntry(25), onDeadline: resolve }));
  assert.deepEqual(
    expired,
    times.filter((_, i) => i % 3 !== 0).sort((a, b) => a - b),
  );
  assert.equal(deadlines.size, 0);
});

test("the deadline heap keeps its invariant under any additions and removals", async () => {
  await fc.assert(
    fc.property(fc.array(fc.record({ at: fc.nat(50), remove: fc.nat() }), { maxLength: 60 }), (steps) => {
      const deadlines = new Deadlines({ keepsAlive: false });
      const entries: Expiring[] = [];
      for (const { at, remove } of steps) {
        const added: Expiring = { deadline: performance.now() + 1e6 + at, heapIndex: -1, onDeadline() {} };
        deadlines.add(added);
        entries.push(added);
        if (remove % 3 === 0) deadlines.remove(entries.splice(remove % entries.length, 1)[0]!);
        const byHeapIndex = entries.toSorted((a, b) => a.heapIndex - b.heapIndex);
        assert.deepEqual(
          byHeapIndex.map((entry) => entry.heapIndex),
          byHeapIndex.map((_, i) => i),
        );
        for (const [i, entry] of byHeapIndex.entries())
          if (i > 0) assert.ok(byHeapIndex[(i - 1) >> 1]!.deadline <= entry.deadline);
      }
      deadlines.clear();
      assert.equal(deadlines.size, 0);
    }),
  );
});

interface ReadOutcome {
  readonly messages: string[];
  readonly problem: RpcError | undefined;
  readonly frameBytes: number;
  readonly reader: MessageReader;
}

function read(
  chunks: readonly Buffer[],
  options: { readonly isCompressed?: boolean; readonly maxBytes?: number; readonly budget?: ByteBudget } = {},
): ReadOutcome {
  const messages: string[] = [];
  let frameBytes = 0;
  const sink = {
    onMessage: (bytes: Uint8Array, inFrame: number): boolean => {
      messages.push(Buffer.from(bytes).toString("hex"));
      frameBytes += inFrame;
      return true;
    },
  };
  const charge = options.isCompressed === true ? { chargeInflation: () => true } : undefined;
  const reader = new MessageReader(sink, options.maxBytes ?? 100_000, options.budget ?? new ByteBudget(1_000_000), charge);
  let problem: RpcError | undefined;
  for (const chunk of chunks) {
    // The chunk is surrounded by other bytes, as in a socket buffer, and is zeroed after the call.
    const source = Buffer.concat([Buffer.from("<<"), chunk, Buffer.from(">>")]);
    problem ??= reader.push(source, 2, 2 + chunk.length);
    source.fill(0);
  }
  return { messages, problem, frameBytes, reader };
}

test("messages are reassembled however they are split into frames, and the reassembly memory is released", async () => {
  await fc.assert(
    fc.property(
      fc.array(fc.tuple(fc.uint8Array({ maxLength: 50 }), fc.boolean()), { maxLength: 8 }),
      fc.array(fc.integer({ min: 1, max: 40 }), { minLength: 1 }),
      (messages, cuts) => {
        const bytes = Buffer.concat(
          messages.map(([message, isCompressed]) =>
            grpcMessage(isCompressed ? gzipSync(message) : message, isCompressed ? 1 : 0),
          ),
        );
        const chunks: Buffer[] = [];
        for (let offset = 0, i = 0; offset < bytes.length; i++) {
          const length = cuts[i % cuts.length]!;
          chunks.push(bytes.subarray(offset, offset + length));
          offset += length;
        }
        const budget = new ByteBudget(1_000_000);
        const result = read(chunks, { isCompressed: true, budget });
        assert.equal(result.problem, undefined);
        assert.deepEqual(
          result.messages,
          messages.map(([message]) => Buffer.from(message).toString("hex")),
        );
        assert.equal(result.reader.isBetweenMessages, true);
        assert.equal(budget.bytes, 0);
        assert.ok(result.frameBytes <= bytes.length);
      },
    ),
  );
});

for (const [name, chunk, code, options] of [
  ["an unknown flag", grpcMessage(Buffer.from("x"), 2), 13, {}],
  ["compression that was not announced", grpcMessage(gzipSync("x"), 1), 13, {}],
  ["compression that is malformed", grpcMessage(Buffer.from("no gzip"), 1), 13, { isCompressed: true }],
  ["a length above the limit", Buffer.from([0, 0, 0, 0, 11]), 8, { maxBytes: 10 }],
  ["inflated bytes above the limit", grpcMessage(gzipSync(Buffer.alloc(1000)), 1), 8, { isCompressed: true, maxBytes: 500 }],
  [
    "more than the budget",
    Buffer.concat([Buffer.from([0, 0, 0, 40, 0]), Buffer.alloc(5000)]),
    8,
    { budget: new ByteBudget(4500) },
  ],
] as const) {
  test(`a reader rejects ${name}`, () => {
    const result = read([chunk], options);
    assert.equal(result.problem?.code, code);
    result.reader.release();
  });
}

test("an inbox delivers messages in order to one reader, and releases their bytes as they are read", async () => {
  let granted = 0;
  const inbox = new MessageQueue<number>(
    (bytes) => (granted += bytes),
    () => {},
  );
  for (let i = 0; i < 3; i++) assert.equal(inbox.add(i, 10, 20), false);
  assert.equal(granted, 0);
  assert.deepEqual(await inbox.next(), { value: 0, done: false });
  assert.equal(granted, 10);
  await inbox.next();
  await inbox.next();
  const waiting = [inbox.next(), inbox.next()];
  assert.equal(inbox.add(3, 10, 20), true);
  inbox.end(undefined);
  assert.deepEqual(await Promise.all(waiting), [
    { value: 3, done: false },
    { value: undefined, done: true },
  ]);
  assert.deepEqual(await inbox.next(), { value: undefined, done: true });
  assert.equal(granted, 30);
});

test("an inbox that ends with an error drops its messages and notifies each reader", async () => {
  let granted = 0;
  const inbox = new MessageQueue<number>(
    (bytes) => (granted += bytes),
    () => {},
  );
  inbox.add(1, 10, 20);
  inbox.end(new Error("lost"));
  inbox.end(undefined);
  assert.equal(granted, 10);
  await assert.rejects(inbox.next(), /lost/);
  await assert.rejects(inbox.next(), /lost/);
  assert.equal(inbox.add(2, 10, 20), true);
});

test("leaving an iteration early is reported once and releases the queued bytes", async () => {
  let granted = 0;
  let abandoned = 0;
  const inbox = new MessageQueue<number>(
    (bytes) => (granted += bytes),
    () => abandoned++,
  );
  inbox.add(1, 10, 20);
  inbox.add(2, 10, 20);
  for await (const message of { [Symbol.asyncIterator]: () => inbox }) {
    assert.equal(message, 1);
    break;
  }
  assert.deepEqual([granted, abandoned], [20, 1]);
  await inbox.return();
  assert.equal(abandoned, 1);
});

test("a waiting reader is notified when the iteration ends", async () => {
  const inbox = new MessageQueue<number>(
    () => {},
    () => inbox.end(new Error("cancelled")),
  );
  const waiting = [inbox.next(), inbox.next()];
  await inbox.return();
  for (const next of waiting) assert.deepEqual(await next, { value: undefined, done: true });
});

test("an inbox listener receives the queued messages, then new ones, then the end", () => {
  const seen: unknown[] = [];
  let granted = 0;
  const inbox = new MessageQueue<number>(
    (bytes) => (granted += bytes),
    () => {},
  );
  inbox.add(1, 10, 20);
  inbox.listen({ onMessage: (message) => seen.push(message), onEnd: (error) => seen.push(error) });
  assert.equal(inbox.add(2, 10, 20), true);
  inbox.end(undefined);
  assert.deepEqual(seen, [1, 2, undefined]);
  assert.equal(granted, 10);
});

import assert from "node:assert/strict";
import { test } from "node:test";
import { BATCH_PREFIX_BYTES } from "../../core/batch.ts";
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { KvMachine } from "../../core/kv/machine/machine.ts";
import { PointResultReader, ReadBatch } from "../../core/kv/reads/point-reads.ts";
import { createTable } from "../../core/kv/table/packed-table.ts";
import { EngineError } from "../../errors.ts";
import type { FromNode, ToNode } from "../../protocol/messages.ts";
import { CALL_IDS_PER_THREAD } from "../../protocol/call-ids.ts";
import { RangeReads } from "./range-reads.ts";
import { createReadContext } from "./test/read-context.ts";

const RECORDS = 5_000;

function createFilledMachine(records = RECORDS): KvMachine {
  const machine = new KvMachine({
    table: createTable({ hashSeed: { low: 1, high: 2 } }),
    history: { maxRevisions: 10, maxBytes: 1 << 20 },
  });
  write(machine, records);
  return machine;
}

function write(machine: KvMachine, records: number): void {
  const batch = new CommandBatch();
  for (let i = 0; i < records; i++) batch.put(Buffer.from(`k${i}`), Buffer.from("v"));
  machine.begin(
    {
      index: machine.appliedIndex + 1,
      term: 1,
      clockMs: 0,
      featureLevel: 1,
      commands: batch.finish().subarray(BATCH_PREFIX_BYTES),
      count: records,
    },
    false,
  );
  while (!machine.step(10_000));
}

function call(id: number, overrides: Partial<ToNode & { readonly kind: "range" }> = {}): ToNode & { readonly kind: "range" } {
  return {
    kind: "range",
    call: id,
    request: {
      interval: { start: new Uint8Array(0), end: undefined },
      limit: 0,
      order: "ascending",
      sortBy: "key",
      keysOnly: true,
      countOnly: false,
      revision: undefined,
    },
    maxBytes: 0,
    consistency: "eventual",
    minRevision: 0,
    pin: false,
    pinned: 0,
    timeoutMs: 1_000,
    ...overrides,
  };
}

test("an iteration reads a bounded number of records across all ranges, and every range completes", () => {
  const posted: FromNode[] = [];
  const machine = createFilledMachine();
  const ranges = new RangeReads(createReadContext(machine, posted));
  const count = 20;
  for (let id = 1; id <= count; id++) ranges.add(call(id), 0);
  let iterations = 0;
  while (ranges.step(() => 0)) assert.ok(++iterations <= 1_000);
  // There are 20 ranges of 5,000 records, and an iteration reads 10,000 records.
  assert.ok(iterations >= 9, `${iterations} iterations`);
  assert.equal(posted.length, count);
  for (const message of posted) assert.ok(message.kind === "range" && message.returned === RECORDS && message.count === RECORDS);
});

test("range work stops when the iteration's time budget is spent", () => {
  const ranges = new RangeReads(createReadContext(createFilledMachine()));
  for (let id = 1; id <= 20; id++) ranges.add(call(id), 0);
  let now = 0;
  let clockReads = 0;
  ranges.step(() => {
    clockReads++;
    return (now += 3);
  });
  assert.ok(clockReads <= 3, `${clockReads} clock reads`);
});

test("a range gets an error if its node stops or it times out, and nothing if it is canceled", () => {
  const posted: FromNode[] = [];
  const machine = createFilledMachine();
  const ranges = new RangeReads(createReadContext(machine, posted));
  for (let id = 1; id <= 3; id++) ranges.add(call(id, { timeoutMs: id === 2 ? 50 : 1_000 }), 0);
  assert.equal(
    ranges.step(() => 0),
    true,
  );
  ranges.cancel(1);
  assert.equal(ranges.expire(49), 50);
  assert.equal(ranges.expire(50), 1_000);
  ranges.failAll(() => new EngineError("CLOSED", "the engine is closed", {}));
  assert.deepEqual(
    posted.map((message) => message.kind === "failed" && `${message.call} ${message.error.code}`),
    ["2 TIMEOUT", "3 CLOSED"],
  );
  assert.equal(
    ranges.step(() => 0),
    false,
  );
  // The ranges no longer pin history.
  write(machine, 100);
  while (!machine.maintain(10_000));
  assert.equal(machine.freedRevision, machine.compactRevision);
});

test("a pin is released when its caller cancels it, or after a minute of disuse", () => {
  const posted: FromNode[] = [];
  const machine = createFilledMachine(10);
  const ranges = new RangeReads(createReadContext(machine, posted));
  ranges.add(call(1, { pin: true, maxBytes: 100 }), 0);
  ranges.add(call(2, { pin: true, maxBytes: 100 }), 0);
  // These two calls get no pin because nothing is left to read: one read the whole range, and the
  // other reached its limit.
  ranges.add(call(4, { pin: true, maxBytes: 10_000 }), 0);
  ranges.add(call(5, { pin: true, maxBytes: 10_000, request: { ...call(5).request, limit: 3 } }), 0);
  assert.equal(
    ranges.step(() => 0),
    false,
  );
  assert.equal(ranges.pinned, 2);
  ranges.cancel(1);
  assert.equal(ranges.pinned, 1);
  // The calls' deadlines come first.
  assert.equal(ranges.expire(1_000), 60_000);
  ranges.add(call(3, { pinned: 2 }), 30_000);
  assert.equal(
    ranges.step(() => 30_000),
    false,
  );
  ranges.expire(60_000);
  assert.equal(ranges.pinned, 1, "the pin was used in the meantime");
  assert.equal(ranges.expireAt, 90_000);
  ranges.expire(90_000);
  assert.equal(ranges.pinned, 0);
  write(machine, 100);
  while (!machine.maintain(10_000));
  assert.equal(machine.freedRevision, machine.compactRevision);
});

/** @guarantee bounded-memory */
test("backpressure makes a thread that does not read its responses wait without a timeout, and other threads are unaffected", () => {
  const posted: FromNode[] = [];
  const context = createReadContext(createFilledMachine(1_000), posted, { maxResponseBytes: 50_000 });
  const ranges = new RangeReads(context);
  const responseCount = (owner: number): number =>
    posted.filter((message) => "call" in message && Math.floor(message.call / CALL_IDS_PER_THREAD) === owner).length;
  const run = (): void => {
    while (ranges.step(() => 0));
  };
  for (let id = 1; id <= 20; id++) ranges.add(call(id), 0);
  run();
  const delivered = responseCount(0);
  assert.ok(delivered >= 1 && delivered < 10, `${delivered} responses`);
  for (let id = 1; id <= 2; id++) ranges.add(call(CALL_IDS_PER_THREAD + id), 0);
  run();
  assert.equal(responseCount(1), 2);
  ranges.expire(100_000);
  assert.equal(posted.filter(({ kind }) => kind === "failed").length, 0);
  while (responseCount(0) < 20) {
    context.unread.onConsumed(1, 50_000);
    run();
  }
});

/** @guarantee bounded-memory */
test("reads that do not fit in one response are returned to the caller and served on its next request", () => {
  const posted: FromNode[] = [];
  const machine = createFilledMachine(0);
  const batch = new CommandBatch();
  for (let i = 0; i < 10; i++) batch.put(Buffer.from(`large${i}`), new Uint8Array(40_000));
  machine.begin(
    {
      index: machine.appliedIndex + 1,
      term: 1,
      clockMs: 0,
      featureLevel: 1,
      commands: batch.finish().subarray(BATCH_PREFIX_BYTES),
      count: 10,
    },
    false,
  );
  while (!machine.step(10_000));
  const context = createReadContext(machine, posted, { maxResponseBytes: 100_000 });
  const ranges = new RangeReads(context);
  const reads = new ReadBatch();
  for (let i = 0; i < 10; i++) reads.get(Buffer.from(`large${i}`));
  const freshness = { consistency: "eventual", minRevision: 0, timeoutMs: 1_000, revision: 0 } as const;
  const keys: string[] = [];
  let remainingReads: Uint8Array | undefined = reads.finish();
  for (let id = 1; remainingReads !== undefined; id++) {
    const count: number = 10 - keys.length;
    ranges.add({ kind: "read", call: id, reads: remainingReads, count, ...freshness }, 0);
    while (ranges.step(() => 0));
    const response = posted.pop() as FromNode & { readonly kind: "read" };
    assert.ok(response.results.length < 200_000);
    const reader = new PointResultReader(response.results);
    for (let i = 0; i < count; i++) {
      const kv = reader.next();
      if (typeof kv === "object") keys.push(Buffer.from(kv.key).toString());
    }
    context.unread.onConsumed(id, response.results.length);
    remainingReads = response.omitted;
  }
  assert.deepEqual(
    keys,
    Array.from({ length: 10 }, (_, i) => `large${i}`),
  );
});

test("an unpaginated range is rejected if it is too large for the process's memory", () => {
  const posted: FromNode[] = [];
  const context = createReadContext(createFilledMachine(), posted, { maxResponseBytes: 10_000 });
  const ranges = new RangeReads(context);
  ranges.add(call(1), 0);
  while (ranges.step(() => 0));
  assert.ok(posted[0]?.kind === "failed" && posted[0].error.code === "OVERLOADED");
  assert.deepEqual(posted[0].error.details, { limit: "rangeBytes", max: 10_000, retryAfterMs: 0 });
});

test("a range restarts when a snapshot replaces the state", () => {
  const posted: FromNode[] = [];
  const context = createReadContext(createFilledMachine(100), posted);
  const ranges = new RangeReads(context, 10);
  ranges.add(call(1), 0);
  assert.ok(ranges.step(() => 0));
  context.machine = createFilledMachine(5);
  ranges.onStateReplaced();
  while (ranges.step(() => 0));
  assert.deepEqual(
    posted.map((message) => message.kind === "range" && message.returned),
    [5],
  );
});

test("a point read is held back until its thread has consumed earlier responses", () => {
  const posted: FromNode[] = [];
  const context = createReadContext(createFilledMachine(1), posted, { maxResponseBytes: 100 });
  const ranges = new RangeReads(context);
  const batch = new ReadBatch();
  batch.get(Buffer.from("k0"));
  context.unread.onSent(1, 100);
  ranges.add(
    {
      kind: "read",
      call: 2,
      reads: batch.finish(),
      count: 1,
      revision: 0,
      consistency: "eventual",
      minRevision: 0,
      timeoutMs: 1_000,
    },
    0,
  );
  ranges.step(() => 0);
  assert.equal(posted.length, 0);
  context.unread.onConsumed(1, 100);
  ranges.step(() => 0);
  assert.deepEqual(
    posted.map(({ kind }) => kind),
    ["read"],
  );
});

test("abortOldest() releases the oldest scan first, and the values of writes last", () => {
  const machine = createFilledMachine(100);
  const ranges = new RangeReads(createReadContext(machine));
  ranges.pinValues(1, machine.pin(machine.revision)!, 0);
  for (const id of [2, 3]) ranges.add(call(id, { pin: true, maxBytes: 100 }), 0);
  while (ranges.step(() => 0));
  assert.equal(ranges.pinned, 3);
  for (const [id, remaining] of [
    [2, 2],
    [3, 1],
    [1, 0],
  ] as const) {
    assert.equal(ranges.abortOldest(machine.revision - 1), false);
    assert.ok(ranges.abortOldest(machine.revision));
    // This would release a second pin if the wrong one had been aborted.
    ranges.cancel(id);
    assert.equal(ranges.pinned, remaining);
  }
  assert.equal(ranges.abortOldest(machine.revision), false);
});

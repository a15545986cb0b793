import assert from "node:assert/strict";
import { test } from "node:test";
import { BATCH_PREFIX_BYTES } from "../../core/batch.ts";
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { unpackLeaseKeys } from "../../core/kv/reads/lease-reads.ts";
import { KvMachine } from "../../core/kv/machine/machine.ts";
import { leaseFromWords } from "../../core/kv/table/lease-id.ts";
import { createTable } from "../../core/kv/table/packed-table.ts";
import { EngineError } from "../../errors.ts";
import type { FromNode } from "../../protocol/messages.ts";
import { LeaseQueries, type LeaseCall } from "./lease-queries.ts";
import { UnreadResponses } from "./unread-responses.ts";
import { createReadContext } from "./test/read-context.ts";
import type { ReadContext } from "./read-context.ts";

const encoder = new TextEncoder();
const LEASE = "00000000000000ab";

function begin(machine: KvMachine, build: (batch: CommandBatch) => void): void {
  const batch = new CommandBatch();
  build(batch);
  const { count } = batch;
  const commands = batch.finish().subarray(BATCH_PREFIX_BYTES);
  machine.begin({ index: machine.appliedIndex + 1, term: 1, clockMs: 1_000, featureLevel: 1, commands, count }, false);
}

function machineWith(keys: number): KvMachine {
  const machine = new KvMachine({ table: createTable({ hashSeed: { low: 1, high: 2 } }) });
  begin(machine, (batch) => {
    batch.grantLease(LEASE, 5_000);
    for (let i = 0; i < keys; i++)
      batch.put(encoder.encode(`k${String((i * 7) % keys).padStart(6, "0")}`), encoder.encode("v"), { lease: LEASE });
  });
  while (!machine.step(1_000));
  return machine;
}

function setUp(
  machine: KvMachine,
  maxResponseBytes = 1 << 20,
): {
  readonly reads: LeaseQueries;
  readonly context: ReadContext;
  readonly posted: FromNode[];
  readonly time: { now: number };
  readonly unread: UnreadResponses;
} {
  const posted: FromNode[] = [];
  const time = { now: 0 };
  const unread = new UnreadResponses(1 << 20);
  const context = createReadContext(machine, posted, { now: () => time.now, clockMs: () => 2_500, unread, maxResponseBytes });
  const reads = new LeaseQueries(context);
  return { reads, context, posted, time, unread };
}

const get = (call: number, keys = true, lease = LEASE): LeaseCall => ({
  kind: "lease",
  call,
  lease,
  keys,
  consistency: "linearizable",
  minRevision: 0,
  timeoutMs: 100,
});

test("a lease with many keys is read in slices, and its remaining time follows the lease clock", () => {
  const { reads, posted } = setUp(machineWith(3_000));
  reads.add(get(1), 0);
  let iterations = 0;
  while (reads.step()) iterations++;
  assert.ok(iterations > 10, "no single iteration reads all keys");
  const [response] = posted;
  assert.ok(response?.kind === "lease" && response.info !== undefined);
  assert.deepEqual([response.info.ttlMs, response.info.remainingMs, response.info.count], [5_000, 3_500, 3_000]);
  const keys = unpackLeaseKeys(response.info.keys, response.info.count).map((key) => new TextDecoder().decode(key));
  assert.deepEqual(keys, keys.toSorted());
});

test("listing a lease's keys waits for a lagging thread, and requests without keys overtake it", () => {
  const { reads, posted, unread } = setUp(machineWith(3_000));
  unread.onSent(1, unread.freeBytes(1) - 1);
  for (const call of [get(1), get(2), get(3, false)]) reads.add(call, 0);
  const respondedCalls = (): readonly unknown[] => {
    while (reads.step());
    return posted.map((response) => response.kind === "lease" && response.call);
  };
  assert.deepEqual(respondedCalls(), [1, 3]);
  unread.onConsumed(1, 1 << 20);
  assert.deepEqual(respondedCalls(), [1, 3, 2]);
});

test("leases are listed in expiry order, and no iteration sorts many of them", () => {
  const machine = machineWith(0);
  const ids = Array.from({ length: 10_000 }, (_, at) => (at + 1).toString(16).padStart(16, "0"));
  const ttlMs = (at: number): number => 6_000 + ((at * 7_919) % 1_000);
  begin(machine, (batch) => ids.forEach((id, at) => id !== LEASE && batch.grantLease(id, ttlMs(at))));
  while (!machine.step(1_000));
  const { reads, posted } = setUp(machine);
  reads.add({ ...get(1), kind: "leases" } as LeaseCall, 0);
  let iterations = 1;
  while (reads.step()) iterations++;
  assert.ok(iterations > 5);
  const [response] = posted;
  assert.ok(response?.kind === "leases");
  const listed = Array.from({ length: response.count }, (_, at) => leaseFromWords(response.idHigh[at]!, response.idLow[at]!));
  const byDue = ids.map((id, at) => ({ id, ttlMs: id === LEASE ? 5_000 : ttlMs(at) }));
  byDue.sort((a, b) => a.ttlMs - b.ttlMs || (a.id < b.id ? -1 : 1));
  assert.deepEqual(
    listed,
    byDue.map(({ id }) => id),
  );
});

test("leases are read only between entries, and a missing lease is reported as missing", () => {
  const machine = machineWith(10);
  const { reads, posted } = setUp(machine);
  begin(machine, (batch) => batch.revokeLease(LEASE));
  machine.step(2);
  reads.add(get(1), 0);
  reads.add({ ...get(2), kind: "leases" } as LeaseCall, 0);
  assert.equal(reads.step(), false, "the reads do not request extra iterations");
  assert.equal(posted.length, 0);
  while (!machine.step(2));
  reads.step();
  assert.deepEqual(posted[0], { kind: "lease", call: 1, info: undefined });
  assert.ok(posted[1]?.kind === "leases" && posted[1].count === 0);
});

test("a call gets one error if it times out or its node stops, and none if it is canceled", () => {
  const machine = machineWith(3_000);
  const { reads, posted, time } = setUp(machine);
  reads.add(get(1), 0);
  reads.step();
  reads.cancel(1);
  assert.equal(reads.step(), false);
  reads.add(get(2), 0);
  reads.step();
  time.now = 100;
  reads.step();
  assert.ok(posted[0]?.kind === "failed" && posted[0].call === 2 && posted[0].error.code === "TIMEOUT");
  reads.add(get(3), 100);
  reads.step();
  reads.failAll(() => new EngineError("CLOSED", "closed", {}));
  assert.ok(posted[1]?.kind === "failed" && posted[1].error.code === "CLOSED");
  assert.equal(reads.step(), false);
  assert.equal(posted.length, 2);
});

test("when a snapshot replaces the state, a lease read restarts", () => {
  const machine = machineWith(3_000);
  const { reads, posted, context } = setUp(machine);
  reads.add(get(1), 0);
  reads.step();
  context.machine = machineWith(5);
  reads.onStateReplaced();
  while (reads.step());
  assert.ok(posted[0]?.kind === "lease" && posted[0].info?.count === 5);
});

test("a lease whose keys exceed the response limit can be read only without them", () => {
  const { reads, posted } = setUp(machineWith(100), 500);
  for (const call of [get(1), get(2, false)]) {
    reads.add(call, 0);
    while (reads.step());
  }
  assert.deepEqual(
    posted.map((message) => (message.kind === "failed" ? message.error.code : message.kind)),
    ["OVERLOADED", "lease"],
  );
});

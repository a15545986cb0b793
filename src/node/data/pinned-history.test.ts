/**
 * Tests the limit on compacted history that snapshots and scans may pin. Beyond it, a snapshot or scan
 * is aborted and its reader gets an error.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { BATCH_PREFIX_BYTES } from "../../core/batch.ts";
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { KvMachine } from "../../core/kv/machine/machine.ts";
import { createTable } from "../../core/kv/table/packed-table.ts";
import type { FromNode } from "../../protocol/messages.ts";
import { PinnedHistoryLimiter } from "./pinned-history.ts";
import { MaintenanceCalls } from "./maintenance-calls.ts";
import { createReadContext } from "./test/read-context.ts";
import { RangeReads } from "./range-reads.ts";

const KEY = new TextEncoder().encode("k");
const VALUE_BYTES = 10_000;
const CHECK_INTERVAL_MS = 1_000;

function apply(machine: KvMachine, fill: (batch: CommandBatch) => void, count: number): void {
  const batch = new CommandBatch();
  fill(batch);
  machine.begin(
    {
      index: machine.appliedIndex + 1,
      term: 1,
      clockMs: 0,
      featureLevel: 1,
      commands: batch.finish().subarray(BATCH_PREFIX_BYTES),
      count,
    },
    false,
  );
  while (!machine.step(100));
}

/** Overwrites one key, then compacts all but its last version. */
function overwrite(machine: KvMachine, times: number): void {
  for (let i = 0; i < times; i++) apply(machine, (batch) => batch.put(KEY, new Uint8Array(VALUE_BYTES)), 1);
  apply(machine, (batch) => batch.compact(machine.revision), 1);
  while (!machine.maintain(1_000));
}

test("a snapshot that pins too much history is aborted with an error, and the history is freed", () => {
  const machine = new KvMachine({ table: createTable({ hashSeed: { low: 1, high: 2 } }) });
  const posted: FromNode[] = [];
  const calls = new MaintenanceCalls(createReadContext(machine, posted));
  const pinned = new PinnedHistoryLimiter(calls, new RangeReads(createReadContext(machine)), 50 * VALUE_BYTES);
  overwrite(machine, 2);
  for (const call of [1, 2]) {
    calls.onSnapshot({ kind: "snapshot", call, snapshot: 0, timeoutMs: 10 }, 0);
    while (calls.step(0));
  }
  overwrite(machine, 40);
  pinned.poll(machine, CHECK_INTERVAL_MS);
  assert.equal(calls.snapshots, 2, "the snapshots are within the limit");
  overwrite(machine, 20);
  assert.ok(machine.retainedBytes > 50 * VALUE_BYTES);
  calls.onSnapshot({ kind: "snapshot", call: 3, snapshot: 1, timeoutMs: 10 }, 0);
  pinned.poll(machine, 2 * CHECK_INTERVAL_MS - 1);
  assert.equal(calls.snapshots, 2, "the amount is checked only once a second");
  pinned.poll(machine, 2 * CHECK_INTERVAL_MS);
  assert.equal(calls.snapshots, 1);
  pinned.poll(machine, 3 * CHECK_INTERVAL_MS);
  assert.equal(calls.snapshots, 0, "the other snapshot pins just as much");
  while (!machine.maintain(1_000));
  assert.ok(machine.retainedBytes < 3 * VALUE_BYTES);
  calls.onSnapshot({ kind: "snapshot", call: 4, snapshot: 2, timeoutMs: 10 }, 0);
  while (calls.step(0));
  const failures = posted.filter((message) => message.kind === "failed");
  assert.deepEqual(
    failures.map(({ call, error }) => [call, error.code, (error.details as { readonly limit: string }).limit]),
    [
      [3, "OVERLOADED", "retainedBytes"],
      [4, "OVERLOADED", "retainedBytes"],
    ],
  );
});

test("no further reader is aborted while the pinned history is shrinking", () => {
  let aborted = 0;
  const readers = { abortOldest: (): boolean => (aborted += 1) > 0 };
  const pinned = new PinnedHistoryLimiter(readers, readers, 10);
  const poll = (retainedBytes: number, now: number, usedBytes = 0): void =>
    pinned.poll({ retainedBytes, retainedHistoryBytes: retainedBytes, lowestPinnedRevision: 1, usedBytes }, now);
  poll(100, 0);
  poll(90, CHECK_INTERVAL_MS);
  poll(80, 2 * CHECK_INTERVAL_MS);
  assert.equal(aborted, 1);
  poll(85, 3 * CHECK_INTERVAL_MS);
  assert.equal(aborted, 2);
  poll(1_000, 4 * CHECK_INTERVAL_MS, 1_000);
  assert.equal(aborted, 2, "readers may pin as many bytes as the data uses");
});

for (const oldest of ["a scan", "a snapshot", "the node itself"]) {
  test(`newer readers are not aborted for the history that ${oldest} pins`, () => {
    const machine = new KvMachine({ table: createTable({ hashSeed: { low: 1, high: 2 } }) });
    const snapshots = new MaintenanceCalls(createReadContext(machine));
    const scans = new RangeReads(createReadContext(machine));
    const limiter = new PinnedHistoryLimiter(snapshots, scans, 50 * VALUE_BYTES);
    const startSnapshot = (call: number): void => {
      snapshots.onSnapshot({ kind: "snapshot", call, snapshot: 0, timeoutMs: 10 }, 0);
      while (snapshots.step(0));
    };
    overwrite(machine, 2);
    if (oldest === "a snapshot") startSnapshot(1);
    else if (oldest === "a scan") scans.pinValues(1, machine.pin()!, 0);
    else machine.holdHistory();
    overwrite(machine, 48);
    startSnapshot(2);
    scans.pinValues(3, machine.pin()!, 0);
    overwrite(machine, 5);
    for (let check = 1; check <= 3; check++) {
      limiter.poll(machine, check * CHECK_INTERVAL_MS);
      while (!machine.maintain(1_000));
    }
    assert.deepEqual([snapshots.snapshots, scans.pinned], [1, 1]);
    assert.equal(machine.retainedBytes < 10 * VALUE_BYTES, oldest !== "the node itself");
  });
}

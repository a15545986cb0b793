import assert from "node:assert/strict";
import { test } from "node:test";
import type { KvMachine } from "../machine/machine.ts";
import { SnapshotFault, SnapshotRestorer } from "../snapshots/snapshot-restorer.ts";
import { SnapshotSerializer, readBootstrapSnapshot, readSnapshot } from "../snapshots/snapshot-serializer.ts";
import { createTable } from "../table/packed-table.ts";
import { apply, begin, newMachine, nextEntry } from "../test/apply-helpers.ts";
import { TIME_PAGE_RUNS, TIME_PAGES_MAX, TIMESTAMP_AHEAD_MS_MAX, RevisionTimes } from "./revision-times.ts";
import { stateHash } from "../test/state-hash.ts";

const KEY = Uint8Array.of(107);
const T0 = 1_800_000_000_000;

function mark(machine: KvMachine, clockMs: number, wallMs: number): void {
  machine.begin({ ...nextEntry(machine, () => {}, clockMs), commands: undefined, wallMs }, false);
  while (!machine.step(1));
}

function put(machine: KvMachine, clockMs: number, count = 1): number {
  apply(machine, (batch) => Array.from({ length: count }, () => batch.put(KEY, KEY)), clockMs, 1);
  return machine.revision;
}

function restore(serializer: SnapshotSerializer): KvMachine | SnapshotFault {
  const restorer = new SnapshotRestorer({ table: createTable({ hashSeed: { low: 3, high: 4 } }) });
  for (let slice = serializer.read(65_536); slice !== undefined; slice = serializer.read(65_536)) restorer.write(slice);
  return restorer.finish({ index: 1_000_000, term: 1 });
}

test("times and revisions translate both ways across pages, snapshots and compactions", () => {
  let machine = newMachine();
  mark(machine, 0, T0);
  const expected = [0, 0];
  for (let i = 0, clockMs = 5; i < 4 * TIME_PAGE_RUNS; i++, clockMs += i % 4) {
    for (const last = put(machine, clockMs, 1 + (i % 3)); expected.length <= last;) expected.push(T0 + clockMs);
    if (i % 1_500 > 0) continue;
    const restored = restore(readSnapshot(machine)) as KvMachine;
    assert.equal(stateHash(restored), stateHash(machine));
    machine = restored;
  }
  const recordsBefore = machine.copy().times.length;
  for (const from of [2, 6_000]) {
    apply(machine, (batch) => batch.compact(from));
    for (let revision = from; revision <= machine.revision; revision++) {
      assert.equal(machine.timeOf(revision), expected[revision]);
      assert.equal(machine.revisionAt(expected[revision]!), expected.lastIndexOf(expected[revision]!));
    }
    assert.equal(machine.timeOf(from - 1), undefined);
    assert.equal(machine.oldestTimeMs, expected[from]);
    assert.equal(machine.revisionAt(expected[from]! - 1), undefined);
  }
  assert.ok(machine.copy().times.length < recordsBefore, "compaction frees pages");
  assert.equal(machine.timeOf(machine.revision + 1), undefined);
  assert.equal(machine.revisionAt(2 * T0), machine.revision);
});

test("revisions before the first mark have no timestamp, and add nothing to a snapshot", () => {
  const machine = newMachine();
  const before = put(machine, 10);
  assert.deepEqual(machine.copy().times, []);
  assert.equal(machine.timeOfEntry({ clockMs: 20 }), undefined);
  mark(machine, 20, T0);
  const after = put(machine, 30);
  assert.deepEqual([machine.timeOf(before), machine.timeOf(after)], [undefined, T0 + 10]);
  assert.deepEqual(
    [-1, 0, 9, 10].map((ms) => machine.revisionAt(T0 + ms)),
    [undefined, before, before, after],
  );
});

test("a revision has its timestamp as soon as it is readable, and a replay can predict it", () => {
  const machine = newMachine();
  mark(machine, 0, T0);
  assert.equal(machine.timeOfEntry({ clockMs: 7 }), T0 + 7);
  assert.equal(machine.timeOfEntry({ clockMs: 7, wallMs: T0 + 500 }), T0 + 500);
  begin(machine, (batch) => Array.from({ length: 5 }, () => batch.put(KEY, KEY)), 7);
  assert.equal(machine.step(2), false);
  assert.equal(machine.timeOf(2), T0 + 7);
});

/**
 * @guarantee history-and-revert
 *
 * Timestamps never go backwards, and a revert never overwrites a later write.
 *
 * - Every revision has a timestamp that is the same on all members and not lower than that of an earlier
 *   revision. A minority of wrong clocks cannot move it by more than about five seconds.
 * - A revert writes nothing until it is applied, and then writes a key only if its `modRevision` is that of the
 *   preview. It never changes a leased key, a job or the state of a schedule. An import has the same guard.
 * - Reading history, exporting and reverting require read permission on the whole range, and reveal the authors
 *   of its keys only.
 *
 * Exceptions:
 *
 * - After the cluster's clock steps back, timestamps stand still, and a relative time selects an older revision
 *   than was meant. Timestamps that were more than a day ahead are eventually dropped
 *   (docs/concepts.md#timestamps).
 * - A revert or an import of more than one transaction is not atomic.
 * - A key that is absent in the preview, and is then created and deleted again, counts as unchanged.
 * - The guard counts against the request limit, so a value within about 100 bytes plus its key's length of that
 *   limit is not written. The error names the key.
 */
test("timestamps stand still after the clock steps back, also in a cluster restored with a revision bump", () => {
  const source = newMachine();
  mark(source, 0, T0);
  put(source, 1_000);
  const machine = restore(readBootstrapSnapshot(source, 1_000)) as KvMachine;
  mark(machine, 1_000, T0 - 4_000);
  assert.deepEqual(
    [2_000, 6_000, 6_001].map((clockMs) => machine.timeOf(put(machine, clockMs))! - T0),
    [1_000, 1_000, 1_001],
  );
});

test("timestamps from the far future are dropped once history has been compacted up to them", () => {
  const machine = newMachine();
  const futureMs = T0 + 2 * TIMESTAMP_AHEAD_MS_MAX;
  mark(machine, 0, T0);
  put(machine, 1);
  mark(machine, 2, futureMs);
  const first = put(machine, 2);
  mark(machine, 3, T0 + 3);
  assert.equal(machine.timeOf(put(machine, 4)), futureMs);
  apply(machine, (batch) => batch.compact(first));
  assert.equal(machine.timeOf(machine.revision), undefined);
  assert.equal(machine.timeOf(put(machine, 5)), T0 + 5);
});

test("the oldest timestamps are evicted if history outgrows their memory", () => {
  const times = new RevisionTimes();
  times.mark(T0, 0, 1);
  const last = (TIME_PAGES_MAX + 1) * TIME_PAGE_RUNS;
  for (let revision = 2; revision <= last; revision++) times.record(revision, revision);
  assert.equal(times.copy().length, 1 + TIME_PAGES_MAX);
  assert.deepEqual([times.timeOf(TIME_PAGE_RUNS), times.revisionAt(T0 + 5, last)], [undefined, undefined]);
  assert.equal(times.timeOf(TIME_PAGE_RUNS + 1), T0 + TIME_PAGE_RUNS + 1);
});

test("a snapshot with invalid timestamps is rejected", () => {
  const machine = newMachine();
  put(machine, 0, 3);
  const head = '{"timeOffset":5,"untimed":1}';
  const restoreWith = (times: readonly string[]): unknown => restore(new SnapshotSerializer({ ...machine.copy(), times }));
  assert.ok(!(restoreWith([head, '{"times":[1,5,3,1]}']) instanceof SnapshotFault));
  const pages = ["[]", "[1]", "[1,5,0,1]", "[1,5,1,0]", "[1,5,1,-1]", "[1,5,4,1]", "[1,9e15]", '[1,"5"]'];
  for (const times of [[head], [head, head], ['{"times":[1,5]}'], ...pages.map((page) => [head, `{"times":${page}}`])])
    assert.ok(restoreWith(times) instanceof SnapshotFault, times.join(" "));
});

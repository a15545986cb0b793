import { apply } from "../test/apply-helpers.ts";
import { setHub, getHub, rebaseHub } from "../test/hub-registry.ts";
import { readSnapshot } from "../snapshots/snapshot-serializer.ts";
import assert from "node:assert/strict";
import { test } from "node:test";
import { KvMachine } from "../machine/machine.ts";
import { decodeKv } from "../table/packed-kv.ts";
import { SnapshotRestorer } from "../snapshots/snapshot-restorer.ts";
import { createTable } from "../table/packed-table.ts";
import { loadKvInternals } from "../test/load-internals.ts";
import { bytesOf, intervalOf, textOf } from "../test/model.ts";
import { createSimpleTable } from "../test/simple-table.ts";
import { decodeWatchEvent } from "./event.ts";
import { REVISION_PART_RESUME_MS } from "./hub.ts";
import { RESET_BYTES_MAX, REVISION_PART_EVENTS, WATCH_MESSAGE_OVERHEAD_BYTES } from "../../limits.ts";
import type { WatchOutput, WatchRequest } from "./watcher.ts";

function create(maxRevisions = 100): KvMachine {
  return new KvMachine({ table: createSimpleTable(), history: { maxRevisions, maxBytes: 1_000_000_000 } });
}

function put(machine: KvMachine, key: string, value: string | Uint8Array = "", options = {}): void {
  apply(machine, (batch) => batch.put(bytesOf(key), typeof value === "string" ? bytesOf(value) : value, options));
}

function watch(machine: KvMachine, id: number, request: Partial<WatchRequest> = {}, creditBytes = 1_000_000): number {
  const { revision } = getHub(machine).add({
    id,
    interval: intervalOf("", undefined),
    fromRevision: undefined,
    prevKv: false,
    only: undefined,
    initial: false,
    ifCompacted: "throw",
    ...request,
  });
  if (creditBytes > 0) getHub(machine).credit(id, creditBytes);
  return revision;
}

function drain(machine: KvMachine, records = 1_000): WatchOutput[] {
  const outputs: WatchOutput[] = [];
  do outputs.push(...getHub(machine).pump(records));
  while (getHub(machine).hasPendingWork);
  return outputs;
}

function watcherId({ id }: WatchOutput): number {
  return id;
}

function eventKeys(output: WatchOutput): string[] {
  const keys: string[] = [];
  for (let i = 0, at = 0; i < output.count; i++) {
    const event = decodeWatchEvent(output.bytes, at);
    keys.push(textOf(event.kv.key));
    at = event.next;
  }
  return keys;
}

test("watchers of the same events receive the same bytes", () => {
  const machine = create();
  for (let id = 1; id <= 3; id++) watch(machine, id, { interval: intervalOf("a", "a\0") });
  watch(machine, 4, { interval: intervalOf("b", "b\0") });
  put(machine, "a");
  const outputs = drain(machine);
  assert.deepEqual(outputs.map(watcherId).sort(), [1, 2, 3]);
  assert.equal(new Set(outputs.map(({ bytes }) => bytes.buffer)).size, 1);
});

/** @guarantee watches */
test("all events of a revision are in one output, even if found across many slices", () => {
  const machine = create();
  for (let i = 0; i < 9; i++) put(machine, `k${i}`);
  watch(machine, 1);
  apply(machine, (batch) => batch.deleteRange(intervalOf("", undefined)));
  const outputs = drain(machine, 1);
  assert.equal(outputs.length, 1);
  assert.equal(outputs[0]!.count, 9);
});

function createLarge(): KvMachine {
  const history = { maxRevisions: 1_000_000, maxBytes: 1_000_000_000 };
  return new KvMachine({ table: createTable({ hashSeed: { low: 1, high: 2 } }), history });
}

/** Puts `keys` keys (k00000, k00001, ...) and deletes them all in one revision. */
function deleteMany(machine: KvMachine, keys: number): void {
  apply(machine, (batch) => {
    for (let i = 0; i < keys; i++) batch.put(bytesOf(`k${String(i).padStart(5, "0")}`), bytesOf(""));
  });
  while (getHub(machine).hasPendingWork) getHub(machine).pump(100_000);
  apply(machine, (batch) => batch.deleteRange(intervalOf("", undefined)));
}

/** @guarantee watches */
test("a huge revision is sent in parts, each built only when the reader has credit for it", () => {
  const machine = createLarge();
  const keys = 2 * REVISION_PART_EVENTS + 100;
  watch(machine, 1, { only: "deletes" }, 1);
  watch(machine, 2, { only: "deletes" }, 1_000_000_000);
  deleteMany(machine, keys);
  const [first, ...others] = drain(machine);
  assert.deepEqual(
    [first!, ...others].map(({ id, count, more }) => [id, count, more]),
    [
      [1, REVISION_PART_EVENTS, true],
      [2, REVISION_PART_EVENTS, true],
      [2, REVISION_PART_EVENTS, true],
      [2, 100, false],
    ],
  );
  assert.deepEqual(drain(machine), [], "the first watcher has no credit for the rest");
  const receivedKeys = eventKeys(first!);
  for (let owedBytes = first!.bytes.length + WATCH_MESSAGE_OVERHEAD_BYTES; ;) {
    getHub(machine).credit(1, owedBytes);
    const outputs = drain(machine);
    assert.deepEqual(
      outputs.map(({ id, revision }) => [id, revision]),
      [[1, first!.revision]],
    );
    receivedKeys.push(...eventKeys(outputs[0]!));
    if (!outputs[0]!.more) break;
    owedBytes = outputs[0]!.bytes.length + WATCH_MESSAGE_OVERHEAD_BYTES;
  }
  assert.equal(receivedKeys.length, keys);
  assert.deepEqual(receivedKeys, receivedKeys.toSorted(), "events arrive in operation order");
});

/** @guarantee watches */
test("a watcher that matches few events of a large revision receives them in one output", () => {
  const machine = createLarge();
  watch(machine, 1, { only: "deletes" }, 1_000_000_000);
  // One interval spans the boundary between two of the first watch's parts. The other covers whole
  // parts.
  watch(machine, 2, { only: "deletes", interval: intervalOf("k08000", "k08500") }, 1_000_000_000);
  watch(machine, 3, { only: "deletes", interval: intervalOf("k1", "k3"), prevKv: true }, 1_000_000_000);
  deleteMany(machine, 3 * REVISION_PART_EVENTS);
  const delivered = drain(machine).map(({ id, count, more }) => [id, count, more]);
  assert.deepEqual(
    delivered.filter(([id]) => id === 2),
    [[2, 500, false]],
  );
  assert.equal(delivered.filter(([id]) => id === 1).length, 3);
  assert.deepEqual(
    delivered.filter(([id]) => id === 3),
    [
      [3, REVISION_PART_EVENTS, true],
      [3, 3 * REVISION_PART_EVENTS - 10_000 - REVISION_PART_EVENTS, false],
    ],
  );
});

/** @guarantee watches */
test("a revision that exceeds the history limit is retained for a reader of its parts, but only temporarily", () => {
  for (const isSlow of [false, true]) {
    const machine = new KvMachine({ table: createSimpleTable(), history: { maxRevisions: 1_000, maxBytes: 5_000 } });
    getHub(machine).partLimits.events = 10;
    apply(machine, (batch) => {
      for (let i = 0; i < 100; i++) batch.put(bytesOf(`k${i}`), new Uint8Array(100));
    });
    watch(machine, 1, {}, 1);
    apply(machine, (batch) => batch.deleteRange(intervalOf("", undefined)));
    const deletion = machine.revision;
    const outputs = [...getHub(machine).pump(1_000, 0)];
    for (let round = 1; round < 20 && outputs.at(-1)?.more === true; round++) {
      put(machine, "other");
      assert.ok(machine.compactRevision >= deletion, "the deletion is compacted");
      while (!machine.maintain(1_000));
      const now = round * (isSlow ? 30_001 : 30_000);
      getHub(machine).pump(1_000, now);
      while (!machine.maintain(1_000));
      getHub(machine).credit(1, outputs.at(-1)!.bytes.length + WATCH_MESSAGE_OVERHEAD_BYTES);
      // The credit allows only one part per output.
      do outputs.push(...getHub(machine).pump(1_000, now));
      while (getHub(machine).hasPendingWork);
    }
    const counts = outputs.map(({ kind, count, more }) => [kind, count, more]);
    if (isSlow) {
      assert.deepEqual(counts, [
        ["events", 10, true],
        ["ended", 0, false],
      ]);
    } else {
      assert.deepEqual(counts.slice(0, 10), [...Array.from({ length: 9 }, () => ["events", 10, true]), ["events", 10, false]]);
    }
    while (!machine.maintain(1_000));
    assert.ok(machine.freedRevision >= deletion, "the deletion is freed once it was sent");
  }
});

/** @guarantee watches */
test("active watchers receive large revisions in full, even if compacted before any watcher has read them", () => {
  const machine = new KvMachine({ table: createSimpleTable(), history: { maxRevisions: 1_000, maxBytes: 5_000 } });
  const hub = getHub(machine);
  hub.partLimits.events = 10;
  const keys = 100;
  for (const prefix of ["a", "b"]) {
    apply(machine, (batch) => {
      for (let i = 0; i < keys; i++) batch.put(bytesOf(`${prefix}${i}`), new Uint8Array(100));
    });
  }
  // The first watcher always has credit, the second has enough for one output at a time, and the
  // third has none when its keys are deleted.
  watch(machine, 1, {}, 1_000_000_000);
  watch(machine, 2, {}, 1);
  watch(machine, 3, { interval: intervalOf("a", "b") }, 0);
  const delivered = new Map<number, WatchOutput[]>([1, 2, 3].map((id) => [id, []]));
  const pump = (): void => {
    do for (const output of hub.pump(1_000)) delivered.get(output.id)!.push(output);
    while (hub.hasPendingWork);
  };
  const deletions: number[] = [];
  put(machine, "z");
  pump();
  hub.credit(2, 1_000);
  for (const prefix of ["a", "b"]) {
    apply(machine, (batch) => batch.deleteRange(intervalOf(prefix, `${prefix}z`)));
    deletions.push(machine.revision);
    put(machine, "z");
    put(machine, "z");
    assert.ok(machine.compactRevision >= machine.revision - 2, "the deletion is compacted");
    while (!machine.maintain(1_000));
    pump();
  }
  for (let round = 0; round < 60; round++) {
    for (const id of [2, 3]) hub.credit(id, (delivered.get(id)!.at(-1)?.bytes.length ?? 0) + WATCH_MESSAGE_OVERHEAD_BYTES);
    pump();
    while (!machine.maintain(1_000));
  }
  for (const [id, outputs] of delivered) {
    const counts = deletions.map((deletion) =>
      outputs.reduce((sum, { revision, count }) => sum + (revision === deletion ? count : 0), 0),
    );
    assert.deepEqual(counts, [keys, id === 3 ? 0 : keys], `watcher ${id}`);
    assert.ok(!outputs.some(({ kind }) => kind === "ended"));
  }
  hub.pump(1_000, REVISION_PART_RESUME_MS + 1);
  while (!machine.maintain(1_000));
  assert.ok(machine.freedRevision >= deletions[1]!, "the deletions are freed some time after they were sent");
});

/** @guarantee watches */
test("a watcher can start at a compacted revision while another reads it in parts, and for a while afterward", () => {
  const machine = new KvMachine({ table: createSimpleTable(), history: { maxRevisions: 1_000, maxBytes: 5_000 } });
  const hub = getHub(machine);
  hub.partLimits.events = 10;
  apply(machine, (batch) => {
    for (let i = 0; i < 50; i++) batch.put(bytesOf(`k${i}`), new Uint8Array(100));
  });
  watch(machine, 1, { prevKv: true }, 1);
  apply(machine, (batch) => batch.deleteRange(intervalOf("", undefined)));
  const deletion = machine.revision;
  const delivered = new Map<number, WatchOutput[]>([1, 2, 3, 4].map((id) => [id, []]));
  const pump = (now = 0): void => {
    do for (const output of hub.pump(1_000, now)) delivered.get(output.id)!.push(output);
    while (hub.hasPendingWork);
    while (!machine.maintain(1_000));
  };
  pump();
  put(machine, "other");
  assert.ok(machine.compactRevision >= deletion, "the deletion is compacted");
  pump();
  watch(machine, 2, { prevKv: true, fromRevision: deletion }, 1);
  // The first watcher finishes and is removed, then the second one reads.
  hub.credit(1, 1_000_000);
  pump();
  hub.remove(1);
  pump();
  hub.credit(2, 1_000_000);
  pump();
  const deletionBytes = (id: number): Buffer =>
    Buffer.concat(delivered.get(id)!.flatMap(({ revision, bytes }) => (revision === deletion ? [Buffer.from(bytes)] : [])));
  assert.ok(deletionBytes(1).equals(deletionBytes(2)));
  assert.equal(delivered.get(2)!.find(({ more }) => !more)?.revision, deletion);
  put(machine, "another");
  pump(REVISION_PART_RESUME_MS);
  watch(machine, 3, { prevKv: true, fromRevision: deletion });
  pump(REVISION_PART_RESUME_MS);
  assert.ok(deletionBytes(1).equals(deletionBytes(3)));
  put(machine, "another");
  pump(2 * REVISION_PART_RESUME_MS + 1);
  assert.ok(machine.freedRevision >= deletion, "the deletion is freed some time after it was sent");
  watch(machine, 4, { fromRevision: deletion });
  pump(2 * REVISION_PART_RESUME_MS + 1);
  assert.equal(delivered.get(4)![0]!.kind, "ended");
});

/** @guarantee bounded-memory */
test("large events fill a part early, and the copies for many distinct ranges stay bounded", () => {
  const machine = createLarge();
  const value = new Uint8Array(20_000);
  const keys = 400;
  // Each interval covers a different three quarters of the keys. None matches the whole pack, so
  // all of them hold copies.
  for (let id = 1; id <= 60; id++) watch(machine, id, { interval: intervalOf(`k${100 + id}`, `k${400 + id}`) }, 1_000_000_000);
  apply(machine, (batch) => {
    for (let i = 0; i < keys; i++) batch.put(bytesOf(`k${100 + i}`), value);
  });
  apply(machine, (batch) => batch.deleteRange(intervalOf("", undefined)));
  while (getHub(machine).hasPendingWork) getHub(machine).pump(100_000);
  for (let id = 1; id <= 60; id++) getHub(machine).remove(id);
  for (let id = 1; id <= 60; id++) {
    watch(
      machine,
      id,
      { interval: intervalOf(`k${100 + id}`, `k${400 + id}`), fromRevision: machine.revision, prevKv: true },
      1_000_000_000,
    );
  }
  let peakBytes = 0;
  const counts = new Map<number, number>();
  const finished = new Set<number>();
  let pumps = 0;
  do {
    const buffers = new Set<ArrayBuffer>();
    for (const output of getHub(machine).pump(1)) {
      buffers.add(output.bytes.buffer);
      const { id } = output;
      assert.equal(finished.has(id), false);
      counts.set(id, (counts.get(id) ?? 0) + output.count);
      if (!output.more) finished.add(id);
      getHub(machine).credit(id, output.bytes.length + WATCH_MESSAGE_OVERHEAD_BYTES);
    }
    peakBytes = Math.max(
      peakBytes,
      [...buffers].reduce((sum, { byteLength }) => sum + byteLength, 0),
    );
    pumps++;
  } while (getHub(machine).hasPendingWork && pumps < 10_000);
  assert.equal(finished.size, 60);
  assert.deepEqual(new Set(counts.values()), new Set([300]));
  assert.ok(peakBytes < 2 * (32 << 20), `${peakBytes} bytes at once`);
});

function joinMidRevision(machine: KvMachine): void {
  for (let i = 0; i < 8; i++) put(machine, `k${i}`);
  watch(machine, 1, { interval: intervalOf("k", "l") });
  apply(machine, (batch) => batch.deleteRange(intervalOf("", undefined)));
  // Halfway through scanning the deletion, other watchers request it from the start.
  assert.deepEqual(getHub(machine).pump(4), []);
  watch(machine, 2, { interval: intervalOf("k", "l"), fromRevision: machine.revision });
  watch(machine, 3, { interval: intervalOf("k1", "k8"), fromRevision: machine.revision });
  watch(machine, 4);
  const delivered = new Map(drain(machine, 2).map(({ id, count }) => [id, count]));
  assert.deepEqual([...delivered].sort(), [
    [1, 8],
    [2, 8],
    [3, 7],
  ]);
  put(machine, "k5");
  assert.deepEqual(drain(machine, 2).map(watcherId).sort(), [1, 2, 3, 4]);
}

test("a watcher that catches up while a revision is being sent receives all of it", () => {
  joinMidRevision(create());
});

test("the tests reject a hub that lets watchers join mid-revision", async () => {
  const internals = await loadKvInternals();
  const machine = new internals.KvMachine({
    table: createSimpleTable(),
    history: { maxRevisions: 100, maxBytes: 1_000_000_000 },
  });
  setHub(machine, internals.getHub(machine));
  joinMidRevision(machine);
  const mutant = new internals.KvMachine({ table: createSimpleTable(), history: { maxRevisions: 100, maxBytes: 1_000_000_000 } });
  setHub(mutant, internals.getHub(mutant));
  internals.allowMidRevisionJoin(mutant);
  assert.throws(() => joinMidRevision(mutant), assert.AssertionError);
});

test("a watcher without credit delays no others, and resumes from history when it regains credit", () => {
  const machine = create();
  watch(machine, 1, {}, 0);
  watch(machine, 2);
  for (let i = 0; i < 5; i++) put(machine, `k${i}`);
  assert.deepEqual(drain(machine).map(watcherId), [2, 2, 2, 2, 2]);
  getHub(machine).credit(1, 1);
  const first = drain(machine);
  assert.deepEqual(
    first.map(({ id, revision }) => [id, revision]),
    [[1, 2]],
  );
  getHub(machine).credit(1, first[0]!.bytes.length + WATCH_MESSAGE_OVERHEAD_BYTES - 1);
  assert.deepEqual(drain(machine), [], "a watcher must first repay the credit that it overdrew");
  getHub(machine).credit(1, 1_000_000);
  assert.deepEqual(
    drain(machine).map(({ revision }) => revision),
    [3, 4, 5, 6],
  );
});

/** @guarantee watches */
test("progress implies that all events were sent, and is sent once per request", () => {
  const machine = create();
  watch(machine, 1, { interval: intervalOf("x", "y") });
  put(machine, "a");
  assert.deepEqual(drain(machine), []);
  getHub(machine).requestProgress(1);
  assert.deepEqual(
    drain(machine).map(({ kind, revision }) => [kind, revision]),
    [["progress", 2]],
  );
  assert.deepEqual(drain(machine), []);
});

test("a watch from a future revision receives nothing earlier, and progress never runs ahead of the data", () => {
  const machine = create();
  assert.equal(watch(machine, 1, { fromRevision: 5 }), 4);
  for (let i = 0; i < 2; i++) put(machine, "a");
  getHub(machine).requestProgress(1);
  assert.deepEqual(
    drain(machine).map(({ kind, revision }) => [kind, revision]),
    [["progress", 3]],
  );
  for (let i = 0; i < 3; i++) put(machine, "a");
  assert.deepEqual(
    drain(machine).map(({ kind, revision }) => [kind, revision]),
    [
      ["events", 5],
      ["events", 6],
    ],
  );
});

/** @guarantee watches */
test("a watch from before the compact revision ends with COMPACTED or starts with a reset", () => {
  const machine = create(2);
  for (let i = 0; i < 5; i++) put(machine, "a", String(i));
  assert.equal(machine.compactRevision, 4);
  assert.equal(watch(machine, 1, { fromRevision: 4 }, 0), 3);
  watch(machine, 2, { fromRevision: 4, ifCompacted: "reset" });
  watch(machine, 3, { fromRevision: 5 });
  const outputs = drain(machine);
  assert.deepEqual(
    outputs
      .filter(({ id }) => id < 3)
      .map(({ id, kind, reason, compactRevision, count }) => [id, kind, reason, compactRevision, count]),
    [
      [1, "ended", undefined, 4, 0],
      [2, "reset", "compacted", undefined, 1],
    ],
  );
  assert.deepEqual(
    outputs.filter(({ id }) => id === 3).map(({ revision }) => revision),
    [5, 6],
  );
  assert.equal(getHub(machine).count, 2);
});

/** @guarantee expiry */
test("an expired key's event has the cause expiry and the previous value", () => {
  const machine = create();
  put(machine, "a", "gone", { ttlMs: 5 });
  watch(machine, 1, { prevKv: true, only: "deletes" });
  put(machine, "b");
  apply(machine, () => undefined, 5);
  const [output] = drain(machine);
  const event = decodeWatchEvent(output!.bytes, 0);
  assert.deepEqual(
    [event.kind, event.cause, textOf(event.kv.key), textOf(event.prevKv!.value)],
    ["delete", "expiry", "a", "gone"],
  );
  assert.equal(event.kv.modRevision, output!.revision);
});

test("a large reset is sent in parts at a single revision", () => {
  const machine = create();
  const value = new Uint8Array(20_000).fill(7);
  const keys = Math.ceil((RESET_BYTES_MAX * 2.2) / value.length);
  for (let i = 0; i < keys; i++) put(machine, `k${String(i).padStart(3, "0")}`, value);
  watch(machine, 1, { initial: true }, 1_000_000_000);
  put(machine, "later");
  const outputs = drain(machine);
  assert.deepEqual(
    outputs.map(({ kind, more }) => [kind, more]),
    [
      ["reset", true],
      ["reset", true],
      ["reset", false],
      ["events", false],
    ],
  );
  const receivedKeys: string[] = [];
  for (const { bytes, count } of outputs.slice(0, 3)) {
    for (let i = 0, at = 0; i < count; i++) {
      const kv = decodeKv(bytes, at);
      receivedKeys.push(textOf(kv.key));
      at = kv.next;
    }
  }
  assert.equal(receivedKeys.length, keys);
  assert.equal(new Set(receivedKeys).size, keys);
  assert.deepEqual(eventKeys(outputs[3]!), ["later"]);
});

/** @guarantee bounded-memory */
test("a reset whose reader stalls releases history, and restarts when the reader resumes", () => {
  const machine = create(2);
  put(machine, "a", "old");
  watch(machine, 1, { initial: true }, 0);
  for (let i = 0; i < 9; i++) {
    put(machine, "a", String(i));
    getHub(machine).pump(10);
    while (!machine.maintain(10));
  }
  assert.equal(machine.freedRevision, machine.compactRevision);
  getHub(machine).credit(1, 1_000);
  const outputs = drain(machine);
  assert.deepEqual(
    outputs.map(({ kind, revision }) => [kind, revision]),
    [["reset", machine.revision]],
  );
});

/** @guarantee bounded-memory */
test("a hub that is never pumped does not retain history forever", () => {
  const machine = create(2);
  watch(machine, 1);
  put(machine, "a");
  for (let i = 0; i < 3; i++) {
    put(machine, "a");
    while (!machine.maintain(10));
  }
  assert.equal(machine.freedRevision, 1, "history is retained for the watcher");
  for (let i = 0; i < 9; i++) {
    put(machine, "a");
    while (!machine.maintain(10));
  }
  assert(machine.freedRevision > 1, "history is not retained forever");
  assert.deepEqual(
    drain(machine).map(({ kind }) => kind),
    ["ended"],
  );
});

/** @guarantee watches */
test("after a snapshot, watches continue from its history or end with COMPACTED", () => {
  const leader = create(3);
  const follower = create(3);
  watch(follower, 1);
  watch(follower, 2, { ifCompacted: "reset" });
  watch(follower, 3, { fromRevision: 9 });
  for (let i = 0; i < 8; i++) put(leader, "a", String(i));
  assert.equal(leader.compactRevision, 6);
  const serializer = readSnapshot(leader);
  const restorer = new SnapshotRestorer({ table: createSimpleTable() });
  for (let slice = serializer.read(1_000); slice !== undefined; slice = serializer.read(1_000))
    assert.equal(restorer.write(slice), undefined);
  const restored = restorer.finish({ index: 8, term: 1 });
  assert(restored instanceof KvMachine);
  rebaseHub(follower, restored);
  assert.equal(getHub(restored), getHub(follower));
  put(restored, "b");
  const outputs = drain(restored);
  const outputsFor = (id: number): unknown[] =>
    outputs.filter((output) => output.id === id).map(({ kind, revision }) => [kind, revision]);
  assert.deepEqual(outputsFor(1), [["ended", 1]]);
  assert.deepEqual(outputsFor(2)[0], ["reset", 10]);
  assert.deepEqual(outputsFor(3), [
    ["events", 9],
    ["events", 10],
  ]);
});

test("a revision in flight when a snapshot arrives continues from the snapshot's state", () => {
  const machine = create();
  for (let i = 0; i < 8; i++) put(machine, `k${i}`);
  watch(machine, 1);
  apply(machine, (batch) => batch.deleteRange(intervalOf("", undefined)));
  assert.deepEqual(getHub(machine).pump(4), []);
  const serializer = readSnapshot(machine);
  const restorer = new SnapshotRestorer({ table: createSimpleTable() });
  for (let slice = serializer.read(1_000); slice !== undefined; slice = serializer.read(1_000))
    assert.equal(restorer.write(slice), undefined);
  const restored = restorer.finish({ index: machine.appliedIndex, term: 1 });
  assert(restored instanceof KvMachine);
  rebaseHub(machine, restored);
  assert.deepEqual(
    drain(restored).map(({ revision, count }) => [revision, count]),
    [[10, 8]],
  );
});

test("a removed watch receives nothing more", () => {
  const machine = create();
  watch(machine, 1);
  watch(machine, 2, { fromRevision: 1 });
  watch(machine, 3, { initial: true });
  put(machine, "a");
  for (const id of [1, 2, 3, 4]) getHub(machine).remove(id);
  assert.deepEqual(drain(machine), []);
  assert.equal(getHub(machine).count, 0);
  watch(machine, 1);
  put(machine, "b");
  assert.deepEqual(drain(machine).map(eventKeys), [["b"]]);
});

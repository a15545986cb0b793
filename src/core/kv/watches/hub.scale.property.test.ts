/** Tests the cost of thousands of watchers, measured in events and key bytes examined rather than time. */
import { apply } from "../test/apply-helpers.ts";
import { getHub } from "../test/hub-registry.ts";
import assert from "node:assert/strict";
import { test } from "node:test";
import { IntervalIndex } from "../table/interval-index.ts";
import { KvMachine } from "../machine/machine.ts";
import type { RecordRef } from "../table/table.ts";
import { bytesOf, intervalOf } from "../test/model.ts";
import { SimpleTable } from "../test/simple-table.ts";
import { COHORTS_MAX, WATCHES_OUTSTANDING_BYTES_MAX } from "./hub.ts";
import type { WatchOutput, WatchRequest } from "./watcher.ts";

const WATCHER_COUNT = 10_000;

/** Wraps a key to count accesses. */
function countAccesses(key: Uint8Array, onAccess: () => void): Uint8Array {
  return new Proxy(key, {
    get: (target, name) => {
      onAccess();
      const value: unknown = Reflect.get(target, name, target);
      return typeof value === "function" ? value.bind(target) : value;
    },
  });
}

/** A table that counts the hub's accesses. */
class CountingTable extends SimpleTable {
  events = 0;
  keyAccesses = 0;
  counting = false;

  override event(position: number): RecordRef {
    if (this.counting) this.events++;
    return super.event(position);
  }

  override key(ref: RecordRef): Uint8Array {
    const key = super.key(ref);
    return this.counting ? countAccesses(key, () => this.keyAccesses++) : key;
  }
}

class Fixture {
  readonly table: CountingTable = new CountingTable();
  readonly machine: KvMachine = new KvMachine({
    table: this.table,
    history: { maxRevisions: 1_000_000, maxBytes: 1_000_000_000 },
  });

  put(keys: readonly string[], value: Uint8Array = bytesOf("value")): void {
    for (const key of keys) apply(this.machine, (batch) => batch.put(bytesOf(key), value));
  }

  watch(id: number, request: Partial<WatchRequest>, creditBytes = 1_000_000): void {
    const defaults = { fromRevision: undefined, prevKv: false, only: undefined, initial: false, ifCompacted: "throw" } as const;
    getHub(this.machine).add({ id, interval: intervalOf("", undefined), ...defaults, ...request });
    if (creditBytes > 0) getHub(this.machine).credit(id, creditBytes);
  }

  /** Returns all outputs. Afterward, the counters reflect only this call. */
  drain(records = 1_000): WatchOutput[] {
    const outputs: WatchOutput[] = [];
    this.table.events = 0;
    this.table.keyAccesses = 0;
    this.table.counting = true;
    do outputs.push(...getHub(this.machine).pump(records));
    while (getHub(this.machine).hasPendingWork);
    this.table.counting = false;
    return outputs;
  }
}

/** @guarantee watches */
test("the cost of an event depends only on the matching watchers", () => {
  const costs = [1, WATCHER_COUNT].map((others) => {
    const fixture = new Fixture();
    for (let i = 1; i <= others; i++) fixture.watch(i, { interval: intervalOf(`other/${i}`, `other/${i}\0`) });
    for (let i = 1; i <= others; i++) fixture.watch(WATCHER_COUNT + i, { interval: intervalOf(`range/${i}/`, `range/${i}0`) });
    fixture.watch(3 * WATCHER_COUNT, { interval: intervalOf("k", "l") });
    fixture.put(Array.from({ length: 100 }, (_, i) => `k${i}`));
    assert.equal(fixture.drain().length, 100);
    assert.ok(fixture.table.events <= 201, `${fixture.table.events} accesses for 100 events`);
    return fixture.table.keyAccesses;
  });
  // log2(10,000) is about 14, and each step reads a length and a few bytes.
  assert.ok(costs[1]! < costs[0]! + 100 * 14 * 20, `${costs.join(" and ")} accesses for 100 keys`);
});

test("an output for many watchers is packed once", () => {
  const fixture = new Fixture();
  for (let i = 1; i <= 1_000; i++) fixture.watch(i, { interval: intervalOf("k", "k\0") });
  fixture.watch(1_001, { interval: intervalOf("", undefined) });
  fixture.watch(1_002, { interval: intervalOf("k", "l"), only: "puts" });
  fixture.put(["k", "k"]);
  const outputs = fixture.drain(10_000);
  assert.equal(outputs.length, 2 * 1_002);
  assert.equal(new Set(outputs.map(({ bytes }) => bytes.buffer)).size, 2, "one buffer for each revision");
});

test("an event with very many watchers is sent over several bounded iterations", () => {
  const fixture = new Fixture();
  for (let i = 1; i <= WATCHER_COUNT; i++) fixture.watch(i, { interval: intervalOf("k", `l${i}`) });
  fixture.put(["k"]);
  const seen = new Set<number>();
  do {
    const outputs = getHub(fixture.machine).pump(1_000);
    assert.ok(outputs.length <= 1_000, `${outputs.length} outputs in one iteration`);
    for (const { id } of outputs) seen.add(id);
  } while (getHub(fixture.machine).hasPendingWork);
  assert.equal(seen.size, WATCHER_COUNT);
});

/** @guarantee watches */
test("10,000 watchers starting in the past share one pass over history", () => {
  const fixture = new Fixture();
  const keys = Array.from({ length: 3_000 }, (_, i) => `k${i % WATCHER_COUNT}`);
  fixture.put(keys);
  for (let i = 0; i < WATCHER_COUNT; i++)
    fixture.watch(i + 1, { interval: intervalOf(`k${i}`, `k${i}\0`), fromRevision: 2 + (i % 2_500) });
  const outputs = fixture.drain();
  const expected = keys.filter((_, i) => 2 + i >= 2 + (i % 2_500)).length;
  assert.equal(outputs.length, expected);
  // Separate passes would examine 15 million events.
  assert.ok(fixture.table.events < 20 * keys.length, `${fixture.table.events} accesses for ${keys.length} events`);
});

/** @guarantee watches */
test("a watcher near the front is not delayed by watchers far behind, even if they occupy every cohort", () => {
  const fixture = new Fixture();
  const gap = 2_000;
  fixture.put(Array.from({ length: (COHORTS_MAX + 3) * gap }, () => "k"));
  // Each watcher is so far behind the previous one that it needs its own cohort.
  for (let i = 0; i < COHORTS_MAX + 2; i++) fixture.watch(i + 1, { fromRevision: (COHORTS_MAX + 2 - i) * gap }, 1_000_000_000);
  const seen = new Map<number, number>();
  let nearId = 0;
  for (let pumps = 0; getHub(fixture.machine).hasPendingWork || pumps < 3; pumps++) {
    if (pumps === 2) fixture.watch((nearId = 100), { fromRevision: fixture.machine.revision - 3 });
    for (const { id, revision, kind } of getHub(fixture.machine).pump(1_000)) {
      assert.equal(kind, "events");
      const before = seen.get(id);
      if (before !== undefined) assert.equal(revision, before + 1, "revisions arrive in order, without gaps");
      seen.set(id, revision);
    }
    if (pumps === 60) assert.equal(seen.get(nearId), fixture.machine.revision, "the watcher near the front has caught up");
  }
  assert.equal(seen.size, COHORTS_MAX + 3);
  for (const revision of seen.values()) assert.equal(revision, fixture.machine.revision);
});

test("the interval tree stays balanced under any order of additions and removals", () => {
  const index = new IntervalIndex<number>();
  const keyName = (i: number): string => `k${String(i).padStart(5, "0")}`;
  for (let i = 0; i < WATCHER_COUNT; i++) index.add(intervalOf(keyName(i), `${keyName(i)}~`), i);
  for (let i = 0; i < WATCHER_COUNT; i++) if (i % 10 !== 0) index.remove(intervalOf(keyName(i), `${keyName(i)}~`));
  for (const expected of [0, 10, 5_000, WATCHER_COUNT - 10]) {
    let accesses = 0;
    const matches: number[] = [];
    index.collect(
      countAccesses(bytesOf(`${keyName(expected)}/x`), () => accesses++),
      matches,
    );
    assert.deepEqual(matches, [expected]);
    assert.ok(accesses < 1_000, `${accesses} accesses for one key`);
  }
});

/** @guarantee bounded-memory */
test("stalled watchers together hold bounded memory, and the others continue", () => {
  const fixture = new Fixture();
  const value = new Uint8Array(200_000);
  for (let i = 1; i <= 100; i++) fixture.watch(i, { interval: intervalOf(`k${i}`, `k${i}\0`) }, 1_000_000_000);
  for (let round = 0; round < 3; round++) {
    fixture.put(
      Array.from({ length: 100 }, (_, i) => `k${i + 1}`),
      value,
    );
    if (round < 2) {
      const bytes = fixture.drain().reduce((sum, output) => sum + output.bytes.length, 0);
      if (round === 1) assert.equal(bytes, 0, "the watchers together already exceed the limit");
      else assert.ok(bytes > WATCHES_OUTSTANDING_BYTES_MAX);
    }
  }
  // One of them resumes and receives the rest one at a time, while the others receive nothing.
  const revisions: number[] = [];
  for (let i = 0; i < 2; i++) {
    getHub(fixture.machine).credit(7, 200_000 + 1_000);
    for (const { id, revision } of fixture.drain()) {
      assert.equal(id, 7);
      revisions.push(revision);
    }
  }
  assert.deepEqual(revisions, [8 + 100, 8 + 200]);
  for (let i = 1; i <= 100; i++) getHub(fixture.machine).remove(i);
  fixture.watch(1_000, { interval: intervalOf("", undefined) });
  fixture.put(["a", "b"]);
  assert.equal(fixture.drain().length, 2, "removed watchers no longer count toward the limit");
});

test("thousands of watchers that start with a reset all receive it without exhausting the pins", () => {
  const fixture = new Fixture();
  fixture.put(["a", "b", "c"]);
  for (let i = 1; i <= 3_000; i++) fixture.watch(i, { initial: true });
  const pins = Array.from({ length: 8_000 }, () => fixture.machine.pin());
  assert.ok(pins.every((pin) => pin !== undefined));
  fixture.put(["d"]);
  const seen = new Map<number, number>();
  for (const { id, kind, revision } of fixture.drain()) {
    assert.equal(kind, seen.has(id) ? "events" : "reset");
    seen.set(id, revision);
  }
  assert.equal(seen.size, 3_000);
  for (const revision of seen.values()) assert.equal(revision, 5);
});

/** Tests the cost of thousands of watchers, measured in events and key bytes examined rather than time. */
import { apply } from "../test/applying.ts";
import { hubOf } from "../test/hub-of.ts";
import assert from "node:assert/strict";
import { test } from "node:test";
import { IntervalIndex } from "../table/interval-index.ts";
import { KvMachine } from "../machine/machine.ts";
import type { RecordRef } from "../table/table.ts";
import { bytesOf, intervalOf } from "../test/model.ts";
import { SimpleTable } from "../test/simple-table.ts";
import { COHORTS_MAX, WATCHES_OWED_BYTES_MAX, type WatchOutput, type WatchRequest } from "./hub.ts";

const MANY = 10_000;

/** Wraps a key to count accesses. */
function counted(key: Uint8Array, look: () => void): Uint8Array {
  return new Proxy(key, {
    get: (target, name) => {
      look();
      const found: unknown = Reflect.get(target, name, target);
      return typeof found === "function" ? found.bind(target) : found;
    },
  });
}

/** A table that counts the hub's accesses. */
class CountingTable extends SimpleTable {
  events = 0;
  keyLooks = 0;
  counting = false;

  override event(position: number): RecordRef {
    if (this.counting) this.events++;
    return super.event(position);
  }

  override key(ref: RecordRef): Uint8Array {
    const key = super.key(ref);
    return this.counting ? counted(key, () => this.keyLooks++) : key;
  }
}

class Scene {
  readonly table: CountingTable = new CountingTable();
  readonly machine: KvMachine = new KvMachine({
    table: this.table,
    history: { revisionsMax: 1_000_000, bytesMax: 1_000_000_000 },
  });

  put(keys: readonly string[], value: Uint8Array = bytesOf("value")): void {
    for (const key of keys) apply(this.machine, (batch) => batch.put(bytesOf(key), value));
  }

  watch(id: number, request: Partial<WatchRequest>, creditBytes = 1_000_000): void {
    const rest = { fromRevision: undefined, prevKv: false, only: undefined, initial: false, onGap: "throw" } as const;
    hubOf(this.machine).add({ id, interval: intervalOf("", undefined), ...rest, ...request });
    if (creditBytes > 0) hubOf(this.machine).credit(id, creditBytes);
  }

  /** Returns all outputs. Afterward, the counters reflect only this call. */
  drain(records = 1_000): WatchOutput[] {
    const outputs: WatchOutput[] = [];
    this.table.events = 0;
    this.table.keyLooks = 0;
    this.table.counting = true;
    do outputs.push(...hubOf(this.machine).pump(records));
    while (hubOf(this.machine).behind);
    this.table.counting = false;
    return outputs;
  }
}

test("the cost of an event depends only on the matching watchers", () => {
  const costs = [1, MANY].map((others) => {
    const scene = new Scene();
    for (let i = 1; i <= others; i++) scene.watch(i, { interval: intervalOf(`other/${i}`, `other/${i}\0`) });
    for (let i = 1; i <= others; i++) scene.watch(MANY + i, { interval: intervalOf(`range/${i}/`, `range/${i}0`) });
    scene.watch(3 * MANY, { interval: intervalOf("k", "l") });
    scene.put(Array.from({ length: 100 }, (_, i) => `k${i}`));
    assert.equal(scene.drain().length, 100);
    assert.ok(scene.table.events <= 201, `${scene.table.events} accesses for 100 events`);
    return scene.table.keyLooks;
  });
  // log2(10,000) is about 14, and each step reads a length and a few bytes.
  assert.ok(costs[1]! < costs[0]! + 100 * 14 * 20, `${costs.join(" and ")} accesses for 100 keys`);
});

test("an output for many watchers is packed once", () => {
  const scene = new Scene();
  for (let i = 1; i <= 1_000; i++) scene.watch(i, { interval: intervalOf("k", "k\0") });
  scene.watch(1_001, { interval: intervalOf("", undefined) });
  scene.watch(1_002, { interval: intervalOf("k", "l"), only: "puts" });
  scene.put(["k", "k"]);
  const outputs = scene.drain(10_000);
  assert.equal(outputs.length, 2 * 1_002);
  assert.equal(new Set(outputs.map(({ bytes }) => bytes.buffer)).size, 2, "one buffer for each revision");
});

test("an event with very many watchers is sent over several bounded iterations", () => {
  const scene = new Scene();
  for (let i = 1; i <= MANY; i++) scene.watch(i, { interval: intervalOf("k", `l${i}`) });
  scene.put(["k"]);
  const seen = new Set<number>();
  do {
    const outputs = hubOf(scene.machine).pump(1_000);
    assert.ok(outputs.length <= 1_000, `${outputs.length} outputs in one iteration`);
    for (const { id } of outputs) seen.add(id);
  } while (hubOf(scene.machine).behind);
  assert.equal(seen.size, MANY);
});

test("10,000 watchers starting in the past share one pass over history", () => {
  const scene = new Scene();
  const keys = Array.from({ length: 3_000 }, (_, i) => `k${i % MANY}`);
  scene.put(keys);
  for (let i = 0; i < MANY; i++) scene.watch(i + 1, { interval: intervalOf(`k${i}`, `k${i}\0`), fromRevision: 2 + (i % 2_500) });
  const outputs = scene.drain();
  const expected = keys.filter((_, i) => 2 + i >= 2 + (i % 2_500)).length;
  assert.equal(outputs.length, expected);
  // Separate passes would examine 15 million events.
  assert.ok(scene.table.events < 20 * keys.length, `${scene.table.events} accesses for ${keys.length} events`);
});

test("a watcher near the front is not delayed by watchers far behind, even if they occupy every cohort", () => {
  const scene = new Scene();
  const far = 2_000;
  scene.put(Array.from({ length: (COHORTS_MAX + 3) * far }, () => "k"));
  // Each watcher is so far behind the previous one that it needs its own cohort.
  for (let i = 0; i < COHORTS_MAX + 2; i++) scene.watch(i + 1, { fromRevision: (COHORTS_MAX + 2 - i) * far }, 1_000_000_000);
  const seen = new Map<number, number>();
  let nearId = 0;
  for (let pumps = 0; hubOf(scene.machine).behind || pumps < 3; pumps++) {
    if (pumps === 2) scene.watch((nearId = 100), { fromRevision: scene.machine.revision - 3 });
    for (const { id, revision, kind } of hubOf(scene.machine).pump(1_000)) {
      assert.equal(kind, "events");
      const before = seen.get(id);
      if (before !== undefined) assert.equal(revision, before + 1, "revisions arrive in order, without gaps");
      seen.set(id, revision);
    }
    if (pumps === 60) assert.equal(seen.get(nearId), scene.machine.revision, "the watcher near the front has caught up");
  }
  assert.equal(seen.size, COHORTS_MAX + 3);
  for (const revision of seen.values()) assert.equal(revision, scene.machine.revision);
});

test("the interval tree stays balanced under any order of additions and removals", () => {
  const index = new IntervalIndex<number>();
  const nameOf = (i: number): string => `k${String(i).padStart(5, "0")}`;
  for (let i = 0; i < MANY; i++) index.add(intervalOf(nameOf(i), `${nameOf(i)}~`), i);
  for (let i = 0; i < MANY; i++) if (i % 10 !== 0) index.remove(intervalOf(nameOf(i), `${nameOf(i)}~`));
  for (const wanted of [0, 10, 5_000, MANY - 10]) {
    let looks = 0;
    const found: number[] = [];
    index.collect(
      counted(bytesOf(`${nameOf(wanted)}/x`), () => looks++),
      found,
    );
    assert.deepEqual(found, [wanted]);
    assert.ok(looks < 1_000, `${looks} accesses for one key`);
  }
});

test("stalled watchers together hold bounded memory, and the others continue", () => {
  const scene = new Scene();
  const value = new Uint8Array(200_000);
  for (let i = 1; i <= 100; i++) scene.watch(i, { interval: intervalOf(`k${i}`, `k${i}\0`) }, 1_000_000_000);
  for (let round = 0; round < 3; round++) {
    scene.put(
      Array.from({ length: 100 }, (_, i) => `k${i + 1}`),
      value,
    );
    if (round < 2) {
      const bytes = scene.drain().reduce((sum, output) => sum + output.bytes.length, 0);
      if (round === 1) assert.equal(bytes, 0, "the watchers together already exceed the limit");
      else assert.ok(bytes > WATCHES_OWED_BYTES_MAX);
    }
  }
  // One of them resumes and receives the rest one at a time, while the others receive nothing.
  const revisions: number[] = [];
  for (let i = 0; i < 2; i++) {
    hubOf(scene.machine).credit(7, 200_000 + 1_000);
    for (const { id, revision } of scene.drain()) {
      assert.equal(id, 7);
      revisions.push(revision);
    }
  }
  assert.deepEqual(revisions, [8 + 100, 8 + 200]);
  for (let i = 1; i <= 100; i++) hubOf(scene.machine).remove(i);
  scene.watch(1_000, { interval: intervalOf("", undefined) });
  scene.put(["a", "b"]);
  assert.equal(scene.drain().length, 2, "removed watchers no longer count toward the limit");
});

test("thousands of watchers that start with a reset all receive it without exhausting the pins", () => {
  const scene = new Scene();
  scene.put(["a", "b", "c"]);
  for (let i = 1; i <= 3_000; i++) scene.watch(i, { initial: true });
  const pins = Array.from({ length: 8_000 }, () => scene.machine.pin());
  assert.ok(pins.every((pin) => pin !== undefined));
  scene.put(["d"]);
  const seen = new Map<number, number>();
  for (const { id, kind, revision } of scene.drain()) {
    assert.equal(kind, seen.has(id) ? "events" : "reset");
    seen.set(id, revision);
  }
  assert.equal(seen.size, 3_000);
  for (const revision of seen.values()) assert.equal(revision, 5);
});

/**
 * The property that every table must satisfy: after any sequence of changes, it returns the same
 * results as the simple table. The table under test is a parameter so that mutants, each with one
 * bug, can run through the same code.
 */
import assert from "node:assert/strict";
import * as fc from "fast-check";
import type { DeletionCause, RecordRef, Table } from "../table.ts";
import type { KeyInterval } from "../../../bytes.ts";
import { compareKeys, createSimpleTable, retainedBytesOf } from "../../test/simple-table.ts";

type Step =
  | {
      readonly kind: "put";
      readonly key: number;
      readonly value: number;
      readonly lease: boolean;
      readonly sameRevision: boolean;
    }
  | { readonly kind: "delete"; readonly key: number; readonly cause: DeletionCause; readonly sameRevision: boolean }
  | { readonly kind: "compact"; readonly back: number; readonly maxRecords: number }
  | {
      readonly kind: "cursor";
      readonly interval: readonly [number, number];
      readonly ascending: boolean;
      readonly back: number | undefined;
    }
  | { readonly kind: "next"; readonly cursor: number; readonly times: number }
  | { readonly kind: "count"; readonly interval: readonly [number, number] }
  | { readonly kind: "seek"; readonly back: number };

export interface TableConformanceOptions {
  readonly create: () => Table;
  readonly keys: readonly Uint8Array[];
  /** Maps a value's number to its length. */
  readonly valueBytes: (value: number) => number;
  readonly steps: number;
  readonly runs: number;
  readonly seed: number;
  /** Whether fast-check shrinks a failing sequence. Default: true. */
  readonly shrinks?: boolean;
}

/** Rejects with fast-check's error if the table diverges. */
export async function checkTableConformance(options: TableConformanceOptions): Promise<void> {
  const keyIndex = fc.nat(options.keys.length - 1);
  const interval = fc.tuple(
    fc.integer({ min: -1, max: options.keys.length - 1 }),
    fc.integer({ min: -1, max: options.keys.length - 1 }),
  );
  const cause = fc.constantFrom<DeletionCause>("request", "expiry", "revocation");
  const back = fc.nat(30);
  const step: fc.Arbitrary<Step> = fc.oneof(
    {
      weight: 8,
      arbitrary: fc.record({
        kind: fc.constant("put" as const),
        key: keyIndex,
        value: fc.nat(255),
        lease: fc.boolean(),
        sameRevision: fc.boolean(),
      }),
    },
    {
      weight: 5,
      arbitrary: fc.record({ kind: fc.constant("delete" as const), key: keyIndex, cause, sameRevision: fc.boolean() }),
    },
    { weight: 3, arbitrary: fc.record({ kind: fc.constant("compact" as const), back, maxRecords: fc.nat(20) }) },
    {
      weight: 1,
      arbitrary: fc.record({
        kind: fc.constant("cursor" as const),
        interval,
        ascending: fc.boolean(),
        back: fc.option(back, { nil: undefined }),
      }),
    },
    {
      weight: 3,
      arbitrary: fc.record({ kind: fc.constant("next" as const), cursor: fc.nat(7), times: fc.integer({ min: 1, max: 5 }) }),
    },
    { weight: 1, arbitrary: fc.record({ kind: fc.constant("count" as const), interval }) },
    { weight: 1, arbitrary: fc.record({ kind: fc.constant("seek" as const), back }) },
  );
  const restored = fc.uniqueArray(keyIndex, { maxLength: 8 });
  const property = fc.property(restored, fc.array(step, { maxLength: options.steps, size: "max" }), (base, steps) =>
    run(options, base, steps),
  );
  await fc.assert(property, { numRuns: options.runs, seed: options.seed, endOnFailure: options.shrinks === false });
}

function run(options: TableConformanceOptions, base: readonly number[], steps: readonly Step[]): void {
  const tested = options.create();
  const model = createSimpleTable();
  const tables = [tested, model] as const;
  const cursors: (readonly [() => RecordRef, () => RecordRef])[] = [];
  let revision = 1;

  for (const [i, keyIndex] of base.entries()) {
    const key = options.keys[keyIndex]!;
    const value = filledBytes(options.valueBytes(keyIndex), keyIndex);
    for (const table of tables)
      table.restore({ key, value, revision: 100 - i, createRevision: 3, version: 7_000_000_000 + i, lease: undefined });
    revision = 100;
  }
  for (const table of tables) table.publish(revision);

  for (const step of steps) {
    switch (step.kind) {
      case "put": {
        revision = nextRevision(model, revision, step.sameRevision, options.keys[step.key]!);
        const value = filledBytes(options.valueBytes(step.value), step.value);
        const lease = step.lease ? `89abcdef${step.value.toString(16).padStart(8, "0")}` : undefined;
        for (const table of tables) table.put(options.keys[step.key]!, value, revision, lease);
        break;
      }
      case "delete": {
        const key = options.keys[step.key]!;
        const head = model.find(key);
        if (head === 0 || model.deletionCause(head) !== undefined) continue;
        revision = nextRevision(model, revision, step.sameRevision, key);
        for (const table of tables) table.delete(table.find(key), revision, step.cause);
        break;
      }
      case "compact": {
        const results = tables.map((table) => table.compact(revision - step.back, step.maxRecords));
        assert.equal(results[0], results[1], "whether compaction is finished");
        break;
      }
      case "cursor": {
        const interval = toInterval(options, step.interval);
        const [left, right] = tables.map((table) =>
          table.cursor(
            interval,
            step.ascending ? "ascending" : "descending",
            step.back === undefined ? undefined : revision - step.back,
          ),
        );
        cursors.unshift([() => left!.next(), () => right!.next()]);
        if (cursors.length > 8) cursors.pop();
        break;
      }
      case "next": {
        const cursor = cursors[step.cursor % Math.max(1, cursors.length)];
        if (cursor === undefined) continue;
        for (let i = 0; i < step.times; i++) assertSameRecord(tested, cursor[0](), model, cursor[1]());
        break;
      }
      case "count":
        assert.equal(tested.count(toInterval(options, step.interval)), model.count(toInterval(options, step.interval)), "count");
        break;
      case "seek":
        assert.equal(tested.seekEvent(revision - step.back), model.seekEvent(revision - step.back), "event position");
        break;
    }
    for (const table of tables) table.publish(revision);
    assertSameSizes(tested, model);
  }
  assertSameContents(options, tested, model);
}

/** Returns the revision of the next event. A key can have only one event per revision. */
function nextRevision(model: Table, revision: number, reuseRevision: boolean, key: Uint8Array): number {
  const head = model.find(key);
  return reuseRevision && (head === 0 || model.revision(head) < revision) ? revision : revision + 1;
}

function assertSameSizes(tested: Table, model: Table): void {
  assert.equal(tested.keys, model.keys, "live keys");
  assert.equal(retainedBytesOf(tested), model.memoryBytes, "data bytes");
  assert.equal(tested.historyBytes, model.historyBytes, "history bytes");
  assert.equal(tested.firstEvent, model.firstEvent, "first event");
  assert.equal(tested.endEvent, model.endEvent, "end of events");
}

function assertSameContents(options: TableConformanceOptions, tested: Table, model: Table): void {
  for (const key of options.keys) {
    let left = tested.find(key);
    let right = model.find(key);
    for (;;) {
      assertSameRecord(tested, left, model, right);
      if (left === 0) break;
      const at = model.revision(right) - 1;
      assertSameRecord(tested, tested.asOf(tested.find(key), at), model, model.asOf(model.find(key), at));
      left = tested.previous(left);
      right = model.previous(right);
    }
  }
  for (let position = model.firstEvent; position < model.endEvent; position++)
    assertSameRecord(tested, tested.event(position), model, model.event(position));
  for (const order of ["ascending", "descending"] as const) {
    const allKeys: KeyInterval = { start: new Uint8Array(0), end: undefined };
    const left = tested.cursor(allKeys, order, 0);
    const right = model.cursor(allKeys, order, 0);
    for (;;) {
      const ref = left.next();
      assertSameRecord(tested, ref, model, right.next());
      if (ref === 0) break;
    }
  }
  for (let i = -1; i < options.keys.length; i += 3) {
    assert.equal(tested.count(toInterval(options, [i, -1])), model.count(toInterval(options, [i, -1])), "count to the end");
  }
}

function assertSameRecord(tested: Table, left: RecordRef, model: Table, right: RecordRef): void {
  assert.equal(left === 0, right === 0, "whether there is a record");
  if (left === 0) return;
  assert.ok(compareKeys(tested.key(left), model.key(right)) === 0, "key");
  assert.ok(compareKeys(tested.value(left), model.value(right)) === 0, "value");
  assert.equal(tested.revision(left), model.revision(right), "revision");
  assert.equal(tested.createRevision(left), model.createRevision(right), "create revision");
  assert.equal(tested.version(left), model.version(right), "version");
  assert.equal(tested.lease(left), model.lease(right), "lease");
  assert.equal(tested.deletionCause(left), model.deletionCause(right), "cause");
}

/** Creates an interval. -1 means unbounded: an empty start, or no end. */
function toInterval(options: TableConformanceOptions, [start, end]: readonly [number, number]): KeyInterval {
  return { start: start < 0 ? new Uint8Array(0) : options.keys[start]!, end: end < 0 ? undefined : options.keys[end]! };
}

export function filledBytes(length: number, fill: number): Uint8Array {
  return new Uint8Array(length).fill(fill);
}

/**
 * Returns keys that are tricky to compare: prefixes of one another, trailing zeros, single bytes, a
 * long common prefix, and bytes above 127.
 */
export function edgeCaseKeys(): Uint8Array[] {
  const texts = [
    "a",
    "a\0",
    "a\0\0",
    "a\0b",
    "\0",
    "\xff",
    "\xff\xff",
    "\x7f",
    "\x80",
    "12345678",
    "12345678\0",
    "123456789",
    "1234567",
    "1234567\0",
  ];
  for (let i = 0; i < 26; i++) texts.push(`service/region/${String.fromCharCode(97 + i)}`, `service/region/${i}/node`);
  texts.push("k".repeat(300), "k".repeat(301), `${"k".repeat(300)}\0`);
  return texts.map((text) => Uint8Array.from(text, (character) => character.charCodeAt(0)));
}

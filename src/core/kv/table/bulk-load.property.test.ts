import assert from "node:assert/strict";
import { test } from "node:test";
import { SimRandom } from "../../../testing/simulated/sim-random.ts";
import { compareBytes, EMPTY_BYTES, mapKey } from "../../bytes.ts";
import { BULK_LOAD_SLICE_KEYS } from "./bulk-load.ts";
import { createTable, type PackedTable } from "./packed-table.ts";

const KEYS = 5 * BULK_LOAD_SLICE_KEYS;
const ALL = { start: EMPTY_BYTES, end: undefined };
const createEmptyTable = (): PackedTable => createTable({ hashSeed: { low: 1, high: 2 } });

/** Many keys have a long common prefix, are prefixes of each other, or contain the lowest and the highest byte. */
function randomKey(random: SimRandom): Uint8Array {
  const prefix = new Uint8Array(random.pick([1, 7, 40])).fill(0x61);
  return Uint8Array.of(...prefix, ...Array.from({ length: random.below(9) }, () => random.pick([0, 1, 0x61, 0xfe, 0xff])));
}

/** Everything that the ordered index determines, including what a cursor at an earlier revision finds. */
function describeOrder(table: PackedTable, probes: readonly Uint8Array[], revision: number): unknown {
  const list = (order: "ascending" | "descending", asOf?: number): string[] => {
    const cursor = table.cursor(ALL, order, asOf);
    const keys: string[] = [];
    for (let ref = cursor.next(); ref !== 0; ref = cursor.next()) keys.push(mapKey(table.key(ref)));
    return keys;
  };
  const ranks = probes.map((end) => table.count({ start: EMPTY_BYTES, end }));
  return { live: list("ascending"), descending: list("descending"), earlier: list("ascending", revision), ranks };
}

const ORDERS: Record<string, (keys: Uint8Array[]) => Uint8Array[]> = {
  scattered: (keys) => keys,
  ascending: (keys) => keys.toSorted(compareBytes),
  descending: (keys) => keys.toSorted(compareBytes).toReversed(),
  "ascending and then scattered": (keys) => [...keys.slice(KEYS / 4).toSorted(compareBytes), ...keys.slice(0, KEYS / 4)],
};

for (const [name, arrange] of Object.entries(ORDERS))
  test(`a bulk load of keys in ${name} order changes no result, then or after later writes`, () => {
    const random = new SimRandom(1);
    const keys = arrange(Array.from({ length: KEYS }, () => randomKey(random)));
    const probes = Array.from({ length: 200 }, () => randomKey(random));
    const [loaded, ordinary] = [createEmptyTable(), createEmptyTable()];
    let revision = 1;
    const write = (key: Uint8Array, mayDelete: boolean): void => {
      revision++;
      for (const table of [loaded, ordinary]) {
        const ref = table.find(key);
        if (mayDelete && ref !== 0 && table.version(ref) > 0) table.delete(ref, revision, "request");
        else table.put(key, EMPTY_BYTES, revision);
      }
    };
    loaded.beginBulkLoad();
    for (const key of keys) write(key, false);
    for (let i = 0; i < KEYS; i++) write(random.pick(keys), true);
    const earlier = revision - KEYS / 2;
    while (!loaded.endBulkLoad(100));
    assert.deepEqual(describeOrder(loaded, probes, earlier), describeOrder(ordinary, probes, earlier));

    for (let i = 0; i < KEYS; i++) write(randomKey(random), true);
    for (const table of [loaded, ordinary]) {
      table.publish(revision);
      table.compact(revision, Number.POSITIVE_INFINITY);
    }
    assert.deepEqual(describeOrder(loaded, probes, revision), describeOrder(ordinary, probes, revision));
  });

test("a bulk load ends in short steps, or at once if the ordered index is needed", () => {
  const load = (): PackedTable => {
    const table = createEmptyTable();
    table.beginBulkLoad();
    for (let i = 0; i < KEYS; i++) table.put(new TextEncoder().encode(`key/${(i * 7_919) % KEYS}`), EMPTY_BYTES, i + 2);
    return table;
  };
  const stepped = load();
  let steps = 1;
  while (!stepped.endBulkLoad(BULK_LOAD_SLICE_KEYS)) steps++;
  assert.ok(steps > (3 * KEYS) / BULK_LOAD_SLICE_KEYS, `${steps} steps`);

  const counted = load();
  assert.equal(counted.count({ start: new TextEncoder().encode("key/"), end: new TextEncoder().encode("key0") }), KEYS);
  assert.equal(counted.isBulkLoading, false);
});

test("a table that has reserved space finds all of its keys, even if they are more than expected", () => {
  const keyOf = (number: number): Uint8Array => Uint8Array.of(number >> 8, number & 0xff);
  for (const expected of [0, 4_000, 100_000]) {
    const table = createEmptyTable();
    table.reserve(expected);
    const refs = Array.from({ length: 20_000 }, (_, number) => table.put(keyOf(number), EMPTY_BYTES, 2));
    assert.ok(refs.every((ref, number) => table.find(keyOf(number)) === ref));
    assert.equal(table.find(keyOf(refs.length)), 0);
  }
});

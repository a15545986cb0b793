import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { failureOf } from "../../../../test/support/property-failure.ts";
import { LIST_INDEX_CHUNK_ENTRIES, ListIndex, type ListPosition } from "./list-index.ts";

/** A run of neighboring positions, long enough to split and merge chunks. */
const run = fc.record({
  isInsert: fc.constantFrom(true, true, false),
  list: fc.integer({ min: 1, max: 3 }),
  rank: fc.constantFrom(-Infinity, -1, 0, 0, 0, Infinity),
  first: fc.nat(3 * LIST_INDEX_CHUNK_ENTRIES),
  stride: fc.constantFrom(1, 1, -1, 3),
  length: fc.nat(3 * LIST_INDEX_CHUNK_ENTRIES),
});

function compare(a: ListPosition, b: ListPosition): number {
  return a.list - b.list || (a.rank === b.rank ? a.tiebreak - b.tiebreak : a.rank - b.rank);
}

function agreesWithArray(createIndex: () => ListIndex) {
  return fc.property(fc.array(run, { maxLength: 20, size: "max" }), (runs) => {
    const index = createIndex();
    const sorted: (ListPosition & { readonly ref: number })[] = [];
    let ref = 0;
    for (const { isInsert, list, rank, first, stride, length } of runs) {
      for (let i = 0; i < length; i++) {
        const position = { list, rank, tiebreak: first + i * stride };
        const at = sorted.findLastIndex((entry) => compare(entry, position) < 0) + 1;
        const next = sorted[at]?.list === list ? sorted[at] : undefined;
        const isTaken = next !== undefined && compare(next, position) === 0;
        assert.equal(index.seek(list, rank, position.tiebreak), next?.ref ?? 0);
        if (isInsert) assert.equal(index.insert(position, ++ref), !isTaken);
        if (isInsert && !isTaken) sorted.splice(at, 0, { ...position, ref });
        if (!isInsert && isTaken) index.remove(sorted.splice(at, 1)[0]!);
      }
      for (let other = 0; other <= 4; other++) {
        const refs = sorted.filter((entry) => entry.list === other).map((entry) => entry.ref);
        assert.deepEqual([index.seek(other), index.last(other)], [refs[0] ?? 0, refs.at(-1) ?? 0]);
        const fromRank = sorted.filter((entry) => entry.list === other && entry.rank >= -1);
        assert.equal(index.seekOffset(other, -1, first), fromRank[first]?.ref ?? 0);
        assert.equal(index.countRank(other, -1, 0), fromRank.filter((entry) => entry.rank <= 0).length);
      }
    }
    for (const entry of sorted) {
      assert.equal(index.seek(entry.list), entry.ref);
      index.remove(entry);
    }
  });
}

test("the list index agrees with a sorted array", async () => {
  await fc.assert(
    agreesWithArray(() => new ListIndex()),
    { numRuns: 40 },
  );
});

class SeeksPastPosition extends ListIndex {
  override seek(list: number, rank?: number, tiebreak = -Infinity): number {
    return super.seek(list, rank, tiebreak + 1);
  }
}

class EndsInPreviousList extends ListIndex {
  override last(list: number): number {
    return super.last(list) || super.last(list - 1);
  }
}

for (const Mutant of [SeeksPastPosition, EndsInPreviousList]) {
  test(`the comparison with a sorted array detects the mutant ${Mutant.name}`, async () => {
    const property = agreesWithArray(() => new Mutant());
    assert.ok(await failureOf(property, { seed: 1, endOnFailure: true }));
  });
}

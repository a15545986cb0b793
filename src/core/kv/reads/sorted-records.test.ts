import assert from "node:assert/strict";
import { test } from "node:test";
import fc from "fast-check";
import { compareBytes } from "../../bytes.ts";
import { createSimpleTable } from "../test/simple-table.ts";
import { SortedRecords } from "./sorted-records.ts";

const SORTS = ["version", "createRevision", "modRevision", "value"] as const;

test("the retained records are the first ones of a full stable sort", () => {
  const value = fc.uint8Array({ maxLength: 2, max: 3 });
  const puts = fc.array(fc.record({ key: fc.nat(30), value }), { minLength: 1, maxLength: 80 });
  const most = fc.oneof(fc.integer({ min: 1, max: 12 }), fc.constant(Number.POSITIVE_INFINITY));
  fc.assert(
    fc.property(puts, most, fc.constantFrom(...SORTS), fc.boolean(), (written, wanted, sortBy, isAscending) => {
      const table = createSimpleTable();
      written.forEach((put, at) =>
        table.put({ key: Uint8Array.of(put.key), value: put.value, revision: 2 + (at >> 1), lease: undefined }),
      );
      const records = Array.from({ length: 31 }, (_, key) => table.find(Uint8Array.of(key))).filter((ref) => ref !== 0);
      const sorted = new SortedRecords(table, { sortBy, order: isAscending ? "ascending" : "descending" }, wanted);
      for (const ref of records) sorted.add(ref);
      while (!sorted.step(3));
      const number = {
        version: table.version,
        createRevision: table.createRevision,
        modRevision: table.revision,
        value: table.revision,
      }[sortBy];
      const compare = (one: number, other: number): number =>
        sortBy === "value"
          ? compareBytes(table.value(one), table.value(other))
          : number.call(table, one) - number.call(table, other);
      const expected = records.toSorted((one, other) => (isAscending ? 1 : -1) * compare(one, other)).slice(0, wanted);
      assert.deepEqual(
        Array.from({ length: sorted.length }, (_, place) => sorted.at(place)),
        expected,
      );
    }),
    { numRuns: 500 },
  );
});

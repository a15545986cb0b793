import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { compareBytes } from "../../bytes.ts";
import { createSimpleTable } from "../test/simple-table.ts";
import { SortedRecords } from "./sorted-records.ts";

const SORTS = ["version", "createRevision", "modRevision", "value"] as const;

test("the retained records are the first ones of a full stable sort", async () => {
  const value = fc.uint8Array({ maxLength: 2, max: 3 });
  const puts = fc.array(fc.record({ key: fc.nat(30), value }), { minLength: 1, maxLength: 80 });
  const limits = fc.oneof(fc.integer({ min: 1, max: 12 }), fc.constant(Number.POSITIVE_INFINITY));
  await fc.assert(
    fc.property(puts, limits, fc.constantFrom(...SORTS), fc.boolean(), (written, limit, sortBy, isAscending) => {
      const table = createSimpleTable();
      written.forEach((put, at) => table.put(Uint8Array.of(put.key), put.value, 2 + (at >> 1)));
      const records = Array.from({ length: 31 }, (_, key) => table.find(Uint8Array.of(key))).filter((ref) => ref !== 0);
      const sorted = new SortedRecords(table, { sortBy, order: isAscending ? "ascending" : "descending" }, limit);
      for (const ref of records) sorted.add(ref);
      while (!sorted.step(3));
      const sortKey = {
        version: table.version,
        createRevision: table.createRevision,
        modRevision: table.revision,
        value: table.revision,
      }[sortBy];
      const compare = (left: number, right: number): number =>
        sortBy === "value"
          ? compareBytes(table.value(left), table.value(right))
          : sortKey.call(table, left) - sortKey.call(table, right);
      const expected = records.toSorted((left, right) => (isAscending ? 1 : -1) * compare(left, right)).slice(0, limit);
      assert.deepEqual(
        Array.from({ length: sorted.length }, (_, position) => sorted.at(position)),
        expected,
      );
    }),
    { numRuns: 500 },
  );
});

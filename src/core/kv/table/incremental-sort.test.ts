import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { IncrementalSort } from "./incremental-sort.ts";

test("the result matches a stable sort regardless of slicing", async () => {
  await fc.assert(
    fc.property(fc.array(fc.nat(9), { maxLength: 70 }), fc.integer({ min: 1, max: 20 }), (values, slice) => {
      const sort = new IncrementalSort(values.length, (left, right) => values[left]! - values[right]!);
      for (let steps = 0; !sort.step(slice); steps++) assert(steps < 1_000, "the sort terminates");
      const expected = values.map((_, at) => at).sort((left, right) => values[left]! - values[right]! || left - right);
      assert.deepEqual([...sort.order], expected);
    }),
  );
});

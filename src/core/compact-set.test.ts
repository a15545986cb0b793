import assert from "node:assert/strict";
import { test } from "node:test";
import { CompactSet } from "./compact-set.ts";

test("a compact set has the items of a Set, in the same order, after any five changes", () => {
  const items = [{ id: 0 }, { id: 1 }, { id: 2 }];
  for (let changes = 0; changes < 3 ** 5; changes++) {
    const [compact, model] = [new CompactSet<object>(), new Set<object>()];
    for (const digit of changes.toString(3).padStart(5, "0")) {
      const item = items[Number(digit)]!;
      const change = model.has(item) ? "delete" : "add";
      for (const set of [compact, model]) set[change](item);
      assert.deepEqual([compact.size, ...compact.values()], [model.size, ...model]);
    }
  }
});

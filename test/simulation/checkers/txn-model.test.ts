import assert from "node:assert/strict";
import { test } from "node:test";
import type { Txn } from "../../../src/client/transaction.ts";
import { DataModel } from "./history.ts";
import { dataAt, hasChanged, evaluateRange, runTxn } from "./txn-model.ts";

/** Returns a model in which `a` was put at revision 2, `b` at 3, and `a` again at 4. */
function createModel(): DataModel {
  const model = new DataModel();
  for (const [key, value] of [
    ["a", "1"],
    ["b", "2"],
    ["a", "3"],
  ] as const)
    model.apply({ revision: model.revision + 1, events: [{ kind: "put", key, value, cause: undefined }] });
  return model;
}

test("operations see earlier operations' writes, and all comparisons see the data before the transaction", () => {
  const txn: Txn = {
    compare: [
      { key: "a", modRevision: 4 },
      { range: { prefix: "" }, version: { lessThan: 3 } },
    ],
    success: [
      { put: "c", value: "4" },
      { delete: { start: "a", end: "c" }, prevKv: true },
      { txn: { compare: [{ key: "c", exists: false }], success: [{ range: { prefix: "" } }] } },
      { range: { prefix: "" }, revision: 3, keysOnly: true, order: "descending" },
    ],
  };
  const { response, events } = runTxn(createModel(), "", 4, txn);
  const c = { key: "c", value: "4", modRevision: 5, createRevision: 5, version: 1 };
  const a = { key: "a", value: "3", modRevision: 4, createRevision: 2, version: 2 };
  const b = { key: "b", value: "2", modRevision: 3, createRevision: 3, version: 1 };
  assert.deepEqual(response, {
    succeeded: true,
    revision: 5,
    results: [
      { kind: "put", before: undefined, revision: 5 },
      { kind: "delete", deleted: 2, before: [a, b], revision: 5 },
      {
        kind: "txn",
        response: {
          succeeded: true,
          revision: 5,
          results: [{ kind: "range", result: { values: [c], count: 1, more: false }, revision: 5 }],
        },
      },
      {
        kind: "range",
        result: {
          values: [
            { ...b, value: "" },
            { ...a, value: "", modRevision: 2, version: 1 },
          ],
          count: 2,
          more: false,
        },
        revision: 5,
      },
    ],
  });
  assert.deepEqual(
    events.map(({ kind, key }) => `${kind} ${key}`),
    ["put c", "delete a", "delete b"],
  );
  assert.equal(hasChanged(response), true);
});

test("a missing key compares as zeros and fails every value comparison", () => {
  const holds = (compare: NonNullable<Txn["compare"]>[number]): boolean =>
    runTxn(createModel(), "", 4, { compare: [compare] }).response.succeeded;
  assert.deepEqual(
    [
      holds({ key: "x", version: 0 }),
      holds({ key: "x", value: { not: "1" } }),
      holds({ range: { prefix: "x" }, exists: false }),
      holds({ range: { prefix: "" }, value: { greaterThan: "1" } }),
      holds({ range: { prefix: "" }, value: { greaterThan: "2" } }),
    ],
    [true, false, true, true, false],
  );
});

test("a range is filtered, sorted and limited, and its count includes all keys", () => {
  const data = dataAt(createModel(), "", 4);
  const keys = (options: Parameters<typeof evaluateRange>[2]): string => {
    const { values, count, more } = evaluateRange(data, { prefix: "" }, options);
    return `${values.map(({ key }) => key).join("")} ${count} ${more}`;
  };
  assert.equal(keys({}), "ab 2 false");
  assert.equal(keys({ sortBy: "modRevision", limit: 1 }), "b 2 true");
  assert.equal(keys({ sortBy: "version", order: "descending" }), "ab 2 false");
  assert.equal(keys({ minModRevision: 4 }), "a 2 false");
  assert.equal(keys({ maxCreateRevision: 0 }), " 2 false");
});

import assert from "node:assert/strict";
import { test } from "node:test";
import { CheckFailure, DataModel, type DataChange, type Operation, type OperationBody, type ReadValue } from "./history.ts";
import { checkKeys } from "./key-linearizability.ts";
import { checkLinearizability } from "./linearizability.ts";

const model = (changes: readonly (readonly [key: string, value: string | undefined])[]): DataModel => {
  const dataModel = new DataModel();
  for (const [key, value] of changes) {
    const event =
      value === undefined
        ? ({ kind: "delete", key, value: "", cause: "request" } as const)
        : ({ kind: "put", key, value, cause: undefined } as const);
    dataModel.apply({ revision: dataModel.revision + 1, events: [event] });
  }
  return dataModel;
};

interface OperationOverrides {
  readonly revision?: number;
  readonly outcome?: Operation["outcome"];
  readonly consistency?: Operation["consistency"];
  readonly node?: string;
}

const operation = (call: number, end: number, body: OperationBody, overrides: OperationOverrides = {}): Operation => ({
  client: "c",
  node: overrides.node ?? "n1#1",
  call,
  end: overrides.outcome === "unknown" ? Number.POSITIVE_INFINITY : end,
  body,
  consistency: overrides.consistency ?? "linearizable",
  outcome: overrides.outcome ?? "ok",
  revision: overrides.revision,
});

const put = (call: number, end: number, key: string, value: string, overrides: OperationOverrides): Operation =>
  operation(call, end, { kind: "put", key, value, ttlMs: undefined }, overrides);
const swap = (call: number, end: number, key: string, expected: string | undefined, value: string, swapped: boolean): Operation =>
  operation(call, end, { kind: "compareAndSwap", key, expected, value, swapped });
const get = (call: number, end: number, values: readonly ReadValue[], overrides: OperationOverrides = {}): Operation =>
  operation(call, end, { kind: "get", keys: values.map((value) => value.key), values }, overrides);

const assertBothAccept = (operations: readonly Operation[], data: DataModel): void => {
  checkLinearizability(operations, data);
  assert.equal(checkKeys(operations, { skip: () => false, maxSteps: 10_000 }), true);
};
const assertRevisionCheckFails = (operations: readonly Operation[], data: DataModel, finding: RegExp): void => {
  assert.throws(
    () => checkLinearizability(operations, data),
    (error) => error instanceof CheckFailure && finding.test(error.message),
  );
};
const assertKeyCheckFails = (operations: readonly Operation[]): void => {
  assert.throws(() => checkKeys(operations, { skip: () => false, maxSteps: 10_000 }), CheckFailure);
};

test("a history whose responses are all consistent with the revisions is accepted", () => {
  const data = model([
    ["a", "1"],
    ["b", "2"],
    ["a", "3"],
    ["b", undefined],
  ]);
  assertBothAccept(
    [
      put(0, 1, "a", "1", { revision: 2 }),
      put(1.5, 4, "b", "2", { revision: 3 }),
      get(2, 3, [data.at("a", 2), data.at("b", 2)]),
      put(4, 6, "a", "3", { revision: 4 }),
      get(5, 7, [data.at("a", 4)]),
      swap(5, 7, "a", "9", "never", false),
      operation(8, 9, { kind: "delete", key: "b", deleted: 1 }, { revision: 5 }),
      operation(10, 11, { kind: "range", prefix: "", limit: 0, values: [data.at("a", 5)], count: 1 }, { revision: 5 }),
      operation(10, 11, { kind: "delete", key: "b", deleted: 0 }, { revision: 5 }),
    ],
    data,
  );
});

/** @guarantee linearizability */
test("a read that misses a previously acknowledged write is rejected", () => {
  const data = model([
    ["a", "1"],
    ["a", "2"],
  ]);
  const history = [put(0, 1, "a", "1", { revision: 2 }), put(2, 3, "a", "2", { revision: 3 }), get(4, 5, [data.at("a", 2)])];
  assertRevisionCheckFails(history, data, /older than one that came before/);
  assertKeyCheckFails(history);
});

test("reading a new value and then an old one is rejected, even if the write is still in flight", () => {
  const data = model([
    ["a", "1"],
    ["a", "2"],
  ]);
  const history = [
    put(0, 1, "a", "1", { revision: 2 }),
    put(2, 9, "a", "2", { revision: 3 }),
    get(3, 4, [data.at("a", 3)]),
    get(5, 6, [data.at("a", 2)]),
  ];
  assertRevisionCheckFails(history, data, /older/);
  assertKeyCheckFails(history);
});

test("a multi-key read that mixes two revisions is rejected", () => {
  const data = model([
    ["a", "1"],
    ["b", "2"],
    ["a", "3"],
  ]);
  assertRevisionCheckFails(
    [
      put(0, 9, "a", "1", { revision: 2 }),
      put(0, 9, "b", "2", { revision: 3 }),
      put(0, 9, "a", "3", { revision: 4 }),
      get(1, 8, [data.at("a", 4), data.at("b", 2)]),
    ],
    data,
    /older/,
  );
});

test("an acknowledged write that is missing or has another write's revision is rejected", () => {
  const data = model([["a", "1"]]);
  assertRevisionCheckFails([put(0, 1, "a", "1", { revision: 2 }), put(2, 3, "a", "2", { revision: 3 })], data, /does not exist/);
  assertRevisionCheckFails(
    [put(0, 1, "a", "1", { revision: 2 }), put(0, 3, "a", "2", { revision: 2 })],
    data,
    /not what revision 2 changed/,
  );
});

/** @guarantee at-most-once-writes */
test("a write that was applied despite being rejected, or was never requested, is rejected", () => {
  const data = model([["a", "1"]]);
  assertRevisionCheckFails([put(0, 1, "a", "1", { outcome: "rejected" })], data, /a refused write is there/);
  assertRevisionCheckFails([], data, /nobody asked for/);
});

/** @guarantee at-most-once-writes */
test("a write with an unknown outcome may take effect much later or never", () => {
  const data = model([
    ["a", "2"],
    ["a", "1"],
  ]);
  const history = [
    put(0, 1, "a", "1", { outcome: "unknown" }),
    put(0, 1, "b", "lost", { outcome: "unknown" }),
    put(2, 3, "a", "2", { revision: 2 }),
    get(4, 5, [data.at("a", 2)]),
    get(6, 7, [data.at("a", 3)]),
  ];
  assertBothAccept(history, data);
});

/** @guarantee at-most-once-writes */
test("a write applied twice is rejected", () => {
  const data = model([
    ["a", "1"],
    ["a", "2"],
    ["a", "1"],
  ]);
  assertRevisionCheckFails([put(0, 9, "a", "1", { revision: 2 }), put(0, 9, "a", "2", { revision: 3 })], data, /a second time/);
});

test("the result of compareAndSwap must be consistent with the previous value", () => {
  const data = model([
    ["a", "1"],
    ["a", "2"],
  ]);
  const first = put(0, 1, "a", "1", { revision: 2 });
  assertBothAccept([first, swap(2, 3, "a", "1", "2", true)], data);
  const wrong = [first, swap(2, 3, "a", undefined, "2", true)];
  assertRevisionCheckFails(wrong, data, /value before was another/);
  assertKeyCheckFails(wrong);
  const wronglyFailed = [first, swap(2, 3, "a", "1", "2", false)];
  assertKeyCheckFails(wronglyFailed);
  assertRevisionCheckFails([first, swap(2, 3, "a", "1", "3", false), put(4, 5, "a", "2", { revision: 3 })], data, /older/);
});

/** @guarantee eventual-reads */
test("an eventual read may be stale, but not older than its node's earlier responses, and its value must have existed", () => {
  const data = model([
    ["a", "1"],
    ["a", "2"],
  ]);
  const writes = [put(0, 1, "a", "1", { revision: 2, node: "n2#1" }), put(2, 3, "a", "2", { revision: 3, node: "n2#1" })];
  assertBothAccept([...writes, get(4, 5, [data.at("a", 2)], { consistency: "eventual" })], data);
  assertRevisionCheckFails([...writes, get(4, 5, [data.at("a", 2)], { consistency: "eventual", node: "n2#1" })], data, /older/);
  const never = { ...data.at("a", 3), value: "x" };
  assertRevisionCheckFails([...writes, get(4, 5, [never], { consistency: "eventual" })], data, /never existed/);
});

/** @guarantee expiry */
test("an expiry is accepted only for a key that was put with a TTL", () => {
  const data = new DataModel();
  data.apply({ revision: 2, events: [{ kind: "put", key: "a", value: "1", cause: undefined }] });
  data.apply({ revision: 3, events: [{ kind: "delete", key: "a", value: "", cause: "expiry" }] });
  const withTtl = operation(0, 1, { kind: "put", key: "a", value: "1", ttlMs: 5 }, { revision: 2 });
  checkLinearizability([withTtl], data);
  assertRevisionCheckFails([put(0, 1, "a", "1", { revision: 2 })], data, /no lease for that/);
});

const transfer = (
  call: number,
  values: readonly [string, string],
  overrides: OperationOverrides,
  hasResponse = true,
): Operation =>
  operation(
    call,
    call + 1,
    {
      kind: "txn",
      prefix: "",
      txn: {
        compare: [{ key: "a", exists: true }],
        success: [
          { put: "a", value: values[0] },
          { put: "b", value: values[1] },
        ],
      },
      puts: values,
      ...(hasResponse && overrides.revision !== undefined
        ? {
            result: {
              succeeded: true,
              revision: overrides.revision,
              results: [0, 1].map(() => ({ kind: "put", before: undefined, revision: overrides.revision as number }) as const),
            },
          }
        : {}),
    },
    overrides,
  );
const puts = (revision: number, values: Readonly<Record<string, string>>): DataChange => ({
  revision,
  events: Object.entries(values).map(([key, value]) => ({ kind: "put", key, value, cause: undefined })),
});
const createModel = (...changes: readonly DataChange[]): DataModel => {
  const dataModel = new DataModel();
  for (const change of changes) dataModel.apply(change);
  return dataModel;
};

/** @guarantee linearizability */
test("a transaction must do what the model does at its revision exactly once, whether or not its response arrived", () => {
  const first = put(0, 1, "a", "1", { revision: 2 });
  const known = transfer(2, ["2", "3"], { revision: 3 });
  const unknown = transfer(2, ["2", "3"], { outcome: "unknown" });
  const complete = createModel(puts(2, { a: "1" }), puts(3, { a: "2", b: "3" }));
  checkLinearizability([first, known], complete);
  checkLinearizability([first, unknown], complete);
  const partial = createModel(puts(2, { a: "1" }), puts(3, { a: "2" }));
  assertRevisionCheckFails([first, known], partial, /revision 3 changed/);
  assertRevisionCheckFails([first, unknown], partial, /revision 3 changed/);
  const twice = createModel(puts(2, { a: "1" }), puts(3, { a: "2", b: "3" }), puts(4, { a: "2", b: "3" }));
  assertRevisionCheckFails([first, unknown], twice, /second time/);
  assertRevisionCheckFails([first, transfer(2, ["2", "3"], { outcome: "rejected" })], complete, /refused write is there/);
  // This transaction's comparison fails on this data.
  assertRevisionCheckFails(
    [transfer(0, ["2", "3"], { outcome: "unknown" })],
    createModel(puts(2, { a: "2", b: "3" })),
    /revision 2 changed/,
  );
});

test("an update may replace only the value that its last attempt saw", () => {
  const update = (...attempts: readonly { readonly value: string; readonly modRevision: number }[]): Operation =>
    operation(2, 3, { kind: "update", key: "a", attempts: [...attempts] }, { revision: 3 });
  const first = put(0, 1, "a", "1", { revision: 2 });
  const history = createModel(puts(2, { a: "1" }), puts(3, { a: "2" }));
  checkLinearizability([first, update({ value: "x", modRevision: 0 }, { value: "2", modRevision: 2 })], history);
  assertRevisionCheckFails([first, update({ value: "2", modRevision: 0 })], history, /had seen 0/);
});

const query = (call: number, value: ReadValue, overrides: Partial<Operation>, at?: number): Operation => ({
  ...operation(call, call + 1, {
    kind: "query",
    method: "range",
    prefix: "a",
    options: {},
    result: { values: [value], count: 1, more: false },
    ...(at === undefined ? {} : { at }),
  }),
  ...overrides,
});

/** @guarantee linearizability */
test("a historical read must return the old data, and may be rejected only if that data is gone", () => {
  const history = createModel(puts(2, { a: "1" }), puts(3, { a: "2" }));
  const writes = [put(0, 1, "a", "1", { revision: 2 }), put(2, 3, "a", "2", { revision: 3 })];
  checkLinearizability([...writes, query(4, history.at("a", 2), {}, 2)], history);
  assertRevisionCheckFails([...writes, query(4, history.at("a", 3), {}, 2)], history, /a range as of 2/);
  const rejectedRead = (code: "COMPACTED" | "FUTURE_REVISION", at: number, revision: number): Operation =>
    query(4, history.at("a", 2), { outcome: "rejected", reported: { code, revision } }, at);
  checkLinearizability([...writes, rejectedRead("COMPACTED", 2, 3), rejectedRead("FUTURE_REVISION", 4, 3)], history);
  const compact = operation(4, 5, { kind: "compact", revision: 3 });
  checkLinearizability([...writes, compact, query(6, history.at("a", 3), {}, 3)], history);
  assertRevisionCheckFails([...writes, compact, query(6, history.at("a", 2), {}, 2)], history, /after its compaction/);
  assertRevisionCheckFails([...writes, rejectedRead("COMPACTED", 3, 3)], history, /which is wrong/);
  assertRevisionCheckFails([...writes, rejectedRead("FUTURE_REVISION", 3, 2)], history, /older/);
});

test("a scan at the current revision may end with COMPACTED only if a snapshot replaced its member's state meanwhile", () => {
  let now = 0;
  const history = createModel(puts(2, { a: "1" }), puts(3, { a: "2" }));
  history.now = () => now;
  const writes = [put(0, 1, "a", "1", { revision: 2 }), put(2, 3, "a", "2", { revision: 3 })];
  const scan: Operation = {
    ...operation(4, 6, { kind: "query", method: "scan", prefix: "a", options: {} }),
    node: "n2#1",
    outcome: "rejected",
    reported: { code: "COMPACTED", revision: 3 },
  };
  for (const [time, member] of [
    [3, "n2"],
    [5, "n1"],
    [7, "n2"],
  ] as const) {
    now = time;
    history.stateReplaced(member);
    assertRevisionCheckFails([...writes, scan], history, /which is wrong/);
  }
  now = 5;
  history.stateReplaced("n2");
  checkLinearizability([...writes, scan], history);
});

/** @guarantee eventual-reads */
test("an eventual read must respect its staleness limit and minimum revision, and cannot be ahead of all members", () => {
  const history = createModel(puts(2, { a: "1" }), puts(3, { a: "2" }));
  const node = "n2#1";
  const writes = [put(0, 1, "a", "1", { revision: 2, node }), put(2, 3, "a", "2", { revision: 3, node })];
  const staleRead = (overrides: Partial<Operation>): Operation =>
    query(10, history.at("a", 2), { consistency: "eventual", revision: 2, ...overrides });
  checkLinearizability([...writes, staleRead({}), staleRead({ maxStaleMs: 8 })], history);
  assertRevisionCheckFails([...writes, staleRead({ maxStaleMs: 6 })], history, /older/);
  assertRevisionCheckFails([...writes, staleRead({ minRevision: 3 })], history, /behind the revision/);
  const late = new DataModel();
  late.now = () => 100;
  for (const change of [puts(2, { a: "1" }), puts(3, { a: "2" })]) late.apply(change);
  assertRevisionCheckFails([query(10, history.at("a", 2), { revision: 2 })], late, /before anybody had applied it/);
});

test("the per-key check aborts and returns false if the search is too long", () => {
  const data = model([["a", "1"]]);
  const many = Array.from({ length: 30 }, (_, i) => put(0, 1, "a", `u${i}`, {}));
  assert.equal(checkKeys([...many, get(2, 3, [data.at("a", 2)])], { skip: () => false, maxSteps: 10_000 }), false);
});

test("writes whose outcome is unknown do not keep the per-key check from a verdict", () => {
  const data = model([["a", "1"]]);
  const many = Array.from({ length: 30 }, (_, i) => put(0, 1, "a", `u${i}`, { outcome: "unknown" }));
  const history = [...many, get(2, 3, [data.at("a", 1)]), swap(4, 5, "a", undefined, "x", true), get(6, 7, [data.at("a", 2)])];
  assertKeyCheckFails(history);
});

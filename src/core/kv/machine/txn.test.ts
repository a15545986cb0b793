import { apply as applyBatch, type Build } from "../test/apply-helpers.ts";
import { getHub } from "../test/hub-registry.ts";
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import * as fc from "fast-check";
import { BATCH_PREFIX_BYTES } from "../../batch.ts";
import { CommandBatch } from "../commands/command.ts";
import { CommandError, type RejectionCode } from "../rejections.ts";
import { TXN_DEPTH_MAX, TXN_OPS_CEILING, KEYS_MAX } from "../../limits.ts";
import { KvMachine } from "./machine.ts";
import type { RangeRequest } from "../commands/range-request.ts";
import type { ReadRejection } from "../reads/point-reads.ts";
import { ResultReader } from "../results/result.ts";
import { bytesOf, intervalOf, textOf } from "../test/model.ts";
import { createSimpleTable } from "../test/simple-table.ts";
import { appendTxn, txn as anyTxn } from "../test/txn-arbitraries.ts";
import { KIND_TXN, packTxn, readTxn } from "../commands/txn-codec.ts";
import type { TxnCommand, TxnCompare, TxnCommandOp } from "../commands/txn-command.ts";
import { stateHash } from "../test/state-hash.ts";

function create(history?: { maxRevisions: number; maxBytes: number }): KvMachine {
  return new KvMachine({ table: createSimpleTable(), history });
}

function apply(
  machine: KvMachine,
  build: Build,
  { slice = 100, clockMs }: { slice?: number; clockMs?: number } = {},
): ResultReader {
  const reader = applyBatch(machine, build, clockMs, slice);
  assert(reader.next());
  return reader;
}

const createTxn = (parts: Partial<TxnCommand>): TxnCommand => ({ compare: [], success: [], failure: [], ...parts });

const run = (machine: KvMachine, parts: Partial<TxnCommand>, options = {}): ResultReader =>
  apply(machine, (batch) => batch.txn(packTxn(createTxn(parts), TXN_OPS_CEILING)), options);

const put = (key: string, value = "", options: Partial<TxnCommandOp & { kind: "put" }> = {}): TxnCommandOp => ({
  kind: "put",
  key: bytesOf(key),
  value: bytesOf(value),
  lease: undefined,
  ttlMs: undefined,
  ignoreValue: false,
  ignoreLease: false,
  prevKv: false,
  ...options,
});
const del = (key: string, prevKv = false): TxnCommandOp => ({ kind: "delete", where: bytesOf(key), prevKv });
const deleteRange = (start: string, end: string | undefined, prevKv = false): TxnCommandOp => ({
  kind: "delete",
  where: intervalOf(start, end),
  prevKv,
});
const get = (key: string): TxnCommandOp => ({ kind: "get", key: bytesOf(key) });
const range = (start: string, end: string | undefined, request: Partial<RangeRequest> = {}): TxnCommandOp => ({
  kind: "range",
  request: {
    interval: intervalOf(start, end),
    limit: 0,
    order: "ascending",
    sortBy: "key",
    keysOnly: false,
    countOnly: false,
    revision: undefined,
    ...request,
  },
});
const nested = (parts: Partial<TxnCommand>): TxnCommandOp => ({ kind: "txn", txn: createTxn(parts) });
const compare = (where: string | [string, string | undefined], parts: Partial<TxnCompare>): TxnCompare => ({
  where: typeof where === "string" ? bytesOf(where) : intervalOf(...where),
  target: "version",
  result: "equal",
  number: 0,
  value: bytesOf(""),
  lease: undefined,
  ...parts,
});

/** Formats the responses as text: kind, revision, number and key-values. */
function formatResults(reader: ResultReader): string[] {
  const results = reader.opResults();
  const walk = (count: number): string[] => {
    const lines: string[] = [];
    for (let i = 0; i < count; i++) {
      results.next();
      const kvs =
        results.kind === KIND_TXN ? [] : results.kvs().map((kv) => `${textOf(kv.key)}=${textOf(kv.value)}@${kv.modRevision}`);
      const flags = (results.more ? " more" : "") + (results.succeeded ? " succeeded" : "");
      const head = `${["", "put", "delete", "get", "range", "txn"][results.kind]} ${results.revision} ${results.number}${flags}`;
      const inner = results.kind === KIND_TXN ? walk(results.items) : kvs;
      lines.push(`${head} [${inner.join(", ")}]`);
    }
    return lines;
  };
  return walk(results.operations);
}

function rejectionCode(parts: Partial<TxnCommand>, maxOps?: number): RejectionCode | undefined {
  try {
    packTxn(createTxn(parts), maxOps);
    return undefined;
  } catch (error) {
    assert(error instanceof CommandError);
    return error.rejection.code;
  }
}

test("a transaction creates one revision with events in operation order, or none if it changes nothing", () => {
  const machine = create();
  const result = run(machine, { success: [put("b", "1"), put("a", "2"), del("missing"), put("c", "3")] });
  assert.equal(result.succeeded, true);
  assert.equal(result.revision, 2);
  const keys: string[] = [];
  for (let at = machine.table.firstEvent; at < machine.table.endEvent; at++)
    keys.push(textOf(machine.table.key(machine.table.event(at))));
  assert.deepEqual(keys, ["b", "a", "c"]);
  assert.equal(run(machine, { success: [del("missing"), get("a")] }).revision, 2);
  const empty = run(machine, {});
  assert.deepEqual([empty.succeeded, empty.revision, formatResults(empty)], [true, 2, []]);
});

test("responses before the first change carry the old revision, and later ones the new", () => {
  const machine = create();
  run(machine, { success: [put("a", "0")] });
  const result = run(machine, {
    success: [del("missing"), get("a"), put("a", "1", { prevKv: true }), get("a"), range("", undefined)],
  });
  assert.deepEqual(formatResults(result), [
    "delete 2 0 []",
    "get 2 1 [a=0@2]",
    "put 3 0 [a=0@2]",
    "get 3 1 [a=1@3]",
    "range 3 1 [a=1@3]",
  ]);
});

test("version, revisions, value and lease can each be compared in four ways", () => {
  const machine = create();
  apply(machine, (batch) => batch.grantLease("7", 1_000));
  run(machine, { success: [put("a", "m", { lease: "7" })] });
  run(machine, { success: [put("a", "m", { lease: "7" })] });
  const cases: [Partial<TxnCompare>, string][] = [
    [{ target: "version", number: 2 }, "equal"],
    [{ target: "version", number: 3 }, "not less"],
    [{ target: "version", number: 1 }, "not greater"],
    [{ target: "createRevision", number: 2 }, "equal"],
    [{ target: "modRevision", number: 3 }, "equal"],
    [{ target: "modRevision", number: 4 }, "not less"],
    [{ target: "value", value: bytesOf("m") }, "equal"],
    [{ target: "value", value: bytesOf("n") }, "not less"],
    [{ target: "value", value: bytesOf("") }, "not greater"],
    [{ target: "value", value: bytesOf("ma") }, "not less"],
    [{ target: "lease", lease: "7" }, "equal"],
    [{ target: "lease", lease: "8" }, "not less"],
    [{ target: "lease", lease: undefined }, "not greater"],
    // IDs are compared as signed 64-bit integers, so this one is negative.
    [{ target: "lease", lease: "8000000000000000" }, "not greater"],
  ];
  for (const [parts, holdingResults] of cases) {
    for (const result of ["equal", "not", "less", "greater"] as const) {
      const { succeeded } = run(machine, { compare: [compare("a", { ...parts, result })] });
      assert.equal(succeeded, holdingResults.includes(result), `${JSON.stringify(parts)} ${result}`);
    }
  }
});

test("a missing key has zero version, revisions and lease, and fails every value comparison", () => {
  const machine = create();
  for (const target of ["version", "createRevision", "modRevision", "lease"] as const) {
    assert.equal(run(machine, { compare: [compare("a", { target })] }).succeeded, true, target);
    assert.equal(run(machine, { compare: [compare("a", { target, result: "greater" })] }).succeeded, false, target);
  }
  for (const result of ["equal", "not", "less", "greater"] as const) {
    for (const value of ["", "x"])
      assert.equal(
        run(machine, { compare: [compare("a", { target: "value", result, value: bytesOf(value) })] }).succeeded,
        false,
        result,
      );
  }
});

test("a range comparison must hold for every key, and an empty range counts as a missing key", () => {
  const machine = create();
  run(machine, { success: [put("a", "1"), put("b", "1"), put("c", "2")] });
  run(machine, { success: [del("b")] });
  const holds = (parts: Partial<TxnCompare>, end: string | undefined): boolean =>
    run(machine, { compare: [compare(["a", end], parts)] }, { slice: 1 }).succeeded;
  assert.equal(holds({ target: "value", value: bytesOf("1") }, "c"), true, "deleted keys are not compared");
  assert.equal(holds({ target: "value", value: bytesOf("1") }, undefined), false);
  assert.equal(holds({ target: "createRevision", result: "greater" }, undefined), true);
  assert.equal(holds({ target: "createRevision", result: "greater" }, "a"), false, "an empty range");
  assert.equal(holds({ target: "createRevision" }, "a"), true);
  assert.equal(holds({ target: "value", value: bytesOf("1") }, "a"), false);
});

test("the success branch runs only if all comparisons hold", () => {
  const machine = create();
  const both = [compare("a", {}), compare("b", { number: 1 })];
  const failed = run(machine, { compare: both, success: [put("a")], failure: [put("b")] });
  assert.deepEqual([failed.succeeded, failed.revision], [false, 2]);
  assert.equal(run(machine, { compare: both, success: [put("a")] }).succeeded, true);
});

/** @guarantee linearizability */
test("nested comparisons see the state before the transaction, and only those on the path are evaluated", () => {
  const machine = create();
  const result = run(machine, {
    success: [
      put("a", "1"),
      nested({
        compare: [compare("a", { number: 0 })],
        success: [put("b", "was absent"), nested({ compare: [compare("a", { number: 1 })], failure: [get("a")] })],
        failure: [put("b", "was there")],
      }),
    ],
  });
  assert.deepEqual(formatResults(result), ["put 2 0 []", "txn 2 0 succeeded [put 2 0 [], txn 2 0 [get 2 1 [a=1@2]]]"]);
});

/** @guarantee linearizability */
test("everything on the path is checked before anything is written", () => {
  const machine = create({ maxRevisions: 2, maxBytes: 1_000_000 });
  for (let i = 0; i < 6; i++) run(machine, { success: [put("a", String(i))] });
  assert.equal(machine.readableFrom, 6);
  const cases: [TxnCommandOp, RejectionCode, number][] = [
    [range("", undefined, { revision: 8 }), "future", 7],
    [range("", undefined, { revision: 5 }), "compacted", 6],
    [put("b", "", { lease: "99" }), "leaseNotFound", 0],
    [put("b", "", { ignoreValue: true }), "keyNotFound", 0],
    [put("b", "", { ignoreLease: true }), "keyNotFound", 0],
  ];
  for (const [op, code, max] of cases) {
    for (const ops of [
      [put("first"), op],
      [put("first"), nested({ success: [op] })],
    ]) {
      const { rejection } = run(machine, { success: ops });
      assert.deepEqual([rejection?.code, rejection?.revision ?? rejection?.max], [code, max]);
      assert.equal(machine.revision, 7);
      assert.equal(machine.table.find(bytesOf("first")), 0, "nothing was written");
    }
    assert.equal(run(machine, { failure: [op] }).rejection, undefined, "the branch that does not run is not checked");
  }
  assert.equal(run(machine, { success: [put("b", "", { lease: "99" })] }).rejection?.lease, "0000000000000099");
});

test("a range in a transaction can read a past revision, and a current range sees the transaction's own writes", () => {
  const machine = create();
  run(machine, { success: [put("a", "1"), put("b", "1")] });
  const result = run(machine, {
    success: [
      put("a", "2"),
      del("b"),
      range("", undefined, { revision: 2 }),
      range("", undefined, { limit: 1, sortBy: "value", order: "descending" }),
      range("", undefined, { countOnly: true, revision: 2 }),
      range("", undefined, { keysOnly: true }),
      range("", undefined, { minModRevision: 3 }),
      range("", undefined, { maxModRevision: 2 }),
      range("", undefined, { maxCreateRevision: 0 }),
      range("", undefined, { minModRevision: 0 }),
    ],
  });
  assert.deepEqual(formatResults(result).slice(2), [
    "range 3 2 [a=1@2, b=1@2]",
    "range 3 1 [a=2@3]",
    "range 3 2 []",
    "range 3 1 [a=@3]",
    "range 3 1 [a=2@3]",
    "range 3 1 []",
    "range 3 1 []",
    "range 3 1 [a=2@3]",
  ]);
});

test("a put can keep the key's value or its lease, both inside and outside a transaction", () => {
  const machine = create();
  apply(machine, (batch) => batch.grantLease("7", 1_000));
  apply(machine, (batch) => batch.put(bytesOf("a"), bytesOf("1"), { lease: "7" }));
  const latest = (): (string | undefined)[] => {
    const ref = machine.table.find(bytesOf("a"));
    return [textOf(machine.table.value(ref)), machine.table.lease(ref), String(machine.table.version(ref))];
  };
  run(machine, { success: [put("a", "2", { ignoreLease: true })] });
  assert.deepEqual(latest(), ["2", "0000000000000007", "2"]);
  run(machine, { success: [put("a", "", { ignoreValue: true })] });
  assert.deepEqual(latest(), ["2", undefined, "3"], "a put without a lease detaches the key");
  apply(machine, (batch) => batch.put(bytesOf("a"), bytesOf(""), { ignoreValue: true, lease: "7" }));
  assert.deepEqual(latest(), ["2", "0000000000000007", "4"]);
  apply(machine, (batch) => batch.put(bytesOf("a"), bytesOf("3"), { ignoreLease: true }));
  assert.deepEqual(latest(), ["3", "0000000000000007", "5"]);
  const { rejection } = apply(machine, (batch) => batch.put(bytesOf("b"), bytesOf(""), { ignoreValue: true }));
  assert.equal(rejection?.code, "keyNotFound");
});

test("a put's lease survives a transaction that removes its last key and attaches another", () => {
  const machine = create();
  apply(machine, (batch) => batch.put(bytesOf("a"), bytesOf("1"), { ttlMs: 50 }));
  const lease = machine.table.lease(machine.table.find(bytesOf("a")))!;
  run(machine, { success: [put("a", "2"), put("b", "3", { lease })] });
  assert.equal(machine.data.leases.count, 1);
  assert.equal(machine.nextDue(), 50);
  run(machine, { success: [del("b")] });
  assert.equal(machine.data.leases.count, 0);
});

describe("a key is written at most once on a path", () => {
  const duplicates: [string, TxnCommandOp[]][] = [
    ["two puts", [put("a"), put("a")]],
    ["a put and a deletion", [put("a"), del("a")]],
    ["a deletion and a put", [del("a"), put("a")]],
    ["a deletion of a range over a put", [put("b"), deleteRange("a", "c")]],
    ["a deletion of everything", [deleteRange("", undefined), put("x")]],
    ["a put and a nested put", [put("a"), nested({ success: [put("a")] })]],
    ["a put and a put nested in the other branch", [nested({ failure: [put("a")] }), put("a")]],
    ["sibling puts", [nested({ success: [put("a")] }), nested({ failure: [put("a")] })]],
    ["a nested put and a sibling's deletion", [nested({ success: [put("a")] }), nested({ success: [del("a")] })]],
    ["a nested deletion and a put", [nested({ success: [deleteRange("a", "b")] }), put("aa")]],
    [
      "a nested deletion over its own other branch and a sibling's put",
      [nested({ success: [put("a"), put("b")], failure: [deleteRange("a", "d")] }), put("c")],
    ],
    ["within a nested transaction", [nested({ success: [put("a"), put("a")] })]],
    ["two levels apart", [put("a"), nested({ success: [nested({ failure: [del("a")] })] })]],
  ];
  for (const [name, success] of duplicates) {
    test(name, () => {
      assert.equal(rejectionCode({ success }), "duplicateKey");
      assert.equal(rejectionCode({ failure: success }), "duplicateKey", "both branches are checked");
    });
  }
  const allowed: [string, Partial<TxnCommand>][] = [
    ["deletions overlap", { success: [del("a"), deleteRange("", undefined), del("a")] }],
    ["a deletion next to a put", { success: [deleteRange("a", "b"), put("b"), deleteRange("c", undefined)] }],
    ["the same key in both branches", { success: [put("a")], failure: [put("a"), del("b")] }],
    [
      "the same key in both branches of a nested transaction",
      { success: [nested({ success: [put("a")], failure: [del("a")] })] },
    ],
    ["an interval that ends before it starts", { success: [put("b"), deleteRange("c", "a")] }],
    ["reads of written keys", { success: [put("a"), get("a"), range("", undefined)] }],
  ];
  for (const [name, parts] of allowed) {
    test(`but ${name}`, () => {
      assert.equal(rejectionCode(parts), undefined);
      assert.equal(run(create(), parts).rejection, undefined);
    });
  }
});

test("the longest of the three lists is limited, and a nested transaction gets its parent's remaining budget", () => {
  const puts = (count: number, from = 0): TxnCommandOp[] => Array.from({ length: count }, (_, i) => put(`k${from + i}`));
  assert.equal(rejectionCode({ success: puts(128) }), undefined);
  assert.equal(rejectionCode({ success: puts(129) }), "txnOps");
  assert.equal(rejectionCode({ failure: puts(3) }, 2), "txnOps");
  assert.equal(rejectionCode({ compare: [compare("a", {}), compare("b", {})] }, 1), "txnOps");
  assert.equal(rejectionCode({ success: [...puts(63), nested({ success: puts(64, 100) })] }), undefined);
  assert.equal(rejectionCode({ success: [...puts(63), nested({ success: puts(65, 100) })] }), "txnOps");
  assert.equal(rejectionCode({ success: puts(TXN_OPS_CEILING + 1) }, 1_000_000), "txnOps");
  let deep = nested({ success: [put("a")] });
  for (let i = 0; i < TXN_DEPTH_MAX - 2; i++) deep = nested({ success: [deep] });
  assert.equal(rejectionCode({ success: [deep] }), undefined);
  assert.equal(rejectionCode({ success: [nested({ success: [deep] })] }), "txnDepth");
});

test("every key, interval, value, lease and number is validated in both branches", () => {
  const long = "k".repeat(32_769);
  const cases: [Partial<TxnCommand>, RejectionCode][] = [
    [{ compare: [compare("", {})] }, "keyBytes"],
    [{ compare: [compare(["a", `${long}k`], {})] }, "keyBytes"],
    [{ compare: [compare("a", { number: Number.NaN })] }, "malformed"],
    [{ compare: [compare("a", { target: "lease", lease: "xyz" })] }, "leaseId"],
    [{ failure: [put("")] }, "keyBytes"],
    [{ failure: [put(long)] }, "keyBytes"],
    [{ failure: [del("")] }, "keyBytes"],
    [{ failure: [get("")] }, "keyBytes"],
    [{ failure: [deleteRange(`${long}k`, undefined)] }, "keyBytes"],
    [{ failure: [put("a", "x", { ignoreValue: true })] }, "malformed"],
    [{ failure: [put("a", "", { lease: "0" })] }, "leaseId"],
    [{ failure: [put("a", "", { ttlMs: 0 })] }, "ttlMs"],
    [{ failure: [put("a", "", { ttlMs: 1, ignoreLease: true })] }, "leaseAndTtl"],
    [{ failure: [put("a", "", { lease: "1", ignoreLease: true })] }, "leaseAndTtl"],
    [{ failure: [range("a", undefined, { limit: -1 })] }, "malformed"],
    [{ failure: [range("a", undefined, { minModRevision: 0.5 })] }, "malformed"],
    [{ failure: [range("a", undefined, { revision: 0 })] }, "malformed"],
    [{ failure: [nested({ success: [put("")] })] }, "keyBytes"],
  ];
  for (const [parts, code] of cases) assert.equal(rejectionCode(parts), code, JSON.stringify(parts).slice(0, 80));
});

test("a transaction round-trips through packing", () => {
  const txn = createTxn({
    compare: [
      compare("a", { target: "value", result: "less", value: bytesOf("v") }),
      compare(["", undefined], { target: "lease", result: "not", lease: "00000000000000ff" }),
      compare(["a", "b"], { target: "modRevision", result: "greater", number: 7 }),
    ],
    success: [
      put("a", "1", { lease: "8000000000000001", prevKv: true }),
      put("b", "", { ttlMs: 5, ignoreValue: true }),
      put("b2", "x", { ignoreLease: true }),
      del("c", true),
      deleteRange("d", "e"),
      deleteRange("f", undefined, true),
    ],
    failure: [
      get("a"),
      range("a", "b", { limit: 3, order: "descending", sortBy: "modRevision", keysOnly: true, revision: 5, minModRevision: 2 }),
      range("", undefined, { countOnly: true, maxModRevision: 9, minCreateRevision: 1, maxCreateRevision: 8 }),
      nested({ success: [nested({})], failure: [put("z")] }),
    ],
  });
  const toPlain = (value: unknown): unknown =>
    JSON.parse(JSON.stringify(value, (_, part: unknown) => (part instanceof Uint8Array ? textOf(part) : part)));
  assert.deepEqual(toPlain(readTxn(packTxn(txn).slice())), toPlain(txn));
});

/** @guarantee linearizability */
test("a transaction runs once regardless of slicing, and is atomic to readers", () => {
  for (const slice of [1, 2, 3, 7]) {
    const machine = create();
    run(machine, { success: Array.from({ length: 9 }, (_, i) => put(`k${i}`, "old")) });
    const batch = new CommandBatch();
    batch.txn(
      packTxn(
        createTxn({
          compare: [compare(["k0", "l"], { target: "value", value: bytesOf("old") })],
          success: [
            put("a", "new"),
            deleteRange("k0", "k5"),
            nested({ success: [deleteRange("k7", "k9"), range("", undefined)] }),
          ],
        }),
      ),
    );
    const commands = batch.finish().subarray(BATCH_PREFIX_BYTES);
    machine.begin({ index: 2, term: 1, clockMs: 0, featureLevel: 1, commands, count: 1 }, true);
    for (;;) {
      const done = machine.step(slice);
      const rangeReader = machine.range((range("", undefined) as TxnCommandOp & { kind: "range" }).request);
      while (!rangeReader.step(100));
      const result = rangeReader.result();
      assert("kvs" in result);
      assert.equal(result.count, machine.revision === 2 ? 9 : 3);
      assert.equal(result.returned, result.count);
      if (done) break;
    }
    assert.equal(machine.revision, 3);
    const reader = new ResultReader(machine.results());
    assert(reader.next() && reader.succeeded);
    assert.deepEqual(formatResults(reader), [
      "put 3 0 []",
      "delete 3 5 []",
      "txn 3 0 succeeded [delete 3 2 [], range 3 3 [a=new@3, k5=old@2, k6=old@2]]",
    ]);
  }
});

test("responses beyond the result size limit are omitted and flagged, but the transaction is applied", () => {
  // Each command is granted 7 KiB, whatever the limit is, and only keys cannot be omitted.
  const long = "a".repeat(8_000);
  for (const op of [range("", undefined), get(long), del(long, true), deleteRange("", "z", true)]) {
    const machine = create();
    machine.setMaxResultBytes(400);
    run(machine, { success: [put(long, "x")] });
    const result = run(machine, { success: [put("zz", "1"), op, get("zz")] });
    assert.deepEqual([result.truncated, result.succeeded, result.revision], [true, true, 3]);
    assert.equal(machine.table.version(machine.table.find(bytesOf("zz"))), 1);
    const after = run(machine, { success: [get("zz")] });
    assert.deepEqual([after.truncated, formatResults(after)], [false, ["get 3 1 [zz=1@3]"]]);
  }
});

describe("a read-only transaction", () => {
  const read = (
    machine: KvMachine,
    parts: Partial<TxnCommand>,
    betweenSteps: () => void = () => undefined,
  ): ResultReader | ReadRejection => {
    const txnReader = machine.readTxn(packTxn(createTxn(parts)).slice());
    assert(typeof txnReader !== "string");
    while (!txnReader.step(1)) betweenSteps();
    const result = txnReader.result();
    if (!(result instanceof Uint8Array)) return result;
    const reader = new ResultReader(result);
    assert(reader.next());
    return reader;
  };

  /** @guarantee linearizability */
  test("reads one revision despite concurrent writes", () => {
    const machine = create();
    run(machine, { success: [put("a", "1"), put("b", "1")] });
    const result = read(
      machine,
      {
        compare: [compare(["a", "c"], { target: "value", value: bytesOf("1") })],
        success: [get("a"), range("", undefined), range("", undefined, { countOnly: true })],
      },
      () => {
        run(machine, { success: [put("a", "2"), del("b"), put("c", "3")] });
        run(machine, { success: [del("a"), put("b", "2"), del("c")] });
      },
    );
    assert(result instanceof ResultReader);
    assert.deepEqual([result.succeeded, result.revision], [true, 2]);
    assert.deepEqual(formatResults(result), ["get 2 1 [a=1@2]", "range 2 2 [a=1@2, b=1@2]", "range 2 2 []"]);
  });

  test("is rejected if a revision is unreadable, and writes nothing", () => {
    const machine = create();
    assert.deepEqual(read(machine, { success: [range("", undefined, { revision: 9 })] }), { rejected: "future", revision: 1 });
    assert.equal(machine.readTxn(packTxn(createTxn({ success: [put("a")] })).slice()), "unsupported");
    assert.equal(machine.readTxn(packTxn(createTxn({ failure: [nested({})] })).slice()), "unsupported");
    assert.equal(machine.readTxn(bytesOf("nonsense")), "malformed");
  });

  test("releases its pin when canceled", () => {
    const machine = create({ maxRevisions: 1, maxBytes: 1_000_000 });
    run(machine, { success: [put("a")] });
    const txnReader = machine.readTxn(packTxn(createTxn({ success: [range("", undefined)] })).slice());
    assert(typeof txnReader !== "string");
    txnReader.step(1);
    for (let i = 0; i < 4; i++) run(machine, { success: [put("a")] });
    while (!machine.maintain(10));
    assert.equal(machine.freedRevision, 2);
    txnReader.cancel();
    while (!machine.maintain(10));
    assert.equal(machine.freedRevision, machine.compactRevision);
  });
});

/**
 * @guarantee identical-members
 *
 * All members hold the same data.
 *
 * Applying the log is deterministic, so members that have applied the same entries have identical data,
 * revisions, leases and history. No command can throw during apply, whatever its contents. A command that cannot
 * be applied is rejected identically on every member.
 *
 * Exceptions: this does not hold between versions whose commands differ. Members that have no protocol version
 * in common reject each other.
 *
 * **Divergence is detected.** Because faulty memory or disks can silently corrupt data, members compare hashes
 * of their keys, jobs and rate-limit counters every ten minutes, even if the revision has not changed. A member
 * that differs from the majority stops serving from its data until it has resynchronized from the leader.
 * Anything that it served between the corruption and its detection may be incorrect. If there are only two
 * members and they disagree, they just report the mismatch, because it is impossible to tell which is correct.
 *
 * Live data is limited to 4 GiB of logical bytes and 16,777,216 keys. Every member rejects a put beyond these
 * limits with NO_SPACE.
 */
test("a corrupted transaction is applied safely and identically on all members, regardless of slicing", async () => {
  const change = fc.record({
    at: fc.nat(10_000),
    to: fc.oneof(fc.constantFrom(0, 1, 2, 4, 8, 16, 64, 255), fc.integer({ min: 0, max: 255 })),
  });
  await fc.assert(
    fc.property(fc.array(anyTxn, { minLength: 1, maxLength: 3 }), fc.array(change, { maxLength: 6 }), (txns, changes) => {
      const batch = new CommandBatch();
      for (const txn of txns) appendTxn(batch, txn);
      const { count } = batch;
      const commands = batch.finish().subarray(BATCH_PREFIX_BYTES).slice();
      for (const { at, to } of changes) commands[at % commands.length] = to;
      const members = [create(), create()];
      for (const [at, machine] of members.entries()) {
        run(machine, { success: [put("a", "1"), put("b", "2")] });
        machine.begin({ index: 2, term: 1, clockMs: 5, featureLevel: 1, commands, count }, at === 0);
        for (let steps = 0; !machine.step(at === 0 ? 100 : 1); steps++) assert(steps < 100_000, "applying an entry terminates");
      }
      assert.equal(stateHash(members[0]!), stateHash(members[1]!));
    }),
    { numRuns: 1_000 },
  );
});

test("bytes that are not a transaction are rejected", async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 100 }), (bytes) => {
      const txn = readTxn(bytes);
      assert(typeof txn !== "string" || txn.length > 0);
      const machine = create();
      apply(machine, (batch) => batch.txn(bytes));
      stateHash(machine);
    }),
  );
});

describe("compaction", () => {
  const compact = (machine: KvMachine, revision: number): ResultReader => apply(machine, (batch) => batch.compact(revision));
  const isReadable = (machine: KvMachine, revision: number): boolean => {
    const rangeReader = machine.range((range("", undefined, { revision }) as TxnCommandOp & { kind: "range" }).request);
    while (!rangeReader.step(10));
    return "kvs" in rangeReader.result();
  };

  test("makes revisions below the given one unreadable, and keeps the given one", () => {
    const machine = create();
    for (let i = 0; i < 5; i++) run(machine, { success: [put("a", String(i))] });
    const result = compact(machine, 4);
    assert.deepEqual([result.rejection, result.revision], [undefined, 6], "a compaction adds no revision");
    assert.deepEqual([isReadable(machine, 3), isReadable(machine, 4), machine.readableFrom], [false, true, 4]);
    while (!machine.maintain(1));
    assert.deepEqual([isReadable(machine, 3), isReadable(machine, 4)], [false, true]);
  });

  test("is rejected for a future or already compacted revision, and reports the valid one", () => {
    const machine = create();
    for (let i = 0; i < 5; i++) run(machine, { success: [put("a", String(i))] });
    assert.deepEqual(compact(machine, 7).rejection, { code: "future", max: 0, lease: undefined, revision: 6 });
    assert.equal(compact(machine, 6).rejection, undefined);
    assert.deepEqual(compact(machine, 6).rejection, { code: "compacted", max: 0, lease: undefined, revision: 6 });
    assert.deepEqual(compact(machine, 2).rejection, { code: "compacted", max: 0, lease: undefined, revision: 6 });
    assert.equal(compact(create(), 1).rejection, undefined, "an empty store can be compacted");
  });

  test("keeps the event of the given revision, even if it is a deletion", () => {
    const machine = create();
    run(machine, { success: [put("a")] });
    run(machine, { success: [del("a")] });
    run(machine, { success: [put("b")] });
    compact(machine, 3);
    while (!machine.maintain(100));
    const { revision } = getHub(machine).add({
      id: 1,
      interval: intervalOf("", undefined),
      fromRevision: 3,
      prevKv: false,
      only: undefined,
      initial: false,
      ifCompacted: "throw",
    });
    assert.equal(revision, 2);
    getHub(machine).credit(1, 10_000);
    const kinds: string[] = [];
    for (let i = 0; i < 3; i++) for (const output of getHub(machine).pump(100)) kinds.push(`${output.kind} ${output.revision}`);
    assert.deepEqual(kinds, ["events 3", "events 4"]);
  });

  test("applies new limits immediately", () => {
    const machine = create({ maxRevisions: 1_000, maxBytes: 1_000_000 });
    for (let i = 0; i < 9; i++) run(machine, { success: [put("a", String(i))] });
    assert.equal(machine.readableFrom, 1);
    apply(machine, (batch) => batch.limitHistory({ maxRevisions: 3, maxBytes: 1_000_000 }));
    assert.equal(machine.readableFrom, 8);
    assert.deepEqual(machine.history, { maxRevisions: 3, maxBytes: 1_000_000 });
    const { rejection } = apply(machine, (batch) => batch.limitHistory({ maxRevisions: 0, maxBytes: 1 }));
    assert.equal(rejection?.code, "malformed");
  });
});

test("at the key limit, only writes that add a key are rejected", () => {
  const table = createSimpleTable();
  const machine = new KvMachine({ table });
  run(machine, { success: [put("a"), put("b")] });
  // Really filling the table would take gigabytes.
  Object.defineProperty(table, "keys", { value: KEYS_MAX });
  assert.equal(apply(machine, (batch) => batch.put(bytesOf("new"), bytesOf(""))).rejection?.code, "maxKeys");
  assert.equal(run(machine, { success: [put("a", "1"), put("new")] }).rejection?.code, "maxKeys");
  const { rejection, revision } = run(machine, { success: [put("a", "1")] });
  assert.deepEqual([rejection, revision], [undefined, 3]);
});

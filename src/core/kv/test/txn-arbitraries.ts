/**
 * Generates random transactions, applies them to a state machine, and converts the results to the
 * model's form.
 */
import * as fc from "fast-check";
import { ByteWriter } from "../../bytes.ts";
import { CommandError } from "../rejections.ts";
import type { CommandBatch } from "../commands/command.ts";
import type { UnpackedKv } from "../table/packed-kv.ts";
import { KIND_TXN, packTxn, writeTxn } from "../commands/txn-codec.ts";
import type { TxnCommand, TxnCommandOp } from "../commands/txn-command.ts";
import type { ResultReader } from "../results/result.ts";
import type { ModelOpResult, ModelCompare, ModelIncrement, ModelOp, ModelTxn, ModelWhere } from "./model-txn.ts";
import { bytesOf, intervalOf } from "./model.ts";
import type { ModelKv } from "./model-store.ts";

/** Converts a model transaction to the state machine's form. */
export function toTxnCommand(txn: ModelTxn): TxnCommand {
  const where = ({ start, end }: ModelWhere): TxnCommand["compare"][number]["where"] =>
    end === null ? bytesOf(start) : intervalOf(start, end);
  return {
    compare: txn.compare.map((compare) => ({
      ...compare,
      where: where(compare),
      value: bytesOf(compare.target === "value" ? compare.value : ""),
    })),
    success: txn.success.map(toCommandOp),
    failure: txn.failure.map(toCommandOp),
  };
  function toCommandOp(op: ModelOp): TxnCommandOp {
    switch (op.op) {
      case "put": {
        const ignoreValue = op.keep === "value" || op.keep === "both";
        const ignoreLease = op.keep === "lease" || op.keep === "both";
        const { lease, ttlMs, prevKv = false } = op;
        return {
          kind: "put",
          key: bytesOf(op.key),
          value: bytesOf(ignoreValue ? "" : op.value),
          lease,
          ttlMs,
          ignoreValue,
          ignoreLease,
          prevKv,
        };
      }
      case "increment":
        return { kind: "increment", key: bytesOf(op.key), by: op.by, lease: op.lease, ttlMs: op.ttlMs };
      case "delete":
        return { kind: "delete", where: where(op), prevKv: op.prevKv ?? false };
      case "get":
        return { kind: "get", key: bytesOf(op.key) };
      case "range": {
        const { op: _, start, end, ...rest } = op;
        return { kind: "range", request: { ...rest, interval: intervalOf(start, end) } };
      }
      case "txn":
        return { kind: "txn", txn: toTxnCommand(op.txn) };
    }
  }
}

/** Adds a transaction to a batch even if the builder rejects it, to test how members handle it. */
export function appendTxn(batch: CommandBatch, txn: ModelTxn): void {
  const command = toTxnCommand(txn);
  try {
    batch.txn(packTxn(command));
  } catch (error) {
    if (!(error instanceof CommandError) || error.rejection.code !== "duplicateKey") throw error;
    const writer = new ByteWriter();
    writeTxn(writer, command);
    batch.txn(writer.take());
  }
}

const KINDS = ["", "put", "delete", "get", "range", "txn", "increment"];

/** Converts a result's responses to the model's form. */
export function toModelResults(results: ResultReader, convertKv: (kv: UnpackedKv) => ModelKv): ModelOpResult[] {
  const reader = results.opResults();
  const modelResults: ModelOpResult[] = [];
  for (let remaining = reader.operations; remaining > 0; remaining--) {
    reader.next();
    const { kind, revision, number, more, succeeded } = reader;
    const isTxn = kind === KIND_TXN;
    modelResults.push({
      kind: KINDS[kind]!,
      revision,
      number,
      flag: isTxn ? succeeded : more,
      kvs: isTxn ? [] : reader.kvs().map(convertKv),
    });
    if (isTxn) remaining += reader.items;
  }
  return modelResults;
}

const key: fc.Arbitrary<string> = fc.constantFrom("a", "b", "c", "ab", "abc", "b\0", "\xff");
const bounds: fc.Arbitrary<{ start: string; end: string | undefined }> = fc.record({
  start: fc.constantFrom("", "a", "b", "ab", "c"),
  end: fc.constantFrom(undefined, "a", "b", "b\0", "c", "\xff"),
});
const where: fc.Arbitrary<ModelWhere> = fc.oneof(
  key.map((start) => ({ start, end: null })),
  bounds,
);
const value: fc.Arbitrary<string> = fc.constantFrom("", "1", "2", "value", "x".repeat(90));
/** Leases created by the first commands of early entries, granted leases, and one that never exists. */
const lease: fc.Arbitrary<string> = fc.oneof(
  fc.integer({ min: 1, max: 8 }).map((index) => (index * 65_536).toString(16).padStart(16, "0")),
  fc.constantFrom("00000000000000a1", "00000000000000a2", "8000000000000000"),
);

const compare: fc.Arbitrary<ModelCompare> = fc
  .tuple(
    where,
    fc.record({
      target: fc.constantFrom(
        "version" as const,
        "createRevision" as const,
        "modRevision" as const,
        "value" as const,
        "lease" as const,
      ),
      result: fc.constantFrom("equal" as const, "not" as const, "less" as const, "greater" as const),
      number: fc.oneof(fc.integer({ min: -1, max: 3 }), fc.integer({ min: 0, max: 30 })),
      value,
      lease: fc.option(lease, { nil: undefined }),
    }),
  )
  .map(([target, rest]) => ({ ...target, ...rest }));

const bound: fc.Arbitrary<number | undefined> = fc.option(fc.integer({ min: 0, max: 30 }), { nil: undefined, freq: 1 });

const read: fc.Arbitrary<ModelOp> = fc.oneof(
  key.map((name) => ({ op: "get" as const, key: name })),
  fc
    .tuple(
      bounds,
      fc.record({
        limit: fc.constantFrom(0, 0, 1, 2),
        order: fc.constantFrom("ascending" as const, "descending" as const),
        sortBy: fc.constantFrom(
          "key" as const,
          "key" as const,
          "version" as const,
          "createRevision" as const,
          "modRevision" as const,
          "value" as const,
        ),
        keysOnly: fc.boolean(),
        countOnly: fc.constantFrom(false, false, true),
        revision: fc.option(fc.integer({ min: 1, max: 30 }), { nil: undefined, freq: 1 }),
        minModRevision: bound,
        maxModRevision: bound,
        minCreateRevision: bound,
        maxCreateRevision: bound,
      }),
    )
    .map(([range, rest]) => ({ op: "range" as const, ...range, ...rest })),
);

const ttlMs: fc.Arbitrary<number> = fc.integer({ min: 1, max: 40 });
const by: fc.Arbitrary<number> = fc.constantFrom(1, 1, 0, -3, 99, Number.MAX_SAFE_INTEGER, Number.MIN_SAFE_INTEGER);

export const increment: fc.Arbitrary<ModelIncrement> = fc.oneof(
  fc.record({ op: fc.constant("increment" as const), key, by }),
  fc.record({ op: fc.constant("increment" as const), key, by, ttlMs }),
  fc.record({ op: fc.constant("increment" as const), key, by, lease }),
);

const write: fc.Arbitrary<ModelOp> = fc.oneof(
  { weight: 1, arbitrary: increment },
  { weight: 2, arbitrary: fc.record({ op: fc.constant("put" as const), key, value, ttlMs }) },
  { weight: 4, arbitrary: fc.record({ op: fc.constant("put" as const), key, value, prevKv: fc.boolean() }) },
  { weight: 1, arbitrary: fc.record({ op: fc.constant("put" as const), key, value, lease }) },
  {
    weight: 1,
    arbitrary: fc.record({
      op: fc.constant("put" as const),
      key,
      value,
      keep: fc.constantFrom("value" as const, "lease" as const, "both" as const),
    }),
  },
  {
    weight: 2,
    arbitrary: fc.tuple(where, fc.boolean()).map(([target, prevKv]) => ({ op: "delete" as const, ...target, prevKv })),
  },
);

const { txn: anyTxn } = fc.letrec<{ txn: ModelTxn; ops: ModelOp[] }>((tie) => ({
  ops: fc.array(
    fc.oneof(
      { depthSize: "small", withCrossShrink: true },
      { weight: 16, arbitrary: write },
      { weight: 12, arbitrary: read },
      { weight: 8, arbitrary: tie("txn").map((nested) => ({ op: "txn" as const, txn: nested })) },
    ),
    { maxLength: 4, depthIdentifier: "txn" },
  ),
  txn: fc.record({ compare: fc.array(compare, { maxLength: 2 }), success: tie("ops"), failure: tie("ops") }),
}));

export const txn: fc.Arbitrary<ModelTxn> = fc.oneof(
  { weight: 5, arbitrary: anyTxn },
  // A nested comparison rarely concerns a key that the transaction has already written.
  {
    weight: 1,
    arbitrary: fc.tuple(write, compare, read).map(([first, nestedCompare, second]) => ({
      compare: [],
      success: [first, { op: "txn" as const, txn: { compare: [nestedCompare], success: [second], failure: [] } }],
      failure: [],
    })),
  },
);

export const readOnlyTxn: fc.Arbitrary<ModelTxn> = fc.record({
  compare: fc.array(compare, { maxLength: 2 }),
  success: fc.array(read, { maxLength: 3 }),
  failure: fc.array(read, { maxLength: 3 }),
});

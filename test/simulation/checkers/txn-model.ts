/**
 * A naive reference implementation of transactions and ranges, to compare the engine against. It
 * works on plain copies of the model's data and always scans everything. It takes requests as
 * callers write them, with text keys and values, and produces the expected response and changes.
 *
 * It does not model leases, so the simulations' comparisons and puts do not use them.
 */
import type { Comparison, Match, Op, Txn } from "../../../src/client/transaction.ts";
import type { KeyRange } from "../../../src/client/kv.ts";
import {
  CheckFailure,
  type DataEvent,
  type DataModel,
  type ReadValue,
  type ReferenceRangeOptions,
  type RangeValues,
  type ReferenceOpResult,
  type ReferenceTxnResult,
} from "./history.ts";

export interface TxnOutcome {
  readonly response: ReferenceTxnResult;
  /** The transaction's changes, in order. If there are none, it creates no revision. */
  readonly events: readonly DataEvent[];
}

/** Keys are ASCII here, so string order is byte order. */
function covers(range: KeyRange, key: string): boolean {
  if ("prefix" in range) return key.startsWith(range.prefix as string);
  if ("all" in range) return true;
  return key >= (range.start as string) && (range.end === undefined || key < (range.end as string));
}

function selectRange(range: KeyRange, data: ReadonlyMap<string, ReadValue>): ReadValue[] {
  return [...data.values()].filter(({ key }) => covers(range, key)).sort((a, b) => (a.key < b.key ? -1 : 1));
}

/** Returns the expected result of a range over this data. */
export function evaluateRange(
  data: ReadonlyMap<string, ReadValue>,
  range: KeyRange,
  options: ReferenceRangeOptions,
): RangeValues {
  const all = selectRange(range, data);
  const matching = all.filter(
    ({ modRevision, createRevision }) =>
      modRevision >= (options.minModRevision ?? 0) &&
      modRevision <= (options.maxModRevision ?? Number.POSITIVE_INFINITY) &&
      createRevision >= (options.minCreateRevision ?? 0) &&
      createRevision <= (options.maxCreateRevision ?? Number.POSITIVE_INFINITY),
  );
  const sortBy = options.sortBy ?? "key";
  const sign = options.order === "descending" ? -1 : 1;
  // The sort is stable, so ties stay in ascending key order regardless of direction.
  matching.sort((a, b) => {
    const left = a[sortBy]!;
    const right = b[sortBy]!;
    return left === right ? 0 : sign * (left < right ? -1 : 1);
  });
  const page = options.limit === undefined || options.limit === 0 ? matching : matching.slice(0, options.limit);
  return {
    values: page.map((kv) => (options.keysOnly === true ? { ...kv, value: "" } : kv)),
    count: all.length,
    more: page.length < matching.length,
  };
}

/** Returns the keys with the prefix that exist at a revision, indexed by key. */
export function dataAt(model: DataModel, prefix: string, revision: number): Map<string, ReadValue> {
  return new Map(model.range(prefix, revision).map((kv) => [kv.key, kv]));
}

/** Runs a transaction on the data at `revision`. All of its keys must have the prefix. */
export function runTxn(model: DataModel, prefix: string, revision: number, txn: Txn): TxnOutcome {
  return new TxnEvaluator(model, prefix, revision).run(txn);
}

/** Returns whether the response reports any change. */
export function hasChanged(response: ReferenceTxnResult): boolean {
  return response.results.some(
    (result) =>
      result.kind === "put" ||
      result.kind === "increment" ||
      (result.kind === "delete" && result.deleted > 0) ||
      (result.kind === "txn" && hasChanged(result.response)),
  );
}

class TxnEvaluator {
  readonly #model: DataModel;
  readonly #prefix: string;
  readonly #revision: number;
  /** The data before the transaction. All comparisons use it, even those in nested transactions. */
  readonly #before: ReadonlyMap<string, ReadValue>;
  readonly #data: Map<string, ReadValue>;
  readonly #events: DataEvent[] = [];

  constructor(model: DataModel, prefix: string, revision: number) {
    this.#model = model;
    this.#prefix = prefix;
    this.#revision = revision;
    this.#before = dataAt(model, prefix, revision);
    this.#data = new Map(this.#before);
  }

  run(txn: Txn): TxnOutcome {
    return { response: this.#txn(txn), events: this.#events };
  }

  get #currentRevision(): number {
    return this.#revision + (this.#events.length > 0 ? 1 : 0);
  }

  #txn(txn: Txn): ReferenceTxnResult {
    const succeeded = (txn.compare ?? []).every((compare) => this.#holds(compare));
    const results = ((succeeded ? txn.success : txn.failure) ?? []).map((op) => this.#op(op));
    return { succeeded, revision: this.#currentRevision, results };
  }

  #holds(compare: Comparison): boolean {
    const { exists, version, createRevision, modRevision, value } = compare;
    const kvs = "key" in compare ? this.#lookup(compare.key as string) : selectRange(compare.range, this.#before);
    if (exists !== undefined && exists !== kvs.length > 0) return false;
    const missing = { key: "", value: undefined, version: 0, createRevision: 0, modRevision: 0 };
    return (kvs.length === 0 ? [missing] : kvs).every(
      (kv) =>
        matches(version, kv.version) &&
        matches(createRevision, kv.createRevision) &&
        matches(modRevision, kv.modRevision) &&
        (value === undefined || (kv.value !== undefined && matches(value as Match<string>, kv.value))),
    );
  }

  #lookup(key: string): readonly ReadValue[] {
    const kv = this.#before.get(key);
    return kv === undefined ? [] : [kv];
  }

  #op(op: Op): ReferenceOpResult {
    if ("get" in op) return { kind: "get", value: this.#data.get(op.get as string) };
    if ("txn" in op) return { kind: "txn", response: this.#txn(op.txn) };
    if ("range" in op) {
      const data = op.revision === undefined ? this.#data : dataAt(this.#model, this.#prefix, op.revision);
      return { kind: "range", result: evaluateRange(data, op.range, op), revision: this.#currentRevision };
    }
    if ("delete" in op) {
      const target = op.delete;
      const deleted = selectRange(
        typeof target === "string" ? { start: target, end: `${target}\0` } : (target as KeyRange),
        this.#data,
      );
      for (const { key } of deleted) this.#delete(key);
      return {
        kind: "delete",
        deleted: deleted.length,
        before: op.prevKv === true ? deleted : [],
        revision: this.#currentRevision,
      };
    }
    if ("increment" in op) {
      const counter = Number(this.#data.get(op.increment as string)?.value ?? 0) + (op.by ?? 1);
      this.#put(op.increment as string, String(counter));
      return { kind: "increment", counter };
    }
    if (!("put" in op)) throw new TypeError("the workload sent an operation that this model lacks");
    const key = op.put as string;
    const before = this.#data.get(key);
    const value = "value" in op ? (op.value as string) : before?.value;
    if (value === undefined)
      throw new CheckFailure("transactions", `a put kept the value of ${key}, which did not exist at revision ${this.#revision}`);
    this.#put(key, value);
    return { kind: "put", before: op.prevKv === true ? before : undefined, revision: this.#currentRevision };
  }

  #put(key: string, value: string): void {
    const before = this.#data.get(key);
    const modRevision = this.#revision + 1;
    const createRevision = before?.createRevision ?? modRevision;
    this.#data.set(key, { key, value, modRevision, createRevision, version: (before?.version ?? 0) + 1 });
    this.#events.push({ kind: "put", key, value, cause: undefined });
  }

  #delete(key: string): void {
    this.#data.delete(key);
    this.#events.push({ kind: "delete", key, value: "", cause: "request" });
  }
}

function matches<T extends number | string>(match: Match<T> | undefined, value: T): boolean {
  if (match === undefined) return true;
  if (typeof match !== "object") return value === match;
  if ("not" in match) return value !== match.not;
  return "lessThan" in match ? value < match.lessThan : value > match.greaterThan;
}

/** Adds a prefix to the keys in requests and strips it from the keys in responses. */
import type { TxnBudget } from "../calls/txn-budget.ts";
import { prefixEnd } from "../../core/bytes.ts";
import { invalidArgument } from "../../errors.ts";
import { toBytes, toInterval, toKey } from "../calls/arguments.ts";
import { isKey, checkNonEmptyString } from "../validation.ts";
import { createKeyMeta, createKeyValueWithKey, createDeleteEvent } from "../decoded-kv.ts";
import type { DeleteResult, Key, KeyMeta, KeyRange, KeyValue, PutResult, RangeResult, Target } from "../kv.ts";
import type { Op, Txn, TxnResult } from "../transaction.ts";
import type { WatchBatch, WatchEvent } from "../watch.ts";

/**
 * Maximum nesting depth of a transaction that a namespace rewrites. It is deeper than any client
 * accepts, and only guards against cyclic transactions.
 */
const NAMESPACE_TXN_DEPTH_MAX = 64;
const EMPTY = new Uint8Array(0);

export class KeyPrefix {
  readonly #bytes: Uint8Array;

  /** Throws INVALID_ARGUMENT unless the prefix is a non-empty string. */
  constructor(prefix: string) {
    this.#bytes = new Uint8Array(toBytes(checkNonEmptyString(prefix, "prefix"), "prefix"));
  }

  key(key: Key): Uint8Array {
    return Buffer.concat([this.#bytes, toKey(key)]);
  }

  range(range: KeyRange): KeyRange {
    const { start, end } = toInterval(range);
    return {
      // Exclude the bare prefix, which would map to the empty key.
      start: Buffer.concat([this.#bytes, start.length === 0 ? Uint8Array.of(0) : start]),
      // UTF-8 never contains the byte 0xff, so the prefix always has a range end.
      end: end === undefined ? prefixEnd(this.#bytes)! : Buffer.concat([this.#bytes, end]),
    };
  }

  target(target: Target): Target {
    return isKey(target) ? this.key(target) : this.range(target);
  }

  /** Returns a copy with prefixed keys. Malformed parts are passed through for the client to reject. */
  txn(txn: Txn, budget: TxnBudget, depth = 1): Txn {
    if (depth > NAMESPACE_TXN_DEPTH_MAX) throw invalidArgument("txn", "transactions are nested too deeply");
    if (typeof txn !== "object" || txn === null) return txn;
    const map = (list: unknown): unknown =>
      Array.isArray(list) ? budget.takeItems(list).map((part) => this.#prefixPart(part, budget, depth)) : list;
    return { ...txn, compare: map(txn.compare), success: map(txn.success), failure: map(txn.failure) } as Txn;
  }

  /** Like txn(), for a comparison or operation. */
  #prefixPart(input: unknown, budget: TxnBudget, depth: number): unknown {
    if (typeof input !== "object" || input === null) return input;
    const part: Record<string, unknown> = { ...input };
    for (const field of ["key", "get", "put", "increment"]) if (field in part) part[field] = this.key(part[field] as Key);
    if ("range" in part) part["range"] = this.range(part["range"] as KeyRange);
    if ("delete" in part) part["delete"] = this.target(part["delete"] as Target);
    if ("txn" in part) part["txn"] = this.txn(part["txn"] as Txn, budget, depth + 1);
    return part;
  }

  covers(key: Uint8Array): boolean {
    return key.length > this.#bytes.length && this.#bytes.every((byte, i) => key[i] === byte);
  }

  strip(key: Uint8Array): Uint8Array<ArrayBuffer> {
    return new Uint8Array(key.subarray(this.#bytes.length));
  }

  kv<T extends KeyMeta | undefined>(kv: T): T {
    if (kv === undefined) return kv;
    const key = this.strip(kv.keyBytes);
    if ("value" in kv) return createKeyValueWithKey(key, kv as KeyMeta as KeyValue) as KeyMeta as T;
    return createKeyMeta({ ...kv, key, value: EMPTY }) as T;
  }

  putResult(result: PutResult): PutResult {
    return { ...result, prevKv: this.kv(result.prevKv) };
  }

  deleteResult(result: DeleteResult): DeleteResult {
    return { ...result, prevKvs: result.prevKvs.map((kv) => this.kv(kv)) };
  }

  rangeResult<Result extends RangeResult>(result: Result): Result {
    return { ...result, kvs: result.kvs.map((kv) => this.kv(kv)) };
  }

  txnResult(txn: Txn, result: TxnResult): TxnResult {
    const ops = (result.succeeded ? txn.success : txn.failure) ?? [];
    return { ...result, results: ops.map((op, i) => this.#opResult(op, result.results[i])) } as TxnResult;
  }

  #opResult(op: Op, result: unknown): unknown {
    if ("get" in op) return this.kv(result as KeyValue | undefined);
    if ("put" in op) return this.putResult(result as PutResult);
    if ("delete" in op) return this.deleteResult(result as DeleteResult);
    if ("range" in op) return this.rangeResult(result as RangeResult);
    return "txn" in op ? this.txnResult(op.txn, result as TxnResult) : result;
  }

  batch(batch: WatchBatch): WatchBatch {
    if (batch.kind === "reset") return { ...batch, kvs: batch.kvs.map((kv) => this.kv(kv)) };
    return batch.kind === "events" ? { ...batch, events: batch.events.map((event) => this.#event(event)) } : batch;
  }

  #event(event: WatchEvent): WatchEvent {
    const prevKv = this.kv(event.prevKv);
    if (event.kind === "put") return { ...event, kv: this.kv(event.kv), prevKv };
    return createDeleteEvent(this.strip(event.keyBytes), event.cause, prevKv);
  }
}

/**
 * Public types for transactions. A transaction is an object literal, from which the result types
 * are inferred.
 *
 * @example
 * const { succeeded, results } = await client.txn({
 *   compare: [{ key: "a", version: 0 }],
 *   success: [{ put: "a", value: "1" }],
 *   failure: [{ get: "a" }],
 * });
 */
import type {
  DeleteResult,
  Key,
  KeyMeta,
  KeyRange,
  KeyValue,
  LeaseId,
  PutResult,
  RangeOptions,
  RangeResult,
  Revision,
  Target,
  Value,
} from "./kv.ts";
import type { Lease } from "./lease.ts";

/** A plain value means "equals". */
export type Match<T> = T | { readonly not: T } | { readonly lessThan: T } | { readonly greaterThan: T };

/**
 * Compares one key, or every key in a range. If several fields are given, all must hold. For a missing key or
 * empty range, the version and revisions are 0, the lease is "0", and every value comparison fails, even with
 * `not`. Leases are compared as signed 64-bit integers, and values bytewise. A transaction that only reads may see
 * a `storeBytes` that is newer than its revision.
 */
export type Comparison = ({ readonly key: Key } | { readonly range: KeyRange }) & {
  /** Whether the key must exist. For a range, true requires at least one key and false requires none. */
  readonly exists?: boolean;
  readonly version?: Match<number>;
  readonly createRevision?: Match<Revision>;
  readonly modRevision?: Match<Revision>;
  readonly value?: Match<Value>;
  readonly lease?: Match<LeaseId>;
  /** The number of keys in the range. It takes logarithmic time. */
  readonly count?: Match<number>;
  /**
   * The logical size of all keys and values in the store, excluding history, even in a namespace. The
   * key or range only determines the required permission. Takes constant time.
   */
  readonly storeBytes?: Match<number>;
};

export interface GetOp {
  readonly get: Key;
}

/**
 * Reads a range, like Client.range. With `revision`, it reads the data as of that revision;
 * otherwise it also sees the transaction's earlier writes.
 */
export interface RangeOp {
  readonly range: KeyRange;
  readonly limit?: number | undefined;
  readonly sortBy?: RangeOptions["sortBy"] | undefined;
  readonly order?: RangeOptions["order"] | undefined;
  readonly keysOnly?: boolean | undefined;
  readonly revision?: Revision | undefined;
  readonly minModRevision?: Revision | undefined;
  readonly maxModRevision?: Revision | undefined;
  readonly minCreateRevision?: Revision | undefined;
  readonly maxCreateRevision?: Revision | undefined;
}

export type PutOp = {
  readonly put: Key;
  readonly lease?: LeaseId | Lease | undefined;
  /** The key expires after this TTL unless it is written again. Each put has its own TTL. */
  readonly ttlMs?: number | undefined;
  readonly ignoreLease?: boolean | undefined;
  readonly prevKv?: boolean | undefined;
} & ({ readonly value: Value } | { readonly ignoreValue: true });

/** Adds to a counter, like Client.increment. The result is the new value. */
export interface IncrementOp {
  readonly increment: Key;
  /** Defaults to 1. */
  readonly by?: number | undefined;
  readonly lease?: LeaseId | Lease | undefined;
  readonly ttlMs?: number | undefined;
}

export interface DeleteOp {
  readonly delete: Target;
  readonly prevKv?: boolean | undefined;
}

/**
 * Renames the lowest keys of a range, as they were before the transaction. Watches see a deletion
 * and a put for each key, and the new keys have no lease. The range and the prefix `to` must overlap
 * neither each other nor another write. If a destination key exists, the transaction rejects with
 * ALREADY_EXISTS.
 *
 * A key that is shorter than `strip` or would become too long causes INVALID_ARGUMENT. A move that has a `value`
 * and lengthens its keys by at most 32 bytes is admitted when the store is full, up to twice the quota. Per-user
 * and per-prefix limits count its net growth.
 *
 * @example
 * await client.txn({ success: [{ move: { prefix: "todo/" }, limit: 10, strip: 5, to: "doing/" }] }); // todo/a becomes doing/a
 */
export interface MoveOp {
  readonly move: KeyRange;
  /** The maximum number of keys to move, from 1 to 1,000. */
  readonly limit: number;
  /** The number of leading bytes to drop from each key. */
  readonly strip: number;
  /** The non-empty prefix that replaces the stripped bytes. */
  readonly to: Key;
  /** The value of the new keys, at most 256 bytes. By default, each key keeps its value. */
  readonly value?: Value | undefined;
}

export interface MoveResult {
  /** The new key-values, in the order of the old keys. */
  readonly kvs: readonly KeyValue[];
  /** Whether keys remain in the range. */
  readonly more: boolean;
  readonly revision: Revision;
}

/**
 * If the transaction reaches this operation, it writes nothing and rejects with the error that the
 * function returns. This lets a nested transaction veto the outer one.
 */
export interface AbortOp {
  readonly abort: () => Error;
}

/**
 * A nested transaction. Its comparisons see the data as it was before the outermost transaction. A transaction
 * that contains one counts as a write, even if it only reads. It shares `limits.maxTxnOps` with its parent, and
 * can be 16 levels deep.
 */
export interface TxnOp {
  readonly txn: Txn;
}

export type Op = GetOp | RangeOp | PutOp | IncrementOp | DeleteOp | MoveOp | AbortOp | TxnOp;

/**
 * Executes `success` if all comparisons hold or there are none, and otherwise `failure`. Operations run in order
 * at one revision, and each sees the writes of earlier ones. A transaction may write each key at most once. It
 * cannot delete a key that it writes, on any path through nested transactions, but deletes may overlap.
 */
export interface Txn<Success extends readonly Op[] = readonly Op[], Failure extends readonly Op[] = readonly Op[]> {
  readonly compare?: readonly Comparison[];
  readonly success?: Success;
  readonly failure?: Failure;
}

/** The result of one operation. */
export type OpResult<O> = O extends { readonly get: Key }
  ? KeyValue | undefined
  : O extends { readonly txn: infer T }
    ? TxnResult<BranchOf<T, "success">, BranchOf<T, "failure">>
    : O extends { readonly increment: Key }
      ? number
      : O extends { readonly put: Key }
        ? PutResult
        : O extends { readonly delete: Target }
          ? DeleteResult
          : O extends { readonly range: KeyRange; readonly keysOnly: true }
            ? RangeResult<KeyMeta>
            : O extends { readonly range: KeyRange }
              ? RangeResult
              : O extends { readonly move: KeyRange }
                ? MoveResult
                : never;

type BranchOf<T, Branch extends "success" | "failure"> = T extends { readonly [B in Branch]: infer Ops extends readonly Op[] }
  ? Ops
  : Branch extends keyof T
    ? readonly Op[]
    : readonly [];

export type OpResults<Ops extends readonly Op[]> = { readonly [I in keyof Ops]: OpResult<Ops[I]> };

/**
 * `results` has one entry per executed operation, in order, typed according to the operation. Entries before the
 * first write have the preceding revision, and the others have the transaction's own.
 */
export type TxnResult<Success extends readonly Op[] = readonly Op[], Failure extends readonly Op[] = readonly Op[]> =
  | { readonly succeeded: true; readonly revision: Revision; readonly results: OpResults<Success> }
  | { readonly succeeded: false; readonly revision: Revision; readonly results: OpResults<Failure> };

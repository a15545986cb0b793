/**
 * Transactions as callers write them. A transaction is a literal, and its type decides the types
 * of the results.
 *
 *   const { succeeded, results } = await client.txn({
 *     compare: [{ key: "a", version: 0 }],
 *     success: [{ put: "a", value: "1" }],
 *     failure: [{ get: "a" }],
 *   });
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
 * Compares one key, or every key of a range. If several fields are given, all must hold. If the
 * key does not exist, or the range is empty, the version and the revisions are 0 and the lease is
 * "0". There is no value then, and every comparison of the value fails, also one with `not`.
 * Leases are compared as signed 64-bit numbers, and values byte by byte.
 */
export type Comparison = ({ readonly key: Key } | { readonly range: KeyRange }) & {
  /**
   * It is true if the key must exist, and false if it must not. For a range, true means that it
   * has at least one key, and false that it has none.
   */
  readonly exists?: boolean;
  readonly version?: Match<number>;
  readonly createRevision?: Match<Revision>;
  readonly modRevision?: Match<Revision>;
  readonly value?: Match<Value>;
  readonly lease?: Match<LeaseId>;
};

export interface GetOp {
  readonly get: Key;
}

/**
 * Reads a range, as Client.range does. With `revision` it reads the data as of that revision.
 * Otherwise it also sees what the transaction has written so far.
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
  /** The key goes after this time, unless it is written again. Each put has its own time. */
  readonly ttlMs?: number | undefined;
  readonly ignoreLease?: boolean | undefined;
  readonly prevKv?: boolean | undefined;
} & ({ readonly value: Value } | { readonly ignoreValue: true });

/** Adds to a counter, as Client.increment does. Its result is the new number. */
export interface IncrementOp {
  readonly increment: Key;
  /** The default is 1. */
  readonly by?: number | undefined;
  readonly lease?: LeaseId | Lease | undefined;
  readonly ttlMs?: number | undefined;
}

export interface DeleteOp {
  readonly delete: Target;
  readonly prevKv?: boolean | undefined;
}

/**
 * An inner transaction. Its comparisons look at the data as they were before the outermost
 * transaction. A transaction with an inner one counts as a write, even if it only reads.
 */
export interface TxnOp {
  readonly txn: Txn;
}

export type Op = GetOp | RangeOp | PutOp | IncrementOp | DeleteOp | TxnOp;

/**
 * Does the operations of `success` if every comparison holds or if there are none, and otherwise
 * those of `failure`. They are done in order, at one revision, and each sees what those before it
 * have written. A transaction writes each key at most once.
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
              : never;

type BranchOf<T, Branch extends "success" | "failure"> = T extends { readonly [B in Branch]: infer Ops extends readonly Op[] }
  ? Ops
  : Branch extends keyof T
    ? readonly Op[]
    : readonly [];

export type OpResults<Ops extends readonly Op[]> = { readonly [I in keyof Ops]: OpResult<Ops[I]> };

/**
 * `results` has one entry for each operation that was done, in order. The type of each entry
 * follows from its operation.
 */
export type TxnResult<Success extends readonly Op[] = readonly Op[], Failure extends readonly Op[] = readonly Op[]> =
  | { readonly succeeded: true; readonly revision: Revision; readonly results: OpResults<Success> }
  | { readonly succeeded: false; readonly revision: Revision; readonly results: OpResults<Failure> };

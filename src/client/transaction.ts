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
 * `not`. Leases are compared as signed 64-bit integers, and values bytewise.
 */
export type Comparison = ({ readonly key: Key } | { readonly range: KeyRange }) & {
  /** Whether the key must exist. For a range, true requires at least one key and false requires none. */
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

/** Adds a job. Only Queue.addOp() creates this operation. If the queue is full, the whole transaction rejects with OVERLOADED. */
export interface JobOp {
  /** The job's ID. */
  readonly id: string;
  /** Opaque. */
  readonly job: object;
}

export interface AddResult {
  /** The ID of the new job, or of the one that made it unnecessary. */
  readonly id: string;
  /** False if a job had this ID or this `unique` or `throttle` key, or if a debounced job has taken the new payload. */
  readonly added: boolean;
}

/**
 * A nested transaction. Its comparisons see the data as it was before the outermost transaction. A transaction
 * that contains one counts as a write, even if it only reads. It shares `limits.maxTxnOps` with its parent, and
 * can be 16 levels deep.
 */
export interface TxnOp {
  readonly txn: Txn;
}

export type Op = GetOp | RangeOp | PutOp | IncrementOp | DeleteOp | JobOp | TxnOp;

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
              : O extends JobOp
                ? AddResult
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

/**
 * An unpacked transaction: comparisons, and the operations of its two branches. txn-codec.ts packs
 * it, txn-check.ts refuses what cannot be applied, and machine/txn.ts applies it.
 *
 * The byte arrays are views. They belong to the caller, or to the packed command.
 */
import type { RangeRequest } from "./range-request.ts";
import type { KeyInterval } from "../../bytes.ts";

/**
 * The default of `limits.txnOpsMax`. It bounds the comparisons of a transaction, and the
 * operations of each branch.
 */
export const TXN_OPS_MAX = 128;

/** Names the field of a key that a comparison looks at. */
export type CompareTarget = "version" | "createRevision" | "modRevision" | "value" | "lease";
export type CompareResult = "equal" | "not" | "less" | "greater";

/**
 * A comparison. It holds for one key, or for every live key of an interval.
 *
 * If there is no such key, its version, revisions and lease count as 0. A comparison of a value
 * never holds then, not even "not".
 */
export interface TxnCompare {
  readonly where: Uint8Array | KeyInterval;
  readonly target: CompareTarget;
  readonly result: CompareResult;
  /** The number to compare with, if `target` is the version or a revision. */
  readonly number: number;
  /**
   * The bytes to compare with, if `target` is the value. They are compared byte by byte as
   * unsigned numbers.
   */
  readonly value: Uint8Array;
  /**
   * The lease to compare with, if `target` is the lease. undefined stands for no lease, which
   * counts as 0. Ids are compared as signed 64-bit numbers.
   */
  readonly lease: string | undefined;
}

/** Puts a key, with the same options as a put outside a transaction. */
export interface TxnPut {
  readonly kind: "put";
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly lease: string | undefined;
  /** At feature level 1, at most one put of a transaction has a time to live. */
  readonly ttlMs: number | undefined;
  readonly ignoreValue: boolean;
  readonly ignoreLease: boolean;
  readonly prevKv: boolean;
}

/** Adds to a counter. `lease` and `ttlMs` are used only if it creates the key. */
export interface TxnIncrement {
  readonly kind: "increment";
  readonly key: Uint8Array;
  readonly by: number;
  readonly lease: string | undefined;
  readonly ttlMs: number | undefined;
}

/** Deletes one key or an interval. */
export interface TxnDelete {
  readonly kind: "delete";
  readonly where: Uint8Array | KeyInterval;
  readonly prevKv: boolean;
}

/** Reads one key. */
export interface TxnGet {
  readonly kind: "get";
  readonly key: Uint8Array;
}

/** Reads an interval. */
export interface TxnRange {
  readonly kind: "range";
  /**
   * If `revision` is undefined, the range sees the data as the operations before it have left
   * them.
   */
  readonly request: RangeRequest;
}

/** Runs a transaction inside this one. */
export interface TxnNested {
  readonly kind: "txn";
  readonly txn: TxnCommand;
}

export type TxnCommandOp = TxnPut | TxnIncrement | TxnDelete | TxnGet | TxnRange | TxnNested;

/** Runs the operations of `success` if every comparison holds, else those of `failure`. */
export interface TxnCommand {
  readonly compare: readonly TxnCompare[];
  readonly success: readonly TxnCommandOp[];
  readonly failure: readonly TxnCommandOp[];
}

/**
 * Tells whether the transaction can only read. Then it does not go through the log. One with a
 * nested transaction counts as a write, whatever the nested one does.
 */
export function isReadOnly(txn: TxnCommand): boolean {
  return txn.success.every(isRead) && txn.failure.every(isRead);
}

function isRead(op: TxnCommandOp): boolean {
  return op.kind === "get" || op.kind === "range";
}

/**
 * Returns the oldest revision that the ranges of a read-only transaction ask for, in either
 * branch. Revisions below `readableFrom` are ignored. The result is Infinity if no range names a
 * revision.
 */
export function oldestRead({ success, failure }: TxnCommand, readableFrom: number): number {
  let oldest = Number.POSITIVE_INFINITY;
  for (const ops of [success, failure]) {
    for (const op of ops) {
      if (op.kind === "range" && op.request.revision !== undefined && op.request.revision >= readableFrom)
        oldest = Math.min(oldest, op.request.revision);
    }
  }
  return oldest;
}

/** Tells whether the target is one key and not an interval. */
export function isOneKey(where: Uint8Array | KeyInterval): where is Uint8Array {
  return "length" in where;
}

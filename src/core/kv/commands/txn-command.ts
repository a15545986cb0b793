/**
 * A decoded transaction: its comparisons and the operations of its two branches. txn-codec.ts
 * encodes it, txn-validation.ts validates it, and machine/txn.ts applies it.
 *
 * The byte arrays are views into memory owned by the caller or by the encoded command.
 */
import type { RangeRequest } from "./range-request.ts";
import type { KeyInterval } from "../../bytes.ts";
import type { TxnRecordCommand } from "../../../features/commands.ts";

/** The field of a key that a comparison tests. */
export type CompareTarget = "version" | "createRevision" | "modRevision" | "value" | "lease";
export type CompareResult = "equal" | "not" | "less" | "greater";

/**
 * A comparison, which must hold for a single key or for every live key in an interval.
 *
 * If there is no such key, its version, revisions and lease are treated as 0, and a value
 * comparison always fails, even with "not".
 */
export interface TxnCompare {
  readonly where: Uint8Array | KeyInterval;
  readonly target: CompareTarget;
  readonly result: CompareResult;
  /** The operand if `target` is the version or a revision. */
  readonly number: number;
  /** The operand if `target` is the value. Compared lexicographically as unsigned bytes. */
  readonly value: Uint8Array;
  /**
   * The operand if `target` is the lease. undefined means no lease and compares as 0. IDs are
   * compared as signed 64-bit integers.
   */
  readonly lease: string | undefined;
}

/** Puts a key, with the same options as a put outside a transaction. */
export interface TxnPut {
  readonly kind: "put";
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly lease: string | undefined;
  readonly ttlMs: number | undefined;
  readonly ignoreValue: boolean;
  readonly ignoreLease: boolean;
  readonly prevKv: boolean;
}

/** Adds to a counter. `lease` and `ttlMs` apply only if this creates the key. */
export interface TxnIncrement extends Pick<TxnPut, "key" | "lease" | "ttlMs"> {
  readonly kind: "increment";
  readonly by: number;
}

export interface TxnDelete {
  readonly kind: "delete";
  readonly where: Uint8Array | KeyInterval;
  readonly prevKv: boolean;
}

/** A command of TXN_COMMAND_SETS (features/commands.ts). If it is rejected, so is the whole transaction. */
export interface TxnRecordOp {
  readonly kind: "record";
  /** The prefix of its records. */
  readonly key: Uint8Array;
  readonly command: TxnRecordCommand;
}

export type TxnCommandOp =
  | TxnPut
  | TxnIncrement
  | TxnDelete
  | TxnRecordOp
  | { readonly kind: "get"; readonly key: Uint8Array }
  /** If the request has no revision, the range sees the writes of the preceding operations. */
  | { readonly kind: "range"; readonly request: RangeRequest }
  | { readonly kind: "txn"; readonly txn: TxnCommand };

/** Runs the operations of `success` if every comparison holds, else those of `failure`. */
export interface TxnCommand {
  readonly compare: readonly TxnCompare[];
  readonly success: readonly TxnCommandOp[];
  readonly failure: readonly TxnCommandOp[];
}

/**
 * Returns whether the transaction is read-only and can therefore bypass the log. A nested
 * transaction always counts as a write, whatever it contains.
 */
export function isReadOnly(txn: TxnCommand): boolean {
  return txn.success.every(isRead) && txn.failure.every(isRead);
}

function isRead(op: TxnCommandOp): boolean {
  return op.kind === "get" || op.kind === "range";
}

/**
 * Returns the oldest revision that a read-only transaction's ranges request in either branch,
 * ignoring revisions below `readableFrom`. Returns Infinity if no range specifies one.
 */
export function oldestReadRevision({ success, failure }: TxnCommand, readableFrom: number): number {
  let oldest = Number.POSITIVE_INFINITY;
  for (const ops of [success, failure]) {
    for (const op of ops) {
      if (op.kind === "range" && op.request.revision !== undefined && op.request.revision >= readableFrom)
        oldest = Math.min(oldest, op.request.revision);
    }
  }
  return oldest;
}

/** Returns whether the target is a single key rather than an interval. */
export function isOneKey(where: Uint8Array | KeyInterval): where is Uint8Array {
  return "length" in where;
}

/** Returns whether any operation in either branch, at any depth, satisfies the predicate. */
export function hasOp({ success, failure }: TxnCommand, predicate: (op: TxnCommandOp) => boolean): boolean {
  const matches = (op: TxnCommandOp): boolean => predicate(op) || (op.kind === "txn" && hasOp(op.txn, predicate));
  return success.some(matches) || failure.some(matches);
}

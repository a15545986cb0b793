/**
 * A command is wide if its result can be long even without its values, typically because it returns a
 * range of keys. Wide commands end their batch, and a node limits how many are in flight (node/consensus/write-backpressure.ts).
 */
import { NARROW_RESULT_BYTES, VALUE_INLINE_BYTES } from "../../limits.ts";
import { KV_HEADER_BYTES } from "../table/packed-kv.ts";
import { isOneKey, type TxnCommand, type TxnCommandOp } from "./txn-command.ts";
import { txnCommandSetOf } from "../../../features/commands.ts";

/**
 * When the size of a range's result is estimated, its keys are assumed to be at most this much
 * longer than the start of the range.
 */
const RANGE_KEY_SUFFIX_BYTES = 128;
const WIDE_WINDOW_WRITES_MAX = 256;
/**
 * Target for the total result size of the wide writes in flight. One result of this size shrinks
 * the window to its minimum.
 */
const WIDE_WINDOW_BYTES = 1 << 20;
/** Sizes of an operation's result header, and of a key-value header plus the largest value that is never omitted. */
const OP_BYTES = 24;
const KV_BYTES = KV_HEADER_BYTES + VALUE_INLINE_BYTES;

/**
 * Limits the number of wide writes in flight. Most have small results and need group commit like
 * any other write, so the window doubles per round trip while results are small. One large result
 * shrinks it to its minimum.
 */
export class WideWindow {
  size: number;
  readonly #minSize: number;

  constructor(minSize: number) {
    this.size = minSize;
    this.#minSize = minSize;
  }

  onResult(bytes: number): void {
    this.size = Math.max(this.#minSize, Math.min(this.size + 1, Math.floor(WIDE_WINDOW_BYTES / bytes), WIDE_WINDOW_WRITES_MAX));
  }
}

export function isWideTxn(txn: TxnCommand): boolean {
  return estimateTxnBytes(txn) > NARROW_RESULT_BYTES;
}

function estimateTxnBytes({ success, failure }: TxnCommand): number {
  return Math.max(estimateOpsBytes(success), estimateOpsBytes(failure));
}

function estimateOpsBytes(ops: readonly TxnCommandOp[]): number {
  let bytes = 0;
  for (const op of ops) bytes += OP_BYTES + estimateKvBytes(op);
  return bytes;
}

function estimateKvBytes(op: TxnCommandOp): number {
  switch (op.kind) {
    case "increment":
      return 0;
    case "record": {
      const idBytes = txnCommandSetOf(op.command).declarationOf(op.command.kind).inTxn?.idBytes(op.command) ?? 0;
      return idBytes && KV_BYTES + idBytes;
    }
    case "get":
      return KV_BYTES + op.key.length;
    case "put":
      return op.prevKv ? KV_BYTES + op.key.length : 0;
    case "delete":
      return !op.prevKv ? 0 : isOneKey(op.where) ? KV_BYTES + op.where.length : Number.POSITIVE_INFINITY;
    case "txn":
      return estimateTxnBytes(op.txn);
    case "range": {
      const { interval, limit, countOnly } = op.request;
      const { start, end } = interval;
      if (countOnly) return 0;
      if (end?.length === start.length + 1 && end[start.length] === 0 && start.every((byte, at) => byte === end[at]))
        return KV_BYTES + start.length;
      return limit === 0 ? Number.POSITIVE_INFINITY : limit * (KV_BYTES + start.length + RANGE_KEY_SUFFIX_BYTES);
    }
  }
}

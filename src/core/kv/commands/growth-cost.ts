/**
 * Computes an upper bound on how much a batch can grow the data. The leader needs this before it
 * proposes the batch.
 *
 * A command's size alone is not enough: a transaction can put many keys, and a put that keeps the
 * current value adds that value to history again. The input is scanned in place, without decoding,
 * and is untrusted. Malformed bytes are charged by their length.
 */
import { BATCH_PREFIX_BYTES } from "../../batch.ts";
import { TXN_DEPTH_MAX } from "../../limits.ts";
import { GROWTH_OVERHEAD_BYTES } from "./no-space.ts";
import {
  COMPARE_HEADER_BYTES,
  KIND_INCREMENT,
  KIND_PUT,
  KIND_TXN,
  OP_HEADER_BYTES,
  TXN_HEADER_BYTES,
  KIND_RECORD,
} from "./txn-codec.ts";
import { commandLengthAt, COMMAND_HEADER_BYTES, FLAG_IGNORE_VALUE, FLAG_COMMAND_LEASE, FLAG_TTL } from "./command-header.ts";
import { declarationOf, commandSetOf, isEvictableOp } from "./command-table.ts";
import { TXN_COMMAND_SETS } from "../../../features/commands.ts";

/** The growth in logical bytes and in keys. */
export interface GrowthCost {
  bytes: number;
  keys: number;
}

/** The subset of the store that the estimate needs. */
export interface ValueSizeSource {
  /** Returns the length of the key's value, or 0 if the key has none. */
  valueBytes(key: Uint8Array): number;
}

/**
 * Returns the cost of a batch record, including its prefix. `count` is the number of commands that
 * the sender claims.
 */
export function growthCost(record: Uint8Array, count: number, data: ValueSizeSource): GrowthCost {
  const view = new DataView(record.buffer, record.byteOffset, record.byteLength);
  const context = { record, view, data };
  const cost = { bytes: record.byteLength + Math.min(count, record.byteLength) * GROWTH_OVERHEAD_BYTES, keys: 0 };
  let at = BATCH_PREFIX_BYTES;
  for (let remaining = count; remaining > 0; remaining--) {
    const length = commandLengthAt(view, at);
    if (length === 0) break;
    const op = view.getUint8(at + 4);
    const growth = declarationOf(op)?.growth;
    // An increment is charged its own length, which exceeds that of the counter's text.
    if (growth === "key") {
      cost.keys++;
      cost.bytes += keptValueBytes(context, at, COMMAND_HEADER_BYTES, at + length);
    } else if (growth === "operations") addTxn(context, at + COMMAND_HEADER_BYTES, at + length, 1, cost);
    else if (isEvictableOp(op)) cost.bytes -= length + GROWTH_OVERHEAD_BYTES;
    else cost.bytes += commandSetOf(op)?.declaration.overheadBytes ?? 0;
    at += length;
  }
  return cost;
}

interface ScanContext {
  readonly record: Uint8Array;
  readonly view: DataView;
  readonly data: ValueSizeSource;
}

/**
 * Returns the size of the value that the put from `at` to `end` keeps, or 0. A command and an operation have their flags and
 * the key's length at the same offsets. The key is truncated if its declared length overruns the put.
 */
function keptValueBytes({ record, view, data }: ScanContext, at: number, headerBytes: number, end: number): number {
  const flags = view.getUint8(at + 5);
  if ((flags & FLAG_IGNORE_VALUE) === 0) return 0;
  const keyAt = at + headerBytes + ((flags & FLAG_TTL) === 0 ? 0 : 8) + ((flags & FLAG_COMMAND_LEASE) === 0 ? 0 : 8);
  return data.valueBytes(record.subarray(Math.min(keyAt, end), Math.min(keyAt + view.getUint32(at + 8, true), end)));
}

/** Adds the cost of the more expensive branch. */
function addTxn(context: ScanContext, at: number, end: number, depth: number, cost: GrowthCost): void {
  const { view } = context;
  if (end - at < TXN_HEADER_BYTES || depth > TXN_DEPTH_MAX) return;
  let offset = at + TXN_HEADER_BYTES;
  for (let remaining = view.getUint32(at, true); remaining > 0; remaining--) {
    if (end - offset < COMPARE_HEADER_BYTES) return;
    const keyAndEndBytes = view.getUint32(offset + 4, true) + view.getUint32(offset + 8, true);
    offset += COMPARE_HEADER_BYTES + keyAndEndBytes + view.getUint32(offset + 12, true);
  }
  const success = { bytes: 0, keys: 0 };
  offset = addOps(context, offset, end, view.getUint32(at + 4, true), depth, success);
  const failure = { bytes: 0, keys: 0 };
  addOps(context, offset, end, view.getUint32(at + 8, true), depth, failure);
  cost.bytes += Math.max(success.bytes, failure.bytes);
  cost.keys += Math.max(success.keys, failure.keys);
}

/** Adds the cost of one branch's operations and returns the offset just past them. */
function addOps(context: ScanContext, from: number, end: number, count: number, depth: number, cost: GrowthCost): number {
  const { view } = context;
  let at = from;
  for (let remaining = count; remaining > 0; remaining--) {
    if (end - at < OP_HEADER_BYTES) return end;
    const length = view.getUint32(at, true);
    if (length < OP_HEADER_BYTES || length > end - at) return end;
    const kind = view.getUint8(at + 4);
    if ((kind === KIND_PUT || kind === KIND_INCREMENT) && length >= OP_HEADER_BYTES + 8) {
      cost.keys++;
      cost.bytes += GROWTH_OVERHEAD_BYTES + keptValueBytes(context, at, OP_HEADER_BYTES + 8, at + length);
    } else if (kind === KIND_RECORD) {
      cost.bytes += TXN_COMMAND_SETS[view.getUint8(at + 5)]?.declaration.overheadBytes ?? 0;
    } else if (kind === KIND_TXN) addTxn(context, at + OP_HEADER_BYTES, at + length, depth + 1, cost);
    at += length;
  }
  return at;
}

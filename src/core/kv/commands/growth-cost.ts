/**
 * Computes an upper bound on how much a batch can add to the data. A leader needs it before it
 * proposes the batch.
 *
 * The size of the command alone does not tell. A transaction may put many keys. And a put that
 * keeps its key's value adds that value to history again. The bytes are read in place, without
 * unpacking, and they are not trusted: bytes that make no sense count with their length.
 */
import { BATCH_PREFIX_BYTES } from "../../batch.ts";
import {
  COMMAND_HEADER_BYTES,
  FLAG_IGNORE_VALUE,
  FLAG_COMMAND_LEASE,
  FLAG_TTL,
  OP_COMPARE_AND_SWAP,
  OP_INCREMENT,
  OP_PUT,
  OP_TXN,
} from "./command.ts";
import { TXN_DEPTH_MAX } from "../limits.ts";
import { GROWTH_OVERHEAD_BYTES } from "./no-space.ts";
import { COMPARE_HEADER_BYTES, KIND_INCREMENT, KIND_PUT, KIND_TXN, OP_HEADER_BYTES, TXN_HEADER_BYTES } from "./txn-codec.ts";

/** The growth in logical bytes and in keys. */
export interface GrowthCost {
  bytes: number;
  keys: number;
}

/** The part of the data that the computation needs. */
export interface GrowthBasis {
  /** Returns the length of the key's value, or 0 if the key has none. */
  valueBytes(key: Uint8Array): number;
}

/**
 * Returns the cost of a batch's record, prefix included. `count` is the number of commands that
 * the sender stated.
 */
export function growthCost(record: Uint8Array, count: number, data: GrowthBasis): GrowthCost {
  const view = new DataView(record.buffer, record.byteOffset, record.byteLength);
  const packed = { record, view, data };
  const cost = { bytes: record.byteLength + Math.min(count, record.byteLength) * GROWTH_OVERHEAD_BYTES, keys: 0 };
  let at = BATCH_PREFIX_BYTES;
  for (let left = count; left > 0 && record.byteLength - at >= COMMAND_HEADER_BYTES; left--) {
    const length = view.getUint32(at, true);
    if (length < COMMAND_HEADER_BYTES || length > record.byteLength - at) break;
    const op = view.getUint8(at + 4);
    // An increment counts with its own length, because the counter's text is shorter than that.
    if (op === OP_PUT || op === OP_COMPARE_AND_SWAP || op === OP_INCREMENT) {
      cost.keys++;
      const flags = view.getUint8(at + 5);
      if ((flags & FLAG_IGNORE_VALUE) !== 0) {
        const key = { at: at + COMMAND_HEADER_BYTES + optionBytes(flags), bytes: view.getUint32(at + 8, true) };
        cost.bytes += keptBytes(packed, key, at + length);
      }
    } else if (op === OP_TXN) {
      addTxn(packed, at + COMMAND_HEADER_BYTES, at + length, 1, cost);
    }
    at += length;
  }
  return cost;
}

interface Packed {
  readonly record: Uint8Array;
  readonly view: DataView;
  readonly data: GrowthBasis;
}

/** Returns how many bytes a time to live and a lease take in front of the key. */
function optionBytes(flags: number): number {
  return ((flags & FLAG_TTL) === 0 ? 0 : 8) + ((flags & FLAG_COMMAND_LEASE) === 0 ? 0 : 8);
}

/**
 * Returns the length of the value that a put keeps. `end` is the end of the put. The key is cut
 * off there if its stated length is too large.
 */
function keptBytes({ record, data }: Packed, key: { readonly at: number; readonly bytes: number }, end: number): number {
  return data.valueBytes(record.subarray(Math.min(key.at, end), Math.min(key.at + key.bytes, end)));
}

/** Adds the cost of the branch that costs more. */
function addTxn(packed: Packed, at: number, end: number, depth: number, cost: GrowthCost): void {
  const { view } = packed;
  if (end - at < TXN_HEADER_BYTES || depth > TXN_DEPTH_MAX) return;
  let next = at + TXN_HEADER_BYTES;
  for (let left = view.getUint32(at, true); left > 0; left--) {
    if (end - next < COMPARE_HEADER_BYTES) return;
    next +=
      COMPARE_HEADER_BYTES + view.getUint32(next + 4, true) + view.getUint32(next + 8, true) + view.getUint32(next + 12, true);
  }
  const success = { bytes: 0, keys: 0 };
  next = addOps(packed, next, end, view.getUint32(at + 4, true), depth, success);
  const failure = { bytes: 0, keys: 0 };
  addOps(packed, next, end, view.getUint32(at + 8, true), depth, failure);
  cost.bytes += Math.max(success.bytes, failure.bytes);
  cost.keys += Math.max(success.keys, failure.keys);
}

/** Adds the cost of the operations of one branch. Returns the position behind them. */
function addOps(packed: Packed, from: number, end: number, count: number, depth: number, cost: GrowthCost): number {
  const { view } = packed;
  let at = from;
  for (let left = count; left > 0; left--) {
    if (end - at < OP_HEADER_BYTES) return end;
    const length = view.getUint32(at, true);
    if (length < OP_HEADER_BYTES || length > end - at) return end;
    const kind = view.getUint8(at + 4);
    if ((kind === KIND_PUT || kind === KIND_INCREMENT) && length >= OP_HEADER_BYTES + 8) {
      cost.keys++;
      cost.bytes += GROWTH_OVERHEAD_BYTES;
      const flags = view.getUint8(at + 5);
      if ((flags & FLAG_IGNORE_VALUE) !== 0) {
        const key = { at: at + OP_HEADER_BYTES + 8 + optionBytes(flags), bytes: view.getUint32(at + OP_HEADER_BYTES, true) };
        cost.bytes += keptBytes(packed, key, at + length);
      }
    } else if (kind === KIND_TXN) addTxn(packed, at + OP_HEADER_BYTES, at + length, depth + 1, cost);
    at += length;
  }
  return at;
}

/**
 * The encoding of a transaction, carried as the value of its command. Numbers are little-endian.
 *
 *   txn      u32 comparisons | u32 success | u32 failure
 *            | comparison ... | op of success ... | op of failure ...
 *   compare  u8 target | u8 result | u8 flags | u8 0
 *            | u32 keyBytes | u32 endBytes | u32 valueBytes
 *            | 8 bytes: f64 number, or u32 lease, high word | u32 lease, low word
 *            | key | end | value
 *   op       u32 length of the whole op | u8 kind | u8 flags | u8 sortBy | u8 order | body
 *   put      u32 keyBytes | u32 valueBytes | [f64 ttlMs]
 *            [u32 lease, high word | u32 lease, low word] | key | value
 *   delete   u32 keyBytes | u32 endBytes | key | end
 *   get      u32 keyBytes | key
 *   range    u32 keyBytes | u32 endBytes | f64 limit | f64 revision
 *            | f64 minMod | f64 maxMod | f64 minCreate | f64 maxCreate | start | end
 *   txn      txn
 *   increment  like put, with the amount as an f64 value
 *   record   u32 keyBytes | prefix | command (declarations/command-set.ts). `flags` is the position of its command set.
 *
 * This file checks only that the bytes are well formed. checkTxn() decides whether the transaction
 * may be applied.
 */
import { ByteWriter, EMPTY_BYTES, EMPTY_VIEW, type KeyInterval } from "../../bytes.ts";
import { CommandError, type RejectionCode } from "../rejections.ts";
import { TXN_DEPTH_MAX, TXN_OPS_CEILING, TXN_OPS_MAX } from "../../limits.ts";
import { canonicalLease, leaseFromWords, writeLease } from "../table/lease-id.ts";
import type { RangeRequest } from "./range-request.ts";
import { checkTxn } from "./txn-validation.ts";
import {
  isOneKey,
  type CompareResult,
  type CompareTarget,
  type TxnCommand,
  type TxnCompare,
  type TxnCommandOp,
  type TxnIncrement,
  type TxnPut,
} from "./txn-command.ts";
import { FEATURE_LEVEL, FEATURE_LEVEL_MIN } from "../../feature-levels.ts";
import {
  AMOUNT_BYTES,
  FLAG_IGNORE_LEASE,
  FLAG_IGNORE_VALUE,
  FLAG_COMMAND_LEASE,
  FLAG_NO_END,
  FLAG_PREV_KV,
  FLAG_TTL,
} from "./command-header.ts";
import { TXN_COMMAND_SETS, txnCommandSetOf, type TxnRecordCommand } from "../../../features/commands.ts";

/** A value's position in its list is its encoding, so these lists are append-only. */
const TARGETS: readonly CompareTarget[] = ["version", "createRevision", "modRevision", "value", "lease"];
const RESULTS: readonly CompareResult[] = ["equal", "not", "less", "greater"];
const SORTS: readonly RangeRequest["sortBy"][] = ["key", "version", "createRevision", "modRevision", "value"];
const ORDERS: readonly RangeRequest["order"][] = ["ascending", "descending"];

/** Operation kinds, also used in results. */
export const KIND_PUT = 1;
export const KIND_DELETE = 2;
export const KIND_GET = 3;
export const KIND_RANGE = 4;
export const KIND_TXN = 5;
export const KIND_INCREMENT = 6;
export const KIND_RECORD = 7;

/** Set on comparisons, deletions and ranges that target an interval rather than a single key. */
const FLAG_INTERVAL = 2;
const FLAG_KEYS_ONLY = 4;
const FLAG_COUNT_ONLY = 8;

/** Header sizes, for code that scans an encoded transaction in place. */
export const TXN_HEADER_BYTES = 12;
export const COMPARE_HEADER_BYTES = 24;
export const OP_HEADER_BYTES = 8;
const RANGE_BODY_BYTES = 56;

const NO_OPS: readonly TxnCommandOp[] = [];
const NO_COMPARES: readonly TxnCompare[] = [];
/** Reused for every transaction that is encoded. */
const scratch = new ByteWriter(1_024);

/**
 * Encodes a transaction. Throws CommandError if it could never be applied. `maxOps` limits
 * comparisons and operations like `limits.maxTxnOps`. The returned view is valid until the next
 * call.
 */
export function packTxn(txn: TxnCommand, maxOps: number = TXN_OPS_MAX): Uint8Array {
  const rejection = checkTxn(txn, maxOps);
  if (rejection !== undefined) throw new CommandError(rejection, rejection === "txnOps" ? maxOps : undefined);
  scratch.length = 0;
  writeTxn(scratch, txn);
  return scratch.written();
}

/** Encodes a transaction without validating it. */
export function writeTxn(writer: ByteWriter, txn: TxnCommand): void {
  writer.u32(txn.compare.length);
  writer.u32(txn.success.length);
  writer.u32(txn.failure.length);
  for (const compare of txn.compare) writeCompare(writer, compare);
  for (const op of txn.success) writeOp(writer, op);
  for (const op of txn.failure) writeOp(writer, op);
}

function writeCompare(writer: ByteWriter, compare: TxnCompare): void {
  const { where, value, number } = compare;
  const key = isOneKey(where) ? where : where.start;
  const end = isOneKey(where) ? undefined : where.end;
  writer.u8(TARGETS.indexOf(compare.target));
  writer.u8(RESULTS.indexOf(compare.result));
  writer.u8(flagsOf(where));
  writer.u8(0);
  writer.u32(key.length);
  writer.u32(end?.length ?? 0);
  writer.u32(value.length);
  if (compare.target === "lease") writeLease(writer, compare.lease === undefined ? undefined : canonicalLease(compare.lease));
  else writer.f64(number);
  writer.raw(key);
  if (end !== undefined) writer.raw(end);
  writer.raw(value);
}

function flagsOf(where: Uint8Array | KeyInterval): number {
  return isOneKey(where) ? 0 : FLAG_INTERVAL | (where.end === undefined ? FLAG_NO_END : 0);
}

function writeOp(writer: ByteWriter, op: TxnCommandOp): void {
  const start = writer.length;
  writer.u32(0);
  switch (op.kind) {
    case "put": {
      const flags =
        (op.prevKv ? FLAG_PREV_KV : 0) | (op.ignoreValue ? FLAG_IGNORE_VALUE : 0) | (op.ignoreLease ? FLAG_IGNORE_LEASE : 0);
      writePutHeader(writer, op, flags);
      writer.raw(op.value);
      break;
    }
    case "increment":
      writePutHeader(writer, op, 0);
      writer.f64(op.by);
      break;
    case "delete": {
      const { where } = op;
      const key = isOneKey(where) ? where : where.start;
      const end = isOneKey(where) ? undefined : where.end;
      writer.u32(KIND_DELETE | (((op.prevKv ? FLAG_PREV_KV : 0) | flagsOf(where)) << 8));
      writer.u32(key.length);
      writer.u32(end?.length ?? 0);
      writer.raw(key);
      if (end !== undefined) writer.raw(end);
      break;
    }
    case "get":
      writer.u32(KIND_GET);
      writer.bytes(op.key);
      break;
    case "range":
      writeRange(writer, op.request);
      break;
    case "record": {
      const commandSet = txnCommandSetOf(op.command);
      writer.u32(KIND_RECORD | (TXN_COMMAND_SETS.indexOf(commandSet) << 8));
      writer.bytes(op.key);
      writer.raw(commandSet.pack(op.command));
      break;
    }
    case "txn":
      writer.u32(KIND_TXN);
      writeTxn(writer, op.txn);
  }
  writer.setU32(start, writer.length - start);
}

/** Writes the fields that a put and an increment share: everything before the value. */
function writePutHeader(writer: ByteWriter, op: TxnPut | TxnIncrement, ownFlags: number): void {
  const lease = op.lease === undefined ? undefined : canonicalLease(op.lease);
  const flags = ownFlags | (op.ttlMs === undefined ? 0 : FLAG_TTL) | (lease === undefined ? 0 : FLAG_COMMAND_LEASE);
  writer.u32((op.kind === "put" ? KIND_PUT : KIND_INCREMENT) | (flags << 8));
  writer.u32(op.key.length);
  writer.u32(op.kind === "put" ? op.value.length : AMOUNT_BYTES);
  if (op.ttlMs !== undefined) writer.f64(op.ttlMs);
  if (lease !== undefined) writeLease(writer, lease);
  writer.raw(op.key);
}

function writeRange(writer: ByteWriter, request: RangeRequest): void {
  const { start, end } = request.interval;
  const flags = flagsOf(request.interval) | (request.keysOnly ? FLAG_KEYS_ONLY : 0) | (request.countOnly ? FLAG_COUNT_ONLY : 0);
  writer.u32(KIND_RANGE | (flags << 8) | (SORTS.indexOf(request.sortBy) << 16) | (ORDERS.indexOf(request.order) << 24));
  writer.u32(start.length);
  writer.u32(end?.length ?? 0);
  writer.f64(request.limit);
  writer.f64(request.revision ?? 0);
  writer.f64(request.minModRevision ?? 0);
  writer.f64(encodeUpperBound(request.maxModRevision));
  writer.f64(request.minCreateRevision ?? 0);
  writer.f64(encodeUpperBound(request.maxCreateRevision));
  writer.raw(start);
  if (end !== undefined) writer.raw(end);
}

/** 0 encodes "no upper bound", so a bound of revision 0, which matches nothing, is written as -1. */
function encodeUpperBound(revision: number | undefined): number {
  return revision === 0 ? -1 : (revision ?? 0);
}

/**
 * Decodes a transaction that spans all of `bytes` and aliases them. Returns the reason if they are
 * not a valid transaction. Never throws.
 */
export function readTxn(bytes: Uint8Array, featureLevel: number = FEATURE_LEVEL): TxnCommand | RejectionCode {
  const reader = new TxnReader();
  return reader.read(bytes, new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength), 0, bytes.length, featureLevel);
}

/**
 * A reusable transaction decoder. On malformed input, the private methods return undefined and
 * leave the reason in `#rejection`.
 */
export class TxnReader {
  #rejection: RejectionCode = "malformed";
  #bytes: Uint8Array = EMPTY_BYTES;
  #view: DataView = EMPTY_VIEW;
  #at = 0;
  #itemCount = 0;
  #featureLevel = FEATURE_LEVEL_MIN;

  /**
   * Decodes the transaction that spans `at` to `end`. `view` must cover all of `bytes`. Returns the
   * transaction, which aliases `bytes`, or the reason that it is invalid.
   */
  read(bytes: Uint8Array, view: DataView, at: number, end: number, featureLevel: number): TxnCommand | RejectionCode {
    this.#featureLevel = featureLevel;
    this.#bytes = bytes;
    this.#view = view;
    this.#at = at;
    this.#itemCount = 0;
    this.#rejection = "malformed";
    const txn = this.#txn(end, 1);
    // Do not retain the input.
    this.#bytes = EMPTY_BYTES;
    this.#view = EMPTY_VIEW;
    return txn ?? this.#rejection;
  }

  #txn(end: number, depth: number): TxnCommand | undefined {
    const view = this.#view;
    const at = this.#at;
    if (end - at < TXN_HEADER_BYTES) return undefined;
    if (depth > TXN_DEPTH_MAX) return this.#reject("txnDepth");
    const compares = view.getUint32(at, true);
    const success = view.getUint32(at + 4, true);
    const failure = view.getUint32(at + 8, true);
    this.#itemCount += compares + success + failure;
    if (this.#itemCount > TXN_OPS_CEILING) return this.#reject("txnOps");
    this.#at = at + TXN_HEADER_BYTES;
    const compare = this.#readCompares(compares, end);
    const successOps = compare === undefined ? undefined : this.#ops(success, end, depth);
    const failureOps = successOps === undefined ? undefined : this.#ops(failure, end, depth);
    if (compare === undefined || successOps === undefined || failureOps === undefined || this.#at !== end) return undefined;
    return { compare, success: successOps, failure: failureOps };
  }

  #readCompares(count: number, end: number): readonly TxnCompare[] | undefined {
    if (count === 0) return NO_COMPARES;
    const compares: TxnCompare[] = [];
    for (let i = 0; i < count; i++) {
      const compare = this.#compare(end);
      if (compare === undefined) return undefined;
      compares.push(compare);
    }
    return compares;
  }

  #reject(rejection: RejectionCode): undefined {
    this.#rejection = rejection;
  }

  #compare(end: number): TxnCompare | undefined {
    const view = this.#view;
    const at = this.#at;
    if (end - at < COMPARE_HEADER_BYTES) return undefined;
    const target = TARGETS[view.getUint8(at)];
    const result = RESULTS[view.getUint8(at + 1)];
    const flags = view.getUint8(at + 2);
    const keyBytes = view.getUint32(at + 4, true);
    const endBytes = view.getUint32(at + 8, true);
    const valueBytes = view.getUint32(at + 12, true);
    const keyAt = at + COMPARE_HEADER_BYTES;
    if (target === undefined || result === undefined || view.getUint8(at + 3) !== 0) return undefined;
    if (keyBytes + endBytes + valueBytes > end - keyAt || (target !== "value" && valueBytes > 0)) return undefined;
    const where = this.#where(flags, keyAt, keyBytes, endBytes);
    if (where === undefined) return undefined;
    const valueAt = keyAt + keyBytes + endBytes;
    this.#at = valueAt + valueBytes;
    const isLease = target === "lease";
    return {
      where,
      target,
      result,
      number: isLease ? 0 : view.getFloat64(at + 16, true),
      lease: isLease ? leaseFromWords(view.getUint32(at + 16, true), view.getUint32(at + 20, true)) : undefined,
      value: valueBytes === 0 ? EMPTY_BYTES : this.#bytes.subarray(valueAt, valueAt + valueBytes),
    };
  }

  /** Returns the key or interval, or undefined if the flags and lengths are inconsistent. */
  #where(flags: number, keyAt: number, keyBytes: number, endBytes: number): Uint8Array | KeyInterval | undefined {
    const key = this.#bytes.subarray(keyAt, keyAt + keyBytes);
    if (flags === 0) return endBytes === 0 ? key : undefined;
    if (flags === FLAG_INTERVAL) return { start: key, end: this.#bytes.subarray(keyAt + keyBytes, keyAt + keyBytes + endBytes) };
    return flags === (FLAG_INTERVAL | FLAG_NO_END) && endBytes === 0 ? { start: key, end: undefined } : undefined;
  }

  #ops(count: number, end: number, depth: number): readonly TxnCommandOp[] | undefined {
    if (count === 0) return NO_OPS;
    const ops: TxnCommandOp[] = [];
    for (let i = 0; i < count; i++) {
      const at = this.#at;
      const remaining = end - at;
      if (remaining < OP_HEADER_BYTES) return undefined;
      const length = this.#view.getUint32(at, true);
      if (length < OP_HEADER_BYTES || length > remaining) return undefined;
      const op = this.#op(at, at + length, depth);
      if (op === undefined || (op.kind !== "range" && this.#view.getUint16(at + 6, true) !== 0)) return undefined;
      ops.push(op);
      this.#at = at + length;
    }
    return ops;
  }

  #op(at: number, end: number, depth: number): TxnCommandOp | undefined {
    const flags = this.#view.getUint8(at + 5);
    const bodyAt = at + OP_HEADER_BYTES;
    switch (this.#view.getUint8(at + 4)) {
      case KIND_PUT:
        return this.#put(bodyAt, end, flags);
      case KIND_INCREMENT:
        return this.#readIncrement(bodyAt, end, flags);
      case KIND_DELETE:
        return this.#delete(bodyAt, end, flags);
      case KIND_GET: {
        if (flags !== 0 || end - bodyAt < 4 || this.#view.getUint32(bodyAt, true) !== end - bodyAt - 4) return undefined;
        return { kind: "get", key: this.#bytes.subarray(bodyAt + 4, end) };
      }
      case KIND_RANGE:
        return this.#range(at, bodyAt, end, flags);
      case KIND_RECORD:
        return this.#record(bodyAt, end, flags);
      case KIND_TXN: {
        if (flags !== 0) return undefined;
        this.#at = bodyAt;
        const txn = this.#txn(end, depth + 1);
        return txn === undefined ? undefined : { kind: "txn", txn };
      }
      default:
        return undefined;
    }
  }

  #readIncrement(bodyAt: number, end: number, flags: number): TxnIncrement | undefined {
    const put = (flags & ~(FLAG_TTL | FLAG_COMMAND_LEASE)) === 0 ? this.#put(bodyAt, end, flags) : undefined;
    if (put?.value.length !== AMOUNT_BYTES) return undefined;
    const by = this.#view.getFloat64(end - AMOUNT_BYTES, true);
    return { kind: "increment", key: put.key, by, lease: put.lease, ttlMs: put.ttlMs };
  }

  #put(bodyAt: number, end: number, flags: number): TxnPut | undefined {
    const view = this.#view;
    const bytes = this.#bytes;
    const hasTtl = (flags & FLAG_TTL) !== 0;
    const hasLease = (flags & FLAG_COMMAND_LEASE) !== 0;
    if ((flags & ~(FLAG_PREV_KV | FLAG_TTL | FLAG_COMMAND_LEASE | FLAG_IGNORE_VALUE | FLAG_IGNORE_LEASE)) !== 0) return undefined;
    const leaseAt = bodyAt + 8 + (hasTtl ? 8 : 0);
    const keyAt = leaseAt + (hasLease ? 8 : 0);
    if (keyAt > end) return undefined;
    const keyBytes = view.getUint32(bodyAt, true);
    if (keyBytes + view.getUint32(bodyAt + 4, true) !== end - keyAt) return undefined;
    const lease = hasLease ? leaseFromWords(view.getUint32(leaseAt, true), view.getUint32(leaseAt + 4, true)) : undefined;
    if (hasLease && lease === undefined) return this.#reject("leaseId");
    return {
      kind: "put",
      key: bytes.subarray(keyAt, keyAt + keyBytes),
      value: bytes.subarray(keyAt + keyBytes, end),
      lease,
      ttlMs: hasTtl ? view.getFloat64(bodyAt + 8, true) : undefined,
      ignoreValue: (flags & FLAG_IGNORE_VALUE) !== 0,
      ignoreLease: (flags & FLAG_IGNORE_LEASE) !== 0,
      prevKv: (flags & FLAG_PREV_KV) !== 0,
    };
  }

  #delete(bodyAt: number, end: number, flags: number): TxnCommandOp | undefined {
    const keyAt = bodyAt + 8;
    if (keyAt > end) return undefined;
    const keyBytes = this.#view.getUint32(bodyAt, true);
    const endBytes = this.#view.getUint32(bodyAt + 4, true);
    if (keyBytes + endBytes !== end - keyAt) return undefined;
    const where = this.#where(flags & ~FLAG_PREV_KV, keyAt, keyBytes, endBytes);
    return where === undefined ? undefined : { kind: "delete", where, prevKv: (flags & FLAG_PREV_KV) !== 0 };
  }

  #record(bodyAt: number, end: number, flags: number): TxnCommandOp | undefined {
    const keyAt = bodyAt + 4;
    const commandAt = keyAt > end ? keyAt : keyAt + this.#view.getUint32(bodyAt, true);
    const command =
      commandAt > end ? undefined : TXN_COMMAND_SETS[flags]?.readAt(this.#view, commandAt, end - commandAt, this.#featureLevel);
    return command && { kind: "record", key: this.#bytes.subarray(keyAt, commandAt), command: command as TxnRecordCommand };
  }

  #range(at: number, bodyAt: number, end: number, flags: number): TxnCommandOp | undefined {
    const view = this.#view;
    const keyAt = bodyAt + RANGE_BODY_BYTES;
    if (keyAt > end) return undefined;
    const keyBytes = view.getUint32(bodyAt, true);
    const endBytes = view.getUint32(bodyAt + 4, true);
    if (keyBytes + endBytes !== end - keyAt) return undefined;
    const where = this.#where(flags & ~(FLAG_KEYS_ONLY | FLAG_COUNT_ONLY), keyAt, keyBytes, endBytes);
    const sortBy = SORTS[view.getUint8(at + 6)];
    const order = ORDERS[view.getUint8(at + 7)];
    if (where === undefined || isOneKey(where) || sortBy === undefined || order === undefined) return undefined;
    const readBound = (index: number): number | undefined => {
      const revision = view.getFloat64(bodyAt + 8 + index * 8, true);
      return revision === 0 ? undefined : revision;
    };
    const readUpperBound = (index: number): number | undefined => (readBound(index) === -1 ? 0 : readBound(index));
    const request: RangeRequest = {
      interval: where,
      limit: view.getFloat64(bodyAt + 8, true),
      order,
      sortBy,
      keysOnly: (flags & FLAG_KEYS_ONLY) !== 0,
      countOnly: (flags & FLAG_COUNT_ONLY) !== 0,
      revision: readBound(1),
      minModRevision: readBound(2),
      maxModRevision: readUpperBound(3),
      minCreateRevision: readBound(4),
      maxCreateRevision: readUpperBound(5),
    };
    return { kind: "range", request };
  }
}

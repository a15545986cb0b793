/**
 * The records of a rate limiter (unversioned/expiring-entries.ts), by the tag in their key. Times are on the window clock.
 *
 *   l       the limiter, without a body
 *   n KEY   a window: f64 used | f64 endsAt | f64 blockedUntil. Its flags are twice the number of its shares
 *           or, with FLAG_BUCKET, a token bucket: f64 debt | f64 updatedAt | f64 max | f64 windowMs
 *
 * A counter's tiebreak is the ID of its window.
 */
import type { ByteReader } from "../../../core/byte-reader.ts";
import { isCount } from "../../../core/count.ts";
import { RECORD_NAME_BYTES_MAX } from "../../../core/limits.ts";
import { classifyRecord, type ExpiringKind } from "../../../core/kv/unversioned/expiring-entries.ts";
import * as format from "../../../core/kv/unversioned/record-format.ts";
import { RATE_LIMIT_WINDOW_MS_MAX } from "../limits.ts";

const TYPE_LIMITER = 9;
const TYPE_COUNTER = 10;

export const COUNTERS: ExpiringKind = {
  headTag: 0x6c,
  headType: TYPE_LIMITER,
  entryTag: 0x6e,
  entryType: TYPE_COUNTER,
  timers: format.WINDOW_TIMERS,
  lists: 1,
};

const FLAG_BUCKET = 1;
/** Maximum number of clients that get a share of one window's tolerance. Replicated. */
export const WINDOW_SHARES_MAX = 32;

/** The size of the larger kind of counter. */
export const COUNTER_VALUE_BYTES: number = format.HEADER_BYTES + 4 * 8;

export interface WindowCounter {
  readonly kind: "window";
  /** 0 until the window is stored. */
  readonly id: number;
  readonly used: number;
  readonly endsAt: number;
  /** 0 unless the key is blocked. It starts afresh when its block ends, be that before or after its window. */
  readonly blockedUntil: number;
  /** How many shares of its tolerance have been taken. */
  readonly shares: number;
}

/**
 * The state of the generic cell rate algorithm (GCRA). Its theoretical arrival time is `updatedAt + debt / max`, which is
 * kept as a fraction, so that no rounding error accumulates.
 */
export interface BucketCounter {
  readonly kind: "bucket";
  readonly id: number;
  /** The missing and reserved tokens, times `windowMs`. It falls by `max` per millisecond. */
  readonly debt: number;
  readonly updatedAt: number;
  readonly max: number;
  readonly windowMs: number;
}

export type Counter = WindowCounter | BucketCounter;

/** Returns the time from which the counter is the same as none. A bucket is forgiven what it would owe after ten years. */
export function deadlineOf(counter: Counter): number {
  if (counter.kind === "window") return counter.blockedUntil || counter.endsAt;
  return counter.updatedAt + Math.min(Math.ceil(counter.debt / counter.max), RATE_LIMIT_WINDOW_MS_MAX);
}

/** Returns a view that is valid until the next record is encoded. */
export function encodeCounterRecord(counter: Counter, list: number, id: number, userHash: number): Uint8Array {
  const flags = counter.kind === "bucket" ? FLAG_BUCKET : 2 * counter.shares;
  const rank = deadlineOf(counter);
  const writer = format.beginRecord({ type: TYPE_COUNTER, flags, userHash, extraBytes: 0, list, rank, tiebreak: id });
  if (counter.kind === "window") {
    writer.f64(counter.used);
    writer.f64(counter.endsAt);
    writer.f64(counter.blockedUntil);
  } else {
    writer.f64(counter.debt);
    writer.f64(counter.updatedAt);
    writer.f64(counter.max);
    writer.f64(counter.windowMs);
  }
  return writer.written();
}

/** Takes a reader of the whole value, and returns undefined if its length is wrong. */
export function decodeCounterRecord(reader: ByteReader): Counter | undefined {
  const { flags, tiebreak: id } = format.openRecord(reader);
  const counter: Counter =
    flags === FLAG_BUCKET
      ? { kind: "bucket", id, debt: reader.f64(), updatedAt: reader.f64(), max: reader.f64(), windowMs: reader.f64() }
      : { kind: "window", id, used: reader.f64(), endsAt: reader.f64(), blockedUntil: reader.f64(), shares: flags / 2 };
  return reader.close() ? counter : undefined;
}

/** Returns whether a snapshot's record is a rate limiter's, and is valid. */
export function isLimiterRecord(record: format.SnapshotRecord): boolean {
  const role = classifyRecord(COUNTERS, record);
  if (role !== "entry") return role === "head";
  const counter = decodeCounterRecord(record.read());
  if (counter === undefined || record.nameBytes > RECORD_NAME_BYTES_MAX) return false;
  return hasValidNumbers(counter) && deadlineOf(counter) === record.header.rank;
}

function hasValidNumbers(counter: Counter): boolean {
  if (counter.kind === "window")
    return (
      Number.isSafeInteger(counter.used) &&
      [counter.endsAt, counter.blockedUntil, counter.shares].every(isCount) &&
      counter.shares <= WINDOW_SHARES_MAX
    );
  const { debt, updatedAt, max, windowMs } = counter;
  const isRate = isCount(max) && max > 0 && isCount(windowMs) && windowMs > 0;
  return isRate && isCount(updatedAt) && debt >= 0 && debt <= DEBT_MAX;
}

/** The largest burst and the longest wait at the highest rate, with a margin for rounding. */
export const DEBT_MAX: number = 4 * Number.MAX_SAFE_INTEGER * RATE_LIMIT_WINDOW_MS_MAX;

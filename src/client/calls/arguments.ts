/**
 * Validates caller arguments before anything is sent: wrong types, unknown options and strings that
 * are not valid keys.
 */
import { singleKeyInterval, prefixEnd, type KeyInterval } from "../../core/bytes.ts";
import { describeValue, isKey } from "../validation.ts";
import { types } from "node:util";
import { KEY_BYTES_MAX } from "../../core/limits.ts";
import { canonicalLease } from "../../core/kv/table/lease-id.ts";
import { EngineError, invalidArgument, invalidValue } from "../../errors.ts";
import type { Key, KeyRange, LeaseId, Target, Value } from "../kv.ts";
import type { Lease } from "../lease.ts";
import { CommandError } from "../../core/kv/rejections.ts";
import { packingError } from "./rejection-errors.ts";

/**
 * ASCII keys up to this length are encoded into cached buffer views, because creating a view costs
 * as much as packing a put.
 */
const SHORT_KEY_LENGTH_MAX = 64;
const EMPTY = new Uint8Array(0);
const keyScratch = Buffer.allocUnsafeSlow(4096);
/** Cached views of `keyScratch` for short keys, by length. */
const keyViews: (Uint8Array | undefined)[] = Array.from({ length: SHORT_KEY_LENGTH_MAX + 1 });
const valueScratch = Buffer.allocUnsafeSlow(4096);

/**
 * Encodes a string as UTF-8. Lone surrogates are rejected, because distinct strings would encode to
 * the same bytes.
 */
export function toBytes(value: string | Uint8Array, argument: string): Uint8Array {
  if (typeof value === "string") {
    const ascii = encodeShortAscii(value);
    if (ascii !== undefined) return ascii;
    if (!value.isWellFormed()) throw invalidArgument(argument, "string contains a lone surrogate and cannot be encoded as UTF-8");
    return Buffer.from(value, "utf8");
  }
  // Accepts a Uint8Array from another realm, but not a lookalike object.
  if (!types.isUint8Array(value))
    throw invalidArgument(argument, `must be a string or a Uint8Array, got ${describeValue(value)}`);
  const prototype: unknown = Object.getPrototypeOf(value);
  const isPlain = (prototype === Uint8Array.prototype || prototype === Buffer.prototype) && !Object.hasOwn(value, "length");
  // A subclass may override properties, so use only its bytes.
  const bytes = isPlain ? value : new Uint8Array(value as Uint8Array);
  if (bytes.byteLength === 0 && isDetached(value))
    throw invalidArgument(argument, "buffer is detached because it was transferred");
  return bytes;
}

/** Avoids Buffer.from(), whose calls into native code cost more than copying a short string. */
function encodeShortAscii(text: string): Uint8Array | undefined {
  if (text.length > SHORT_KEY_LENGTH_MAX) return undefined;
  const bytes = new Uint8Array(text.length);
  for (let i = 0; i < text.length; i++) {
    const unit = text.charCodeAt(i);
    if (unit > 0x7f) return undefined;
    bytes[i] = unit;
  }
  return bytes;
}

/** Like toBytes(), but the result shares no memory with the argument or with other buffers. */
function toOwnBytes(value: string | Uint8Array, argument: string): Uint8Array {
  return (typeof value === "string" ? encodeShortAscii(value) : undefined) ?? new Uint8Array(toBytes(value, argument));
}

function isDetached(bytes: Uint8Array): boolean {
  try {
    // Creating a view throws only if the buffer is detached.
    return new Uint8Array(bytes.buffer).byteLength < 0;
  } catch {
    return true;
  }
}

/**
 * Like toBytes(), for a value that is copied before the next call. Short strings reuse a scratch
 * buffer to save an allocation.
 */
function toTransientBytes(value: string | Uint8Array, argument: string, scratch: Buffer): Uint8Array {
  if (typeof value !== "string" || value.length * 3 > scratch.byteLength) return toBytes(value, argument);
  if (!value.isWellFormed()) throw invalidArgument(argument, "string contains a lone surrogate and cannot be encoded as UTF-8");
  return scratch.subarray(0, scratch.write(value, 0, "utf8"));
}

/** Returns the value. It saves encoding a string that cannot fit, which has at least as many bytes as characters. */
export function checkValueSize(value: Value, { maxRequestBytes }: { readonly maxRequestBytes: number }): Value {
  if (typeof value !== "string" || value.length <= maxRequestBytes) return value;
  throw packingError(new CommandError("requestBytes", maxRequestBytes));
}

/** The result is valid only until the next call. */
export function toValue(value: Value): Uint8Array {
  return toTransientBytes(value, "value", valueScratch);
}

/** The output buffer of encodeShortKey(). */
export const shortKeyBuffer: Uint8Array = keyScratch;

/** Fast path: writes a short ASCII key to `shortKeyBuffer` and returns its length, or 0 if toKey() is needed. */
export function encodeShortKey(key: Key): number {
  if (typeof key !== "string" || key.length > SHORT_KEY_LENGTH_MAX) return 0;
  for (let i = 0; i < key.length; i++) {
    const unit = key.charCodeAt(i);
    if (unit > 0x7f) return 0;
    shortKeyBuffer[i] = unit;
  }
  return key.length;
}

/** The result is valid only until the next call. */
export function toKey(key: Key): Uint8Array {
  const length = encodeShortKey(key);
  if (length > 0) return (keyViews[length] ??= keyScratch.subarray(0, length));
  // A string has at least as many UTF-8 bytes as UTF-16 units, so an oversized one can be rejected
  // without encoding it.
  const bytes = typeof key === "string" && key.length > KEY_BYTES_MAX ? undefined : toTransientBytes(key, "key", keyScratch);
  if (bytes === undefined || bytes.byteLength === 0 || bytes.byteLength > KEY_BYTES_MAX)
    throw invalidArgument("key", `must be 1 to ${KEY_BYTES_MAX} bytes`);
  return bytes;
}

/** Returns the lease ID, given an ID or a lease handle. Throws INVALID_ARGUMENT for anything else. */
export function toLeaseId(lease: LeaseId | Lease): string;
export function toLeaseId(lease: LeaseId | Lease | undefined): string | undefined;
export function toLeaseId(lease: LeaseId | Lease | undefined): string | undefined {
  if (lease === undefined) return undefined;
  const id: unknown = typeof lease === "object" && lease !== null ? lease.id : lease;
  const canonical = typeof id === "string" ? canonicalLease(id) : undefined;
  if (canonical !== undefined) return canonical;
  const reason = `must be a lease or a non-zero lease ID of 1 to 16 lowercase hex digits, got ${describeValue(id)}`;
  throw invalidArgument("lease", reason);
}

/** Converts a range to an interval. Only `all: true` selects the whole keyspace. */
export function toInterval(range: KeyRange): KeyInterval {
  if (typeof range !== "object" || range === null)
    throw invalidArgument("range", `must be { prefix }, { start, end? } or { all: true }, got ${describeValue(range)}`);
  const fields = range as { prefix?: Key; start?: Key; end?: Key; all?: boolean };
  const names = Object.keys(fields);
  for (const name of names) {
    if (name !== "prefix" && name !== "start" && name !== "end" && name !== "all")
      throw invalidArgument("range", `unknown property ${name}; options go in the next argument, as in ({ prefix }, { signal })`);
  }
  const hasEnd = names.includes("end");
  if (names.length - Number(hasEnd) !== 1) {
    throw invalidArgument("range", "must have exactly one of prefix, start and all; use { all: true } to select all keys");
  }
  if (names.includes("all")) {
    if (fields.all !== true || hasEnd)
      throw invalidArgument("range", "all must be true and cannot be combined with other properties");
    return { start: EMPTY, end: undefined };
  }
  if (names.includes("prefix")) {
    if (fields.prefix === undefined)
      throw invalidArgument("prefix", "must not be undefined; use { all: true } to select all keys");
    if (hasEnd) throw invalidArgument("range", "prefix cannot be combined with end");
    const start = toOwnBytes(fields.prefix, "prefix");
    if (start.byteLength === 0) throw invalidArgument("prefix", "must not be empty; use { all: true } to select all keys");
    return { start, end: prefixEnd(start) };
  }
  if (fields.start === undefined) throw invalidArgument("start", "must not be undefined; use { all: true } to select all keys");
  if (hasEnd && fields.end === undefined) throw invalidArgument("end", "must not be undefined; omit it for an open-ended range");
  return { start: toOwnBytes(fields.start, "start"), end: fields.end === undefined ? undefined : toOwnBytes(fields.end, "end") };
}

export function toTargetInterval(target: Target): KeyInterval {
  return isKey(target) ? singleKeyInterval(toKey(target)) : toInterval(target);
}

/** Adds the key to the error of a single-key call, since members omit it from rejections. */
export function withKeyName<E>(error: E, key: Key): E | EngineError {
  const id = typeof key === "string" ? key : key.toHex();
  if (EngineError.is(error, "INVALID_VALUE")) return invalidValue(id, error.details.issues);
  if (!EngineError.is(error, "NOT_FOUND") || error.details.resource !== "key") return error;
  return new EngineError("NOT_FOUND", `key ${id} not found, so its value or lease cannot be kept`, { resource: "key", id });
}

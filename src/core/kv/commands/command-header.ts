/**
 * The encoding of commands, which are concatenated to form the payload of a batch. Each command has
 * its own header and its own result. A batch is not atomic.
 *
 *   u32 length of the whole command | u8 op | u8 flags | u16 0
 *   u32 keyBytes | u32 valueBytes | u32 expectedBytes
 *   [f64 ttlMs] [u32 lease, high word | u32 lease, low word]  each if its flag is set
 *   key | value | expected
 *
 * For a range deletion, `value` is the exclusive end of the interval.
 */
import { NARROW_RESULT_BYTES } from "../../limits.ts";
import { prefixEnd, type KeyInterval } from "../../bytes.ts";

export const OP_PUT = 1;
export const OP_DELETE_KEY = 2;
export const OP_DELETE_RANGE = 3;
export const OP_COMPARE_AND_SWAP = 4;
/** `value` is an encoded transaction (txn-codec.ts). */
export const OP_TXN = 5;
/** `value` is the revision, as f64. */
export const OP_COMPACT = 6;
/** A grant has its ID and TTL, and a revocation its ID, in the same fields as a put. The value of a renewal is a list of IDs. */
export const OP_LEASE_GRANT = 7;
export const OP_LEASE_RENEW = 8;
export const OP_LEASE_REVOKE = 9;
/** `value` is f64 maxRevisions | f64 maxBytes: the new history limits. */
export const OP_HISTORY_LIMITS = 10;
/** Replaces a command that the leader rejected for lack of space (commands/no-space.ts). */
export const OP_NO_SPACE = 11;
/**
 * Discards history to reclaim space. The leader proposes it when the quota is nearly exhausted.
 * `value` is the last revision to discard (inclusive), as f64.
 */
export const OP_FREE_HISTORY = 12;
/** `value` is f64 window | f64 lifeMs. */
export const OP_SESSION_OPEN = 13;
/** `value` is the session ID, high word first. */
export const OP_SESSION_CLOSE = 14;
/**
 * Adds to a counter (machine/key-writer.ts). `value` is the amount, as f64. A TTL or lease applies
 * only if the command creates the key.
 */
export const OP_INCREMENT = 15;
/** `value` is a change to users or roles (auth/auth-change.ts). */
export const OP_AUTH = 16;
/**
 * Stops all renewals of a lease, so that it expires at its current deadline unless it is revoked first. Applies only
 * if `key` is attached to the lease and has the create revision in `value`, as f64.
 */
export const OP_LEASE_DRAIN = 17;
/** `value` is the leader's storage quota in bytes, as f64 (unversioned/space-budget.ts). */
export const OP_STORAGE_QUOTA = 18;

export const FLAG_PREV_KV = 1;
/**
 * Compare-and-swap: the command has an expected value. Without this flag the key must be absent.
 * Key deletion: it applies only if the key has the command's lease, and the create revision in `expected`, as f64.
 */
export const FLAG_EXPECTED = 2;
export const FLAG_TTL = 4;
export const FLAG_COMMAND_LEASE = 8;
/** Range deletion: the interval has no upper bound. */
export const FLAG_NO_END = 16;
/** Lease grant: an outage does not extend the lease. */
export const FLAG_COUNTS_OUTAGES = 16;
/** Put: the key keeps its value, and the command carries none. */
export const FLAG_IGNORE_VALUE = 32;
/** Put: the key keeps its lease, if it has one. */
export const FLAG_IGNORE_LEASE = 64;

/**
 * Put: the result counts the other keys in siblingsOf(key). A lock's candidate thereby learns whether it must wait, at
 * a fraction of the cost of a transaction. Only FLAG_COMMAND_LEASE accompanies it.
 */
export const FLAG_COUNT_SIBLINGS = 128;

export const COMMAND_HEADER_BYTES = 20;
/** Size of the numeric fields in the value of an OP_NO_SPACE. */
export const NO_SPACE_BYTES = 24;
/** Size of an increment's amount. */
export const AMOUNT_BYTES = 8;

export interface CommandShape {
  op: number;
  flags: number;
  length: number;
  keyBytes: number;
  valueBytes: number;
  expectedBytes: number;
  ttlMs: number;
  lease: string | undefined;
}

/** A valid command, whose parts are views of its batch. */
export interface CommandView extends Readonly<CommandShape> {
  /** The level whose rules apply to it. */
  readonly featureLevel: number;
  key(): Uint8Array;
  value(): Uint8Array;
}

/** Returns whether a command other than a transaction is wide (wide-commands.ts). */
export function isWideWrite({ op, flags, keyBytes }: Readonly<CommandShape>): boolean {
  return (flags & FLAG_PREV_KV) !== 0 && (op === OP_DELETE_RANGE || keyBytes > NARROW_RESULT_BYTES);
}

/** Returns the keys that have the same prefix as `key`, up to and including its last slash. Without a slash, that is all keys. */
export function siblingsOf(key: Uint8Array): KeyInterval {
  let length = key.length;
  while (length > 0 && key[length - 1] !== 0x2f) length--;
  const start = new Uint8Array(length);
  for (let i = 0; i < length; i++) start[i] = key[i]!;
  return { start, end: prefixEnd(start) };
}

/** Returns the length of the command at this offset, or 0 if there is none. */
export function commandLengthAt(view: DataView, at: number): number {
  const remaining = view.byteLength - at;
  if (remaining < COMMAND_HEADER_BYTES) return 0;
  const length = view.getUint32(at, true);
  return length < COMMAND_HEADER_BYTES || length > remaining ? 0 : length;
}

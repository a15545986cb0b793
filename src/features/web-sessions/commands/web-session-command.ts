/**
 * The commands of a store of web sessions, carried as the value of an OP_WEB_SESSION whose key is the store's prefix. All
 * have one layout, in which byte strings have a u32 length, and unused fields are empty. Numbers are little-endian.
 *
 *   command   u8 kind | id | f64 ttlMs | expected | generation | cookie | data
 *   result    u8 outcome | f64 maxBytes
 */
import { ByteReader } from "../../../core/byte-reader.ts";
import { ByteWriter } from "../../../core/bytes.ts";
import { isCount } from "../../../core/count.ts";
import { RATE_LIMIT_KEY_BYTES_MAX } from "../../../core/limits.ts";
import { WEB_SESSION_BYTES_MAX, WEB_SESSION_TTL_MS_MAX } from "../limits.ts";

/**
 * A touch writes only if it moves the deadline by the TTL divided by this. An idle session can end that much early.
 * Replicated.
 */
const WEB_SESSION_TOUCHES_PER_TTL = 10;

export interface WebSessionBody {
  /** Distinguishes the sessions that have had this ID. */
  readonly generation: Uint8Array;
  readonly cookie: Uint8Array;
  readonly data: Uint8Array;
}

export interface WebSessionCommand extends WebSessionBody {
  /**
   * "update" and "touch" apply only to a live session of the `expected` generation, so they cannot undo a logout. "touch"
   * keeps its generation and data. "clear" removes a bounded number of sessions.
   */
  readonly kind: (typeof KINDS)[number];
  readonly id: Uint8Array;
  readonly ttlMs: number;
  readonly expected: Uint8Array;
}

/** A value's position in its list is its encoding, so these lists are append-only. */
const KINDS = ["create", "update", "touch", "destroy", "clear"] as const;
/** "missed" means that there was no such session, or that "clear" has more to do. */
export const WEB_SESSION_OUTCOMES = ["done", "missed", "full"] as const;

const writer = new ByteWriter();
const reader = new ByteReader();

/** Returns whether a touch would move the deadline far enough to be worth a write. */
export function isTouchDue(remainingMs: number, ttlMs: number): boolean {
  return Math.abs(ttlMs - remainingMs) >= ttlMs / WEB_SESSION_TOUCHES_PER_TTL;
}

/** Returns the kind of an encoded command without decoding it. */
export function webSessionCommandKind(bytes: Uint8Array): WebSessionCommand["kind"] | undefined {
  return bytes.length === 0 ? undefined : KINDS[bytes[0]!];
}

/** Encodes a command without validating it. The returned view is valid until the next call. */
export function packWebSessionCommand(command: WebSessionCommand): Uint8Array {
  writer.length = 0;
  writer.u8(KINDS.indexOf(command.kind));
  writer.bytes(command.id);
  writer.f64(command.ttlMs);
  for (const field of [command.expected, command.generation, command.cookie, command.data]) writer.bytes(field);
  return writer.written();
}

/** Decodes and validates a command, whose fields alias the view. Returns undefined if it is invalid. Never throws. */
export function readWebSessionCommandAt(view: DataView, at: number, length: number): WebSessionCommand | undefined {
  const kind = KINDS[reader.openAt(view, at, length).u8()];
  const [id, ttlMs, expected] = [readName(reader), reader.f64(), readName(reader)];
  reader.check(isCount(ttlMs) && ttlMs <= WEB_SESSION_TTL_MS_MAX);
  const command = kind && { kind, id, ttlMs, expected, ...readWebSessionBody(reader) };
  return reader.close() ? command : undefined;
}

export function readWebSessionBody(from: ByteReader): WebSessionBody {
  return { generation: readName(from), cookie: from.bytes(WEB_SESSION_BYTES_MAX), data: from.bytes(WEB_SESSION_BYTES_MAX) };
}

/** Clients shorten IDs and generations like the keys of rate limiters. */
function readName(from: ByteReader): Uint8Array {
  return from.bytes(RATE_LIMIT_KEY_BYTES_MAX);
}

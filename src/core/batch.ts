/**
 * The payload of a "command" entry: a header identifying the originating member, then the state
 * machine commands, then their callers (kv/auth/caller.ts).
 *
 * The originating member responds to its callers when it applies the entry. The header is therefore
 * enough to find them, and no response crosses the network.
 *
 * A batch is not atomic: each command has its own result.
 */
import { wordsToHex, wordAt } from "./bytes.ts";
import { ENTRY_HEADER_BYTES } from "./raft/entry.ts";
import type { MemberId } from "./raft/configuration.ts";

/** Identifies a batch's originating member and gives its command count. */
export interface BatchHeader {
  readonly origin: MemberId;
  /**
   * Identifies which boot of the origin sent the batch, so that a restarted member does not respond
   * to calls from before the restart.
   */
  readonly bootId: number;
  /** The batch's sequence number at its origin. */
  readonly sequence: number;
  readonly commands: number;
  /**
   * The commands' session sequence numbers, or undefined if the batch has no session. The command
   * at zero-based position i has number `session.sequence + i`.
   */
  readonly session: BatchSession | undefined;
}

/**
 * The sequence numbers that a client session assigns to a batch's commands, for deduplication
 * (kv/state/session-table.ts).
 */
export interface BatchSession {
  /** The session ID: `high` holds the upper 32 bits and `low` the lower 32. */
  readonly high: number;
  readonly low: number;
  /** The first command's sequence number. */
  readonly sequence: number;
  /**
   * The client has received the results of all commands up to and including this number, so the
   * cluster may discard them.
   */
  readonly acked: number;
}

export const BATCH_VERSION = 1;
export const BATCH_HEADER_BYTES = 56;
const CALLER_BYTES_OFFSET = 20;
const SESSION_OFFSET = 32;
/**
 * Space reserved before a batch's first command. The two headers are written there later, so that
 * the commands need not be copied on their way into the log.
 */
export const BATCH_PREFIX_BYTES: number = ENTRY_HEADER_BYTES + BATCH_HEADER_BYTES;

/**
 * Writes the header of a record whose commands already start at BATCH_PREFIX_BYTES. Leaves the
 * session and the callers' length unchanged.
 */
export function writeBatchHeader(record: Uint8Array, header: Omit<BatchHeader, "session">): void {
  const view = new DataView(record.buffer, record.byteOffset + ENTRY_HEADER_BYTES, BATCH_HEADER_BYTES);
  view.setUint8(0, BATCH_VERSION);
  view.setUint8(1, 0);
  view.setUint16(2, 0, true);
  view.setUint32(4, header.commands, true);
  view.setUint32(8, Number.parseInt(header.origin.slice(0, 8), 16), true);
  view.setUint32(12, Number.parseInt(header.origin.slice(8), 16), true);
  view.setUint32(16, header.bootId, true);
  view.setFloat64(24, header.sequence, true);
}

/** Records that the last `bytes` of the record hold its callers. */
export function writeCallerBytes(record: Uint8Array, bytes: number): void {
  new DataView(record.buffer, record.byteOffset).setUint32(ENTRY_HEADER_BYTES + CALLER_BYTES_OFFSET, bytes, true);
}

/** Returns the callers at the end of a batch, or undefined if all commands are the application's. */
export function readBatchCallers(payload: Uint8Array): Uint8Array | undefined {
  const bytes = wordAt(payload, CALLER_BYTES_OFFSET);
  return bytes === 0 ? undefined : payload.subarray(Math.max(BATCH_HEADER_BYTES, payload.length - bytes));
}

/** Writes the session numbers to the record's header, or clears them if `session` is undefined. */
export function writeBatchSession(record: Uint8Array, session: BatchSession | undefined): void {
  const view = new DataView(
    record.buffer,
    record.byteOffset + ENTRY_HEADER_BYTES + SESSION_OFFSET,
    BATCH_HEADER_BYTES - SESSION_OFFSET,
  );
  view.setUint32(0, session?.high ?? 0, true);
  view.setUint32(4, session?.low ?? 0, true);
  view.setFloat64(8, session?.sequence ?? 0, true);
  view.setFloat64(16, session?.acked ?? 0, true);
}

/** Reads the session numbers written by writeBatchSession(). */
export function readBatchSession(record: Uint8Array): BatchSession | undefined {
  return readSession(new DataView(record.buffer, record.byteOffset + ENTRY_HEADER_BYTES, BATCH_HEADER_BYTES));
}

/** Reads the header. Returns undefined if the payload is not a batch of a known version. */
export function readBatchHeader(payload: Uint8Array): BatchHeader | undefined {
  if (payload.byteLength < BATCH_HEADER_BYTES) return undefined;
  const view = new DataView(payload.buffer, payload.byteOffset, BATCH_HEADER_BYTES);
  const sequence = view.getFloat64(24, true);
  if (view.getUint8(0) !== BATCH_VERSION || !Number.isSafeInteger(sequence)) return undefined;
  return {
    origin: formatOrigin(view.getUint32(8, true), view.getUint32(12, true)),
    bootId: view.getUint32(16, true),
    sequence,
    commands: view.getUint32(4, true),
    session: readSession(view),
  };
}

/**
 * Cache the last origin: consecutive batches usually share it, and formatting its ID costs more
 * than a put.
 */
const lastOrigin = { high: 0, low: 0, id: wordsToHex(0, 0) };

function formatOrigin(high: number, low: number): MemberId {
  if (high !== lastOrigin.high || low !== lastOrigin.low) {
    lastOrigin.high = high;
    lastOrigin.low = low;
    lastOrigin.id = wordsToHex(high, low);
  }
  return lastOrigin.id;
}

function readSession(view: DataView): BatchSession | undefined {
  const high = view.getUint32(SESSION_OFFSET, true);
  const low = view.getUint32(SESSION_OFFSET + 4, true);
  if (high === 0 && low === 0) return undefined;
  return { high, low, sequence: view.getFloat64(SESSION_OFFSET + 8, true), acked: view.getFloat64(SESSION_OFFSET + 16, true) };
}

/**
 * The payload of a "command" entry: a header that says which member sent the batch, then the
 * commands of the state machine, and then who has called for them (kv/accounts/caller.ts).
 *
 * The member that sent the batch answers its callers when it applies the entry itself. The header
 * is therefore all that is needed to find the callers, and no reply crosses the network.
 *
 * A batch is not atomic: each command has its own result.
 */
import { hexOfWords } from "./bytes.ts";
import { ENTRY_HEADER_BYTES } from "./raft/entry.ts";
import type { MemberId } from "./raft/configuration.ts";

/** The header of a batch. It says which member sent the batch and how many commands it has. */
export interface BatchHeader {
  readonly origin: MemberId;
  /**
   * Tells which start of the origin sent the batch. A member that was restarted does not answer
   * callers from before its restart.
   */
  readonly bootId: number;
  /** The number of this batch among those of the origin. */
  readonly sequence: number;
  readonly commands: number;
  /**
   * The session numbers of the commands, or undefined if the batch has no session. The command at
   * position i, counted from 0, has the number `session.sequence + i`.
   */
  readonly session: BatchSession | undefined;
}

/**
 * The numbers that a client's session gives to the commands of a batch
 * (kv/state/session-table.ts).
 */
export interface BatchSession {
  /** The session's id: `high` holds the upper 32 bits, `low` the lower 32. */
  readonly high: number;
  readonly low: number;
  /** The number of the first command. */
  readonly sequence: number;
  /**
   * The client has seen the answers to all commands up to and including this number, so the
   * cluster may forget them.
   */
  readonly acked: number;
}

export const BATCH_VERSION = 1;
export const BATCH_HEADER_BYTES = 56;
const CALLER_BYTES_AT = 20;
const SESSION_AT = 32;
/**
 * The bytes that the builder of a batch leaves free in front of the first command. The two headers
 * are written there later, so that the commands are not copied on their way into the log.
 */
export const BATCH_PREFIX_BYTES: number = ENTRY_HEADER_BYTES + BATCH_HEADER_BYTES;

/**
 * Writes the header of a record whose commands already begin at BATCH_PREFIX_BYTES. The session in
 * the header stays as it is, and so does the length of the callers.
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

/** Notes that the last `bytes` of the record are its callers. Members of version 0.1 ignore both. */
export function writeCallerBytes(record: Uint8Array, bytes: number): void {
  new DataView(record.buffer, record.byteOffset).setUint32(ENTRY_HEADER_BYTES + CALLER_BYTES_AT, bytes, true);
}

/** Returns the callers at the end of a batch, or undefined if it has only the application's commands. */
export function callersOf(payload: Uint8Array): Uint8Array | undefined {
  const at = CALLER_BYTES_AT;
  const bytes = (payload[at]! | (payload[at + 1]! << 8) | (payload[at + 2]! << 16) | (payload[at + 3]! << 24)) >>> 0;
  return bytes === 0 ? undefined : payload.subarray(Math.max(BATCH_HEADER_BYTES, payload.length - bytes));
}

/** Writes the session numbers into the record's header. With `undefined` it removes them. */
export function writeBatchSession(record: Uint8Array, session: BatchSession | undefined): void {
  const view = new DataView(record.buffer, record.byteOffset + ENTRY_HEADER_BYTES + SESSION_AT, BATCH_HEADER_BYTES - SESSION_AT);
  view.setUint32(0, session?.high ?? 0, true);
  view.setUint32(4, session?.low ?? 0, true);
  view.setFloat64(8, session?.sequence ?? 0, true);
  view.setFloat64(16, session?.acked ?? 0, true);
}

/** Reads the session numbers that writeBatchSession() has written. */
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
    origin: originOf(view.getUint32(8, true), view.getUint32(12, true)),
    bootId: view.getUint32(16, true),
    sequence,
    commands: view.getUint32(4, true),
    session: readSession(view),
  };
}

/** Batches of one member mostly follow each other, and making its id takes longer than a put. */
const lastOrigin = { high: 0, low: 0, id: hexOfWords(0, 0) };

function originOf(high: number, low: number): MemberId {
  if (high !== lastOrigin.high || low !== lastOrigin.low) {
    lastOrigin.high = high;
    lastOrigin.low = low;
    lastOrigin.id = hexOfWords(high, low);
  }
  return lastOrigin.id;
}

function readSession(view: DataView): BatchSession | undefined {
  const high = view.getUint32(SESSION_AT, true);
  const low = view.getUint32(SESSION_AT + 4, true);
  if (high === 0 && low === 0) return undefined;
  return { high, low, sequence: view.getFloat64(SESSION_AT + 8, true), acked: view.getFloat64(SESSION_AT + 16, true) };
}

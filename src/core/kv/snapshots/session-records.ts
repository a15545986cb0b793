/**
 * Sessions in the portable snapshot stream (snapshots/format.ts). The input is untrusted, so only
 * sessions that could occur in a valid state are accepted.
 */
import type { ByteWriter } from "../../bytes.ts";
import { REJECTION_CODES } from "../rejections.ts";
import { CACHED_RESULT_BYTES_MAX } from "../../limits.ts";
import { areValidSessionParams } from "../limit-checks.ts";
import {
  FLAG_BODY_CACHED,
  FLAG_BODY_DROPPED,
  SESSION_SEQUENCE_MAX,
  type CachedResult,
  type Session,
  type SessionTable,
} from "../state/session-table.ts";
import { CACHED_RESULT_HEADER_BYTES, SESSION_HEADER_BYTES, SESSION_SLOT_BYTES, TAG_RESULT, TAG_SESSION } from "./format.ts";
import { isCount } from "../../count.ts";

/** Writes a session and its cached outcomes, but not the result bodies. */
export function writeSession(writer: ByteWriter, session: Readonly<Session>): void {
  const { outcomes, revision, acked, highest } = session;
  const start = writer.length;
  writer.reserve(SESSION_HEADER_BYTES);
  writer.u32(TAG_SESSION);
  writer.u32(session.high);
  writer.u32(session.low);
  writer.u32(session.window);
  writer.f64(session.lifeMs);
  writer.f64(session.dueMs);
  writer.f64(acked);
  writer.u32(0);
  let resultCount = 0;
  for (let sequence = acked + 1; sequence <= highest; sequence++) {
    const at = sequence & (outcomes.length - 1);
    if (outcomes[at] === 0) continue;
    writer.u32(sequence - acked);
    writer.u32(outcomes[at]!);
    writer.f64(revision[at]!);
    resultCount++;
  }
  writer.setU32(start + SESSION_HEADER_BYTES - 4, resultCount);
}

export function writeCachedResult(writer: ByteWriter, { session, sequence, bytes }: CachedResult): void {
  writer.u32(TAG_RESULT);
  writer.u32(session.high);
  writer.u32(session.low);
  writer.f64(sequence);
  writer.bytes(bytes);
}

/** Restores the session at this offset, whose record must be complete. Returns false if it is invalid. */
export function restoreSession(table: SessionTable, view: DataView, at: number): boolean {
  const high = view.getUint32(at + 4, true);
  const low = view.getUint32(at + 8, true);
  const window = view.getUint32(at + 12, true);
  const lifeMs = view.getFloat64(at + 16, true);
  const dueMs = view.getFloat64(at + 24, true);
  const acked = view.getFloat64(at + 32, true);
  if (view.getUint32(at, true) !== TAG_SESSION || !areValidSessionParams({ window, lifeMs })) return false;
  if (!(dueMs >= 0 && dueMs <= Number.MAX_SAFE_INTEGER) || !isCount(acked) || acked >= SESSION_SEQUENCE_MAX) return false;
  const session = table.restore({ high, low, window, lifeMs, dueMs, acked });
  if (session === undefined) return false;
  const end = at + SESSION_HEADER_BYTES + view.getUint32(at + 40, true) * SESSION_SLOT_BYTES;
  for (let slot = at + SESSION_HEADER_BYTES; slot < end; slot += SESSION_SLOT_BYTES) {
    const outcome = view.getUint32(slot + 4, true);
    const revision = view.getFloat64(slot + 8, true);
    if (!isValidSlot(outcome, revision)) return false;
    if (!table.restoreSlot(session, acked + view.getUint32(slot, true), outcome, revision)) return false;
  }
  return true;
}

/**
 * Restores the cached result at this offset, whose record must be complete. Returns false if it is
 * invalid.
 */
export function restoreCachedResult(table: SessionTable, bytes: Uint8Array, view: DataView, at: number): boolean {
  const length = view.getUint32(at + 20, true);
  if (view.getUint32(at, true) !== TAG_RESULT || length > CACHED_RESULT_BYTES_MAX) return false;
  const from = at + CACHED_RESULT_HEADER_BYTES;
  const body = bytes.slice(from, from + length);
  return table.restoreResult(view.getUint32(at + 4, true), view.getUint32(at + 8, true), view.getFloat64(at + 12, true), body);
}

function isValidSlot(outcome: number, revision: number): boolean {
  const flags = outcome >>> 16;
  if (((outcome >>> 8) & 0xff) > REJECTION_CODES.length || !Number.isSafeInteger(revision) || revision < 1) return false;
  return flags <= 0xff && (flags & (FLAG_BODY_CACHED | FLAG_BODY_DROPPED)) !== (FLAG_BODY_CACHED | FLAG_BODY_DROPPED);
}

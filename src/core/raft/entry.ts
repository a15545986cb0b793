/**
 * Log entries and their encoding (docs/formats.md). The leader encodes an entry once, and the same
 * bytes are sent to the other members and written to every log.
 */
import { assert } from "../assert.ts";

/** The kind of an entry. A leader appends an "empty" entry at the start of its term. */
export type EntryKind = "command" | "configuration" | "empty";

/** A log entry. The other fields mirror the header of `record`. */
export interface Entry {
  readonly index: number;
  readonly term: number;
  /**
   * The lease clock reading in milliseconds, nondecreasing along the log. It is the state machine's
   * only source of time.
   */
  readonly clockMs: number;
  readonly kind: EntryKind;
  /**
   * The cluster's feature level at this entry (Configuration.featureLevel), nondecreasing along the
   * log. Every member applies the entry by this level's rules, even if it supports a higher one.
   */
  readonly featureLevel: number;
  /** The full encoding, including the header. Immutable once the entry is sealed. */
  readonly record: Uint8Array;
}

/**
 * The space that a proposer reserves before its payload, so that sealEntry() can write the header
 * without copying the payload.
 */
export const ENTRY_HEADER_BYTES = 32;
export const ENTRY_VERSION = 1;

/** The header stores the feature level minus one, so level 1 is stored as 0. */
const FEATURE_LEVEL_AT = 6;

const KINDS: readonly EntryKind[] = ["command", "configuration", "empty"];

/** Writes the header of a record whose payload is already in place. */
export function sealEntry(record: Uint8Array, fields: Omit<Entry, "record">): Entry {
  const view = new DataView(record.buffer, record.byteOffset, record.byteLength);
  view.setUint32(0, record.byteLength - ENTRY_HEADER_BYTES, true);
  view.setUint8(4, ENTRY_VERSION);
  view.setUint8(5, KINDS.indexOf(fields.kind) + 1);
  view.setUint16(FEATURE_LEVEL_AT, fields.featureLevel - 1, true);
  view.setFloat64(8, fields.index, true);
  view.setFloat64(16, fields.term, true);
  view.setFloat64(24, fields.clockMs, true);
  const { index, term, clockMs, kind, featureLevel } = fields;
  return { index, term, clockMs, kind, featureLevel, record };
}

/**
 * Returns the feature level of the entry at `offset`. The field has the same position in every
 * version, so that a build can recognize an entry that is too new for it.
 */
export function entryFeatureLevel(bytes: Uint8Array, offset: number): number {
  return new DataView(bytes.buffer, bytes.byteOffset + offset, ENTRY_HEADER_BYTES).getUint16(FEATURE_LEVEL_AT, true) + 1;
}

/** Returns a view of the payload, the bytes after the header. */
export function entryPayload(entry: Entry): Uint8Array {
  return entry.record.subarray(ENTRY_HEADER_BYTES);
}

/**
 * Decodes the entry at `offset`. Its record is a view into `bytes`. Returns undefined if the entry
 * is truncated, has an unknown version or kind, or contains a number that is out of range.
 */
export function decodeEntry(bytes: Uint8Array, offset: number): Entry | undefined {
  if (offset < 0 || bytes.byteLength - offset < ENTRY_HEADER_BYTES) return undefined;
  const view = new DataView(bytes.buffer, bytes.byteOffset + offset, ENTRY_HEADER_BYTES);
  const payloadBytes = view.getUint32(0, true);
  const kind = KINDS[view.getUint8(5) - 1];
  const featureLevel = view.getUint16(FEATURE_LEVEL_AT, true) + 1;
  if (view.getUint8(4) !== ENTRY_VERSION || kind === undefined) return undefined;
  const end = offset + ENTRY_HEADER_BYTES + payloadBytes;
  if (end > bytes.byteLength) return undefined;
  const index = view.getFloat64(8, true);
  const term = view.getFloat64(16, true);
  const clockMs = view.getFloat64(24, true);
  if (!Number.isSafeInteger(index) || index < 1 || !Number.isSafeInteger(term) || term < 1) return undefined;
  if (!(clockMs >= 0 && clockMs <= Number.MAX_SAFE_INTEGER)) return undefined;
  return { index, term, clockMs, kind, featureLevel, record: bytes.subarray(offset, end) };
}

/** Decodes concatenated entries that have been verified. Their records are views into `bytes`. */
export function decodeEntries(bytes: Uint8Array): Entry[] {
  const entries: Entry[] = [];
  for (let offset = 0; offset < bytes.byteLength;) {
    const entry = decodeEntry(bytes, offset);
    assert(entry !== undefined, "verified entries decode");
    entries.push(entry);
    offset += entry.record.byteLength;
  }
  return entries;
}

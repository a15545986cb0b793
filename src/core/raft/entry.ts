/**
 * A log entry and its encoding. The leader that proposes an entry encodes it once. The same bytes
 * are then sent to the other members and written to every log. docs/formats.md describes the
 * encoding.
 */

/** The kind of an entry. "empty" is the entry with which a leader begins its term. */
export type EntryKind = "command" | "configuration" | "empty";

/** An entry of the log. The other fields repeat what the header of `record` says. */
export interface Entry {
  readonly index: number;
  readonly term: number;
  /**
   * The reading of the lease clock, in milliseconds. It never goes back along the log. A state
   * machine knows no other time.
   */
  readonly clockMs: number;
  readonly kind: EntryKind;
  /**
   * The feature level of the cluster at this entry (Configuration.featureLevel). Every member
   * applies the entry by the rules of this level, whatever it knows besides. It never goes back
   * along the log.
   */
  readonly featureLevel: number;
  /** The whole encoding, header included. Nobody changes these bytes once the entry is sealed. */
  readonly record: Uint8Array;
}

/**
 * The bytes that a proposer leaves free in front of its payload. sealEntry() writes the header
 * there, so that the payload is not copied.
 */
export const ENTRY_HEADER_BYTES = 32;
export const ENTRY_VERSION = 1;

/** The header counts the feature levels from 0: level 1 is stored as 0. */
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
 * Returns the feature level of the entry that begins at `offset`. It has the same place in every
 * version, so that a program knows an entry that is too new for it.
 */
export function entryFeatureLevel(bytes: Uint8Array, offset: number): number {
  return new DataView(bytes.buffer, bytes.byteOffset + offset, ENTRY_HEADER_BYTES).getUint16(FEATURE_LEVEL_AT, true) + 1;
}

/** Returns the payload: the bytes behind the header, as a view and not a copy. */
export function entryPayload(entry: Entry): Uint8Array {
  return entry.record.subarray(ENTRY_HEADER_BYTES);
}

/**
 * Decodes the entry that begins at `offset`. Its record is a view of `bytes`. Returns undefined if
 * the bytes there are not one whole, well-formed entry: they are too short, of another version or
 * kind, or hold a number that is not a safe integer.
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

/**
 * The unversioned records of a machine's log. By the tag in their key, they are:
 *
 *   o        the log, with the fields of LogFields. It is a timer while a snapshot covers some entries.
 *   i NAME   an entry: f64 storeRevision | f64 windowMs | value. Its rank is its revision.
 */
import type { ByteReader } from "../../../core/byte-reader.ts";
import { isCount } from "../../../core/count.ts";
import { codecOf, integerField, type Codec } from "../../../core/kv/declarations/layout.ts";
import { entryListOf } from "../../../core/kv/unversioned/expiring-entries.ts";
import * as format from "../../../core/kv/unversioned/record-format.ts";
import { RECORD_NAME_BYTES_MAX } from "../../../core/limits.ts";

export const TAG_LOG = 0x6f;
export const TAG_ENTRY = 0x69;
export const TYPE_LOG = 40;
export const TYPE_ENTRY = 41;
/** The bytes before an entry's value. */
export const ENTRY_VALUE_OFFSET: number = format.HEADER_BYTES + 16;

export interface LogFields {
  /** The create revision of the machine's head key. */
  readonly createdAt: number;
  /** The last entry, or else `createdAt`. A query reads it from shared memory. */
  readonly lastRevision: number;
  /** The entries up to this revision are those of a deleted machine with the same name. */
  readonly orphanedThrough: number;
  /** The last entry that has expired, or else `createdAt`. */
  readonly expiredThrough: number;
  /** See TrimLogCommand. */
  readonly snapshotRevision: number;
  readonly appliedRevision: number;
}

const COUNT = integerField(0);

export const LOG_FIELDS: Codec<LogFields> = codecOf<LogFields>({
  createdAt: COUNT,
  lastRevision: COUNT,
  orphanedThrough: COUNT,
  expiredThrough: COUNT,
  snapshotRevision: COUNT,
  appliedRevision: COUNT,
});

/** Takes a reader of the whole value, and leaves it at the entry's own. */
export function openEntry(reader: ByteReader): { revision: number; storeRevision: number; windowMs: number } {
  return { revision: format.openRecord(reader).rank, storeRevision: COUNT.read(reader), windowMs: COUNT.read(reader) };
}

/** Returns whether a snapshot's record belongs to a machine's log, and is valid. */
export function isMachineLogRecord(record: format.SnapshotRecord): boolean {
  const { tag, nameBytes, valueBytes } = record;
  const { type, extraBytes, list, rank, tiebreak } = record.header;
  if ((type !== TYPE_LOG && type !== TYPE_ENTRY) || extraBytes !== 0 || !isCount(rank)) return false;
  const reader = record.read();
  if (type === TYPE_LOG) {
    reader.skip(format.HEADER_BYTES);
    LOG_FIELDS.read(reader);
    const isListValid = list === format.WINDOW_TIMERS || list === format.NO_LIST;
    const isIdValid = tiebreak > 0 && tiebreak % format.LISTS_PER_PREFIX === 0;
    return reader.close() && tag === TAG_LOG && nameBytes === 0 && isListValid && isIdValid;
  }
  openEntry(reader);
  reader.skip(Math.max(0, valueBytes - ENTRY_VALUE_OFFSET));
  const isListed = list > format.LISTS_PER_PREFIX && entryListOf(list) === 0 && tiebreak === 0;
  return reader.close() && tag === TAG_ENTRY && nameBytes > 0 && nameBytes <= RECORD_NAME_BYTES_MAX && isListed;
}

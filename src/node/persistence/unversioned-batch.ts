/**
 * Writes the unversioned records to a record store, each under its sequence number. A record that is written and
 * superseded between two batches never reaches the store, which is the fate of most jobs.
 */
import { TAG_EVICTABLE, TAG_UNVERSIONED } from "../../core/kv/snapshots/format.ts";
import { KV_HEADER_BYTES, packKv } from "../../core/kv/table/packed-kv.ts";
import type { RecordRef, Table } from "../../core/kv/table/table.ts";
import { recordsOf, type UnversionedStore } from "../../core/kv/unversioned/unversioned-store.ts";
import { NUMBER_KEY_BYTES, writeNumberKey } from "../../storage/records/record-index.ts";
import type { PartWriter } from "../../storage/records/store-format.ts";

/** A table of records: its tag in the keys of a store, "u" or "v" in ASCII, and in the portable stream. */
interface RecordTable {
  readonly name: "unversioned" | "evictable";
  readonly keyTag: number;
  readonly streamTag: number;
}

export const RECORD_TABLES: readonly RecordTable[] = [
  { name: "unversioned", keyTag: 117, streamTag: TAG_UNVERSIONED },
  { name: "evictable", keyTag: 118, streamTag: TAG_EVICTABLE },
];

/** A state of the unversioned records, which must be pinned. */
export interface UnversionedPosition {
  readonly sequence: number;
  /** The position after the last event of that state. */
  readonly endEvent: number;
  readonly supersededBytes: number;
}

export function unversionedPositionOf({ sequence, table, supersededBytes }: UnversionedStore): UnversionedPosition {
  return { sequence, endEvent: table?.endEvent ?? 0, supersededBytes };
}

/**
 * Writes the changes between `stored` and `target`, or all records if `stored` is undefined because the store is new. Yields
 * after each record that it visits.
 */
export function* writeUnversioned(
  parts: PartWriter,
  tags: RecordTable,
  table: Table | undefined,
  stored: UnversionedPosition | undefined,
  target: UnversionedPosition,
): Generator<void> {
  if (table === undefined) return;
  if (stored === undefined) {
    for (const ref of recordsOf({ table, sequence: target.sequence }))
      yield ref === 0 ? undefined : putUnversioned(parts, tags, table, ref);
    return;
  }
  // One flag for each sequence number since the last batch.
  const isSuperseded = new Uint8Array(target.sequence - stored.sequence + 1);
  for (let at = stored.endEvent; at < target.endEvent; at++) {
    const previous = table.previous(table.event(at));
    if (previous !== 0 && table.version(previous) > 0) {
      const sequence = table.revision(previous);
      if (sequence > stored.sequence) isSuperseded[sequence - stored.sequence] = 1;
      else writeKey(parts, tags, parts.beginDelete(NUMBER_KEY_BYTES), sequence);
    }
    yield;
  }
  for (let at = stored.endEvent; at < target.endEvent; at++) {
    const ref = table.event(at);
    if (table.version(ref) > 0 && isSuperseded[table.revision(ref) - stored.sequence] === 0)
      putUnversioned(parts, tags, table, ref);
    yield;
  }
}

/** Writes a record of the portable stream, which has the same encoding. */
export function putEncoded(parts: PartWriter, record: Uint8Array, sequence: number): void {
  const tags = RECORD_TABLES.find(({ streamTag }) => streamTag === record[0])!;
  const offset = parts.beginPut(NUMBER_KEY_BYTES, record.length);
  writeKey(parts, tags, offset, sequence);
  parts.bytes.set(record, offset + NUMBER_KEY_BYTES);
}

function putUnversioned(parts: PartWriter, tags: RecordTable, table: Table, ref: RecordRef): void {
  const offset = parts.beginPut(NUMBER_KEY_BYTES, 1 + KV_HEADER_BYTES + table.keyBytes(ref) + table.valueBytes(ref));
  writeKey(parts, tags, offset, table.revision(ref));
  parts.bytes[offset + NUMBER_KEY_BYTES] = tags.streamTag;
  packKv(parts.view, offset + NUMBER_KEY_BYTES + 1, table, ref);
}

function writeKey(parts: PartWriter, tags: RecordTable, offset: number, sequence: number): void {
  writeNumberKey(parts.view, offset, { tag: tags.keyTag, high: sequence, low: 0 });
}

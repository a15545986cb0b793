/**
 * Placeholders for records that etcd compacted. etcd keeps the events of its compaction revision but
 * not the records that they superseded, which the table needs. An import inserts placeholders for
 * those. They are older than the oldest readable revision, so only a watch's previous value could expose them.
 */
import type { RecordRef, Table } from "./table.ts";

/** A placeholder has an empty value and this lease, the lowest 64-bit integer. */
export const PLACEHOLDER_LEASE = "8000000000000000";

export function isPlaceholder(table: Table, ref: RecordRef): boolean {
  return table.valueBytes(ref) === 0 && table.lease(ref) === PLACEHOLDER_LEASE;
}

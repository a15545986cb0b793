/**
 * Placeholders for records that etcd compacted. etcd keeps the events of its compaction revision but
 * not the records that they superseded, which the table needs. An import inserts placeholders for
 * those. They are older than the oldest readable revision, so only a watch's previous value could expose them.
 */
import { equalBytes, mapKeyToBytes } from "../../bytes.ts";
import type { RecordRef, Table } from "./table.ts";

/**
 * A placeholder has this lease and this value, because the record formats have no space for a flag. The lease alone is not
 * enough: clients may choose any lease ID, and a lock's key has an empty value.
 */
export const PLACEHOLDER_LEASE = "8000000000000000";
export const PLACEHOLDER_VALUE: Uint8Array = mapKeyToBytes("\0d-engine: compacted by etcd\0");

export function isPlaceholder(table: Table, ref: RecordRef): boolean {
  return (
    table.valueBytes(ref) === PLACEHOLDER_VALUE.length &&
    table.lease(ref) === PLACEHOLDER_LEASE &&
    equalBytes(table.value(ref), PLACEHOLDER_VALUE)
  );
}

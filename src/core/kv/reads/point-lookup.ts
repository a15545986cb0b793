/** Serves encoded point reads (point-reads.ts) from a table. */
import type { ByteWriter } from "../../bytes.ts";
import { writeKv } from "../table/packed-kv.ts";
import type { RecordRef, Table } from "../table/table.ts";
import { READ_ABSENT, READ_FOUND, READ_OMITTED } from "./point-reads.ts";
import { POINT_READS_MAX } from "../../limits.ts";
import { ByteStringReader } from "../../byte-reader.ts";

export interface PointLookup {
  readonly reads: Uint8Array;
  readonly count: number;
  readonly revision: number;
  /** Once the response exceeds this size, further values are omitted. */
  readonly maxBytes: number;
  /** If set, each read wants the record that its key got at exactly this revision. */
  readonly modRevisions?: readonly number[];
}

/** Encodes the response with `writer`. Malformed reads are reported as absent. */
export function lookUpPoints(table: Table, lookup: PointLookup, writer: ByteWriter): Uint8Array<ArrayBuffer> {
  const { count, revision, maxBytes, modRevisions } = lookup;
  writer.f64(revision);
  const reader = new ByteStringReader(lookup.reads);
  for (let remaining = Math.min(count, POINT_READS_MAX); remaining > 0; remaining--) {
    const key = reader.next();
    let ref = key === undefined || key.length === 0 ? 0 : table.find(key);
    const wanted = modRevisions?.[count - remaining];
    if (ref !== 0) ref = wanted === undefined ? table.asOf(ref, revision) : recordAt(table, key!, wanted, revision);
    if (ref === 0 || table.version(ref) === 0) writer.u8(READ_ABSENT);
    else if (writer.length >= maxBytes) writer.u8(READ_OMITTED);
    else {
      writer.u8(READ_FOUND);
      writeKv(writer, table, ref, false);
    }
  }
  return writer.take();
}

/** Returns the record that the key got at `modRevision`, or 0 if there is none up to the current `revision`. */
export function recordAt(table: Table, key: Uint8Array, modRevision: number, revision: number): RecordRef {
  const newest = modRevision > revision ? 0 : table.find(key);
  const ref = newest === 0 ? 0 : table.asOf(newest, modRevision);
  return ref !== 0 && table.revision(ref) === modRevision ? ref : 0;
}

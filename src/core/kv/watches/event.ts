/**
 * The encoding of a watch event: u8 flags | kv | [previous kv].
 *
 * The flags are 1 for a deletion, 2 for a newly created key, and 4 if the previous key-value pair
 * follows. A deletion's cause starts at bit 4. The events of a revision, or of one part of it, are
 * concatenated in operation order.
 */
import { isPlaceholder } from "../table/placeholder.ts";
import type { ByteWriter } from "../../bytes.ts";
import { decodeKv, KV_HEADER_BYTES, writeKv, type UnpackedKv } from "../table/packed-kv.ts";
import { CAUSES } from "../table/event-queue.ts";
import type { DeletionCause, RecordRef, Table } from "../table/table.ts";

export const FLAG_EVENT_DELETE = 1;
export const FLAG_CREATED = 2;
export const FLAG_EVENT_PREV_KV = 4;
const EVENT_CAUSE_SHIFT = 4;
/** Replaces the cause when it is unknown, as in events from an etcd server. */
export const FLAG_NO_CAUSE = 0xf0;

/** A decoded event. Keys and values are views. */
export interface UnpackedEvent {
  readonly kind: "put" | "delete";
  /** For a deletion, only `key` and `modRevision` are set. */
  readonly kv: UnpackedKv;
  /** Whether this put created the key. */
  readonly created: boolean;
  readonly cause: DeletionCause | undefined;
  readonly prevKv: UnpackedKv | undefined;
  readonly next: number;
}

/** Returns the encoded size of the event. */
export function watchEventBytes(table: Table, ref: RecordRef, withPrevious: boolean): number {
  const bytes = 1 + KV_HEADER_BYTES + table.keyBytes(ref) + table.valueBytes(ref);
  const previous = withPrevious ? table.previous(ref) : 0;
  if (previous === 0 || table.version(previous) === 0 || isPlaceholder(table, previous)) return bytes;
  return bytes + KV_HEADER_BYTES + table.keyBytes(previous) + table.valueBytes(previous);
}

/**
 * Encodes the event that created this record. With `withPrevious`, includes the previous key-value
 * pair, if any.
 */
export function writeWatchEvent(writer: ByteWriter, table: Table, ref: RecordRef, withPrevious: boolean): void {
  const cause = table.deletionCause(ref);
  let flags = 0;
  if (cause !== undefined) flags = FLAG_EVENT_DELETE | (CAUSES.indexOf(cause) << EVENT_CAUSE_SHIFT);
  else if (table.version(ref) === 1) flags = FLAG_CREATED;
  const previous = withPrevious ? table.previous(ref) : 0;
  const hasPrevious = previous !== 0 && table.version(previous) > 0 && !isPlaceholder(table, previous);
  writer.u8(hasPrevious ? flags | FLAG_EVENT_PREV_KV : flags);
  writeKv(writer, table, ref, false);
  if (hasPrevious) writeKv(writer, table, previous, false);
}

export function decodeWatchEvent(bytes: Uint8Array, offset: number): UnpackedEvent {
  const flags = bytes[offset] ?? 0;
  const kv = decodeKv(bytes, offset + 1);
  const prevKv = (flags & FLAG_EVENT_PREV_KV) === 0 ? undefined : decodeKv(bytes, kv.next);
  const isDeletion = (flags & FLAG_EVENT_DELETE) !== 0;
  return {
    kind: isDeletion ? "delete" : "put",
    kv,
    created: (flags & FLAG_CREATED) !== 0,
    cause: isDeletion ? CAUSES[flags >>> EVENT_CAUSE_SHIFT] : undefined,
    prevKv,
    next: prevKv?.next ?? kv.next,
  };
}

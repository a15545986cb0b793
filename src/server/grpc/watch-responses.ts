/**
 * Encodes WatchResponses that carry events. A revision's events are encoded once and shared by all
 * watches of all clients. Each response consists of a header (kv-responses.ts), the watch ID and
 * those events.
 */
import { WATCH_CHUNK_REVISIONS_MAX } from "../../client/limits.ts";
import type { WatchFeed } from "../../client/watches/feed.ts";
import type { SharedResponse } from "../../client/watches/feed-entry.ts";
import { FLAG_EVENT_DELETE, FLAG_EVENT_PREV_KV } from "../../core/kv/watches/event.ts";
import type { PackedEvents } from "./backend.ts";
import { packedEnd, protoKvBytes, writePackedKv, checkFilled, delimitedBytes, writeTagged } from "./kv-responses.ts";
import { WATCH_FRAGMENT_BYTES_MAX } from "../limits.ts";
import { EMPTY_BYTES } from "../../core/bytes.ts";
import { varint64Bytes, writeVarint64 } from "../../core/varint.ts";
import { ProtoReader } from "../../wire/codec/proto-reader.ts";

/**
 * Size limit for coalescing revisions into one response to a caught-up watch. With the other
 * fields, it fits in one HTTP/2 frame.
 */
const WATCH_COALESCE_BYTES_MAX = 16_200;
const WATCH_ID_TAG = 0x10;
/** The encoded `fragment` field, which indicates that the revision continues in the next response. */
export const FRAGMENT_FIELD: Uint8Array = Uint8Array.of(0x38, 1);

/**
 * Events encoded once and shared by all watches, across clients, that receive them. A batch holds
 * one revision, or several that were pending together.
 */
export interface EventBatch extends SharedResponse {
  /** The revision of the last event, or a later one if no events occurred in between. */
  readonly revision: number;
  /** Whether the last revision continues in the next batch. */
  readonly more: boolean;
  /** The encoded header, created when the batch is first sent. */
  header: Uint8Array | undefined;
}

/**
 * Batches as many complete revisions from `position` in the feed as fit in one response. The batch ends
 * before `end`, except that its first revision may extend past it. Returns undefined if the first
 * revision is still incomplete.
 */
export function batchAt(feed: WatchFeed, position: number, end: number): EventBatch | undefined {
  const { response } = feed.entry(position);
  if (response !== undefined && (response.isFull || response.next >= end)) return response as EventBatch;
  const maxBytes = feed.isLive ? WATCH_COALESCE_BYTES_MAX : feed.chunkBytes;
  const parts: PackedEvents[] = [];
  let bytes = 0;
  let next = position;
  let isFull = false;
  let isMidRevision = true;
  for (; next < feed.head && (next < end || isMidRevision); next++) {
    const { message } = feed.entry(next);
    bytes += message.bytes.length;
    isFull =
      message.type !== "events" ||
      (!isMidRevision && (message.more || bytes > maxBytes || parts.length >= WATCH_CHUNK_REVISIONS_MAX));
    if (isFull) break;
    parts.push(message);
    isMidRevision = message.more;
  }
  if (isMidRevision) return undefined;
  const batch = createEventBatch(parts, { next, isFull });
  feed.cacheResponse(feed.entry(position), batch);
  return batch;
}

/** Encodes revisions, or parts of one. */
export function createEventBatch(
  parts: readonly PackedEvents[],
  { next, isFull }: Pick<EventBatch, "next" | "isFull">,
): EventBatch {
  const { revision, more } = parts.at(-1)!;
  return { revision, encoded: encodeEvents(parts), more, next, isFull, header: undefined };
}

/** Encodes the field watch_id. It is empty for 0. */
export function watchIdField(id: string): Uint8Array {
  const high = Number.parseInt(id.slice(0, 8), 16);
  const low = Number.parseInt(id.slice(8), 16);
  if (high === 0 && low === 0) return EMPTY_BYTES;
  const field = new Uint8Array(1 + varint64Bytes(high, low));
  field[0] = WATCH_ID_TAG;
  writeVarint64(field, 1, high, low);
  return field;
}

/**
 * Splits encoded events into fragments of at most about WATCH_FRAGMENT_BYTES_MAX, which only a single
 * event can exceed. The fragments alias the input.
 */
export function splitIntoFragments(encoded: Uint8Array): Uint8Array[] {
  if (encoded.length <= WATCH_FRAGMENT_BYTES_MAX) return [encoded];
  const parts: Uint8Array[] = [];
  let fragmentStart = 0;
  const reader = new ProtoReader(encoded);
  while (reader.offset < reader.end) {
    const position = reader.offset;
    reader.skip(reader.tag());
    if (reader.offset - fragmentStart > WATCH_FRAGMENT_BYTES_MAX && position > fragmentStart) {
      parts.push(encoded.subarray(fragmentStart, position));
      fragmentStart = position;
    }
  }
  parts.push(encoded.subarray(fragmentStart));
  return parts;
}

/** Encodes all parts as the `events` fields of a WatchResponse. */
export function encodeEvents(parts: readonly PackedEvents[]): Uint8Array {
  let bytes = 0;
  for (const part of parts) bytes += encodedBytes(part);
  const buffer = Buffer.allocUnsafe(bytes);
  let position = 0;
  for (const part of parts) position = encode(part, buffer, position);
  return checkFilled(buffer, position);
}

export function encodedBytes({ bytes, count }: PackedEvents): number {
  const view = viewOf(bytes);
  let size = 0;
  for (let i = 0, offset = 0; i < count; i++, offset = nextEvent(view, offset)) size += delimitedBytes(eventBytes(view, offset));
  return size;
}

/** Writes the events as field 11, and returns the offset after them. */
function encode({ bytes, count }: PackedEvents, buffer: Buffer, start: number): number {
  const view = viewOf(bytes);
  let position = start;
  for (let i = 0, offset = 0; i < count; i++, offset = nextEvent(view, offset)) {
    const flags = view.getUint8(offset);
    position = writeTagged(buffer, position, 0x5a, eventBytes(view, offset));
    if ((flags & FLAG_EVENT_DELETE) !== 0) position = writeTagged(buffer, position, 0x08, 1);
    position = writePackedKv(buffer, position, 0x12, bytes, view, offset + 1);
    if ((flags & FLAG_EVENT_PREV_KV) !== 0)
      position = writePackedKv(buffer, position, 0x1a, bytes, view, packedEnd(view, offset + 1));
  }
  return position;
}

function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

function eventBytes(view: DataView, offset: number): number {
  const flags = view.getUint8(offset);
  const size = ((flags & FLAG_EVENT_DELETE) !== 0 ? 2 : 0) + delimitedBytes(protoKvBytes(view, offset + 1));
  return (flags & FLAG_EVENT_PREV_KV) === 0 ? size : size + delimitedBytes(protoKvBytes(view, packedEnd(view, offset + 1)));
}

function nextEvent(view: DataView, offset: number): number {
  const end = packedEnd(view, offset + 1);
  return (view.getUint8(offset) & FLAG_EVENT_PREV_KV) !== 0 ? packedEnd(view, end) : end;
}

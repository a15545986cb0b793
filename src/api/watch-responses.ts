/**
 * Encodes WatchResponses that carry events. A revision's events are encoded once and shared by all
 * watches of all clients. Each response consists of a header (kv-responses.ts), the watch ID and
 * those events.
 */
import { PORTION_REVISIONS_MAX, type WatchFeed } from "../client/watches/feed.ts";
import type { SharedResponse } from "../client/watches/feed-entry.ts";
import { FLAG_EVENT_DELETE, FLAG_EVENT_PREV_KV } from "../core/kv/watches/event.ts";
import type { PackedEvents } from "./backend.ts";
import { packedEnd, protoKvBytes, writePackedKv, type ResponseHeads } from "./kv-responses.ts";
import { varintBytes, wordsBytes, writeVarint, writeWords } from "./codec/proto-writer.ts";

/** The encoded `fragment` field, which indicates that the revision continues in the next response. */
export const MORE_FOLLOWS: Uint8Array = Uint8Array.of(0x38, 1);

/**
 * Larger responses are split at event boundaries for clients that requested fragments. Equal to
 * etcd's maximum request size plus 512 KiB.
 */
export const FRAGMENT_BYTES_MAX = 2_097_152;

/**
 * Size limit for coalescing revisions into one response to a caught-up watch. With the other
 * fields, it fits in one HTTP/2 frame.
 */
const LIVE_BYTES_MAX = 16_200;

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
  head: Uint8Array | undefined;
}

/**
 * Batches as many complete revisions from feed position `at` as fit in one response. The batch ends
 * before `end`, except that its first revision may extend past it. Returns undefined if the first
 * revision is still incomplete.
 */
export function batchAt(feed: WatchFeed, at: number, end: number): EventBatch | undefined {
  const { response } = feed.entry(at);
  if (response !== undefined && (response.isFull || response.next >= end)) return response as EventBatch;
  const bytesMax = feed.isLive ? LIVE_BYTES_MAX : feed.portionBytes;
  const parts: PackedEvents[] = [];
  let bytes = 0;
  let next = at;
  let isFull = false;
  let isAmid = true;
  for (; next < feed.head && (next < end || isAmid); next++) {
    const { watched } = feed.entry(next);
    bytes += watched.bytes.length;
    isFull =
      watched.what !== "events" || (!isAmid && (watched.more || bytes > bytesMax || parts.length >= PORTION_REVISIONS_MAX));
    if (isFull) break;
    parts.push(watched);
    isAmid = watched.more;
  }
  if (isAmid) return undefined;
  const batch = batchOf(parts, { next, isFull });
  feed.keep(feed.entry(at), batch);
  return batch;
}

/** Encodes revisions, or parts of one. */
export function batchOf(parts: readonly PackedEvents[], { next, isFull }: Pick<EventBatch, "next" | "isFull">): EventBatch {
  const { revision, more } = parts.at(-1)!;
  return { revision, encoded: encodeEvents(parts), more, next, isFull, head: undefined };
}

/** Returns the encoded header of a batch. */
export function headOf(batch: EventBatch, heads: ResponseHeads): Uint8Array {
  if (batch.head !== undefined) return batch.head;
  const head = Buffer.allocUnsafe(heads.size(batch.revision));
  heads.write(head, 0, batch.revision);
  batch.head = head;
  return head;
}

/** Encodes the field watch_id. It is empty for 0. */
export function watchIdField(id: string): Uint8Array {
  const high = Number.parseInt(id.slice(0, 8), 16);
  const low = Number.parseInt(id.slice(8), 16);
  if (high === 0 && low === 0) return new Uint8Array(0);
  const field = Buffer.allocUnsafe(1 + wordsBytes(high, low));
  field[0] = 0x10;
  writeWords(field, 1, high, low);
  return field;
}

/**
 * Splits encoded events into fragments of at most about FRAGMENT_BYTES_MAX, which only a single
 * event can exceed. The fragments alias the input.
 */
export function fragmentsOf(encoded: Uint8Array): Uint8Array[] {
  if (encoded.length <= FRAGMENT_BYTES_MAX) return [encoded];
  const parts: Uint8Array[] = [];
  let from = 0;
  let at = 0;
  while (at < encoded.length) {
    const next = encodedEventEnd(encoded, at);
    if (next - from > FRAGMENT_BYTES_MAX && at > from) {
      parts.push(encoded.subarray(from, at));
      from = at;
    }
    at = next;
  }
  parts.push(encoded.subarray(from));
  return parts;
}

/** Returns the offset after the encoded event at `at`. */
export function encodedEventEnd(encoded: Uint8Array, at: number): number {
  let length = 0;
  let shift = 1;
  let next = at + 1;
  for (;;) {
    const byte = encoded[next++]!;
    length += (byte & 0x7f) * shift;
    if (byte < 0x80) return next + length;
    shift *= 128;
  }
}

/** Encodes all parts as the `events` fields of a WatchResponse. */
export function encodeEvents(parts: readonly PackedEvents[]): Uint8Array {
  let bytes = 0;
  for (const part of parts) bytes += encodedBytes(part);
  const buffer = Buffer.allocUnsafe(bytes);
  let at = 0;
  for (const part of parts) at = encode(part, buffer, at);
  return buffer;
}

/** Returns the size of the encoded events. */
export function encodedBytes({ bytes, count }: PackedEvents): number {
  const view = viewOf(bytes);
  let size = 0;
  for (let i = 0, offset = 0; i < count; i++) {
    const event = eventBytes(view, offset);
    size += 1 + varintBytes(event) + event;
    offset = nextEvent(view, offset);
  }
  return size;
}

/** Writes the events as field 11, and returns the offset after them. */
function encode({ bytes, count }: PackedEvents, buffer: Buffer, start: number): number {
  const view = viewOf(bytes);
  let at = start;
  for (let i = 0, offset = 0; i < count; i++) {
    const flags = view.getUint8(offset);
    buffer[at] = 0x5a;
    at = writeVarint(buffer, at + 1, eventBytes(view, offset));
    if ((flags & FLAG_EVENT_DELETE) !== 0) {
      buffer[at++] = 0x08;
      buffer[at++] = 1;
    }
    at = writePackedKv(buffer, at, 0x12, bytes, view, offset + 1);
    if ((flags & FLAG_EVENT_PREV_KV) !== 0) at = writePackedKv(buffer, at, 0x1a, bytes, view, packedEnd(view, offset + 1));
    offset = nextEvent(view, offset);
  }
  return at;
}

function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

function eventBytes(view: DataView, offset: number): number {
  const flags = view.getUint8(offset);
  const kv = protoKvBytes(view, offset + 1);
  let size = ((flags & FLAG_EVENT_DELETE) !== 0 ? 2 : 0) + 1 + varintBytes(kv) + kv;
  if ((flags & FLAG_EVENT_PREV_KV) !== 0) {
    const before = protoKvBytes(view, packedEnd(view, offset + 1));
    size += 1 + varintBytes(before) + before;
  }
  return size;
}

function nextEvent(view: DataView, offset: number): number {
  const end = packedEnd(view, offset + 1);
  return (view.getUint8(offset) & FLAG_EVENT_PREV_KV) !== 0 ? packedEnd(view, end) : end;
}

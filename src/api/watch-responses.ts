/**
 * The parts of a WatchResponse with events. The events of a revision are encoded once, for all
 * watches of all clients. Each response has a header (kv-responses.ts), the id of the watch, and
 * these events.
 */
import { PORTION_REVISIONS_MAX, type WatchFeed } from "../client/watches/feed.ts";
import type { SharedResponse } from "../client/watches/feed-entry.ts";
import { FLAG_EVENT_DELETE, FLAG_EVENT_PREV_KV } from "../core/kv/watches/event.ts";
import type { PackedEvents } from "./backend.ts";
import { packedEnd, protoKvBytes, writePackedKv, type ResponseHeads } from "./kv-responses.ts";
import { varintBytes, wordsBytes, writeVarint, writeWords } from "./codec/proto-writer.ts";

/** The field `fragment`. It says that the revision continues in the next response. */
export const MORE_FOLLOWS: Uint8Array = Uint8Array.of(0x38, 1);

/**
 * Larger responses are cut between events, for clients that have asked for it. It is etcd's largest
 * request and 512 KiB.
 */
export const FRAGMENT_BYTES_MAX = 2_097_152;

/**
 * The largest size of several revisions in one response to a watch of the present. With the other
 * fields, it fits into one frame of HTTP/2.
 */
const LIVE_BYTES_MAX = 16_200;

/**
 * Encoded events. They are encoded once for all watches of all clients that are sent the same. A
 * batch has one revision, or several revisions that waited together.
 */
export interface EventBatch extends SharedResponse {
  /** The revision of the last event, or a later one up to which there are no others. */
  readonly revision: number;
  /** The last revision continues in the next batch. */
  readonly more: boolean;
  /** The encoded header. It is made when the first watch is sent the batch. */
  head: Uint8Array | undefined;
}

/**
 * Returns the revisions of the feed from `at` on, as many as fit into one response. Each of them is
 * whole. They end before `end`, but the first one may go on beyond it. Returns undefined if the
 * rest of the first one is not there yet.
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
 * Cuts encoded events into parts of at most about FRAGMENT_BYTES_MAX. Only a single event can be
 * larger. The parts are views.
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

/** Returns the fields `events` of a WatchResponse with all of these. */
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

/** Writes the events as fields with number 11. Returns the offset after them. */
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

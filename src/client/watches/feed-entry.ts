/**
 * One message from the node in a feed's log (feed.ts). Thousands of watches may read it, so its
 * events are decoded once, on first use. Each reader then gets its own objects.
 */
import { decodeText } from "../../host/text.ts";
import type { WatchUpdate } from "../../protocol/messages.ts";
import { decodeWatchEvent, type UnpackedEvent } from "../../core/kv/watches/event.ts";
import type { WatchBatch, WatchEvent } from "../watch.ts";
import { createKeyValueWithKey, createDeleteEvent } from "../decoded-kv.ts";

/**
 * Estimated memory overhead of one entry in a feed's log, charged against the log's budget in
 * addition to its payload.
 */
const FEED_ENTRY_OVERHEAD_BYTES = 200;

/** A response that a server thread encoded from a run of entries, shared by all its clients. */
export interface SharedResponse {
  /** The position after the last included entry. */
  readonly next: number;
  /** Whether no more entries fit. */
  readonly isFull: boolean;
  readonly encoded: Uint8Array;
}

export class FeedEntry {
  readonly message: WatchUpdate;
  /** For an unread progress entry, this advances to the latest revision. */
  revision: number;
  /** For "progress" only: whether it was unsolicited. */
  isPeriodic: boolean;
  /** Number of watches positioned at this entry. */
  subscriberCount = 0;
  response: SharedResponse | undefined;
  #events: readonly UnpackedEvent[] | undefined;
  #keys: readonly (Uint8Array | string)[] | undefined;

  constructor(message: WatchUpdate, isPeriodic = false) {
    this.message = message;
    this.revision = message.revision;
    this.isPeriodic = isPeriodic;
  }

  /** The entry's memory footprint. */
  get bytes(): number {
    return FEED_ENTRY_OVERHEAD_BYTES + this.message.bytes.byteLength + (this.response?.encoded.length ?? 0);
  }

  /** Returns the entry minus its first `skipCount` events, or undefined if none remain. */
  skipEvents(skipCount: number): FeedEntry | undefined {
    const { bytes, count } = this.message;
    if (skipCount === count) return undefined;
    let offset = 0;
    for (let i = 0; i < skipCount; i++) offset = decodeWatchEvent(bytes, offset).next;
    return new FeedEntry({ ...this.message, bytes: bytes.subarray(offset), count: count - skipCount });
  }

  /**
   * For "events" only. Returns a batch for one reader. With many readers, pass `isShared` to decode
   * each key only once.
   */
  batch(isShared: boolean): WatchBatch {
    const { revision, more } = this.message;
    const unpacked = (this.#events ??= unpackEvents(this.message));
    const keys = (this.#keys ??= unpacked.map(({ kv }) => (isShared ? (decodeText(kv.key) ?? kv.key) : kv.key)));
    // Most revisions have one event, and pushing onto an empty array would overallocate.
    const events = [toWatchEvent(unpacked[0]!, keys[0]!)];
    for (let i = 1; i < unpacked.length; i++) events.push(toWatchEvent(unpacked[i]!, keys[i]!));
    return more ? { kind: "events", revision, events, more } : { kind: "events", revision, events };
  }
}

function toWatchEvent({ kind, kv, created, cause, prevKv }: UnpackedEvent, key: Uint8Array | string): WatchEvent {
  const previous = prevKv === undefined ? undefined : createKeyValueWithKey(key, prevKv);
  return kind === "put"
    ? { kind, kv: createKeyValueWithKey(key, kv), created, prevKv: previous }
    : createDeleteEvent(key, cause, previous);
}

function unpackEvents({ bytes, count }: WatchUpdate): readonly UnpackedEvent[] {
  const events: UnpackedEvent[] = [];
  for (let i = 0, offset = 0; i < count; i++) {
    const event = decodeWatchEvent(bytes, offset);
    offset = event.next;
    events.push(event);
  }
  return events;
}

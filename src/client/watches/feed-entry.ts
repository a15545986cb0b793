/**
 * One message of the node in the log of a feed (feed.ts). Thousands of watches may read it. So its
 * events are unpacked only once, when the first reader needs them. Each reader then gets its own
 * objects.
 */
import { decodeText } from "../../host/text.ts";
import type { Watched } from "../../node/context/boundary.ts";
import { decodeWatchEvent, type UnpackedEvent } from "../../core/kv/watches/event.ts";
import { decodeKv, type UnpackedKv } from "../../core/kv/table/packed-kv.ts";
import type { WatchBatch, WatchEvent } from "../watch.ts";
import { createKeyValueOf, createDeletion } from "../decoded-kv.ts";

/** The memory of an entry besides its bytes. */
const ENTRY_BYTES = 200;

/** The response that a front end has made of some entries, for all its clients. */
export interface SharedResponse {
  /** The place behind the last entry that it has. */
  readonly next: number;
  /** It is true if no further entry can be added. */
  readonly isFull: boolean;
  readonly encoded: Uint8Array;
}

export class FeedEntry {
  readonly watched: Watched;
  /** For progress that nobody has read yet, this becomes the latest revision. */
  revision: number;
  /** Only for "progress": true if nobody has asked for it. */
  isPeriodic: boolean;
  /** The number of watches that are sent this entry next. */
  members = 0;
  response: SharedResponse | undefined;
  #events: readonly UnpackedEvent[] | undefined;
  #keys: readonly (Uint8Array | string)[] | undefined;

  constructor(watched: Watched, isPeriodic = false) {
    this.watched = watched;
    this.revision = watched.revision;
    this.isPeriodic = isPeriodic;
  }

  /** The memory that the entry takes. */
  get bytes(): number {
    return ENTRY_BYTES + this.watched.bytes.byteLength + (this.response === undefined ? 0 : this.response.encoded.length);
  }

  /** Only for "reset". The result has views. */
  kvs(): UnpackedKv[] {
    const { bytes, count } = this.watched;
    const kvs: UnpackedKv[] = [];
    for (let i = 0, offset = 0; i < count; i++) {
      const kv = decodeKv(bytes, offset);
      offset = kv.next;
      kvs.push(kv);
    }
    return kvs;
  }

  /** Returns an entry without the first events. Returns undefined if nothing is left. */
  without(skip: number): FeedEntry | undefined {
    const { bytes, count } = this.watched;
    if (skip === count) return undefined;
    let at = 0;
    for (let i = 0; i < skip; i++) at = decodeWatchEvent(bytes, at).next;
    return new FeedEntry({ ...this.watched, bytes: bytes.subarray(at), count: count - skip });
  }

  /**
   * Only for "events". Returns a batch for one reader. If there are many readers, `isShared` says
   * that each key is turned into text only once.
   */
  batch(isShared: boolean): WatchBatch {
    const { revision, more } = this.watched;
    const unpacked = (this.#events ??= unpackEvents(this.watched));
    const keys = (this.#keys ??= unpacked.map(({ kv }) => (isShared ? (decodeText(kv.key) ?? kv.key) : kv.key)));
    // Most revisions have one event. An array that begins empty and grows would reserve room for
    // many.
    const events = [eventOf(unpacked[0]!, keys[0]!)];
    for (let i = 1; i < unpacked.length; i++) events.push(eventOf(unpacked[i]!, keys[i]!));
    return more ? { kind: "events", revision, events, more } : { kind: "events", revision, events };
  }
}

function eventOf({ kind, kv, created, cause, prevKv }: UnpackedEvent, key: Uint8Array | string): WatchEvent {
  const before = prevKv === undefined ? undefined : createKeyValueOf(key, prevKv);
  return kind === "put" ? { kind, kv: createKeyValueOf(key, kv), created, prevKv: before } : createDeletion(key, cause, before);
}

function unpackEvents({ bytes, count }: Watched): readonly UnpackedEvent[] {
  const events: UnpackedEvent[] = [];
  for (let i = 0, offset = 0; i < count; i++) {
    const event = decodeWatchEvent(bytes, offset);
    offset = event.next;
    events.push(event);
  }
  return events;
}

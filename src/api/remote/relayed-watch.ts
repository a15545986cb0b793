/**
 * A remote client's watch. It shares a feed with all identical watches on this thread, and relays
 * the feed's entries while the client has credit.
 */
import { FeedMember } from "../../client/watches/feed-member.ts";
import type { WatchFeed, WatchOrder, WatchReader } from "../../client/watches/feed.ts";
import type { LocalWatches } from "../../client/watches/watches.ts";
import type { EngineError } from "../../errors.ts";
import type { CallId, FromNode, Watched } from "../../node/context/boundary.ts";
import { watchedOf } from "./protocol.ts";
import type { WatchRights } from "../../client/watches/judged-watch.ts";
import { WATCH_OUTPUT_BYTES } from "../../core/kv/limits.ts";

/** The stream that carries the watch. */
export interface WatchOutlet {
  /** Returns whether the stream is writable. If not, the watch is woken once it is. */
  hasRoomFor(watch: RelayedWatch): boolean;
  send(answer: FromNode): void;
  /** The watch has ended. If there is no error, the client has already been notified. */
  onWatchEnd(id: CallId, error: EngineError | undefined): void;
}

export class RelayedWatch implements WatchReader {
  readonly gathers = false;
  readonly member: FeedMember;
  readonly #id: CallId;
  readonly #outlet: WatchOutlet;
  #creditBytes = 0;

  constructor(watches: LocalWatches, order: WatchOrder, id: CallId, outlet: WatchOutlet, rights: WatchRights) {
    this.member = new FeedMember(watches, order, this, rights);
    this.#id = id;
    this.#outlet = outlet;
  }

  credit(bytes: number): void {
    this.#creditBytes += bytes;
    this.member.wake();
  }

  isReady(): boolean {
    return this.#creditBytes > 0 && this.#outlet.hasRoomFor(this);
  }

  onRegistered(revision: number): void {
    this.#outlet.send({ kind: "watching", call: this.#id, revision });
  }

  take(feed: WatchFeed, at: number): number {
    const entry = this.member.unrepeated(feed.entry(at));
    if (entry !== undefined) this.#send({ ...entry.watched, call: this.#id });
    return at + 1;
  }

  onProgress(revision: number): void {
    this.#send(watchedOf(this.#id, { what: "progress", revision }));
  }

  onCompacted(compactRevision: number): void {
    this.#send(watchedOf(this.#id, { what: "ended", compactRevision }));
    this.#outlet.onWatchEnd(this.#id, undefined);
  }

  onEnd(error: EngineError): void {
    this.#outlet.onWatchEnd(this.#id, error);
  }

  #send(watched: Watched): void {
    this.#creditBytes -= WATCH_OUTPUT_BYTES + watched.bytes.length;
    this.#outlet.send(watched);
  }
}

/**
 * A remote client's watch. It shares a feed with all identical watches on this thread, and relays
 * the feed's entries while the client has credit.
 */
import { FeedSubscription } from "../../client/watches/feed-subscriber.ts";
import type { WatchFeed, WatchSpec, WatchReader } from "../../client/watches/feed.ts";
import type { LocalWatches } from "../../client/watches/watches.ts";
import type { EngineError } from "../../errors.ts";
import type { CallId, FromNode, WatchUpdate } from "../../protocol/messages.ts";
import { createWatchMessage } from "../../wire/remote-protocol.ts";
import type { WatchPermissions } from "../../client/watches/watch-authorization.ts";
import { WATCH_MESSAGE_OVERHEAD_BYTES } from "../../core/limits.ts";

/** The stream that carries the watch. */
export interface WatchTransport {
  /** Returns whether the stream is writable. If not, the watch is woken once it is. */
  isWritableFor(watch: RelayedWatch): boolean;
  send(response: FromNode): void;
  /** The watch has ended. If there is no error, the client has already been notified. */
  onWatchEnd(id: CallId, error: EngineError | undefined): void;
}

export class RelayedWatch implements WatchReader {
  readonly isBatching = false;
  readonly subscription: FeedSubscription;
  readonly #id: CallId;
  readonly #transport: WatchTransport;
  #creditBytes = 0;

  constructor(watches: LocalWatches, spec: WatchSpec, id: CallId, transport: WatchTransport, permissions: WatchPermissions) {
    this.subscription = new FeedSubscription(watches, spec, this, permissions);
    this.#id = id;
    this.#transport = transport;
  }

  credit(bytes: number): void {
    this.#creditBytes += bytes;
    this.subscription.wake();
  }

  isReady(): boolean {
    return this.#creditBytes > 0 && this.#transport.isWritableFor(this);
  }

  onRegistered(revision: number): void {
    this.#transport.send({ kind: "watchCreated", call: this.#id, revision });
  }

  take(feed: WatchFeed, position: number): number {
    const entry = this.subscription.skipDuplicates(feed.entry(position));
    if (entry !== undefined) this.#send({ ...entry.message, call: this.#id });
    return position + 1;
  }

  onProgress(revision: number): void {
    this.#send(createWatchMessage(this.#id, { type: "progress", revision }));
  }

  onCompacted(compactRevision: number): void {
    this.#send(createWatchMessage(this.#id, { type: "ended", compactRevision }));
    this.#transport.onWatchEnd(this.#id, undefined);
  }

  onEnd(error: EngineError): void {
    this.#transport.onWatchEnd(this.#id, error);
  }

  #send(message: WatchUpdate): void {
    this.#creditBytes -= WATCH_MESSAGE_OVERHEAD_BYTES + message.bytes.length;
    this.#transport.send(message);
  }
}

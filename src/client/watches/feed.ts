/**
 * Fans out a single watch on the node to all identical watches on this thread. Its messages are
 * kept in a short log, in which each watch has a position (feed-subscriber.ts). Each pass delivers to
 * every watch whatever follows its position, so revisions that arrive faster than they can be
 * delivered are batched.
 *
 * A slow watch does not delay the others, and the log is bounded. A watch that needs an evicted
 * entry, or that starts in the past, reads history through a private feed and joins the others once
 * it has caught up.
 *
 * A feed with a single watch evicts nothing and applies backpressure instead: the node gets credit
 * back only for what the watch has consumed.
 */
import type { EngineError } from "../../errors.ts";
import type { WatchUpdate, ToNode } from "../../protocol/messages.ts";
import type { Clock } from "../../host/time/clock.ts";
import { FeedEntry, type SharedResponse } from "./feed-entry.ts";
import { feedKey } from "./feed-key.ts";
import { CompactSet } from "../../core/compact-set.ts";
import { WATCH_MESSAGE_OVERHEAD_BYTES } from "../../core/limits.ts";
import { WATCH_CHUNK_REVISIONS_MAX, WATCH_WHOLE_REVISION_BYTES_MAX } from "../limits.ts";
import { assert } from "../../core/assert.ts";

/**
 * Maximum size of a shared feed's log. A feed with a batching reader always gets this size. A watch that
 * needs an evicted entry falls back to history.
 */
const FEED_LOG_BYTES_MAX = 16 << 20;
/**
 * Log budget that each reader adds to a shared feed in which no reader batches. It equals
 * WATCH_WINDOW_BYTES, the credit that the reader would have alone.
 */
const FEED_LOG_BYTES_PER_READER = 256 << 10;
/**
 * Approximate size of one chunk of history delivered to a batching reader. It shrinks so that one
 * chunk per watch fits in the thread's budget.
 */
const WATCH_CHUNK_BYTES_MAX = 2_097_152;
/**
 * If any reader batches, a long delivery pass is followed by a pause of this multiple of its
 * duration, which frees the thread for other calls and lets more revisions be batched.
 */
const FEED_PAUSE_FACTOR = 3;
/** Maximum pause between a feed's delivery passes, which bounds the latency that batching adds. */
const FEED_PAUSE_MS_MAX = 20;

/** Which events a watch wants, and where it starts. */
export type WatchSpec = Omit<ToNode & { readonly kind: "watch" }, "kind" | "call" | "creditBytes">;

/** The consumer of a watch. */
export interface WatchReader {
  /**
   * Whether the reader takes several revisions at a time, and large revisions whole. Other readers
   * take the node's messages one by one.
   */
  readonly isBatching: boolean;
  /** Returns whether the reader can accept more. If not, it must call wake() as soon as it can. */
  isReady(): boolean;
  /** Signals that every event after `revision` will follow. Called first, and again after a restore. */
  onRegistered(revision: number): void;
  /**
   * Consumes feed entries (events or parts of a reset) from `position` up to `end`. Returns the
   * position of the first unconsumed entry, `position` itself to wait for more, or
   * NEEDS_PRIVATE_FEED if the entry can only be consumed from a private feed.
   */
  take(feed: WatchFeed, position: number, end: number): number;
  /** Signals that there are no further events up to this revision. */
  onProgress(revision: number): void;
  /** Signals that the watch has ended because the history it needs was compacted. */
  onCompacted(compactRevision: number): void;
  /** Signals that nothing more will arrive. Earlier entries can still be consumed. */
  onEnd(error: EngineError): void;
}

/** A feed's interface to one of its watches. `FeedSubscription` documents the members. */
export interface FeedSubscriber {
  readonly reader: WatchReader;
  readonly hasMore: boolean;
  deliveredRevision: number;
  feed: WatchFeed | undefined;
  position: number;
  isQueued: boolean;
  isBlocked: boolean;
  waitingAtHead: number;
  onRegistered(revision: number): void;
  onConsumed(message: WatchUpdate): void;
  onProgress(revision: number, isPeriodic: boolean): void;
  onCaughtUp(): void;
  onCompacted(compactRevision: number): void;
  moveToPrivateFeed(next?: readonly FeedEntry[]): void;
  close(): void;
}

/** A feed's interface to the manager of all feeds on its thread. `LocalWatches` documents the members. */
export interface FeedManager {
  bytes: number;
  readonly maxBytes: number;
  readonly count: number;
  readonly isFull: boolean;
  readonly clock: Clock;
  revision(): number;
  findFeed(key: string): WatchFeed | undefined;
  share(feed: WatchFeed, key: string, isLive: boolean): void;
  removeFeed(feed: WatchFeed): void;
  requestProgress(feed: WatchFeed): void;
  onWork(feed: WatchFeed): void;
  returnCredit(feed: WatchFeed, bytes: number): void;
}

export class WatchFeed {
  /** Credit that the node has charged and that has not been returned. */
  owedBytes = 0;
  /** The watch's ID on the node. */
  readonly id: number;
  readonly spec: WatchSpec;
  readonly creditBytes: number;
  /** Whether the feed has caught up with the current revision, as opposed to replaying history. */
  isLive = false;
  /** The key under which identical watches can join, or undefined if the feed is not shared. */
  key: string | undefined = undefined;
  readonly #manager: FeedManager;
  readonly #subscribers = new CompactSet<FeedSubscriber>();
  /** Number of subscribers with batching readers. */
  #batchingCount = 0;
  isRegistered = false;
  /** Set once nothing more will arrive from the node. */
  #hasEnded = false;
  /** The subscribers to serve in this pass, round-robin, and the index of the next one. */
  #queue: FeedSubscriber[] = [];
  #queueIndex = 0;
  /**
   * State of the current pass, which delivers the entries before #passHead. Other feeds are served
   * before the next pass.
   */
  #pass: "starting" | "serving" | "paused" | "done" = "done";
  #passHead = 0;
  #log: (FeedEntry | undefined)[] = [];
  /** Number of evicted slots at the start of #log, and the position of the first remaining entry. */
  #evictedSlots = 0;
  #firstPosition = 0;
  /** Number of subscribers that are fully caught up. */
  #caughtUpCount = 0;
  #bytes = 0;
  /** Credit that the node charged for the entries in the log, and credit not yet returned to it. */
  #chargedBytes = 0;
  /** Log bytes not covered by that credit. The total across all feeds is bounded. */
  #uncreditedBytes = 0;
  /** All events after this revision are in the log. */
  #evictedRevision = 0;
  #lastRevision = 0;
  /** The store revision when progress was requested from the node, or 0 once it has responded. */
  #progressRequestRevision = 0;
  /**
   * Managed by LocalWatches: whether the feed has work, the time spent in the current pass, and the
   * credit about to be returned to the node.
   */
  isBusy = false;
  passElapsedMs = 0;
  pendingCreditBytes = 0;

  /** `entries` are those that the first subscriber still needs from its previous feed. */
  constructor(manager: FeedManager, id: number, spec: WatchSpec, creditBytes: number, entries: readonly FeedEntry[]) {
    this.#manager = manager;
    this.id = id;
    this.spec = spec;
    this.creditBytes = creditBytes;
    for (const { message } of entries) this.#push(new FeedEntry(message));
  }

  get subscribers(): readonly FeedSubscriber[] {
    return [...this.#subscribers.values()];
  }

  get hasWork(): boolean {
    return this.#queueIndex < this.#queue.length;
  }

  /** The position after the last entry. */
  get head(): number {
    return this.#firstPosition + this.#log.length - this.#evictedSlots;
  }

  /** Whether more entries may arrive before the current ones are consumed. */
  get mayGrow(): boolean {
    return this.owedBytes === 0 && !this.#hasEnded;
  }

  /**
   * Chunk size for replaying history, chosen so that one chunk per watch on this thread fits in the
   * memory budget.
   */
  get chunkBytes(): number {
    return Math.min(WATCH_CHUNK_BYTES_MAX, Math.floor(this.#manager.maxBytes / this.#manager.count));
  }

  /** Whether several watches share the entries. */
  get isShared(): boolean {
    return this.#subscribers.size > 1;
  }

  entry(position: number): FeedEntry {
    return this.#log[position - this.#firstPosition + this.#evictedSlots]!;
  }

  /** Caches a response for the entry's other readers. */
  cacheResponse(entry: FeedEntry, response: SharedResponse): void {
    this.#bytes -= entry.bytes;
    entry.response = response;
    this.#bytes += entry.bytes;
  }

  /** Adds the first watch, positioned at the first entry. */
  joinFirst(subscriber: FeedSubscriber): void {
    this.#add(subscriber, this.#firstPosition);
  }

  /** Adds a watch that starts at the current store revision, `revision`. */
  join(subscriber: FeedSubscriber, revision: number): void {
    this.#add(subscriber, this.head);
    if (this.isRegistered) subscriber.onRegistered(Math.max(revision, this.#lastRevision));
  }

  /**
   * Adds a watch that needs only the events after its `deliveredRevision`. Returns false if the log does not
   * have all of them.
   */
  joinBehind(subscriber: FeedSubscriber): boolean {
    const { deliveredRevision } = subscriber;
    if (this.isLive ? !this.isRegistered || deliveredRevision < this.#evictedRevision : this.#firstPosition > 0) return false;
    let position = this.head;
    while (position > this.#firstPosition && this.entry(position - 1).revision > deliveredRevision) position--;
    subscriber.feed?.leave(subscriber);
    this.#add(subscriber, position);
    if (this.isRegistered) subscriber.onRegistered(deliveredRevision);
    return true;
  }

  leave(subscriber: FeedSubscriber): void {
    this.#remove(subscriber);
    if (this.#subscribers.size === 0) this.#close();
    else this.#returnCredit();
  }

  /** Requests progress for a subscriber that asked when the store was at `revision`. */
  requestProgress(revision: number): void {
    // A pending request at the same revision covers this one too.
    if (this.#progressRequestRevision >= revision || this.#hasEnded) return;
    this.#progressRequestRevision = revision;
    this.#manager.requestProgress(this);
  }

  /**
   * Must be called when a subscriber's reader becomes ready again. Serves it immediately, so that the
   * caller can see whether the reader can accept more.
   */
  wake(subscriber: FeedSubscriber): void {
    subscriber.isBlocked = false;
    // The reader may have been waiting for more entries. Offer it the existing ones again.
    subscriber.waitingAtHead = -1;
    this.#serve(subscriber);
  }

  /** Serves the next subscriber and returns the number of bytes delivered. */
  serve(): number {
    if (this.#pass === "starting") {
      this.#pass = "serving";
      this.#passHead = this.head;
    }
    const subscriber = this.#queue[this.#queueIndex++]!;
    if (this.#queueIndex === this.#queue.length) {
      this.#queue = [];
      this.#queueIndex = 0;
    }
    // The subscriber may have left.
    if (subscriber.feed !== this) return 0;
    subscriber.isQueued = false;
    return this.#serve(subscriber);
  }

  #serve(subscriber: FeedSubscriber): number {
    const { position, reader } = subscriber;
    if (position === this.head) return 0;
    if (!reader.isReady()) {
      subscriber.isBlocked = true;
      return 0;
    }
    if (position < this.#firstPosition) {
      this.#detach(subscriber);
      return 0;
    }
    let bytes = 0;
    try {
      bytes = this.#send(subscriber);
    } catch (error) {
      // Allocating the response may fail, which must not affect the other subscribers. This may run in
      // a timer or promise callback, where no caller could catch the error.
      subscriber.close();
      reader.onEnd(error as EngineError);
    }
    if (subscriber.feed !== this) return bytes;
    if (subscriber.position === position) subscriber.waitingAtHead = this.head;
    else if (subscriber.position !== this.head && (subscriber.position < this.#passHead || this.#pass === "done")) {
      if (reader.isReady()) this.#enqueue(subscriber);
      else subscriber.isBlocked = true;
    }
    this.#evictOverLimit();
    return bytes;
  }

  /** Must be called when the queue is empty. Starts a pause or the next pass. */
  onServed(): void {
    if (this.#pass !== "serving") return;
    const pauseMs =
      this.#batchingCount === 0 ? 0 : Math.min(FEED_PAUSE_MS_MAX, Math.floor(this.passElapsedMs * FEED_PAUSE_FACTOR));
    this.passElapsedMs = 0;
    if (pauseMs < 1) return this.#startPass();
    this.#pass = "paused";
    this.#manager.clock.setTimer(pauseMs, () => this.#startPass()).unref?.();
  }

  /** Enqueues every subscriber that is behind. Later events wait for the next pass. */
  #startPass(): void {
    const { head } = this;
    this.#pass = "done";
    this.#passHead = head;
    if (this.#caughtUpCount === this.#subscribers.size) return;
    for (const subscriber of this.#subscribers.values()) {
      if (subscriber.position !== head && subscriber.waitingAtHead !== head && !subscriber.isBlocked) this.#enqueue(subscriber);
    }
    // The pass also covers anything that arrives before its first subscriber is served.
    if (this.hasWork) this.#pass = "starting";
  }

  #send(subscriber: FeedSubscriber): number {
    const { position, deliveredRevision, reader } = subscriber;
    const entry = this.entry(position);
    const { type, compactRevision } = entry.message;
    if (type === "progress") {
      this.#move(subscriber, position + 1);
      // A watch may have joined at a revision later than this entry's. On a private feed, it may
      // instead be waiting for a future revision.
      subscriber.onProgress(this.isLive ? Math.max(entry.revision, deliveredRevision) : entry.revision, entry.isPeriodic);
      if (!this.isLive && subscriber.feed === this) this.#onCaughtUp(subscriber, entry.revision);
      return 0;
    }
    if (type === "ended") {
      // Each subscriber retries from its own position and gets its own result from the node.
      if (this.isLive) this.#detach(subscriber);
      else subscriber.onCompacted(compactRevision);
      return 0;
    }
    if (type === "events" && entry.revision <= deliveredRevision) {
      this.#move(subscriber, position + 1);
      return 0;
    }
    if (reader.isBatching && !this.#hasFullChunk) return 0;
    const nextPosition = reader.take(this, position, position < this.#passHead ? this.#passHead : this.head);
    if (subscriber.feed !== this || subscriber.position !== position || nextPosition === position) return 0;
    if (nextPosition < position) {
      this.#detach(subscriber);
      return 0;
    }
    subscriber.onConsumed(this.entry(nextPosition - 1).message);
    this.#move(subscriber, nextPosition);
    return entry.response === undefined ? entry.bytes : entry.response.encoded.length;
  }

  /** Whether the log holds a complete chunk for a batching reader. */
  get #hasFullChunk(): boolean {
    if (this.isLive || !this.mayGrow || this.#log.length - this.#evictedSlots >= WATCH_CHUNK_REVISIONS_MAX) return true;
    return this.#bytes >= this.chunkBytes || this.#log.at(-1)!.message.type !== "events";
  }

  /**
   * Called when the subscriber has everything up to `revision`. It joins the live feed, or this feed
   * becomes the live one.
   */
  #onCaughtUp(subscriber: FeedSubscriber, revision: number): void {
    if (revision < subscriber.deliveredRevision || this.#hasEnded) return;
    subscriber.deliveredRevision = revision;
    const liveKey = feedKey({ ...this.spec, fromRevision: undefined });
    const live = this.#manager.findFeed(liveKey);
    if (live === undefined) this.#manager.share(this, liveKey, true);
    else if (!live.joinBehind(subscriber)) return;
    subscriber.onCaughtUp();
  }

  #add(subscriber: FeedSubscriber, position: number): void {
    assert(subscriber.feed === undefined, "a watch reads one feed at a time");
    this.#subscribers.add(subscriber);
    if (subscriber.reader.isBatching) this.#batchingCount++;
    subscriber.feed = this;
    subscriber.position = position;
    subscriber.waitingAtHead = -1;
    subscriber.isQueued = false;
    subscriber.isBlocked = false;
    if (position === this.head) {
      this.#caughtUpCount++;
    } else {
      this.entry(position).subscriberCount++;
      this.#enqueue(subscriber);
    }
    this.#returnCredit();
    // A sole subscriber applies backpressure to the node, but one of several does not.
    this.#evictOverLimit();
  }

  #remove(subscriber: FeedSubscriber): void {
    this.#subscribers.delete(subscriber);
    if (subscriber.reader.isBatching) this.#batchingCount--;
    subscriber.feed = undefined;
    if (subscriber.position === this.head) this.#caughtUpCount--;
    else if (subscriber.position >= this.#firstPosition) {
      this.entry(subscriber.position).subscriberCount--;
      this.#trim();
    }
  }

  #move(subscriber: FeedSubscriber, to: number): void {
    this.entry(subscriber.position).subscriberCount--;
    subscriber.position = to;
    if (to === this.head) this.#caughtUpCount++;
    else this.entry(to).subscriberCount++;
    this.#trim();
    this.#returnCredit();
  }

  #enqueue(subscriber: FeedSubscriber): void {
    if (subscriber.isQueued) return;
    subscriber.isQueued = true;
    this.#queue.push(subscriber);
    if (this.#queue.length - this.#queueIndex === 1) this.#manager.onWork(this);
  }

  #append(entry: FeedEntry): void {
    entry.subscriberCount = this.#caughtUpCount;
    this.#caughtUpCount = 0;
    this.#push(entry);
    this.#returnCredit();
    if (this.isLive || this.isShared) {
      if (this.#pass === "done") this.#startPass();
      this.#evictOverLimit();
      return;
    }
    for (const subscriber of this.#subscribers.values())
      while (subscriber.hasMore && !subscriber.isBlocked && this.#tryServe(subscriber));
  }

  #push(entry: FeedEntry): void {
    this.#log.push(entry);
    this.#bytes += entry.bytes;
    const creditBytes = creditOf(entry);
    this.#chargedBytes += creditBytes;
    this.owedBytes += creditBytes;
  }

  /** Evicts entries that have been delivered to all subscribers. */
  #trim(): void {
    while (this.head > this.#firstPosition && this.entry(this.#firstPosition).subscriberCount === 0) this.#evictFirst();
  }

  /** Evicts entries that exceed the limits. Subscribers that still need them fall back to history. */
  #evictOverLimit(): void {
    if (!this.isShared) return;
    const maxBytes =
      this.#batchingCount > 0
        ? FEED_LOG_BYTES_MAX
        : Math.min(FEED_LOG_BYTES_MAX, this.#subscribers.size * FEED_LOG_BYTES_PER_READER);
    this.#returnCredit();
    while (
      this.isShared &&
      this.head > this.#firstPosition &&
      (this.#manager.isFull || (this.#bytes > maxBytes && this.head - this.#firstPosition > 1))
    ) {
      if (this.#detachLaggards()) continue;
      this.#evictFirst();
      this.#returnCredit();
    }
  }

  /**
   * Detaches the non-batching readers that still need the first entry. Each reader's next entries are copied
   * to its private feed, because they may already have been compacted from history.
   */
  #detachLaggards(): boolean {
    if (this.entry(this.#firstPosition).subscriberCount === 0 || this.#batchingCount === this.#subscribers.size) return false;
    const laggards = this.subscribers.filter(({ position, reader }) => position === this.#firstPosition && !reader.isBatching);
    for (const subscriber of laggards) this.#detach(subscriber);
    return laggards.length > 0;
  }

  #evictFirst(): void {
    const entry = this.entry(this.#firstPosition);
    this.#bytes -= entry.bytes;
    this.#chargedBytes -= creditOf(entry);
    this.#evictedRevision = Math.max(this.#evictedRevision, entry.revision);
    // The slot lingers for a while, but its bytes must be released now.
    this.#log[this.#evictedSlots] = undefined;
    this.#firstPosition++;
    this.#evictedSlots++;
    if (this.#evictedSlots === this.#log.length) {
      this.#log = [];
      this.#evictedSlots = 0;
    } else if (this.#evictedSlots >= 1_024) {
      this.#log.splice(0, this.#evictedSlots);
      this.#evictedSlots = 0;
    }
  }

  /** Returns credit to the node, except for what a sole subscriber has not consumed. */
  #returnCredit(): void {
    if (this.#hasEnded) return;
    const owedBytes = this.isShared ? 0 : Math.min(this.owedBytes, Math.max(0, this.#chargedBytes - this.#freeBytes));
    if (owedBytes < this.owedBytes) this.#manager.returnCredit(this, this.owedBytes - owedBytes);
    this.owedBytes = owedBytes;
    const uncredited = Math.max(0, this.#bytes - owedBytes);
    this.#manager.bytes += uncredited - this.#uncreditedBytes;
    this.#uncreditedBytes = uncredited;
  }

  /** Bytes that the log may buffer for a sole subscriber beyond its credit. */
  get #freeBytes(): number {
    if (this.#batchingCount === 0) return 0;
    const { bytes, maxBytes } = this.#manager;
    const free = maxBytes - bytes + this.#uncreditedBytes - (this.#bytes - this.#chargedBytes);
    const wanted = this.#log.at(-1)?.message.more === true ? WATCH_WHOLE_REVISION_BYTES_MAX : this.chunkBytes;
    return Math.max(0, Math.min(free, wanted));
  }

  /**
   * Moves a subscriber to a private feed because the entries it needs are gone, or it needs them
   * delivered differently.
   */
  #detach(subscriber: FeedSubscriber): void {
    const pendingEntries = subscriber.reader.isBatching ? [] : this.#nextEvents(subscriber);
    this.leave(subscriber);
    subscriber.moveToPrivateFeed(pendingEntries);
  }

  /** Returns the subscriber's next complete revisions from the log, up to the usual credit. */
  #nextEvents({ position, deliveredRevision }: FeedSubscriber): readonly FeedEntry[] {
    if (position < this.#firstPosition) return [];
    const entries: FeedEntry[] = [];
    let completeCount = 0;
    let bytes = 0;
    for (let nextPosition = position; nextPosition < this.head; nextPosition++) {
      const entry = this.entry(nextPosition);
      const { type, revision, more } = entry.message;
      bytes += creditOf(entry);
      if (type === "ended" || bytes > FEED_LOG_BYTES_PER_READER) break;
      if (type === "events" && revision > deliveredRevision) entries.push(entry);
      if (!more) completeCount = entries.length;
    }
    return entries.slice(0, completeCount);
  }

  #close(): void {
    this.#firstPosition = this.head;
    this.#log = [];
    this.#evictedSlots = 0;
    this.#stop();
  }

  /** Stops receiving from the node. Subscribers can still read the log. */
  #stop(): void {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    this.#manager.bytes -= this.#uncreditedBytes;
    this.#manager.removeFeed(this);
  }

  onRegistered(revision: number): void {
    this.isRegistered = true;
    this.#evictedRevision = revision;
    this.#lastRevision = revision;
    // Iterate over a copy, since a subscriber may close others.
    for (const subscriber of this.subscribers) if (subscriber.feed === this) subscriber.onRegistered(revision);
    if (!this.isLive) this.requestProgress(this.#manager.revision());
  }

  onMessage(message: WatchUpdate): void {
    const { type, revision, more } = message;
    if (type === "progress") {
      this.#manager.returnCredit(this, WATCH_MESSAGE_OVERHEAD_BYTES);
      this.#onProgress(message);
      return;
    }
    if (type === "ended" || (type === "reset" && this.isLive)) {
      // Subscribers of a live feed are reset individually, each from its own position.
      this.#append(new FeedEntry(type === "ended" ? message : { ...message, type: "ended" }));
      this.#stop();
      return;
    }
    this.#lastRevision = revision;
    this.#append(new FeedEntry(message));
    if (!this.isLive && !more && this.#progressRequestRevision === 0) this.requestProgress(this.#manager.revision());
  }

  #onProgress(message: WatchUpdate): void {
    const isPeriodic = this.#progressRequestRevision === 0;
    this.#progressRequestRevision = 0;
    const last = this.#log.at(-1);
    // Coalesce with the last progress entry if no subscriber has received it yet.
    if (last?.message.type !== "progress" || this.#caughtUpCount > 0) return this.#append(new FeedEntry(message, isPeriodic));
    last.revision = message.revision;
    last.isPeriodic ||= isPeriodic;
  }

  /**
   * Called when the engine stops or the node rejects the watch. Waiting readers first get what has
   * already arrived; the others can still consume it.
   */
  onEnd(error: EngineError): void {
    this.#stop();
    for (const subscriber of this.subscribers) {
      while (subscriber.hasMore && subscriber.reader.isReady() && this.#tryServe(subscriber));
      subscriber.reader.onEnd(error);
    }
  }

  #tryServe(subscriber: FeedSubscriber): boolean {
    const { position } = subscriber;
    this.#serve(subscriber);
    return subscriber.position !== position;
  }
}

function creditOf({ message: { type, bytes } }: FeedEntry): number {
  return type === "progress" ? 0 : WATCH_MESSAGE_OVERHEAD_BYTES + bytes.byteLength;
}

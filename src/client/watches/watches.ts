/**
 * Manages one thread's watches, which share watches on the node (feed.ts). It opens those feeds,
 * routes the node's messages to them, returns flow control credit to the node, and serves the feeds
 * round-robin, so that thousands of readers do not starve other calls or the application.
 *
 * This package's server threads supply their own readers, which build responses directly from the
 * packed events.
 */
import { EngineError, fromWire, invalidArgument, type WireError, overLimitError } from "../../errors.ts";
import { LimitWarning } from "../../host/telemetry/limit-warning.ts";
import type { Clock } from "../../host/time/clock.ts";
import type { ToNode, WatchUpdate } from "../../protocol/messages.ts";
import { checkChoice, checkFlag, checkNumber, checkOptions, checkSignal } from "../validation.ts";
import { toTargetInterval } from "../calls/arguments.ts";
import type { ClientContext } from "../calls/client-context.ts";
import type { Target } from "../kv.ts";
import type { Watch, WatchOptions } from "../watch.ts";
import { WatchFeed, type WatchSpec, type FeedManager } from "./feed.ts";
import type { FeedEntry } from "./feed-entry.ts";
import { FeedSubscription, type WatchRegistry } from "./feed-subscriber.ts";
import { LocalWatch } from "./local-watch.ts";
import type { WatchPermissions } from "./watch-authorization.ts";
import { assert } from "../../core/assert.ts";
import { WATCH_PROGRESS_INTERVAL_MS_DEFAULT } from "../limits.ts";

/** Limit on the total credit of one thread's feeds, and on what their logs buffer beyond it. */
const THREAD_WATCH_BYTES_MAX = 8 << 20;
/**
 * Credit that every feed gets, even if the total then exceeds THREAD_WATCH_BYTES_MAX, so that each
 * can make progress.
 */
const FEED_CREDIT_BYTES_MIN = 1_024;
/** Bytes delivered to watches before yielding to other calls, which takes a few hundred microseconds. */
const WATCH_DELIVERY_SLICE_BYTES = 256 << 10;
/**
 * Bytes delivered to watches immediately. The rest waits until the application has handled the
 * responses that arrived along with them.
 */
const WATCH_DELIVERY_FIRST_SLICE_BYTES = 32 << 10;
/** Fixed cost of a delivery to one watch, expressed in bytes, so that many small deliveries also use up a slice. */
const WATCH_DELIVERY_COST_BYTES = 1_024;
/** Watches served per feed before moving on to the next feed, so that a large feed does not starve the others. */
const WATCH_DELIVERIES_PER_FEED = 64;
/**
 * If more feeds than this return credit at once, the list is sent to the node as typed arrays, which are much cheaper to post.
 */
const WATCH_CREDIT_PLAIN_ARRAY_MAX = 16;
/**
 * Maximum delay before credit is returned to the node. A feed that has consumed half of its credit
 * returns it at once.
 */
const WATCH_CREDIT_DELAY_MS = 20;
/** The retry delay suggested when a thread has reached maxWatches. */
const WATCH_LIMIT_RETRY_AFTER_MS = 1_000;
const KNOWN_WATCH: ReadonlySet<string> = new Set([
  "fromRevision",
  "initial",
  "prevKv",
  "only",
  "ifCompacted",
  "progressMs",
  "signal",
]);

type Warn = (message: string, fields: Readonly<Record<string, number>>) => void;

export class LocalWatches implements FeedManager, WatchRegistry {
  /** Bytes buffered in all feeds' logs beyond the node's credit, and the limit on them. */
  bytes = 0;
  maxBytes: number = THREAD_WATCH_BYTES_MAX;
  readonly clock: Clock;
  readonly #context: ClientContext;
  /** Returns the node's latest applied revision. */
  readonly revision: () => number;
  readonly #warn: Warn;
  readonly #feeds = new Map<number, WatchFeed>();
  /** Number of feeds that the node has not registered yet. */
  #unregisteredCount = 0;
  /** Feeds that other watches can join, by key. */
  readonly #sharedFeeds = new Map<string, WatchFeed>();
  readonly #limitWarning: LimitWarning;
  count = 0;
  /** Number of restores that a remote client has detected. */
  restores = 0;
  /** Why progress cannot be requested. Set only for older etcd versions. */
  progressError: EngineError | undefined;
  /** Round-robin queue of feeds with something to deliver. */
  #busyFeeds: WatchFeed[] = [];
  #isRunning = false;
  /**
   * Feeds that have accumulated credit to return since the timer last fired, and feeds that owe the
   * node half their credit.
   */
  #feedsWithCredit: WatchFeed[] = [];
  #feedsToCredit: WatchFeed[] = [];

  constructor(context: ClientContext, options: { readonly revision: () => number; readonly warn: Warn }) {
    this.#context = context;
    this.clock = context.clock;
    this.revision = options.revision;
    this.#warn = options.warn;
    this.#limitWarning = new LimitWarning(context.settings.maxWatches);
    context.calls.onFlush = () => this.#createCreditMessage();
  }

  /** Without `permissions`, the watch runs as the application. */
  watch(target: Target, options: WatchOptions = {}, permissions?: WatchPermissions): Watch {
    checkOptions(options, KNOWN_WATCH, "options");
    const { fromRevision, initial = false, prevKv = false, only, ifCompacted = "throw", signal } = options;
    const { progressMs = WATCH_PROGRESS_INTERVAL_MS_DEFAULT } = options;
    checkNumber(fromRevision, "fromRevision", { min: 1 });
    checkNumber(progressMs, "progressMs", { min: 0, integer: false });
    checkChoice(only, "only", ["puts", "deletes"]);
    checkChoice(ifCompacted, "ifCompacted", ["throw", "reset"]);
    checkFlag(initial, "initial");
    checkFlag(prevKv, "prevKv");
    checkSignal(signal);
    if (initial && fromRevision !== undefined) throw invalidArgument("initial", "cannot be combined with fromRevision");
    const spec = { interval: toTargetInterval(target), fromRevision, initial, prevKv, only, ifCompacted, progressMs };
    const watch = new LocalWatch(this.#context, signal);
    if (signal?.aborted !== true) watch.open(new FeedSubscription(this, spec, watch, permissions));
    return watch;
  }

  /** The error for new watches once the engine is closed. A failed node rejects them itself. */
  get closedError(): EngineError | undefined {
    return this.#context.isClosed ? new EngineError("CLOSED", "engine is closed", {}) : undefined;
  }

  /** Whether the logs have exceeded their budget. */
  get isFull(): boolean {
    return this.bytes > this.maxBytes;
  }

  /** Counts a new watch, or returns an error if it cannot be admitted. */
  admit(): EngineError | undefined {
    const { closedError } = this;
    if (closedError !== undefined) return closedError;
    const { max } = this.#limitWarning;
    if (this.count >= max) {
      return overLimitError(`too many watches on this thread (limit ${max})`, "maxWatches", max, WATCH_LIMIT_RETRY_AFTER_MS);
    }
    const count = ++this.count;
    if (this.#limitWarning.shouldWarn(count)) this.#warn("watch count on this thread is approaching its limit", { count, max });
    return undefined;
  }

  /** Must be called when an admitted watch ends. */
  release(): void {
    assert(this.count > 0, "a watch is released once, and only if it was admitted");
    this.#limitWarning.shouldWarn(--this.count);
  }

  /** Returns the feed that a watch can join: the live one, or one at the same past start revision. */
  findFeed(key: string): WatchFeed | undefined {
    return this.#sharedFeeds.get(key);
  }

  /** Allows other watches to join this feed. */
  share(feed: WatchFeed, key: string, isLive: boolean): void {
    if (feed.key !== undefined) this.#sharedFeeds.delete(feed.key);
    feed.isLive = isLive;
    feed.key = key;
    this.#sharedFeeds.set(key, feed);
  }

  /** Opens a watch on the node. `entries` are delivered before anything that the node sends. */
  openFeed(spec: WatchSpec, entries: readonly FeedEntry[] = []): WatchFeed {
    const { calls, settings } = this.#context;
    const id = calls.newId();
    const fairShare = Math.floor(THREAD_WATCH_BYTES_MAX / (this.#feeds.size + 1));
    const creditBytes = Math.min(settings.watchCreditBytes, Math.max(FEED_CREDIT_BYTES_MIN, fairShare));
    const feed = new WatchFeed(this, id, spec, creditBytes, entries);
    this.#feeds.set(id, feed);
    this.#unregisteredCount++;
    // A spread after other properties is slow.
    const { interval, fromRevision, initial, prevKv, only, ifCompacted, progressMs } = spec;
    calls.send({
      kind: "watch",
      call: id,
      interval,
      fromRevision,
      initial,
      prevKv,
      only,
      ifCompacted,
      progressMs,
      creditBytes: creditBytes - feed.owedBytes,
    });
    if (fromRevision !== undefined) feed.requestProgress(this.revision());
    return feed;
  }

  /** Cancels the feed on the node and stops other watches from joining it. */
  removeFeed(feed: WatchFeed): void {
    if (this.#feeds.delete(feed.id)) {
      if (!feed.isRegistered) this.#unregisteredCount--;
      this.#context.calls.send({ kind: "cancel", call: feed.id });
    }
    if (feed.key !== undefined) this.#sharedFeeds.delete(feed.key);
    feed.key = undefined;
  }

  requestProgress(feed: WatchFeed): void {
    this.#context.calls.send({ kind: "watchProgress", watch: feed.id });
  }

  /** Whether the node may not yet have registered all of this thread's watches. */
  get isRegistering(): boolean {
    return this.#unregisteredCount > 0;
  }

  onRegistered(id: number, revision: number): void {
    const feed = this.#feeds.get(id);
    if (feed?.isRegistered === false) this.#unregisteredCount--;
    feed?.onRegistered(revision);
  }

  onRejected(id: number, error: WireError): void {
    this.#feeds.get(id)?.onEnd(fromWire(error));
  }

  onMessage(message: WatchUpdate): void {
    this.#feeds.get(message.call)?.onMessage(message);
  }

  /**
   * After a restore, history no longer continues from what the watches have seen. Each proceeds
   * according to its `ifCompacted`.
   */
  onRestored(): void {
    this.restores++;
    const subscribers = [...this.#feeds.values()].flatMap((feed) => feed.subscribers);
    for (const subscriber of subscribers) subscriber.feed?.leave(subscriber);
    for (const subscriber of subscribers) subscriber.moveToPrivateFeed();
  }

  /** Called when the node will send nothing more to the watches. */
  close(error: EngineError): void {
    for (const feed of [...this.#feeds.values()]) feed.onEnd(error);
  }

  /** Must be called when a feed has something to deliver. */
  onWork(feed: WatchFeed): void {
    if (feed.isBusy) return;
    feed.isBusy = true;
    this.#busyFeeds.push(feed);
    if (this.#isRunning) return;
    this.#isRunning = true;
    // Messages that arrived together are delivered together.
    void Promise.resolve().then(() => {
      this.#serve(WATCH_DELIVERY_FIRST_SLICE_BYTES);
      // Wait two event-loop ticks. Calls that the application makes now are sent on the next tick, and must not wait behind
      // thousands of readers.
      if (this.#isRunning) this.clock.defer(() => this.clock.defer(this.#serveNextSlice));
    });
  }

  readonly #serveNextSlice = (): void => {
    this.#serve(WATCH_DELIVERY_SLICE_BYTES);
    if (this.#isRunning) this.clock.defer(this.#serveNextSlice);
  };

  #serve(maxBytes: number): void {
    const busy = this.#busyFeeds;
    let remainingBytes = maxBytes;
    let next = 0;
    for (; next < busy.length && remainingBytes > 0; next++) {
      const feed = busy[next]!;
      const startedAt = this.clock.now();
      for (let i = 0; i < WATCH_DELIVERIES_PER_FEED && remainingBytes > 0 && feed.hasWork; i++)
        remainingBytes -= WATCH_DELIVERY_COST_BYTES + feed.serve();
      feed.passElapsedMs += this.clock.now() - startedAt;
      if (feed.hasWork) {
        busy.push(feed);
        continue;
      }
      feed.isBusy = false;
      feed.onServed();
    }
    this.#busyFeeds = busy.slice(next);
    this.#isRunning = this.#busyFeeds.length > 0;
  }

  /**
   * Returns credit to the node. More may be consumed soon, so this is batched unless the node may
   * be waiting for it.
   */
  returnCredit(feed: WatchFeed, bytes: number): void {
    const previousBytes = feed.pendingCreditBytes;
    feed.pendingCreditBytes += bytes;
    if (previousBytes === 0 && this.#feedsWithCredit.push(feed) === 1)
      this.clock.setTimer(WATCH_CREDIT_DELAY_MS, () => this.#flushCredit()).unref?.();
    if (2 * previousBytes >= feed.creditBytes || 2 * feed.pendingCreditBytes < feed.creditBytes) return;
    this.#feedsToCredit.push(feed);
    this.#context.calls.flushSoon();
  }

  #flushCredit(): void {
    this.#feedsToCredit = this.#feedsToCredit.concat(this.#feedsWithCredit);
    this.#feedsWithCredit = [];
    this.#context.calls.flushSoon();
  }

  #createCreditMessage(): ToNode | undefined {
    const watches: number[] = [];
    const bytes: number[] = [];
    for (const feed of this.#feedsToCredit) {
      if (feed.pendingCreditBytes > 0 && this.#feeds.has(feed.id)) {
        watches.push(feed.id);
        bytes.push(feed.pendingCreditBytes);
      }
      feed.pendingCreditBytes = 0;
    }
    this.#feedsToCredit = [];
    if (watches.length === 0) return undefined;
    if (watches.length <= WATCH_CREDIT_PLAIN_ARRAY_MAX) return { kind: "watchCredit", watches, bytes };
    return { kind: "watchCredit", watches: Float64Array.from(watches), bytes: Float64Array.from(bytes) };
  }
}

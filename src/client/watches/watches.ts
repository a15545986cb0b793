/**
 * Manages one thread's watches, which share watches on the node (feed.ts). It opens those feeds,
 * routes the node's messages to them, returns flow control credit to the node, and serves the feeds
 * round-robin, so that thousands of readers do not starve other calls or the application.
 *
 * This package's server threads supply their own readers, which build responses directly from the
 * packed events.
 */
import { mapKey } from "../../core/bytes.ts";
import { EngineError, fromWire, invalidArgument, type WireError } from "../../errors.ts";
import { BoundWarning } from "../../host/bound-warning.ts";
import type { Clock } from "../../host/clock.ts";
import type { ToNode, Watched } from "../../node/context/boundary.ts";
import { checkChoice, checkFlag, checkNumber, checkOptions, checkSignal } from "../checks.ts";
import { toTargetInterval } from "../calls/arguments.ts";
import type { EngineContext } from "../calls/call-context.ts";
import type { Target } from "../kv.ts";
import type { Watch, WatchOptions } from "../watch.ts";
import { WatchFeed, type WatchOrder, type FeedOwner } from "./feed.ts";
import type { FeedEntry } from "./feed-entry.ts";
import { FeedMember, type WatchRegistry } from "./feed-member.ts";
import { LocalWatch } from "./local-watch.ts";
import type { WatchRights } from "./judged-watch.ts";

/** Default interval of progress notifications, which keep the resume revision of an idle watch ahead of compaction. */
const WATCH_PROGRESS_INTERVAL_MS_DEFAULT = 10_000;

const KNOWN_WATCH: ReadonlySet<string> = new Set(["fromRevision", "initial", "prevKv", "only", "onGap", "progressMs", "signal"]);
/**
 * Limit on the total credit of all feeds, and on what their logs buffer beyond it. Each feed gets
 * at least the minimum below, even if that exceeds the total.
 */
const WATCHES_BYTES_MAX: number = 8 << 20;
const FEED_CREDIT_BYTES_MIN = 1_024;
/** Bytes delivered before yielding to other calls, which takes a few hundred microseconds. */
const SLICE_BYTES: number = 256 << 10;
/**
 * Bytes delivered immediately. The rest waits until the application has handled the responses that
 * arrived along with them.
 */
const FIRST_BYTES: number = 32 << 10;
/** Fixed cost of a delivery to one watch, expressed in bytes. */
const MESSAGE_BYTES = 1_024;
/** Watches served per feed before moving on to the next feed. */
const TURN_WATCHES = 64;

const PLAIN_LIST_MAX = 16;
/** Maximum delay before credit is returned. */
const PAY_MS = 20;
const RETRY_MS = 1_000;

/** One per engine. */
export class LocalWatches implements FeedOwner, WatchRegistry {
  /** Bytes buffered in all feeds' logs beyond the node's credit, and the limit on them. */
  bytes = 0;
  bytesMax: number = WATCHES_BYTES_MAX;
  readonly clock: Clock;
  readonly #context: EngineContext;
  readonly #revision: () => number;
  readonly #warn: (message: string, fields: Readonly<Record<string, number>>) => void;
  readonly #feeds = new Map<number, WatchFeed>();
  /** IDs of feeds that the node has not registered yet. */
  readonly #unregistered = new Set<number>();
  /** Feeds that other watches can join, by key. */
  readonly #shared = new Map<string, WatchFeed>();
  readonly #bound: BoundWarning;
  /** The number of open watches. */
  count = 0;
  /** Number of restores that a remote client has detected. */
  restores = 0;
  /** Why progress cannot be requested. Set only for older etcd versions. */
  progressRefusal: EngineError | undefined;
  /** Round-robin queue of feeds with something to deliver. */
  #busy: WatchFeed[] = [];
  #isRunning = false;
  /**
   * Feeds that have accumulated credit to return since the timer last fired, and feeds that owe the
   * node half their credit.
   */
  #reading: WatchFeed[] = [];
  #paying: WatchFeed[] = [];

  /** `revision` returns the node's latest applied revision. */
  constructor(
    context: EngineContext,
    options: {
      readonly revision: () => number;
      readonly warn: (message: string, fields: Readonly<Record<string, number>>) => void;
    },
  ) {
    this.#context = context;
    this.clock = context.clock;
    this.#revision = options.revision;
    this.#warn = options.warn;
    this.#bound = new BoundWarning(context.settings.watchersMax);
    context.calls.onFlush = () => this.#payment();
  }

  /** Without `rights`, the watch runs as the application. */
  watch(target: Target, options: WatchOptions = {}, rights?: WatchRights): Watch {
    checkOptions(options, KNOWN_WATCH, "options");
    const {
      fromRevision,
      initial = false,
      prevKv = false,
      only,
      onGap = "throw",
      progressMs = WATCH_PROGRESS_INTERVAL_MS_DEFAULT,
      signal,
    } = options;
    checkNumber(fromRevision, "fromRevision", { min: 1 });
    checkNumber(progressMs, "progressMs", { min: 0, integer: false });
    checkChoice(only, "only", ["puts", "deletes"]);
    checkChoice(onGap, "onGap", ["throw", "reset"]);
    checkFlag(initial, "initial");
    checkFlag(prevKv, "prevKv");
    checkSignal(signal);
    if (initial && fromRevision !== undefined) throw invalidArgument("initial", "cannot be combined with fromRevision");
    const interval = toTargetInterval(target);
    const watch = new LocalWatch(signal);
    if (signal?.aborted !== true)
      watch.open(new FeedMember(this, { interval, fromRevision, initial, prevKv, only, onGap, progressMs }, watch, rights));
    return watch;
  }

  /** The node's latest applied revision. */
  revision(): number {
    return this.#revision();
  }

  /** The error for new watches once the engine is closed. A failed node rejects them itself. */
  get ended(): EngineError | undefined {
    return this.#context.ended ? new EngineError("CLOSED", "engine is closed", {}) : undefined;
  }

  /** Whether the logs have exceeded their budget. */
  get isFull(): boolean {
    return this.bytes > this.bytesMax;
  }

  /** Counts a new watch, or returns an error if it cannot be admitted. */
  admit(): EngineError | undefined {
    const { ended } = this;
    if (ended !== undefined) return ended;
    const { max } = this.#bound;
    if (this.count >= max) {
      const limit = { limit: "watchersMax", max, retryAfterMs: RETRY_MS };
      return new EngineError("OVERLOADED", `too many watches on this thread (limit ${max})`, limit);
    }
    const count = ++this.count;
    if (this.#bound.isDue(count)) this.#warn("watch count on this thread is approaching its limit", { count, max });
    return undefined;
  }

  /** Must be called when an admitted watch ends. */
  release(): void {
    this.#bound.isDue(--this.count);
  }

  /** Returns the feed that a watch can join: the live one, or one at the same past start revision. */
  findFeed(order: WatchOrder): WatchFeed | undefined {
    return this.#shared.get(keyOf(order));
  }

  /** Allows other watches to join this feed. */
  share(feed: WatchFeed, isLive: boolean): void {
    if (feed.key !== undefined) this.#shared.delete(feed.key);
    feed.isLive = isLive;
    feed.key = keyOf(isLive ? { ...feed.order, fromRevision: undefined } : feed.order);
    this.#shared.set(feed.key, feed);
  }

  /** Opens a watch on the node. `entries` are delivered before anything that the node sends. */
  openFeed(order: WatchOrder, entries: readonly FeedEntry[] = []): WatchFeed {
    const { calls, settings } = this.#context;
    const id = calls.newId();
    const share = Math.floor(WATCHES_BYTES_MAX / (this.#feeds.size + 1));
    const creditBytes = Math.min(settings.watchCreditBytes, Math.max(FEED_CREDIT_BYTES_MIN, share));
    const feed = new WatchFeed(this, { id, order, creditBytes }, entries);
    this.#feeds.set(id, feed);
    this.#unregistered.add(id);
    calls.tell({ kind: "watch", call: id, ...order, creditBytes: creditBytes - feed.owedBytes });
    if (order.fromRevision !== undefined) feed.requestProgress(this.revision());
    return feed;
  }

  /** Cancels the feed on the node and stops other watches from joining it. */
  forget(feed: WatchFeed): void {
    this.#unregistered.delete(feed.id);
    if (this.#feeds.delete(feed.id)) this.#context.calls.tell({ kind: "cancel", call: feed.id });
    if (feed.key !== undefined) this.#shared.delete(feed.key);
    feed.key = undefined;
  }

  requestProgress(feed: WatchFeed): void {
    this.#context.calls.tell({ kind: "watchProgress", watch: feed.id });
  }

  /** Whether the node may not yet have registered all of this thread's watches. */
  get isRegistering(): boolean {
    return this.#unregistered.size > 0;
  }

  onRegistered(id: number, revision: number): void {
    this.#unregistered.delete(id);
    this.#feeds.get(id)?.onRegistered(revision);
  }

  onRefused(id: number, error: WireError): void {
    this.#feeds.get(id)?.onEnd(fromWire(error));
  }

  onWatched(watched: Watched): void {
    this.#feeds.get(watched.call)?.onWatched(watched);
  }

  /**
   * After a restore, history no longer continues from what the watches have seen. Each proceeds
   * according to its `onGap`.
   */
  onRestored(): void {
    this.restores++;
    const members = [...this.#feeds.values()].flatMap((feed) => feed.members);
    for (const member of members) member.feed?.leave(member);
    for (const member of members) member.readAlone();
  }

  /** Called when the node will send nothing more to the watches. */
  end(error: EngineError): void {
    for (const feed of [...this.#feeds.values()]) feed.onEnd(error);
  }

  /** Must be called when a feed has something to deliver. */
  onWork(feed: WatchFeed): void {
    if (feed.isBusy) return;
    feed.isBusy = true;
    this.#busy.push(feed);
    if (this.#isRunning) return;
    this.#isRunning = true;
    // Messages that arrived together are delivered together.
    void Promise.resolve().then(() => {
      this.#serve(FIRST_BYTES);
      // Wait two event-loop ticks: calls that the application makes now are sent on the next one
      // and must not wait behind thousands of readers.
      if (this.#isRunning) this.clock.defer(() => this.clock.defer(this.#serveOn));
    });
  }

  readonly #serveOn = (): void => {
    this.#serve(SLICE_BYTES);
    if (this.#isRunning) this.clock.defer(this.#serveOn);
  };

  #serve(bytesMax: number): void {
    const busy = this.#busy;
    let left = bytesMax;
    let next = 0;
    for (; next < busy.length && left > 0; next++) {
      const feed = busy[next]!;
      const startedAt = this.clock.now();
      for (let i = 0; i < TURN_WATCHES && left > 0 && feed.hasWork; i++) left -= MESSAGE_BYTES + feed.serve();
      feed.spentMs += this.clock.now() - startedAt;
      if (feed.hasWork) {
        busy.push(feed);
        continue;
      }
      feed.isBusy = false;
      feed.onServed();
    }
    this.#busy = busy.slice(next);
    this.#isRunning = this.#busy.length > 0;
  }

  /**
   * Returns credit to the node. More may be consumed soon, so this is batched unless the node may
   * be waiting for it.
   */
  pay(feed: WatchFeed, bytes: number): void {
    const before = feed.paidBytes;
    feed.paidBytes += bytes;
    if (before === 0 && this.#reading.push(feed) === 1) this.clock.setTimer(PAY_MS, () => this.#payAll()).unref?.();
    if (2 * before >= feed.creditBytes || 2 * feed.paidBytes < feed.creditBytes) return;
    this.#paying.push(feed);
    this.#context.calls.flushSoon();
  }

  #payAll(): void {
    this.#paying = this.#paying.concat(this.#reading);
    this.#reading = [];
    this.#context.calls.flushSoon();
  }

  #payment(): ToNode | undefined {
    const watches: number[] = [];
    const bytes: number[] = [];
    for (const feed of this.#paying) {
      if (feed.paidBytes > 0 && this.#feeds.has(feed.id)) {
        watches.push(feed.id);
        bytes.push(feed.paidBytes);
      }
      feed.paidBytes = 0;
    }
    this.#paying = [];
    if (watches.length === 0) return undefined;
    // Send long lists as typed arrays, which is nearly free.
    if (watches.length <= PLAIN_LIST_MAX) return { kind: "watchCredit", watches, bytes };
    return { kind: "watchCredit", watches: Float64Array.from(watches), bytes: Float64Array.from(bytes) };
  }
}

/** Returns the same key for all watch requests that one feed can serve. */
function keyOf({ interval, fromRevision, prevKv, only, onGap, progressMs }: WatchOrder): string {
  const { start, end } = interval;
  const rest = `${fromRevision ?? ""} ${prevKv ? "p" : ""}${only ?? ""} ${onGap} ${progressMs}`;
  return `${rest} ${start.length} ${mapKey(start)}${end === undefined ? "" : ` ${mapKey(end)}`}`;
}

/**
 * The watches of one thread. They share watches of the node (feed.ts). This class opens those,
 * passes them the messages of the node, gives credit back to the node, and lets the feeds send in
 * turns. So other calls and the application need not wait for thousands of readers.
 *
 * The front ends of this package have their own readers, which make responses of the packed events.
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
import { WatchFeed } from "./feed.ts";
import type { FeedEntry } from "./feed-entry.ts";
import { FeedMember } from "./feed-member.ts";
import { LocalWatch } from "./local-watch.ts";
import type { WatchRights } from "./judged-watch.ts";

const KNOWN_WATCH: ReadonlySet<string> = new Set(["fromRevision", "initial", "prevKv", "only", "onGap", "progressMs", "signal"]);
/**
 * The bound on the credit of all feeds together, and on what their logs hold besides. Each feed has
 * at least the minimum below, even if the sum is then larger.
 */
const WATCHES_BYTES_MAX: number = 8 << 20;
const FEED_CREDIT_BYTES_MIN = 1_024;
/**
 * How many bytes are sent before other calls have their turn. That takes some hundred microseconds.
 */
const SLICE_BYTES: number = 256 << 10;
/**
 * So much is sent at once. The rest waits until the application has handled the answers that
 * arrived with it.
 */
const FIRST_BYTES: number = 32 << 10;
/** The cost of sending to one watch, besides the bytes of the events. It is given in bytes. */
const MESSAGE_BYTES = 1_024;
/** How many watches of one feed are served before the next feed has its turn. */
const TURN_WATCHES = 64;

const PLAIN_LIST_MAX = 16;
/** Credit is given back after this time at the latest. */
const PAY_MS = 20;
const RETRY_MS = 1_000;

/** The events that a watch wants, and where they begin. */
export type WatchOrder = Omit<ToNode & { readonly kind: "watch" }, "kind" | "call" | "creditBytes">;

/** Each engine has one. */
export class LocalWatches {
  /**
   * The bytes that all feeds hold in their logs besides the credit of the node, and their bound.
   */
  bytes = 0;
  bytesMax: number = WATCHES_BYTES_MAX;
  readonly clock: Clock;
  readonly #context: EngineContext;
  readonly #revision: () => number;
  readonly #warn: (message: string, fields: Readonly<Record<string, number>>) => void;
  readonly #feeds = new Map<number, WatchFeed>();
  /** The ids of the feeds that the node has not registered yet. */
  readonly #unregistered = new Set<number>();
  /** The feeds that further watches can join, by what they want. */
  readonly #shared = new Map<string, WatchFeed>();
  readonly #bound: BoundWarning;
  /** The number of open watches. */
  count = 0;
  /** How many restores a remote client has noticed. */
  restores = 0;
  /** Says why watches cannot ask for progress. Only an old etcd has a reason. */
  progressRefusal: EngineError | undefined;
  /** The feeds that have something to send, in turns. */
  #busy: WatchFeed[] = [];
  #isRunning = false;
  /**
   * The first list has the feeds that have credit to give back since the timer ran. The second one
   * has those of which the node waits for half of the credit.
   */
  #reading: WatchFeed[] = [];
  #paying: WatchFeed[] = [];

  /** `revision` returns the newest revision that the node has applied. */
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

  /** Without `rights`, the watch is the application's. */
  watch(target: Target, options: WatchOptions = {}, rights?: WatchRights): Watch {
    checkOptions(options, KNOWN_WATCH, "options");
    const { fromRevision, initial = false, prevKv = false, only, onGap = "throw", progressMs = 10_000, signal } = options;
    checkNumber(fromRevision, "fromRevision", { min: 1 });
    checkNumber(progressMs, "progressMs", { min: 0, integer: false });
    checkChoice(only, "only", ["puts", "deletes"]);
    checkChoice(onGap, "onGap", ["throw", "reset"]);
    checkFlag(initial, "initial");
    checkFlag(prevKv, "prevKv");
    checkSignal(signal);
    if (initial && fromRevision !== undefined)
      throw invalidArgument("initial", "a watch begins with what is there now, or at a past revision, not both");
    const interval = toTargetInterval(target);
    const watch = new LocalWatch(signal);
    if (signal?.aborted !== true)
      watch.open(new FeedMember(this, { interval, fromRevision, initial, prevKv, only, onGap, progressMs }, watch, rights));
    return watch;
  }

  /** The newest revision that the node has applied. */
  revision(): number {
    return this.#revision();
  }

  /**
   * The error of a new watch once the engine is closed. A node that has failed refuses it itself.
   */
  get ended(): EngineError | undefined {
    return this.#context.ended ? new EngineError("CLOSED", "the engine is closed", {}) : undefined;
  }

  /** Tells whether the logs have no room for more. */
  get isFull(): boolean {
    return this.bytes > this.bytesMax;
  }

  /** Counts a new watch. Returns an error if there can be none. */
  admit(): EngineError | undefined {
    const { ended } = this;
    if (ended !== undefined) return ended;
    const { max } = this.#bound;
    if (this.count >= max) {
      const limit = { limit: "watchersMax", max, retryAfterMs: RETRY_MS };
      return new EngineError("OVERLOADED", `this thread already has ${max} watches`, limit);
    }
    const count = ++this.count;
    if (this.#bound.isDue(count)) this.#warn("this thread is near its limit of watches", { count, max });
    return undefined;
  }

  /** Must be called when an admitted watch has ended. */
  release(): void {
    this.#bound.isDue(--this.count);
  }

  /**
   * Returns the feed that a watch can join at the present, or at its first revision if it begins in
   * the past.
   */
  findFeed(order: WatchOrder): WatchFeed | undefined {
    return this.#shared.get(keyOf(order));
  }

  /** Lets further watches join this feed. */
  share(feed: WatchFeed, isLive: boolean): void {
    if (feed.key !== undefined) this.#shared.delete(feed.key);
    feed.isLive = isLive;
    feed.key = keyOf(isLive ? { ...feed.order, fromRevision: undefined } : feed.order);
    this.#shared.set(feed.key, feed);
  }

  /** Opens a watch of the node. `entries` come before what the node will send. */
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

  /** The feed gets nothing more from the node, and nobody joins it. */
  forget(feed: WatchFeed): void {
    this.#unregistered.delete(feed.id);
    if (this.#feeds.delete(feed.id)) this.#context.calls.tell({ kind: "cancel", call: feed.id });
    if (feed.key !== undefined) this.#shared.delete(feed.key);
    feed.key = undefined;
  }

  requestProgress(feed: WatchFeed): void {
    this.#context.calls.tell({ kind: "watchProgress", watch: feed.id });
  }

  /** Tells whether the node may not know all watches of this thread yet. */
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

  /** The data do not continue what the watches have seen. Each goes on as its `onGap` says. */
  onRestored(): void {
    this.restores++;
    const members = [...this.#feeds.values()].flatMap((feed) => feed.members);
    for (const member of members) member.feed?.leave(member);
    for (const member of members) member.readAlone();
  }

  /** The node will not send anything more to the watches. */
  end(error: EngineError): void {
    for (const feed of [...this.#feeds.values()]) feed.onEnd(error);
  }

  /** Must be called when a feed has something to send. */
  onWork(feed: WatchFeed): void {
    if (feed.isBusy) return;
    feed.isBusy = true;
    this.#busy.push(feed);
    if (this.#isRunning) return;
    this.#isRunning = true;
    // Messages that have arrived together are sent together.
    void Promise.resolve().then(() => {
      this.#serve(FIRST_BYTES);
      // Two ticks must pass. The calls that the application makes now leave with the next one, and
      // must not wait for thousands of readers.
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
   * Gives credit back to the node. It is not known whether more will be read soon. So that happens
   * a little later, unless the node may wait for it.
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
    // Long lists are sent as bytes, which costs almost nothing.
    if (watches.length <= PLAIN_LIST_MAX) return { kind: "watchCredit", watches, bytes };
    return { kind: "watchCredit", watches: Float64Array.from(watches), bytes: Float64Array.from(bytes) };
  }
}

/** Returns the same text for all orders that one feed can serve. */
function keyOf({ interval, fromRevision, prevKv, only, onGap, progressMs }: WatchOrder): string {
  const { start, end } = interval;
  const rest = `${fromRevision ?? ""} ${prevKv ? "p" : ""}${only ?? ""} ${onGap} ${progressMs}`;
  return `${rest} ${start.length} ${mapKey(start)}${end === undefined ? "" : ` ${mapKey(end)}`}`;
}

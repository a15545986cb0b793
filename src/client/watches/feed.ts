/**
 * Fans out a single watch on the node to all identical watches on this thread. Its messages are
 * kept in a short log, in which each watch has a position (feed-member.ts). Each pass delivers to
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
import type { Watched, ToNode } from "../../node/context/boundary.ts";
import type { Clock } from "../../host/clock.ts";
import { FeedEntry, type SharedResponse } from "./feed-entry.ts";
import { WATCH_OUTPUT_BYTES } from "../../core/kv/limits.ts";

/** Limits on a feed's log: overall if any reader batches, and otherwise per reader. */
const GATHERED_LOG_BYTES_MAX: number = 16 << 20;
const READER_LOG_BYTES_MAX: number = 256 << 10;
/**
 * Approximate size, in revisions and bytes, of the chunks in which a batching reader receives
 * history. A multi-part revision may be larger.
 */
export const PORTION_REVISIONS_MAX = 1_000;
const PORTION_BYTES_MAX = 2_097_152;
export const WHOLE_BYTES_MAX: number = 8 << 20;

/**
 * If any reader batches, a long pass is followed by a pause of this multiple of its duration, which
 * frees the thread for other calls and lets more revisions be batched.
 */
const REST_SHARE = 3;
const REST_MS_MAX = 20;

/** Which events a watch wants, and where it starts. */
export type WatchOrder = Omit<ToNode & { readonly kind: "watch" }, "kind" | "call" | "creditBytes">;

/** The consumer of a watch. */
export interface WatchReader {
  /**
   * Whether the reader takes several revisions at a time, and large revisions whole. Other readers
   * take the node's messages one by one.
   */
  readonly gathers: boolean;
  /** Returns whether the reader can accept more. If not, it must call wake() as soon as it can. */
  isReady(): boolean;
  /** Signals that every event after `revision` will follow. Called first, and again after a restore. */
  onRegistered(revision: number): void;
  /**
   * Consumes feed entries (events or parts of a reset) from position `at` up to `end`. Returns the
   * position of the first unconsumed entry, `at` itself to wait for more, or READ_ALONE if the
   * entry can only be consumed from a private feed.
   */
  take(feed: WatchFeed, at: number, end: number): number;
  /** Signals that there are no further events up to this revision. */
  onProgress(revision: number): void;
  /** Signals that the watch has ended because the history it needs was compacted. */
  onCompacted(compactRevision: number): void;
  /** Signals that nothing more will arrive. Earlier entries can still be consumed. */
  onEnd(error: EngineError): void;
}

/** A feed's interface to one of its watches. `FeedMember` documents the members. */
export interface FeedSubscriber {
  readonly reader: WatchReader;
  readonly hasMore: boolean;
  told: number;
  feed: WatchFeed | undefined;
  at: number;
  isQueued: boolean;
  isBlocked: boolean;
  waitsAt: number;
  onRegistered(revision: number): void;
  onTaken(watched: Watched): void;
  onProgress(revision: number, isPeriodic: boolean): void;
  onCaughtUp(): void;
  onCompacted(compactRevision: number): void;
  readAlone(next?: readonly FeedEntry[]): void;
  close(): void;
}

/** A feed's interface to the manager of all feeds on its thread. `LocalWatches` documents the members. */
export interface FeedOwner {
  bytes: number;
  readonly bytesMax: number;
  readonly count: number;
  readonly isFull: boolean;
  readonly clock: Clock;
  revision(): number;
  findFeed(order: WatchOrder): WatchFeed | undefined;
  share(feed: WatchFeed, isLive: boolean): void;
  forget(feed: WatchFeed): void;
  requestProgress(feed: WatchFeed): void;
  onWork(feed: WatchFeed): void;
  pay(feed: WatchFeed, bytes: number): void;
}

export class WatchFeed {
  /** The watch's ID on the node. */
  readonly id: number;
  readonly order: WatchOrder;
  readonly creditBytes: number;
  /** Whether the feed has caught up with the current revision, as opposed to replaying history. */
  isLive = false;
  /** The key under which identical watches can join, or undefined if the feed is not shared. */
  key: string | undefined = undefined;
  readonly #watches: FeedOwner;
  readonly #members = new Set<FeedSubscriber>();
  /** Number of members with batching readers. */
  #gathering = 0;
  #isRegistered = false;
  /** Set once nothing more will arrive from the node. */
  #isOver = false;
  /** The members to serve in this pass, round-robin, and the index of the next one. */
  #queue: FeedSubscriber[] = [];
  #next = 0;
  /**
   * State of the current pass, which delivers the entries before #passHead. Other feeds are served
   * before the next pass.
   */
  #pass: "beginning" | "serving" | "resting" | "done" = "done";
  #passHead = 0;
  #log: (FeedEntry | undefined)[] = [];
  /** Number of evicted slots at the start of #log, and the position of the first remaining entry. */
  #gone = 0;
  #first = 0;
  /** Number of members that are fully caught up. */
  #atHead = 0;
  #bytes = 0;
  /** Credit that the node charged for the entries in the log, and credit not yet returned to it. */
  #chargedBytes = 0;
  #owedBytes = 0;
  /** Log bytes not covered by that credit. The total across all feeds is bounded. */
  #heldBytes = 0;
  /** All events after this revision are in the log. */
  #lostRevision = 0;
  #lastRevision = 0;
  /** The store revision when progress was requested from the node, or 0 once it has responded. */
  #askedAt = 0;
  /**
   * Managed by LocalWatches: whether the feed has work, the time spent in the current pass, and the
   * credit about to be returned to the node.
   */
  isBusy = false;
  spentMs = 0;
  paidBytes = 0;

  /** `entries` are those that the first member still needs from its previous feed. */
  constructor(
    watches: FeedOwner,
    { id, order, creditBytes }: { readonly id: number; readonly order: WatchOrder; readonly creditBytes: number },
    entries: readonly FeedEntry[],
  ) {
    this.#watches = watches;
    this.id = id;
    this.order = order;
    this.creditBytes = creditBytes;
    for (const { watched } of entries) this.#push(new FeedEntry(watched));
  }

  /** Credit that the node has charged and that has not been returned. */
  get owedBytes(): number {
    return this.#owedBytes;
  }

  get members(): readonly FeedSubscriber[] {
    return [...this.#members];
  }

  get hasWork(): boolean {
    return this.#next < this.#queue.length;
  }

  /** The position after the last entry. */
  get head(): number {
    return this.#first + this.#log.length - this.#gone;
  }

  /** Whether more entries may arrive before the current ones are consumed. */
  get mayGrow(): boolean {
    return this.#owedBytes === 0 && !this.#isOver;
  }

  /**
   * Chunk size for replaying history, chosen so that one chunk per watch on this thread fits in the
   * memory budget.
   */
  get portionBytes(): number {
    return Math.min(PORTION_BYTES_MAX, Math.floor(this.#watches.bytesMax / this.#watches.count));
  }

  /** Whether several watches share the entries. */
  get hasMany(): boolean {
    return this.#members.size > 1;
  }

  entry(at: number): FeedEntry {
    return this.#log[at - this.#first + this.#gone]!;
  }

  /** Caches a response for the entry's other readers. */
  keep(entry: FeedEntry, response: SharedResponse): void {
    this.#bytes -= entry.bytes;
    entry.response = response;
    this.#bytes += entry.bytes;
  }

  /** Adds the first watch, positioned at the first entry. */
  joinFirst(member: FeedSubscriber): void {
    this.#add(member, this.#first);
  }

  /** Adds a watch that starts at the current store revision, `revision`. */
  join(member: FeedSubscriber, revision: number): void {
    this.#add(member, this.head);
    if (this.#isRegistered) member.onRegistered(Math.max(revision, this.#lastRevision));
  }

  /**
   * Adds a watch that needs only the events after member.told. Returns false if the log does not
   * have all of them.
   */
  joinBehind(member: FeedSubscriber): boolean {
    const { told } = member;
    if (this.isLive ? !this.#isRegistered || told < this.#lostRevision : this.#first > 0) return false;
    let at = this.head;
    while (at > this.#first && this.entry(at - 1).revision > told) at--;
    member.feed?.leave(member);
    this.#add(member, at);
    if (this.#isRegistered) member.onRegistered(told);
    return true;
  }

  leave(member: FeedSubscriber): void {
    this.#remove(member);
    if (this.#members.size === 0) this.#close();
    else this.#settle();
  }

  /** Requests progress for a member that asked when the store was at `revision`. */
  requestProgress(revision: number): void {
    // A pending request at the same revision covers this one too.
    if (this.#askedAt >= revision || this.#isOver) return;
    this.#askedAt = revision;
    this.#watches.requestProgress(this);
  }

  /**
   * Must be called when a member's reader becomes ready again. Serves it immediately, so that the
   * caller can see whether the reader can accept more.
   */
  wake(member: FeedSubscriber): void {
    member.isBlocked = false;
    // The reader's own reason for declining entries may no longer apply.
    member.waitsAt = -1;
    this.#serve(member);
  }

  /** Serves the next member and returns the number of bytes delivered. */
  serve(): number {
    if (this.#pass === "beginning") {
      this.#pass = "serving";
      this.#passHead = this.head;
    }
    const member = this.#queue[this.#next++]!;
    if (this.#next === this.#queue.length) {
      this.#queue = [];
      this.#next = 0;
    }
    // The member may have left.
    if (member.feed !== this) return 0;
    member.isQueued = false;
    return this.#serve(member);
  }

  #serve(member: FeedSubscriber): number {
    const { at, reader } = member;
    if (at === this.head) return 0;
    if (!reader.isReady()) {
      member.isBlocked = true;
      return 0;
    }
    if (at < this.#first) {
      this.#lose(member);
      return 0;
    }
    let bytes = 0;
    try {
      bytes = this.#send(member);
    } catch (error) {
      // Allocating the response may fail, which must not affect the other members. This may run in
      // a timer or promise callback, where no caller could catch the error.
      member.close();
      reader.onEnd(error as EngineError);
    }
    if (member.feed !== this) return bytes;
    if (member.at === at) member.waitsAt = this.head;
    else if (member.at !== this.head && (member.at < this.#passHead || this.#pass === "done")) {
      if (reader.isReady()) this.#enqueue(member);
      else member.isBlocked = true;
    }
    this.#fit();
    return bytes;
  }

  /** Must be called when the queue is empty. Starts a pause or the next pass. */
  onServed(): void {
    if (this.#pass !== "serving") return;
    const restMs = this.#gathering === 0 ? 0 : Math.min(REST_MS_MAX, Math.floor(this.spentMs * REST_SHARE));
    this.spentMs = 0;
    if (restMs < 1) {
      this.#beginPass();
      return;
    }
    this.#pass = "resting";
    this.#watches.clock.setTimer(restMs, () => this.#beginPass()).unref?.();
  }

  /** Enqueues every member that is behind. Later events wait for the next pass. */
  #beginPass(): void {
    const { head } = this;
    this.#pass = "done";
    this.#passHead = head;
    if (this.#atHead === this.#members.size) return;
    for (const member of this.#members) {
      if (member.at !== head && member.waitsAt !== head && !member.isBlocked) this.#enqueue(member);
    }
    // The pass also covers anything that arrives before its first member is served.
    if (this.hasWork) this.#pass = "beginning";
  }

  #send(member: FeedSubscriber): number {
    const { at, told, reader } = member;
    const entry = this.entry(at);
    const { what, compactRevision } = entry.watched;
    if (what === "progress") {
      this.#move(member, at + 1);
      // A watch may have joined at a revision later than this entry's. On a private feed, it may
      // instead be waiting for a future revision.
      member.onProgress(this.isLive ? Math.max(entry.revision, told) : entry.revision, entry.isPeriodic);
      if (!this.isLive && member.feed === this) this.#onCaughtUp(member, entry.revision);
      return 0;
    }
    if (what === "ended") {
      // Each member retries from its own position and gets its own result from the node.
      if (this.isLive) this.#lose(member);
      else member.onCompacted(compactRevision);
      return 0;
    }
    if (what === "events" && entry.revision <= told) {
      this.#move(member, at + 1);
      return 0;
    }
    if (reader.gathers && !this.#isPortion) return 0;
    const next = reader.take(this, at, at < this.#passHead ? this.#passHead : this.head);
    if (member.feed !== this || member.at !== at || next === at) return 0;
    if (next < at) {
      this.#lose(member);
      return 0;
    }
    member.onTaken(this.entry(next - 1).watched);
    this.#move(member, next);
    return entry.response === undefined ? entry.bytes : entry.response.encoded.length;
  }

  /** Whether the log holds a complete chunk for a batching reader. */
  get #isPortion(): boolean {
    if (this.isLive || !this.mayGrow || this.#log.length - this.#gone >= PORTION_REVISIONS_MAX) return true;
    return this.#bytes >= this.portionBytes || this.#log.at(-1)!.watched.what !== "events";
  }

  /**
   * Called when the member has everything up to `revision`. It joins the live feed, or this feed
   * becomes the live one.
   */
  #onCaughtUp(member: FeedSubscriber, revision: number): void {
    if (revision < member.told || this.#isOver) return;
    member.told = revision;
    const live = this.#watches.findFeed({ ...this.order, fromRevision: undefined });
    if (live === undefined) this.#watches.share(this, true);
    else if (!live.joinBehind(member)) return;
    member.onCaughtUp();
  }

  #add(member: FeedSubscriber, at: number): void {
    this.#members.add(member);
    if (member.reader.gathers) this.#gathering++;
    member.feed = this;
    member.at = at;
    member.waitsAt = -1;
    member.isQueued = false;
    member.isBlocked = false;
    if (at === this.head) {
      this.#atHead++;
    } else {
      this.entry(at).members++;
      this.#enqueue(member);
    }
    this.#settle();
    // A sole member applies backpressure to the node, but one of several does not.
    this.#fit();
  }

  #remove(member: FeedSubscriber): void {
    this.#members.delete(member);
    if (member.reader.gathers) this.#gathering--;
    member.feed = undefined;
    if (member.at === this.head) this.#atHead--;
    else if (member.at >= this.#first) {
      this.entry(member.at).members--;
      this.#trim();
    }
  }

  #move(member: FeedSubscriber, to: number): void {
    this.entry(member.at).members--;
    member.at = to;
    if (to === this.head) this.#atHead++;
    else this.entry(to).members++;
    this.#trim();
    this.#settle();
  }

  #enqueue(member: FeedSubscriber): void {
    if (member.isQueued) return;
    member.isQueued = true;
    this.#queue.push(member);
    if (this.#queue.length - this.#next === 1) this.#watches.onWork(this);
  }

  #append(entry: FeedEntry): void {
    entry.members = this.#atHead;
    this.#atHead = 0;
    this.#push(entry);
    this.#settle();
    if (this.isLive || this.hasMany) {
      if (this.#pass === "done") this.#beginPass();
      this.#fit();
      return;
    }
    for (const member of this.#members) while (member.hasMore && !member.isBlocked && this.#hasServed(member));
  }

  #push(entry: FeedEntry): void {
    this.#log.push(entry);
    this.#bytes += entry.bytes;
    const creditBytes = creditOf(entry);
    this.#chargedBytes += creditBytes;
    this.#owedBytes += creditBytes;
  }

  /** Evicts entries that have been delivered to all members. */
  #trim(): void {
    while (this.head > this.#first && this.entry(this.#first).members === 0) this.#drop();
  }

  /** Evicts entries that exceed the limits. Members that still need them fall back to history. */
  #fit(): void {
    if (!this.hasMany) return;
    const bytesMax =
      this.#gathering > 0 ? GATHERED_LOG_BYTES_MAX : Math.min(GATHERED_LOG_BYTES_MAX, this.#members.size * READER_LOG_BYTES_MAX);
    this.#settle();
    while (
      this.hasMany &&
      this.head > this.#first &&
      (this.#watches.isFull || (this.#bytes > bytesMax && this.head - this.#first > 1))
    ) {
      if (this.#hasLeft()) continue;
      this.#drop();
      this.#settle();
    }
  }

  /**
   * Detaches the non-batching readers that still need the first entry. Each takes its next entries
   * to a private feed, because history may no longer have them.
   */
  #hasLeft(): boolean {
    if (this.entry(this.#first).members === 0 || this.#gathering === this.#members.size) return false;
    const left = [...this.#members].filter(({ at, reader }) => at === this.#first && !reader.gathers);
    for (const member of left) this.#lose(member);
    return left.length > 0;
  }

  #drop(): void {
    const entry = this.entry(this.#first);
    this.#bytes -= entry.bytes;
    this.#chargedBytes -= creditOf(entry);
    this.#lostRevision = Math.max(this.#lostRevision, entry.revision);
    // The slot lingers for a while, but its bytes must be released now.
    this.#log[this.#gone] = undefined;
    this.#first++;
    this.#gone++;
    if (this.#gone === this.#log.length) {
      this.#log = [];
      this.#gone = 0;
    } else if (this.#gone >= 1_024) {
      this.#log.splice(0, this.#gone);
      this.#gone = 0;
    }
  }

  /** Returns credit to the node, except for what a sole member has not consumed. */
  #settle(): void {
    if (this.#isOver) return;
    const owed = this.hasMany ? 0 : Math.min(this.#owedBytes, Math.max(0, this.#chargedBytes - this.#room));
    if (owed < this.#owedBytes) this.#watches.pay(this, this.#owedBytes - owed);
    this.#owedBytes = owed;
    const held = Math.max(0, this.#bytes - owed);
    this.#watches.bytes += held - this.#heldBytes;
    this.#heldBytes = held;
  }

  /** Bytes that the log may buffer for a sole member beyond its credit. */
  get #room(): number {
    if (this.#gathering === 0) return 0;
    const { bytes, bytesMax } = this.#watches;
    const free = bytesMax - bytes + this.#heldBytes - (this.#bytes - this.#chargedBytes);
    return Math.max(0, Math.min(free, this.#log.at(-1)?.watched.more === true ? WHOLE_BYTES_MAX : this.portionBytes));
  }

  /**
   * Moves a member to a private feed because the entries it needs are gone, or it needs them
   * delivered differently.
   */
  #lose(member: FeedSubscriber): void {
    const next = member.reader.gathers ? [] : this.#nextEvents(member);
    this.leave(member);
    member.readAlone(next);
  }

  /** Returns the member's next complete revisions from the log, up to the usual credit. */
  #nextEvents({ at, told }: FeedSubscriber): readonly FeedEntry[] {
    const entries: FeedEntry[] = [];
    let whole = 0;
    let bytes = 0;
    for (let next = Math.max(at, this.#first); at >= this.#first && next < this.head; next++) {
      const entry = this.entry(next);
      const { what, revision, more } = entry.watched;
      bytes += creditOf(entry);
      if (what === "ended" || bytes > READER_LOG_BYTES_MAX) break;
      if (what === "events" && revision > told) entries.push(entry);
      if (!more) whole = entries.length;
    }
    return entries.slice(0, whole);
  }

  #close(): void {
    this.#first = this.head;
    this.#log = [];
    this.#gone = 0;
    this.#end();
  }

  /** Stops receiving from the node. Members can still read the log. */
  #end(): void {
    if (this.#isOver) return;
    this.#isOver = true;
    this.#watches.bytes -= this.#heldBytes;
    this.#watches.forget(this);
  }

  onRegistered(revision: number): void {
    this.#isRegistered = true;
    this.#lostRevision = revision;
    this.#lastRevision = revision;
    // Iterate over a copy, since a member may close others.
    for (const member of [...this.#members]) if (member.feed === this) member.onRegistered(revision);
    if (!this.isLive) this.requestProgress(this.#watches.revision());
  }

  onWatched(watched: Watched): void {
    const { what, revision, more } = watched;
    if (what === "progress") {
      this.#watches.pay(this, WATCH_OUTPUT_BYTES);
      this.#onProgress(watched);
      return;
    }
    if (what === "ended" || (what === "reset" && this.isLive)) {
      // Members of a live feed are reset individually, each from its own position.
      this.#append(new FeedEntry(what === "ended" ? watched : { ...watched, what: "ended" }));
      this.#end();
      return;
    }
    this.#lastRevision = revision;
    this.#append(new FeedEntry(watched));
    if (!this.isLive && !more && this.#askedAt === 0) this.requestProgress(this.#watches.revision());
  }

  #onProgress(watched: Watched): void {
    const isPeriodic = this.#askedAt === 0;
    this.#askedAt = 0;
    const last = this.#log.at(-1);
    // Coalesce with the last progress entry if no member has received it yet.
    if (last === undefined || last.watched.what !== "progress" || this.#atHead > 0) {
      this.#append(new FeedEntry(watched, isPeriodic));
      return;
    }
    last.revision = watched.revision;
    last.isPeriodic ||= isPeriodic;
  }

  /**
   * Called when the engine stops or the node rejects the watch. Waiting readers first get what has
   * already arrived; the others can still consume it.
   */
  onEnd(error: EngineError): void {
    this.#end();
    for (const member of [...this.#members]) {
      while (member.hasMore && member.reader.isReady() && this.#hasServed(member));
      member.reader.onEnd(error);
    }
  }

  #hasServed(member: FeedSubscriber): boolean {
    const { at } = member;
    this.#serve(member);
    return member.at !== at;
  }
}

function creditOf({ watched: { what, bytes } }: FeedEntry): number {
  return what === "progress" ? 0 : WATCH_OUTPUT_BYTES + bytes.byteLength;
}

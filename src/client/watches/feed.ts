/**
 * One watch of the node for all watches of this thread that want the same. Its messages are kept in
 * a short log, in which each watch has a place (feed-member.ts). In each pass, every watch is sent
 * what follows its place. So revisions that come faster than they can be sent leave together.
 *
 * A watch that is not ready does not delay the others. The log is bounded. A watch that needs an
 * entry which was dropped reads history alone, through a feed of its own, and joins the others
 * again when it has caught up. So does a watch that begins in the past.
 *
 * If a feed has a single watch, nothing is dropped. The node gets its credit back only for what
 * that watch has taken, and waits.
 */
import type { EngineError } from "../../errors.ts";
import type { Watched } from "../../node/context/boundary.ts";
import { FeedEntry, type SharedResponse } from "./feed-entry.ts";
import type { FeedMember } from "./feed-member.ts";
import type { LocalWatches, WatchOrder } from "./watches.ts";

/** The bound on the log of one feed, for a reader that gathers, and for each other reader. */
const GATHERED_LOG_BYTES_MAX: number = 16 << 20;
const READER_LOG_BYTES_MAX: number = 256 << 10;
/**
 * A reader that gathers is sent the past in portions of about so many revisions and bytes. A
 * revision that comes in parts may have more bytes.
 */
export const PORTION_REVISIONS_MAX = 1_000;
const PORTION_BYTES_MAX = 2_097_152;
export const WHOLE_BYTES_MAX: number = 8 << 20;
/** The node charges a watch so much credit for each message, besides its bytes. */
const MESSAGE_CREDIT_BYTES = 64;
/**
 * After a long pass comes a rest of this many times its duration, if some readers gather. Then
 * other calls can use the thread, and more revisions leave together.
 */
const REST_SHARE = 3;
const REST_MS_MAX = 20;

export class WatchFeed {
  /** The id of the watch at the node. */
  readonly id: number;
  readonly order: WatchOrder;
  readonly creditBytes: number;
  /** It is true if the feed has caught up with the present. Else it reads history. */
  isLive = false;
  /** Other watches that want what this text says may join. It is undefined if nobody may. */
  key: string | undefined = undefined;
  readonly #watches: LocalWatches;
  readonly #members = new Set<FeedMember>();
  /** The number of members whose readers gather. */
  #gathering = 0;
  #isRegistered = false;
  /** It is true when nothing more comes from the node. */
  #isOver = false;
  /** The members that are sent something in this pass, in turns, and the index of the next one. */
  #queue: FeedMember[] = [];
  #next = 0;
  /**
   * The state of the pass. After it, other feeds have their turn before the next pass. It sends the
   * entries before #passHead.
   */
  #pass: "beginning" | "serving" | "resting" | "done" = "done";
  #passHead = 0;
  #log: (FeedEntry | undefined)[] = [];
  /**
   * The number of dropped entries at the beginning of #log, and the place of the first entry that
   * is left.
   */
  #gone = 0;
  #first = 0;
  /** The number of members that have been sent everything. */
  #atHead = 0;
  #bytes = 0;
  /**
   * The credit that the node has charged for the entries of the log, and what it has not got back.
   */
  #chargedBytes = 0;
  #owedBytes = 0;
  /** The bytes that the log takes beyond that credit. The sum over all feeds is bounded. */
  #heldBytes = 0;
  /** All events after this revision are in the log. */
  #lostRevision = 0;
  #lastRevision = 0;
  /** The revision of the data when the node was asked for progress. 0 if it has answered. */
  #askedAt = 0;
  /**
   * These belong to LocalWatches: whether the feed has work, how long the present pass has taken,
   * and the credit that goes back to the node soon.
   */
  isBusy = false;
  spentMs = 0;
  paidBytes = 0;

  /** `entries` are what the first member still needs from another feed. */
  constructor(
    watches: LocalWatches,
    { id, order, creditBytes }: { readonly id: number; readonly order: WatchOrder; readonly creditBytes: number },
    entries: readonly FeedEntry[],
  ) {
    this.#watches = watches;
    this.id = id;
    this.order = order;
    this.creditBytes = creditBytes;
    for (const { watched } of entries) this.#push(new FeedEntry(watched));
  }

  /** The credit that the node has charged and not got back. */
  get owedBytes(): number {
    return this.#owedBytes;
  }

  get members(): readonly FeedMember[] {
    return [...this.#members];
  }

  get hasWork(): boolean {
    return this.#next < this.#queue.length;
  }

  /** The place behind the last entry. */
  get head(): number {
    return this.#first + this.#log.length - this.#gone;
  }

  /** Tells whether more entries may come before the present ones are taken. */
  get mayGrow(): boolean {
    return this.#owedBytes === 0 && !this.#isOver;
  }

  /**
   * The size of the portions in which the past is sent. If each watch of this thread is sent one,
   * they still fit into the memory.
   */
  get portionBytes(): number {
    return Math.min(PORTION_BYTES_MAX, Math.floor(this.#watches.bytesMax / this.#watches.count));
  }

  /** Tells whether several watches read the same entries. */
  get hasMany(): boolean {
    return this.#members.size > 1;
  }

  entry(at: number): FeedEntry {
    return this.#log[at - this.#first + this.#gone]!;
  }

  /** Keeps a response for the other readers of this entry. */
  keep(entry: FeedEntry, response: SharedResponse): void {
    this.#bytes -= entry.bytes;
    entry.response = response;
    this.#bytes += entry.bytes;
  }

  /** Adds the first watch, which begins with the first entry. */
  joinFirst(member: FeedMember): void {
    this.#add(member, this.#first);
  }

  /** Adds a watch that begins at the present. `revision` is the revision of the data. */
  join(member: FeedMember, revision: number): void {
    this.#add(member, this.head);
    if (this.#isRegistered) member.onRegistered(Math.max(revision, this.#lastRevision));
  }

  /**
   * Adds a watch that has got everything up to member.told, or does not want it. Returns false if
   * the log does not have all later events.
   */
  joinBehind(member: FeedMember): boolean {
    const { told } = member;
    if (this.isLive ? !this.#isRegistered || told < this.#lostRevision : this.#first > 0) return false;
    let at = this.head;
    while (at > this.#first && this.entry(at - 1).revision > told) at--;
    member.feed?.leave(member);
    this.#add(member, at);
    if (this.#isRegistered) member.onRegistered(told);
    return true;
  }

  leave(member: FeedMember): void {
    this.#remove(member);
    if (this.#members.size === 0) this.#close();
    else this.#settle();
  }

  /** Asks for progress, for a member that asked when the data was at this revision. */
  requestProgress(revision: number): void {
    // An earlier question at the same revision will answer both.
    if (this.#askedAt >= revision || this.#isOver) return;
    this.#askedAt = revision;
    this.#watches.requestProgress(this);
  }

  /**
   * Must be called when a member's reader is ready again. It is served at once, so that the caller
   * sees whether the reader can take more.
   */
  wake(member: FeedMember): void {
    member.isBlocked = false;
    // The reader may have declined entries for a reason of its own, which no longer holds.
    member.waitsAt = -1;
    this.#serve(member);
  }

  /** Sends something to the next member. Returns the number of bytes. */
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

  #serve(member: FeedMember): number {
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
      // There may be no memory for the response. The other members must still get theirs. No caller
      // could catch the error, because this may run in a timer or a promise.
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

  /** Must be called when the queue is empty. Begins a rest or the next pass. */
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

  /**
   * Gives a turn to every member that has not been sent everything. Later events wait for the next
   * pass.
   */
  #beginPass(): void {
    const { head } = this;
    this.#pass = "done";
    this.#passHead = head;
    if (this.#atHead === this.#members.size) return;
    for (const member of this.#members) {
      if (member.at !== head && member.waitsAt !== head && !member.isBlocked) this.#enqueue(member);
    }
    // The members also get everything that arrives until the first of them has its turn.
    if (this.hasWork) this.#pass = "beginning";
  }

  #send(member: FeedMember): number {
    const { at, told, reader } = member;
    const entry = this.entry(at);
    const { what, compactRevision } = entry.watched;
    if (what === "progress") {
      this.#move(member, at + 1);
      // A watch may have joined at a later revision than the one of this entry. A watch alone may
      // wait for a revision that is yet to come.
      member.onProgress(this.isLive ? Math.max(entry.revision, told) : entry.revision, entry.isPeriodic);
      if (!this.isLive && member.feed === this) this.#onCaughtUp(member, entry.revision);
      return 0;
    }
    if (what === "ended") {
      // Each member asks the node from its own place, and is told there.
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

  /** Tells whether the log has what a reader that gathers wants to be sent together. */
  get #isPortion(): boolean {
    if (this.isLive || !this.mayGrow || this.#log.length - this.#gone >= PORTION_REVISIONS_MAX) return true;
    return this.#bytes >= this.portionBytes || this.#log.at(-1)!.watched.what !== "events";
  }

  /**
   * The member has got everything up to this revision. It joins the feed that is at the present, or
   * this one becomes that feed.
   */
  #onCaughtUp(member: FeedMember, revision: number): void {
    if (revision < member.told || this.#isOver) return;
    member.told = revision;
    const live = this.#watches.findFeed({ ...this.order, fromRevision: undefined });
    if (live === undefined) this.#watches.share(this, true);
    else if (!live.joinBehind(member)) return;
    member.onCaughtUp();
  }

  #add(member: FeedMember, at: number): void {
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
    // The node had to wait for the first member, but does not wait for one of several.
    this.#fit();
  }

  #remove(member: FeedMember): void {
    this.#members.delete(member);
    if (member.reader.gathers) this.#gathering--;
    member.feed = undefined;
    if (member.at === this.head) this.#atHead--;
    else if (member.at >= this.#first) {
      this.entry(member.at).members--;
      this.#trim();
    }
  }

  #move(member: FeedMember, to: number): void {
    this.entry(member.at).members--;
    member.at = to;
    if (to === this.head) this.#atHead++;
    else this.entry(to).members++;
    this.#trim();
    this.#settle();
  }

  #enqueue(member: FeedMember): void {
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

  /** Drops the entries that all members have been sent. */
  #trim(): void {
    while (this.head > this.#first && this.entry(this.#first).members === 0) this.#drop();
  }

  /** Drops what is beyond the bounds. Members that still need it will read history. */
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
   * Lets the readers go that still need the first entry, if they do not gather. Each goes on alone
   * with the next entries, because history may no longer have them.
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
    // The place of the entry stays for a while, but its bytes must go.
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

  /** Gives the node its credit back, but for what the only member has not taken. */
  #settle(): void {
    if (this.#isOver) return;
    const owed = this.hasMany ? 0 : Math.min(this.#owedBytes, Math.max(0, this.#chargedBytes - this.#room));
    if (owed < this.#owedBytes) this.#watches.pay(this, this.#owedBytes - owed);
    this.#owedBytes = owed;
    const held = Math.max(0, this.#bytes - owed);
    this.#watches.bytes += held - this.#heldBytes;
    this.#heldBytes = held;
  }

  /** The bytes that the log may hold for its only member besides the credit. */
  get #room(): number {
    if (this.#gathering === 0) return 0;
    const { bytes, bytesMax } = this.#watches;
    const free = bytesMax - bytes + this.#heldBytes - (this.#bytes - this.#chargedBytes);
    return Math.max(0, Math.min(free, this.#log.at(-1)?.watched.more === true ? WHOLE_BYTES_MAX : this.portionBytes));
  }

  /** The member needs entries that are not here, or wants them in another way than the others. */
  #lose(member: FeedMember): void {
    const next = member.reader.gathers ? [] : this.#nextEvents(member);
    this.leave(member);
    member.readAlone(next);
  }

  /** Returns the next whole revisions that the log has for a member, up to the usual credit. */
  #nextEvents({ at, told }: FeedMember): readonly FeedEntry[] {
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

  /** Nothing more comes from the node. The members can still read the log. */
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
    // A member may close others.
    for (const member of [...this.#members]) if (member.feed === this) member.onRegistered(revision);
    if (!this.isLive) this.requestProgress(this.#watches.revision());
  }

  onWatched(watched: Watched): void {
    const { what, revision, more } = watched;
    if (what === "progress") {
      this.#watches.pay(this, MESSAGE_CREDIT_BYTES);
      this.#onProgress(watched);
      return;
    }
    if (what === "ended" || (what === "reset" && this.isLive)) {
      // Members that were in step with others are reset one by one, each from its own place.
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
    // If no member was sent the last entry yet, the new revision replaces it.
    if (last === undefined || last.watched.what !== "progress" || this.#atHead > 0) {
      this.#append(new FeedEntry(watched, isPeriodic));
      return;
    }
    last.revision = watched.revision;
    last.isPeriodic ||= isPeriodic;
  }

  /**
   * The engine has ended, or the node has refused the watch. Readers that wait are first sent what
   * has come. The others can still take it.
   */
  onEnd(error: EngineError): void {
    this.#end();
    for (const member of [...this.#members]) {
      while (member.hasMore && member.reader.isReady() && this.#hasServed(member));
      member.reader.onEnd(error);
    }
  }

  #hasServed(member: FeedMember): boolean {
    const { at } = member;
    this.#serve(member);
    return member.at !== at;
  }
}

function creditOf({ watched: { what, bytes } }: FeedEntry): number {
  return what === "progress" ? 0 : MESSAGE_CREDIT_BYTES + bytes.byteLength;
}

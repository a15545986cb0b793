/**
 * One stream of the Watch service. New watches are answered in the order of the requests, and each
 * before its first event. Each watch gets whole revisions in order. Events that the client does not
 * read are not kept here. Its watches (client-watch.ts) wait until it reads again.
 */
import { compareBytes } from "../../core/bytes.ts";
import { withShortBounds } from "../../core/kv/limits.ts";
import type { Timer } from "../../host/clock.ts";
import { LongMessage, type DuplexStream } from "../../rpc/index.ts";
import { ETCD_ERRORS, etcdError, wireError } from "../etcd-errors.ts";
import type { ServiceAnswer } from "../handlers.ts";
import { isOpenEnd, readInterval } from "../intervals.ts";
import { NO_ID, type ProtoMessage, type MessageInit } from "../schema/messages.ts";
import type { ServiceContext } from "../service-context.ts";
import type { LongRevision } from "../long-revision.ts";
import { StreamWatch } from "./client-watch.ts";
import type { Caller } from "../../core/kv/accounts/caller.ts";
import type { WatchRights } from "../../client/watches/judged-watch.ts";

type WireWatchRequest = ProtoMessage<"etcdserverpb.WatchRequest">;
/** The request that creates a watch. */
export type CreateRequest = ProtoMessage<"etcdserverpb.WatchCreateRequest">;
type ResponseInit = MessageInit<"etcdserverpb.WatchResponse">;
/** The call that a WatchStream serves. */
export type WatchCall = DuplexStream<WireWatchRequest, ServiceAnswer<"etcdserverpb.WatchResponse">>;

/** The number of watches on one stream. Further ones are refused. */
export const STREAM_WATCHES_MAX = 65_536;
/**
 * The number of responses that may wait behind a long one, or behind one that is not known yet. A
 * client that makes more requests does not read the answers.
 */
const HELD_MAX = 100_000;
/** How long a client may take to read one piece of a long response. */
const PIECE_TAKEN_MS = 60_000;
/** The id -1, which belongs to no watch. */
const NO_WATCH = "ffffffffffffffff";
/**
 * A stream that needs a leader ends when there was none for this long, which is three election
 * timeouts.
 */
const LEADERLESS_MS = 3_000;
const LEADER_CHECK_MS = 500;

/** How many answered entries may stay in the queue before they are removed. */
const ANSWERED_KEPT = 1_024;

const ALL = Uint8Array.of(0);

/** The answer to a request, once it is known, and its watch. */
export interface Creation {
  readonly watch: StreamWatch | undefined;
  response: ResponseInit | undefined;
}

/** One stream. */
export class WatchStream {
  readonly context: ServiceContext;
  readonly rights: WatchRights;
  readonly #call: WatchCall;
  readonly #watches = new Map<string, StreamWatch>();
  /**
   * The ids of watches that were cancelled because of a compaction or a lost right. Clients then
   * cancel them too. They count for the bound on watches.
   */
  readonly #compacted = new Set<string>();
  /** The created watches and other answers that were not sent yet, in the order of the requests. */
  #unanswered: Creation[] = [];
  /** How many entries of the list were already answered. */
  #answered = 0;
  #nextId = 0;
  /** The progress request in flight: the watches that have not reported yet, and the lowest revision of the others. */
  #progress: { readonly waiting: Set<StreamWatch>; revision: number } | undefined;
  /** Events above this revision are held back until the progress request is answered. */
  barrier: number = Number.POSITIVE_INFINITY;
  /** The watches that have something to send. It is set only while the client takes nothing. */
  #waiting: StreamWatch[] | undefined;
  /** The responses that wait until a long response was sent. */
  #held: ServiceAnswer<"etcdserverpb.WatchResponse">[] | undefined;
  #isEnded = false;
  #leaderCheck: Timer | undefined;
  #forgetStop: (() => void) | undefined;

  constructor(context: ServiceContext, call: WatchCall, caller: Caller) {
    this.rights = context.backend.contextOf(caller).calls;
    this.context = context;
    this.#call = call;
  }

  /** Starts to read requests. */
  start(): void {
    const call = this.#call;
    call.onCancel(() => this.#end());
    this.#forgetStop = this.context.onStop(() => this.fail(etcdError("stopped")));
    if (call.header("hasleader") === "true") this.#watchLeader();
    call.sendHead();
    call.listen({
      onMessage: (request) => this.#onRequest(request),
      // A client that ends its half of the stream still gets events.
      onEnd: (error) => {
        if (error !== undefined) this.#end();
      },
    });
  }

  #watchLeader(): void {
    const { backend } = this.context;
    let leaderlessMs = 0;
    const check = (): void => {
      leaderlessMs = backend.node.leader === undefined ? leaderlessMs + LEADER_CHECK_MS : 0;
      if (leaderlessMs >= LEADERLESS_MS) return this.fail(etcdError("noLeader"));
      this.#leaderCheck = backend.clock.setTimer(LEADER_CHECK_MS, check);
      this.#leaderCheck.unref?.();
    };
    check();
  }

  #onRequest(request: WireWatchRequest): void {
    if (this.#isEnded) return;
    // All answers wait behind a watch whose rights are not known yet.
    if (this.#unanswered.length - this.#answered >= HELD_MAX) return this.fail(etcdError("tooManyRequests"));
    const { create_request: create, cancel_request: cancel, progress_request: progress } = request;
    if (create !== undefined) this.#create(create);
    else if (cancel !== undefined) this.#cancel(cancel.watch_id);
    else if (progress !== undefined) this.#requestProgress();
    // Requests of an unknown kind are ignored.
  }

  #create(request: CreateRequest): void {
    const key = request.key.length === 0 ? ALL : Uint8Array.from(request.key);
    const rangeEnd = Uint8Array.from(request.range_end);
    if (request.start_revision < 0) return this.#refuse(ETCD_ERRORS.compacted[1]);
    if (rangeEnd.length > 0 && !isOpenEnd(rangeEnd) && compareBytes(key, rangeEnd) >= 0)
      return this.#refuse("mvcc: watcher range is empty");
    if (request.watch_id !== NO_ID && this.#isTaken(request.watch_id))
      return this.#refuse("mvcc: duplicate watch ID provided on the WatchStream");
    if (this.#watches.size + this.#compacted.size >= STREAM_WATCHES_MAX)
      return this.#refuse("etcdserver: too many watches on one stream");
    const id = request.watch_id === NO_ID ? this.#newId() : request.watch_id;
    const watch = new StreamWatch(this, id, { request, interval: withShortBounds(readInterval(key, rangeEnd)) });
    this.#watches.set(id, watch);
    this.#unanswered.push(watch.creation);
    watch.open();
    if (this.#progress === undefined) return;
    // The answer to the request for progress must also be true for this watch, which may begin in
    // the past.
    this.#progress.waiting.add(watch);
    watch.requestProgress();
  }

  #newId(): string {
    for (;;) {
      const id = (this.#nextId++).toString(16).padStart(16, "0");
      if (!this.#isTaken(id)) return id;
    }
  }

  /**
   * Tells whether an id is in use. After a compaction, the id of a cancelled watch is in use until
   * the client has cancelled it too.
   */
  #isTaken(id: string): boolean {
    return this.#watches.has(id) || this.#compacted.has(id);
  }

  /** Answers a request whose watch was not created. */
  #refuse(reason: string): void {
    this.#unanswered.push({ watch: undefined, response: this.#refusal(reason) });
    this.#answer();
  }

  #refusal(reason: string): ResponseInit {
    return { header: this.context.header(), watch_id: NO_WATCH, created: true, canceled: true, cancel_reason: reason };
  }

  /** Says that the watch is registered at this revision, or has ended before. */
  onCreated(watch: StreamWatch, revision: number): void {
    if (watch.creation.response !== undefined) return;
    watch.creation.response = { header: this.context.header(revision), watch_id: watch.id, created: true };
    this.#answer();
  }

  /** Says that the node has refused the watch. The other watches of the stream continue. */
  onRefused(watch: StreamWatch, reason: string): void {
    watch.creation.response = this.#refusal(reason);
    this.#forget(watch.id);
    this.#answer();
  }

  /**
   * Sends all answers that are known, in the order of the requests. Then their watches may send
   * events.
   */
  #answer(): void {
    const unanswered = this.#unanswered;
    for (; this.#answered < unanswered.length; this.#answered++) {
      const { watch, response } = unanswered[this.#answered]!;
      if (response === undefined) break;
      this.send(response);
      watch?.onAnswered();
    }
    if (this.#answered < unanswered.length && this.#answered < ANSWERED_KEPT) return;
    this.#unanswered = unanswered.slice(this.#answered);
    this.#answered = 0;
  }

  #cancel(id: string): void {
    const watch = this.#watches.get(id);
    if (watch === undefined && !this.#compacted.delete(id)) return;
    // The watch may not be registered yet. Its creation must be answered before its cancellation.
    if (watch !== undefined) this.onCreated(watch, this.context.header().revision ?? 0);
    this.#forget(id);
    this.#unanswered.push({ watch: undefined, response: { header: this.context.header(), watch_id: id, canceled: true } });
    this.#answer();
  }

  #forget(id: string): void {
    const watch = this.#watches.get(id);
    if (watch === undefined) return;
    this.#watches.delete(id);
    watch.close();
    this.#onProgressOf(watch, Number.POSITIVE_INFINITY);
  }

  /** Says that the watch has lost its right. The other watches of the stream continue. */
  onDenied(watch: StreamWatch, reason: string): void {
    if (watch.creation.response === undefined) return this.onRefused(watch, reason);
    this.#forget(watch.id);
    this.#compacted.add(watch.id);
    const response = { header: this.context.header(), watch_id: watch.id, canceled: true, cancel_reason: reason };
    this.#unanswered.push({ watch: undefined, response });
    this.#answer();
  }

  /** Says that the history that the watch needs is gone. */
  onCompacted(watch: StreamWatch, compactRevision: number): void {
    this.#forget(watch.id);
    this.#compacted.add(watch.id);
    this.send({ header: this.context.header(0), watch_id: watch.id, canceled: true, compact_revision: compactRevision });
  }

  #requestProgress(): void {
    if (this.#progress === undefined) this.#collectProgress(Number.POSITIVE_INFINITY);
  }

  #collectProgress(barrier: number): void {
    const revision = this.context.backend.revision();
    const watches = [...this.#watches.values()];
    // As in etcd, there is no response without watches, or while one starts in the future.
    if (watches.length === 0 || watches.some((watch) => watch.startRevision > revision)) return this.#endProgress();
    this.#progress = { waiting: new Set(watches), revision: barrier };
    const isRaised = barrier > this.barrier;
    this.barrier = barrier;
    for (const watch of watches) watch.requestProgress();
    if (isRaised) for (const watch of watches) watch.wake();
  }

  #endProgress(): void {
    this.#progress = undefined;
    if (this.barrier === Number.POSITIVE_INFINITY) return;
    this.barrier = Number.POSITIVE_INFINITY;
    for (const watch of [...this.#watches.values()]) watch.wake();
  }

  /**
   * Records that a watch has sent all events up to this revision. Returns whether the client has
   * asked for that.
   *
   * The response has one revision for the whole stream, and the watches report one after another:
   *
   *   1. Watch A reports revision 10, and then sends an event at 11.
   *   2. Watch B reports revision 10.
   *
   * Now 10 would move A backwards, and 11 is not proven for B. So a second round brings every watch
   * to exactly 11. The barrier keeps them from overtaking it, however many writes arrive.
   */
  #onProgressOf(watch: StreamWatch, revision: number): boolean {
    const progress = this.#progress;
    if (progress === undefined || !progress.waiting.delete(watch)) return false;
    progress.revision = Math.min(progress.revision, revision);
    if (progress.waiting.size > 0) return true;
    let covered = 0;
    for (const each of this.#watches.values()) covered = Math.max(covered, each.covered);
    if (progress.revision < covered) {
      this.#collectProgress(covered);
      return true;
    }
    if (Number.isFinite(progress.revision) && this.#watches.size > 0) {
      for (const each of this.#watches.values()) each.covered = progress.revision;
      this.send({ header: this.context.header(progress.revision), watch_id: NO_WATCH });
    }
    this.#endProgress();
    return true;
  }

  /** Records that the watch's next event is above the barrier. */
  onBarrierReached(watch: StreamWatch): void {
    this.#onProgressOf(watch, this.barrier);
  }

  onProgress(watch: StreamWatch, revision: number): void {
    if (this.#onProgressOf(watch, revision) || !watch.wantsProgress) return;
    // This member may be behind the one on which the client began the watch.
    if (revision < watch.covered || revision > this.barrier) return;
    watch.covered = revision;
    this.send({ header: this.context.header(revision), watch_id: watch.id });
  }

  /** Sends a response. */
  send(response: ServiceAnswer<"etcdserverpb.WatchResponse">): void {
    if (this.#isEnded) return;
    if (this.#held === undefined) {
      if (!this.#call.send(response as ResponseInit)) this.#wait();
    } else if (this.#held.length < HELD_MAX) {
      this.#held.push(response);
    } else {
      this.fail(etcdError("tooManyRequests"));
    }
  }

  /**
   * Sends a response that is too large for the memory. `before` has the fields before its events.
   * Nothing else is sent until this resolves.
   */
  async sendLong(before: Uint8Array, revision: LongRevision): Promise<void> {
    this.#waiting ??= [];
    this.#held = [];
    try {
      await this.#call.sendLong(new LongMessage(before.length + revision.bytes, this.#piecesOf(before, revision)));
    } catch (error) {
      this.fail(error);
      throw error;
    }
    const held = this.#held;
    this.#held = undefined;
    for (const response of held) this.send(response);
    this.#wake();
  }

  /**
   * Returns the pieces of a long response. A client that does not read them gets an error. The node
   * can keep the rest of the revision only for a limited time, and other watches may wait for their
   * turn.
   */
  async *#piecesOf(before: Uint8Array, revision: LongRevision): AsyncGenerator<Uint8Array, void> {
    yield before;
    for await (const piece of revision) {
      const timer = this.context.backend.clock.setTimer(PIECE_TAKEN_MS, () => this.fail(etcdError("timedOut")));
      try {
        yield piece;
      } finally {
        timer.cancel();
      }
    }
  }

  /**
   * Sends a response in three parts. The last part may be large, and is shared with other
   * responses.
   */
  sendParts(first: Uint8Array, second: Uint8Array, third: Uint8Array): void {
    if (!this.#isEnded && !this.#call.sendParts(first, second, third)) this.#wait();
  }

  /** Tells whether the client can take something. If not, the watch is woken as soon as it can. */
  isReady(watch: StreamWatch): boolean {
    if (this.#isEnded) return false;
    if (this.#waiting === undefined) return true;
    if (!watch.isWaiting) this.#waiting.push(watch);
    watch.isWaiting = true;
    return false;
  }

  #wait(): void {
    if (this.#waiting !== undefined) return;
    this.#waiting = [];
    this.#call.drained().then(
      () => this.#wake(),
      () => this.#end(),
    );
  }

  /** Wakes the watches in their order, until the client takes nothing again. */
  #wake(): void {
    const woken = this.#waiting ?? [];
    this.#waiting = undefined;
    let next = 0;
    while (next < woken.length && !this.#isBlocked) woken[next++]!.wake();
    if (next < woken.length) this.#waiting = woken.slice(next).concat(this.#waiting ?? []);
  }

  /** Sending can change this value during a loop. */
  get #isBlocked(): boolean {
    return this.#waiting !== undefined;
  }

  /** Ends the stream with an error. */
  fail(error: unknown): void {
    if (this.#isEnded) return;
    this.#end();
    this.#call.fail(wireError(error));
  }

  #end(): void {
    if (this.#isEnded) return;
    this.#isEnded = true;
    this.#leaderCheck?.cancel();
    this.#forgetStop?.();
    for (const watch of this.#watches.values()) watch.close();
    this.#watches.clear();
    this.#unanswered = [];
    this.#waiting = undefined;
  }
}

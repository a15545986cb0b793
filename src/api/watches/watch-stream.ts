/**
 * One stream of the Watch service. Create requests are acknowledged in order, each before the
 * watch's first event. Each watch receives complete revisions in order. Events are not buffered
 * here for a slow client: its watches (client-watch.ts) pause until it reads again.
 */
import { compareBytes } from "../../core/bytes.ts";
import { withShortBounds } from "../../core/kv/limits.ts";
import type { Timer } from "../../host/clock.ts";
import { LongMessage, type DuplexStream } from "../../rpc/index.ts";
import { assert } from "../../core/assert.ts";
import { ETCD_ERRORS, etcdError, wireError } from "../etcd-errors.ts";
import type { ServiceAnswer } from "../handlers.ts";
import { isOpenEnd, readInterval } from "../intervals.ts";
import { NO_ID, type ProtoMessage, type MessageInit } from "../schema/messages.ts";
import type { ServiceContext } from "../service-context.ts";
import type { LongRevision } from "../long-revision.ts";
import { StreamWatch, type CreateRequest, type Creation, type StreamWatchOwner } from "./client-watch.ts";
import type { Caller } from "../../core/kv/accounts/caller.ts";
import type { WatchRights } from "../../client/watches/judged-watch.ts";

type WireWatchRequest = ProtoMessage<"etcdserverpb.WatchRequest">;
type ResponseInit = MessageInit<"etcdserverpb.WatchResponse">;
/** The call that a WatchStream serves. */
export type WatchCall = DuplexStream<WireWatchRequest, ServiceAnswer<"etcdserverpb.WatchResponse">>;

/** Maximum number of watches per stream. */
export const STREAM_WATCHES_MAX = 65_536;
/**
 * Maximum number of responses queued behind a large or still unresolved one. A client that exceeds
 * it is not reading its responses.
 */
const HELD_MAX = 100_000;
/** Time limit for a client to read one chunk of a large response. */
const PIECE_TAKEN_MS = 60_000;
/** Watch ID -1, which refers to no watch. */
const NO_WATCH = "ffffffffffffffff";
/** A stream that requires a leader fails after this long without one (three election timeouts). */
const LEADERLESS_MS = 3_000;
const LEADER_CHECK_MS = 500;

/** Number of sent entries that may accumulate in the queue before it is trimmed. */
const ANSWERED_KEPT = 1_024;

const ALL = Uint8Array.of(0);

export class WatchStream implements StreamWatchOwner {
  readonly context: ServiceContext;
  readonly rights: WatchRights;
  readonly #call: WatchCall;
  readonly #watches = new Map<string, StreamWatch>();
  /**
   * IDs of watches canceled by compaction or a revoked permission, kept until the client cancels
   * them too. They count against the watch limit.
   */
  readonly #compacted = new Set<string>();
  /** Unsent responses to creations and other requests, in request order. */
  #unanswered: Creation[] = [];
  /** Number of leading entries in that queue that have been sent. */
  #answered = 0;
  #nextId = 0;
  /** The progress request in flight: the watches that have not reported yet, and the lowest revision of the others. */
  #progress: { readonly waiting: Set<StreamWatch>; revision: number } | undefined;
  /** Events above this revision are held back until the progress response has been sent. */
  barrier: number = Number.POSITIVE_INFINITY;
  /** Watches with something to send. Set only under backpressure. */
  #waiting: StreamWatch[] | undefined;
  /** Responses held back until a large response has been sent. */
  #held: ServiceAnswer<"etcdserverpb.WatchResponse">[] | undefined;
  #isEnded = false;
  #leaderCheck: Timer | undefined;
  #forgetStop: (() => void) | undefined;

  constructor(context: ServiceContext, call: WatchCall, caller: Caller) {
    this.rights = context.backend.contextOf(caller).calls;
    this.context = context;
    this.#call = call;
  }

  /** Starts reading requests. */
  start(): void {
    const call = this.#call;
    call.onCancel(() => this.#end());
    this.#forgetStop = this.context.onStop(() => this.fail(etcdError("stopped")));
    if (call.header("hasleader") === "true") this.#watchLeader();
    call.sendHead();
    call.listen({
      onMessage: (request) => this.#onRequest(request),
      // A client that half-closes the stream still receives events.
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
    // Responses queue up behind a watch that is still being authorized.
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
    // The pending progress response must also hold for this watch, which may start in the past.
    this.#progress.waiting.add(watch);
    watch.requestProgress();
  }

  #newId(): string {
    for (;;) {
      const id = (this.#nextId++).toString(16).padStart(16, "0");
      if (!this.#isTaken(id)) return id;
    }
  }

  /** Returns whether an ID is in use. A compacted watch's ID stays in use until the client cancels it too. */
  #isTaken(id: string): boolean {
    return this.#watches.has(id) || this.#compacted.has(id);
  }

  /** Rejects a create request. */
  #refuse(reason: string): void {
    this.#unanswered.push({ watch: undefined, response: this.#refusal(reason) });
    this.#answer();
  }

  #refusal(reason: string): ResponseInit {
    return { header: this.context.header(), watch_id: NO_WATCH, created: true, canceled: true, cancel_reason: reason };
  }

  /** Called when the watch is registered at this revision, or has ended before that. */
  onCreated(watch: StreamWatch, revision: number): void {
    if (watch.creation.response !== undefined) return;
    watch.creation.response = { header: this.context.header(revision), watch_id: watch.id, created: true };
    this.#answer();
  }

  /** Called when the node rejects the watch. The stream's other watches continue. */
  onRefused(watch: StreamWatch, reason: string): void {
    watch.creation.response = this.#refusal(reason);
    this.#forget(watch.id);
    this.#answer();
  }

  /** Sends the resolved responses in request order, which allows their watches to send events. */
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
    // The watch may not be registered yet, but its created response must precede its canceled
    // response.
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

  /** Called when the watch loses its permission. The stream's other watches continue. */
  onDenied(watch: StreamWatch, reason: string): void {
    if (watch.creation.response === undefined) return this.onRefused(watch, reason);
    this.#forget(watch.id);
    this.#compacted.add(watch.id);
    const response = { header: this.context.header(), watch_id: watch.id, canceled: true, cancel_reason: reason };
    this.#unanswered.push({ watch: undefined, response });
    this.#answer();
  }

  /** Called when the history that the watch needs has been compacted. */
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
   * Records that a watch has sent all events up to this revision. Returns whether a progress
   * request was waiting for that.
   *
   * The response has one revision for the whole stream, but the watches report one at a time:
   *
   *   1. Watch A reports revision 10, and then sends an event at 11.
   *   2. Watch B reports revision 10.
   *
   * Responding with 10 would move A backward, and 11 is not proven for B. A second round therefore
   * brings every watch to exactly 11, and the barrier keeps them from overtaking it however many
   * writes arrive.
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
    // This member may be behind the one on which the client started the watch.
    if (revision < watch.covered || revision > this.barrier) return;
    watch.covered = revision;
    this.send({ header: this.context.header(revision), watch_id: watch.id });
  }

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
   * Streams a response that is too large to buffer. `before` holds the fields that precede its
   * events. Nothing else is sent until this resolves.
   */
  async sendLong(before: Uint8Array, revision: LongRevision): Promise<void> {
    this.#waiting ??= [];
    try {
      assert(this.#held === undefined, "a stream sends one large response at a time");
      this.#held = [];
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
   * Yields the chunks of a large response. A client that does not read them in time gets an error,
   * because the node can retain the revision only for so long, and other watches may be waiting for
   * the slot.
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

  /** Sends a response in three parts, the last of which may be large and is shared with other responses. */
  sendParts(first: Uint8Array, second: Uint8Array, third: Uint8Array): void {
    if (this.#isEnded) return;
    assert(this.#held === undefined, "nothing is sent in the middle of a large response");
    if (!this.#call.sendParts(first, second, third)) this.#wait();
  }

  /** Returns whether the stream is writable. If not, the watch is woken once it is. */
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

  /** Wakes the watches in order, until the stream blocks again. */
  #wake(): void {
    const woken = this.#waiting ?? [];
    this.#waiting = undefined;
    let next = 0;
    while (next < woken.length && !this.#isBlocked) woken[next++]!.wake();
    if (next < woken.length) this.#waiting = woken.slice(next).concat(this.#waiting ?? []);
  }

  /** A getter, because sending can change the value in the middle of a loop. */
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

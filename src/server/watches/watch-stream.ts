/**
 * One stream of the Watch service. Create requests are acknowledged in order, each before the
 * watch's first event. Each watch receives complete revisions in order. Events are not buffered
 * here for a slow client: its watches (stream-watch.ts) pause until it reads again.
 */
import { compareBytes, wordsToHex } from "../../core/bytes.ts";
import { truncateBounds } from "../../core/kv/limit-checks.ts";
import type { Timer } from "../../host/time/clock.ts";
import { LongMessage } from "../../rpc/index.ts";
import { assert } from "../../core/assert.ts";
import { ETCD_ERRORS, etcdError, toWireError } from "../grpc/etcd-errors.ts";
import type { ServiceDuplex } from "../grpc/handlers.ts";
import { NO_ID, type ProtoMessage } from "../../wire/schema/messages.ts";
import type { ServiceContext } from "../grpc/service-context.ts";
import type { LargeRevision } from "../grpc/large-revision.ts";
import { StreamWatch, type CreateRequest, type ParentStream, type ResponseInit } from "./stream-watch.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import type { WatchPermissions } from "../../client/watches/watch-authorization.ts";
import { isOpenEnd, readInterval } from "../services/kv-requests.ts";
import { WATCH_LEADER_CHECK_MS } from "../limits.ts";

/**
 * Maximum number of watches per stream. Watches that the server has canceled count until the client
 * cancels them too.
 */
const STREAM_WATCHES_MAX = 65_536;
/**
 * Maximum number of responses queued behind a large or still unresolved one. A client that exceeds
 * it is not reading its responses.
 */
const WATCH_QUEUED_RESPONSES_MAX = 100_000;
/**
 * Time limit for a client to read one chunk of a large response. The node can retain the revision
 * only for so long, and other watches may be waiting for the slot.
 */
const WATCH_CHUNK_TIMEOUT_MS = 60_000;
/** A watch stream that requires a leader fails after this long without one: three election timeouts. */
const WATCH_NO_LEADER_TIMEOUT_MS = 3_000;
/**
 * Number of sent entries that may accumulate in a stream's response queue before it is trimmed,
 * which amortizes the copy.
 */
const WATCH_QUEUE_TRIM_THRESHOLD = 1_024;

type WireWatchRequest = ProtoMessage<"etcdserverpb.WatchRequest">;
export type WatchCall = ServiceDuplex<"etcdserverpb.WatchRequest", "etcdserverpb.WatchResponse">;

/** Watch ID -1, which refers to no watch. */
const NO_WATCH = "ffffffffffffffff";

const SMALLEST_KEY = Uint8Array.of(0);

export class WatchStream implements ParentStream {
  readonly context: ServiceContext;
  readonly permissions: WatchPermissions;
  readonly #call: WatchCall;
  readonly #watches = new Map<string, StreamWatch>();
  /**
   * IDs of watches canceled by compaction or a revoked permission, kept until the client cancels
   * them too. They count against the watch limit.
   */
  readonly #serverCanceledIds = new Set<string>();
  /** Unsent responses to creations and other requests, in request order. A watch stands for its created response. */
  #responseQueue: (StreamWatch | ResponseInit)[] = [];
  /** Number of leading entries in that queue that have been sent. */
  #sentCount = 0;
  #nextId = 0;
  /** The progress request in flight: the watches that have not reported yet, and the lowest revision of the others. */
  #progressRequest: { readonly waiting: Set<StreamWatch>; revision: number } | undefined;
  /** Events above this revision are held back until the progress response has been sent. */
  barrier: number = Number.POSITIVE_INFINITY;
  /** Watches with something to send. Set only under backpressure. */
  #blockedWatches: StreamWatch[] | undefined;
  /** Responses held back until a large response has been sent. */
  #deferredResponses: ResponseInit[] | undefined;
  #isEnded = false;
  #leaderCheckTimer: Timer | undefined;
  #unregisterStop: (() => void) | undefined;

  constructor(context: ServiceContext, call: WatchCall, caller: Caller) {
    this.permissions = context.backend.contextFor(caller).calls;
    this.context = context;
    this.#call = call;
  }

  start(): void {
    const call = this.#call;
    call.onCancel(() => this.#close());
    this.#unregisterStop = this.context.onStop(() => this.fail(etcdError("stopped")));
    if (call.header("hasleader") === "true") this.#watchLeader();
    call.sendHeaders();
    call.listen({
      onMessage: (request) => this.#onRequest(request),
      // A client that half-closes the stream still receives events.
      onEnd: (error) => {
        if (error !== undefined) this.#close();
      },
    });
  }

  #watchLeader(): void {
    const { backend } = this.context;
    let leaderlessMs = 0;
    const check = (): void => {
      leaderlessMs = backend.node.leader === undefined ? leaderlessMs + WATCH_LEADER_CHECK_MS : 0;
      if (leaderlessMs >= WATCH_NO_LEADER_TIMEOUT_MS) return this.fail(etcdError("noLeader"));
      this.#leaderCheckTimer = backend.clock.setTimer(WATCH_LEADER_CHECK_MS, check);
      this.#leaderCheckTimer.unref?.();
    };
    check();
  }

  #onRequest(request: WireWatchRequest): void {
    if (this.#isEnded) return;
    // Responses queue up behind a watch that is still being authorized.
    if (this.#responseQueue.length - this.#sentCount >= WATCH_QUEUED_RESPONSES_MAX)
      return this.fail(etcdError("tooManyRequests"));
    const { create_request: create, cancel_request: cancel, progress_request: progress } = request;
    if (create !== undefined) this.#create(create);
    else if (cancel !== undefined) this.#cancel(cancel.watch_id);
    else if (progress !== undefined && this.#progressRequest === undefined) this.#collectProgress(Infinity);
    // Requests of an unknown kind are ignored.
  }

  #create(request: CreateRequest): void {
    const key = request.key.length === 0 ? SMALLEST_KEY : new Uint8Array(request.key);
    const rangeEnd = new Uint8Array(request.range_end);
    if (request.start_revision < 0) return this.#respond(this.#rejection(ETCD_ERRORS.compacted[1]));
    if (rangeEnd.length > 0 && !isOpenEnd(rangeEnd) && compareBytes(key, rangeEnd) >= 0)
      return this.#respond(this.#rejection("mvcc: watcher range is empty"));
    if (request.watch_id !== NO_ID && this.#isIdInUse(request.watch_id))
      return this.#respond(this.#rejection("mvcc: duplicate watch ID provided on the WatchStream"));
    if (this.#watches.size + this.#serverCanceledIds.size >= STREAM_WATCHES_MAX)
      return this.#respond(this.#rejection("etcdserver: too many watches on one stream"));
    const id = request.watch_id === NO_ID ? this.#newId() : request.watch_id;
    const watch = new StreamWatch(this, id, request, truncateBounds(readInterval(key, rangeEnd)));
    this.#watches.set(id, watch);
    this.#responseQueue.push(watch);
    watch.subscription.open();
    if (this.#progressRequest === undefined) return;
    // The pending progress response must also hold for this watch, which may start in the past.
    this.#progressRequest.waiting.add(watch);
    watch.subscription.requestProgress();
  }

  #newId(): string {
    for (;;) {
      const number = this.#nextId++;
      const id = wordsToHex(Math.floor(number / 2 ** 32), number >>> 0);
      if (!this.#isIdInUse(id)) return id;
    }
  }

  /** Returns whether an ID is in use. A compacted watch's ID stays in use until the client cancels it too. */
  #isIdInUse(id: string): boolean {
    return this.#watches.has(id) || this.#serverCanceledIds.has(id);
  }

  /** Queues a response behind those of earlier requests. */
  #respond(response: ResponseInit): void {
    this.#responseQueue.push(response);
    this.#flushResponses();
  }

  #rejection(reason: string): ResponseInit {
    return { header: this.context.header(), watch_id: NO_WATCH, created: true, canceled: true, cancel_reason: reason };
  }

  /** Called when the watch is registered at this revision, or has ended before that. */
  onCreated(watch: StreamWatch, revision: number): void {
    if (watch.isResolved) return;
    watch.pendingResponse = { header: this.context.header(revision), watch_id: watch.id, created: true };
    this.#flushResponses();
  }

  /** Sends the resolved responses in request order, which allows their watches to send events. */
  #flushResponses(): void {
    const queue = this.#responseQueue;
    for (; this.#sentCount < queue.length; this.#sentCount++) {
      const entry = queue[this.#sentCount]!;
      const response = entry instanceof StreamWatch ? entry.pendingResponse : entry;
      if (response === undefined) break;
      this.send(response);
      if (entry instanceof StreamWatch) entry.onCreatedSent();
    }
    if (this.#sentCount < queue.length && this.#sentCount < WATCH_QUEUE_TRIM_THRESHOLD) return;
    this.#responseQueue = queue.slice(this.#sentCount);
    this.#sentCount = 0;
  }

  #cancel(id: string): void {
    const watch = this.#watches.get(id);
    if (watch === undefined && !this.#serverCanceledIds.delete(id)) return;
    // The watch may not be registered yet, but its created response must precede its canceled
    // response.
    if (watch !== undefined) this.onCreated(watch, this.context.header().revision ?? 0);
    this.#removeWatch(id);
    this.#respond({ header: this.context.header(), watch_id: id, canceled: true });
  }

  #removeWatch(id: string): void {
    const watch = this.#watches.get(id);
    if (watch === undefined) return;
    this.#watches.delete(id);
    watch.close();
    this.recordProgress(watch, Number.POSITIVE_INFINITY);
  }

  /** Called when the watch is rejected, or loses its permission. The stream's other watches continue. */
  onDenied(watch: StreamWatch, reason: string): void {
    const isCreated = watch.isResolved;
    if (!isCreated) watch.pendingResponse = this.#rejection(reason);
    this.#removeWatch(watch.id);
    if (!isCreated) return this.#flushResponses();
    this.#serverCanceledIds.add(watch.id);
    this.#respond({ header: this.context.header(), watch_id: watch.id, canceled: true, cancel_reason: reason });
  }

  /** Called when the history that the watch needs has been compacted. */
  onCompacted(watch: StreamWatch, compactRevision: number): void {
    this.#removeWatch(watch.id);
    this.#serverCanceledIds.add(watch.id);
    this.send({ header: this.context.header(0), watch_id: watch.id, canceled: true, compact_revision: compactRevision });
  }

  #collectProgress(barrier: number): void {
    const revision = this.context.backend.revision();
    const watches = [...this.#watches.values()];
    // As in etcd, there is no response without watches, or while one starts in the future.
    if (watches.length === 0 || watches.some((watch) => watch.startRevision > revision)) return this.#endProgress();
    this.#progressRequest = { waiting: new Set(watches), revision: barrier };
    const isBarrierRaised = barrier > this.barrier;
    this.barrier = barrier;
    for (const watch of watches) watch.subscription.requestProgress();
    if (isBarrierRaised) for (const watch of watches) watch.wake();
  }

  #endProgress(): void {
    this.#progressRequest = undefined;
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
  recordProgress(watch: StreamWatch, revision: number): boolean {
    const progress = this.#progressRequest;
    if (progress === undefined || !progress.waiting.delete(watch)) return false;
    progress.revision = Math.min(progress.revision, revision);
    if (progress.waiting.size > 0) return true;
    let coveredRevision = 0;
    for (const other of this.#watches.values()) coveredRevision = Math.max(coveredRevision, other.coveredRevision);
    if (progress.revision < coveredRevision) {
      this.#collectProgress(coveredRevision);
      return true;
    }
    if (Number.isFinite(progress.revision) && this.#watches.size > 0) {
      for (const other of this.#watches.values()) other.coveredRevision = progress.revision;
      this.send({ header: this.context.header(progress.revision), watch_id: NO_WATCH });
    }
    this.#endProgress();
    return true;
  }

  onProgress(watch: StreamWatch, revision: number): void {
    if (this.recordProgress(watch, revision) || !watch.wantsProgress) return;
    // This member may be behind the one on which the client started the watch.
    if (revision < watch.coveredRevision || revision > this.barrier) return;
    watch.coveredRevision = revision;
    this.send({ header: this.context.header(revision), watch_id: watch.id });
  }

  send(response: ResponseInit): void {
    if (this.#isEnded) return;
    if (this.#deferredResponses === undefined) {
      if (!this.#call.send(response)) this.#waitForDrain();
    } else if (this.#deferredResponses.length < WATCH_QUEUED_RESPONSES_MAX) {
      this.#deferredResponses.push(response);
    } else {
      this.fail(etcdError("tooManyRequests"));
    }
  }

  /**
   * Streams a response that is too large to buffer. `prefix` holds the fields that precede its
   * events. Nothing else is sent until this resolves.
   */
  async sendLarge(prefix: Uint8Array, revision: LargeRevision): Promise<void> {
    this.#blockedWatches ??= [];
    try {
      assert(this.#deferredResponses === undefined, "a stream sends one large response at a time");
      this.#deferredResponses = [];
      await this.#call.sendLong(new LongMessage(prefix.length + revision.bytes, this.#iterateChunks(prefix, revision)));
    } catch (error) {
      this.fail(error);
      throw error;
    }
    const deferred = this.#deferredResponses;
    this.#deferredResponses = undefined;
    for (const response of deferred) this.send(response);
    this.#wake();
  }

  /** Yields the chunks of a large response. A client that does not read them in time gets an error. */
  async *#iterateChunks(prefix: Uint8Array, revision: LargeRevision): AsyncGenerator<Uint8Array, void> {
    yield prefix;
    for await (const chunk of revision) {
      const timer = this.context.backend.clock.setTimer(WATCH_CHUNK_TIMEOUT_MS, () => this.fail(etcdError("timedOut")));
      try {
        yield chunk;
      } finally {
        timer.cancel();
      }
    }
  }

  /** Sends a response in three parts, the last of which may be large and is shared with other responses. */
  sendParts(first: Uint8Array, second: Uint8Array, third: Uint8Array): void {
    if (this.#isEnded) return;
    assert(this.#deferredResponses === undefined, "nothing is sent in the middle of a large response");
    if (!this.#call.sendParts(first, second, third)) this.#waitForDrain();
  }

  /** Returns whether the stream is writable. If not, the watch is woken once it is. */
  isReady(watch: StreamWatch): boolean {
    if (this.#isEnded) return false;
    if (this.#blockedWatches === undefined) return true;
    if (!watch.isWaiting) this.#blockedWatches.push(watch);
    watch.isWaiting = true;
    return false;
  }

  #waitForDrain(): void {
    if (this.#blockedWatches !== undefined) return;
    this.#blockedWatches = [];
    this.#call.drained().then(
      () => this.#wake(),
      () => this.#close(),
    );
  }

  /** Wakes the watches in order, until the stream blocks again. */
  #wake(): void {
    const woken = this.#blockedWatches ?? [];
    this.#blockedWatches = undefined;
    let next = 0;
    while (next < woken.length && !this.#isBlocked) woken[next++]!.wake();
    if (next < woken.length) this.#blockedWatches = woken.slice(next).concat(this.#blockedWatches ?? []);
  }

  /** A getter, because sending can change the value in the middle of a loop. */
  get #isBlocked(): boolean {
    return this.#blockedWatches !== undefined;
  }

  fail(error: unknown): void {
    if (this.#isEnded) return;
    this.#close();
    this.#call.fail(toWireError(error));
  }

  #close(): void {
    if (this.#isEnded) return;
    this.#isEnded = true;
    this.#leaderCheckTimer?.cancel();
    this.#unregisterStop?.();
    for (const watch of this.#watches.values()) watch.close();
    this.#watches.clear();
    this.#responseQueue = [];
    this.#blockedWatches = undefined;
  }
}

/**
 * One watch of a stream of the Watch service. It has the client's request, and sends the responses.
 */
import type { KeyInterval } from "../../core/bytes.ts";
import { EngineError } from "../../errors.ts";
import { cancelReasonOf, ETCD_ERRORS } from "../etcd-errors.ts";
import { WHOLE_BYTES_MAX, type WatchFeed } from "../../client/watches/feed.ts";
import { FeedMember, READ_ALONE, type WatchReader } from "../../client/watches/feed-member.ts";
import type { PackedEvents } from "../backend.ts";
import { LongRevision } from "../long-revision.ts";
import {
  batchAt,
  batchOf,
  FRAGMENT_BYTES_MAX,
  fragmentsOf,
  headOf,
  MORE_FOLLOWS,
  watchIdField,
  type EventBatch,
} from "../watch-responses.ts";
import type { CreateRequest, Creation, WatchStream } from "./watch-stream.ts";

/** One watch of a stream. */
export class StreamWatch implements WatchReader {
  readonly gathers = true;
  readonly id: string;
  readonly creation: Creation = { watch: this, response: undefined };
  readonly startRevision: number;
  readonly wantsProgress: boolean;
  readonly takesParts: boolean;
  readonly #stream: WatchStream;
  readonly #idField: Uint8Array;
  /** Holds the field with the id, followed by the field that says that more follows. */
  readonly #idAndMore: Uint8Array | undefined;
  readonly #isDeaf: boolean;
  readonly #watch: FeedMember;
  /** The long revision that is being counted or sent. */
  #long: LongRevision | undefined;
  /** It is true while the watch is in the stream's list of watches to wake. */
  isWaiting = false;
  /**
   * The highest revision that the client associates with this watch. Clients resume from the last
   * progress notification, so a lower one would make them receive events twice.
   */
  covered: number;
  #isAnswered = false;
  #isOpen = true;

  constructor(stream: WatchStream, id: string, order: { readonly request: CreateRequest; readonly interval: KeyInterval }) {
    const { request, interval } = order;
    const { start_revision: startRevision, progress_notify: wantsProgress } = request;
    this.id = id;
    this.startRevision = startRevision;
    this.covered = startRevision;
    this.wantsProgress = wantsProgress;
    this.takesParts = request.fragment;
    this.#stream = stream;
    this.#idField = watchIdField(id);
    this.#idAndMore = request.fragment ? Buffer.concat([this.#idField, MORE_FOLLOWS]) : undefined;
    const noPuts = request.filters.includes(0);
    const noDeletes = request.filters.includes(1);
    this.#isDeaf = noPuts && noDeletes;
    const wanted = {
      interval,
      fromRevision: startRevision === 0 ? undefined : startRevision,
      prevKv: request.prev_kv,
      only: this.#isDeaf ? undefined : noPuts ? ("deletes" as const) : noDeletes ? ("puts" as const) : undefined,
      progressMs: wantsProgress ? progressMsOf(interval, stream.context.watchProgressMs) : 0,
      initial: false,
      onGap: "throw" as const,
    };
    this.#watch = new FeedMember(stream.context.backend.watches, wanted, this, stream.rights);
  }

  /** Opens the watch. It must be called once. */
  open(): void {
    this.#watch.open();
  }

  requestProgress(): void {
    this.#watch.requestProgress();
  }

  close(): void {
    this.#isOpen = false;
    this.#watch.close();
    // A response that has begun must be completed. Otherwise the whole stream with all its watches
    // would have to end.
    if (this.#long?.isBeingSent !== true) this.#endLong();
  }

  /**
   * Must be called when the client was told that the watch is created. Only then may events be
   * sent.
   */
  onAnswered(): void {
    this.#isAnswered = true;
    this.wake();
  }

  /** Must be called when the client can take something again. */
  wake(): void {
    this.isWaiting = false;
    if (this.#isOpen) this.#watch.wake();
  }

  isReady(): boolean {
    return this.#isAnswered && this.#long?.isBeingSent !== true && this.#stream.isReady(this);
  }

  onRegistered(revision: number): void {
    if (this.startRevision === 0) this.covered = revision;
    // For a watch that begins in the past or the future, the answer has the present revision, and
    // not the first one of the watch.
    this.#stream.onCreated(this, this.startRevision === 0 ? revision : this.#stream.context.backend.revision());
  }

  take(feed: WatchFeed, at: number, end: number): number {
    // A watch that wants neither puts nor deletions still has its progress.
    if (this.#isDeaf) return at + 1;
    if (this.#long !== undefined) return this.#count(this.#long, feed.entry(at).watched, at);
    const { barrier } = this.#stream;
    if (feed.entry(at).revision > barrier) {
      this.#stream.onBarrierReached(this);
      return at;
    }
    const batch = batchAt(feed, at, end);
    if (batch === undefined) return this.#takeParts(feed, at);
    if (batch.revision > barrier) return this.#takeThrough(barrier, feed, at);
    const { next } = batch;
    const behind = feed.isLive || next === feed.head ? undefined : feed.entry(next);
    // The response has all events up to this revision, so its header may have that revision.
    if (behind?.watched.what === "progress" && behind.revision > batch.revision && behind.revision <= barrier)
      this.#send({ ...batch, revision: behind.revision, head: undefined });
    else this.#send(batch);
    return next;
  }

  /** Takes the events up to this revision. The feed must have a later one. */
  #takeThrough(revision: number, feed: WatchFeed, at: number): number {
    const parts: PackedEvents[] = [];
    let next = at;
    for (; feed.entry(next).revision <= revision; next++) parts.push(feed.entry(next).watched);
    this.#send(batchOf(parts, { next, isFull: true }));
    return next;
  }

  /**
   * Takes the beginning of a revision, if the rest of it is not there and will not fit into the
   * memory.
   *
   * A client that loses its connection continues after the last revision of which it has an event.
   * If it had only a part of that revision, it would miss the rest. So it is sent the revision as
   * one response, which is read twice: once for its length, and once for its bytes
   * (long-revision.ts). A client that has asked for fragments gets marked parts instead.
   */
  #takeParts(feed: WatchFeed, at: number): number {
    const parts: PackedEvents[] = [];
    let bytes = 0;
    for (let next = at; next < feed.head; next++) {
      const { watched } = feed.entry(next);
      // History is gone, and with it the rest of the revision.
      if (watched.what !== "events") return next;
      parts.push(watched);
      bytes += watched.bytes.length;
    }
    if (feed.mayGrow && bytes <= WHOLE_BYTES_MAX) return at;
    if (feed.key !== undefined) return READ_ALONE;
    if (this.takesParts) {
      this.#send(batchOf(parts, { next: feed.head, isFull: true }));
      return feed.head;
    }
    const { backend, longRevisions } = this.#stream.context;
    if (!longRevisions.enter(this)) return at;
    this.covered = feed.entry(at).revision;
    this.#long = new LongRevision(backend, { ...feed.order, fromRevision: feed.entry(at).revision });
    return this.#count(this.#long, parts[0]!, at);
  }

  /** Counts a part of a long revision. After the last one, the revision is sent. */
  #count(long: LongRevision, part: PackedEvents, at: number): number {
    long.count(part);
    if (part.more) return at + 1;
    long.isBeingSent = true;
    const { heads } = this.#stream.context;
    const head = Buffer.alloc(heads.size(long.revision));
    heads.write(head, 0, long.revision);
    this.#stream.sendLong(Buffer.concat([head, this.#idField]), long).then(
      () => {
        this.#endLong();
        this.wake();
      },
      // The stream has failed, which ends this watch.
      () => this.#endLong(),
    );
    return at + 1;
  }

  #endLong(): void {
    const { longRevisions } = this.#stream.context;
    if (this.#long === undefined) return longRevisions.forget(this);
    this.#long.close();
    this.#long = undefined;
    longRevisions.leave();
  }

  #send(batch: EventBatch): void {
    this.covered = batch.revision;
    const head = headOf(batch, this.#stream.context.heads);
    const idAndMore = this.#idAndMore;
    if (idAndMore === undefined || (batch.encoded.length <= FRAGMENT_BYTES_MAX && !batch.more)) {
      this.#stream.sendParts(head, this.#idField, batch.encoded);
      return;
    }
    const fragments = fragmentsOf(batch.encoded);
    const last = fragments.length - 1;
    for (let i = 0; i <= last; i++) {
      const isFollowed = i < last || batch.more;
      this.#stream.sendParts(head, isFollowed ? idAndMore : this.#idField, fragments[i]!);
    }
  }

  onProgress(revision: number): void {
    this.#stream.onProgress(this, revision);
  }

  onCompacted(compactRevision: number): void {
    this.#stream.onCompacted(this, compactRevision);
  }

  onEnd(error: unknown): void {
    if (EngineError.is(error, "UNAUTHENTICATED") || EngineError.is(error, "PERMISSION_DENIED"))
      return this.#stream.onDenied(this, cancelReasonOf(error));
    const isRefusal = this.creation.response === undefined && EngineError.is(error, "OVERLOADED");
    if (isRefusal) this.#stream.onRefused(this, ETCD_ERRORS.tooManyRequests[1]);
    else this.#stream.fail(error);
  }
}

/**
 * Adds up to a tenth to the time, so that watches that began together do not all send at once.
 * Watches of the same keys get the same time, because they share a feed.
 */
function progressMsOf({ start }: KeyInterval, progressMs: number): number {
  let hash = 0;
  for (const byte of start) hash = (hash * 31 + byte) % 65_521;
  return progressMs + (hash % Math.max(1, Math.floor(progressMs / 10)));
}

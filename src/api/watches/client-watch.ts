/** A single watch on a Watch service stream. It holds the client's request and sends its responses. */
import type { KeyInterval } from "../../core/bytes.ts";
import { EngineError } from "../../errors.ts";
import type { WatchRights } from "../../client/watches/judged-watch.ts";
import { cancelReasonOf, ETCD_ERRORS } from "../etcd-errors.ts";
import { WHOLE_BYTES_MAX, type WatchFeed, type WatchReader } from "../../client/watches/feed.ts";
import { FeedMember, READ_ALONE } from "../../client/watches/feed-member.ts";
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
import type { MessageInit, ProtoMessage } from "../schema/messages.ts";
import type { ServiceContext } from "../service-context.ts";

export type CreateRequest = ProtoMessage<"etcdserverpb.WatchCreateRequest">;

/** A request's watch and, once known, its response. */
export interface Creation {
  readonly watch: StreamWatch | undefined;
  response: MessageInit<"etcdserverpb.WatchResponse"> | undefined;
}

/** A watch's interface to its stream. `WatchStream` documents the members. */
export interface StreamWatchOwner {
  readonly context: ServiceContext;
  readonly rights: WatchRights;
  readonly barrier: number;
  isReady(watch: StreamWatch): boolean;
  sendParts(first: Uint8Array, second: Uint8Array, third: Uint8Array): void;
  sendLong(before: Uint8Array, revision: LongRevision): Promise<void>;
  onCreated(watch: StreamWatch, revision: number): void;
  onRefused(watch: StreamWatch, reason: string): void;
  onDenied(watch: StreamWatch, reason: string): void;
  onCompacted(watch: StreamWatch, compactRevision: number): void;
  onBarrierReached(watch: StreamWatch): void;
  onProgress(watch: StreamWatch, revision: number): void;
  fail(error: unknown): void;
}

export class StreamWatch implements WatchReader {
  readonly gathers = true;
  readonly id: string;
  readonly creation: Creation = { watch: this, response: undefined };
  readonly startRevision: number;
  readonly wantsProgress: boolean;
  readonly takesParts: boolean;
  readonly #stream: StreamWatchOwner;
  readonly #idField: Uint8Array;
  /** The encoded watch ID field followed by the fragment flag. */
  readonly #idAndMore: Uint8Array | undefined;
  readonly #isDeaf: boolean;
  readonly #watch: FeedMember;
  /** The large revision that is being measured or sent. */
  #long: LongRevision | undefined;
  /** Whether the watch is on the stream's wakeup list. */
  isWaiting = false;
  /**
   * The highest revision that the client associates with this watch. Clients resume from the last
   * progress notification, so a lower one would make them receive events twice.
   */
  covered: number;
  #isAnswered = false;
  #isOpen = true;

  constructor(stream: StreamWatchOwner, id: string, order: { readonly request: CreateRequest; readonly interval: KeyInterval }) {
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

  /** Must be called exactly once. */
  open(): void {
    this.#watch.open();
  }

  requestProgress(): void {
    this.#watch.requestProgress();
  }

  close(): void {
    this.#isOpen = false;
    this.#watch.close();
    // A partially sent response must be completed, or the whole stream and all its watches would
    // have to fail.
    if (this.#long?.isBeingSent !== true) this.#endLong();
  }

  /** Must be called once the created response has been sent. Events may be sent only after that. */
  onAnswered(): void {
    this.#isAnswered = true;
    this.wake();
  }

  /** Must be called when the stream becomes writable again. */
  wake(): void {
    this.isWaiting = false;
    if (this.#isOpen) this.#watch.wake();
  }

  isReady(): boolean {
    return this.#isAnswered && this.#long?.isBeingSent !== true && this.#stream.isReady(this);
  }

  onRegistered(revision: number): void {
    if (this.startRevision === 0) this.covered = revision;
    // For a watch that starts in the past or the future, the response carries the current revision,
    // not the start revision.
    this.#stream.onCreated(this, this.startRevision === 0 ? revision : this.#stream.context.backend.revision());
  }

  take(feed: WatchFeed, at: number, end: number): number {
    // A watch that filters out both puts and deletes still makes progress.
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
    // The response includes all events up to the progress revision, so its header may carry that
    // revision.
    if (behind?.watched.what === "progress" && behind.revision > batch.revision && behind.revision <= barrier)
      this.#send({ ...batch, revision: behind.revision, head: undefined });
    else this.#send(batch);
    return next;
  }

  /** Sends the events up to and including this revision. The feed must contain a later one. */
  #takeThrough(revision: number, feed: WatchFeed, at: number): number {
    const parts: PackedEvents[] = [];
    let next = at;
    for (; feed.entry(next).revision <= revision; next++) parts.push(feed.entry(next).watched);
    this.#send(batchOf(parts, { next, isFull: true }));
    return next;
  }

  /**
   * Handles the start of an incomplete revision whose remainder may not fit in memory.
   *
   * A reconnecting client resumes after the last revision for which it has seen an event, so if it
   * had received only part of that revision, it would miss the rest. The revision is therefore sent
   * as a single response and read twice, once for its size and once for its bytes
   * (long-revision.ts). A client that requested fragments gets those instead.
   */
  #takeParts(feed: WatchFeed, at: number): number {
    const parts: PackedEvents[] = [];
    let bytes = 0;
    for (let next = at; next < feed.head; next++) {
      const { watched } = feed.entry(next);
      // The rest of the revision was compacted.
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

  /** Adds a part to the size of a large revision, and sends the revision after its last part. */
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
 * Adds up to 10% jitter, so that watches created together do not all send at once. Watches on the
 * same keys get the same interval, because they share a feed.
 */
function progressMsOf({ start }: KeyInterval, progressMs: number): number {
  let hash = 0;
  for (const byte of start) hash = (hash * 31 + byte) % 65_521;
  return progressMs + (hash % Math.max(1, Math.floor(progressMs / 10)));
}

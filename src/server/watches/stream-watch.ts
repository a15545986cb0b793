/** A single watch on a Watch service stream. It holds the client's request and sends its responses. */
import type { KeyInterval } from "../../core/bytes.ts";
import { EngineError } from "../../errors.ts";
import type { WatchPermissions } from "../../client/watches/watch-authorization.ts";
import { formatCancelReason, ETCD_ERRORS } from "../grpc/etcd-errors.ts";
import { WATCH_WHOLE_REVISION_BYTES_MAX } from "../../client/limits.ts";
import type { WatchFeed, WatchReader } from "../../client/watches/feed.ts";
import { FeedSubscription, NEEDS_PRIVATE_FEED } from "../../client/watches/feed-subscriber.ts";
import type { PackedEvents } from "../grpc/backend.ts";
import { LargeRevision } from "../grpc/large-revision.ts";
import {
  batchAt,
  createEventBatch,
  splitIntoFragments,
  FRAGMENT_FIELD,
  watchIdField,
  type EventBatch,
} from "../grpc/watch-responses.ts";
import { WATCH_FRAGMENT_BYTES_MAX } from "../limits.ts";
import type { MessageInit, ProtoMessage } from "../../wire/schema/messages.ts";
import type { ServiceContext } from "../grpc/service-context.ts";

export type CreateRequest = ProtoMessage<"etcdserverpb.WatchCreateRequest">;

export type ResponseInit = MessageInit<"etcdserverpb.WatchResponse">;

/** A watch's interface to its stream. `WatchStream` documents the members. */
export interface ParentStream {
  readonly context: ServiceContext;
  readonly permissions: WatchPermissions;
  readonly barrier: number;
  isReady(watch: StreamWatch): boolean;
  sendParts(first: Uint8Array, second: Uint8Array, third: Uint8Array): void;
  sendLarge(before: Uint8Array, revision: LargeRevision): Promise<void>;
  onCreated(watch: StreamWatch, revision: number): void;
  onDenied(watch: StreamWatch, reason: string): void;
  onCompacted(watch: StreamWatch, compactRevision: number): void;
  recordProgress(watch: StreamWatch, revision: number): boolean;
  onProgress(watch: StreamWatch, revision: number): void;
  fail(error: unknown): void;
}

export class StreamWatch implements WatchReader {
  readonly isBatching = true;
  readonly id: string;
  /** The response to the create request, from when it is known until it is sent. */
  pendingResponse: ResponseInit | undefined = undefined;
  readonly startRevision: number;
  readonly wantsProgress: boolean;
  readonly #stream: ParentStream;
  /** Encoded for the first event, which many watches never get. */
  #encodedId: Uint8Array | undefined = undefined;
  readonly #acceptsFragments: boolean;
  readonly #filtersAllEvents: boolean;
  readonly subscription: FeedSubscription;
  /** The large revision that is being measured or sent. */
  #largeRevision: LargeRevision | undefined;
  /** Whether the watch is on the stream's wakeup list. */
  isWaiting = false;
  /**
   * The highest revision that the client associates with this watch. Clients resume from the last
   * progress notification, so a lower one would make them receive events twice.
   */
  coveredRevision: number;
  #isCreatedSent = false;
  #isOpen = true;

  constructor(stream: ParentStream, id: string, request: CreateRequest, interval: KeyInterval) {
    const { start_revision: startRevision, progress_notify: wantsProgress } = request;
    this.id = id;
    this.startRevision = startRevision;
    this.coveredRevision = startRevision;
    this.wantsProgress = wantsProgress;
    this.#stream = stream;
    this.#acceptsFragments = request.fragment;
    const noPuts = request.filters.includes(0);
    const noDeletes = request.filters.includes(1);
    this.#filtersAllEvents = noPuts && noDeletes;
    const spec = {
      interval,
      fromRevision: startRevision === 0 ? undefined : startRevision,
      prevKv: request.prev_kv,
      only: this.#filtersAllEvents ? undefined : selectedKind({ noPuts, noDeletes }),
      progressMs: wantsProgress ? jitteredProgressMs(interval, stream.context.watchProgressMs) : 0,
      initial: false,
      ifCompacted: "throw" as const,
    };
    const { backend } = stream.context;
    this.subscription = new FeedSubscription(backend.internals.watches, spec, this, stream.permissions);
  }

  /** Whether the response to the create request is known. */
  get isResolved(): boolean {
    return this.#isCreatedSent || this.pendingResponse !== undefined;
  }

  get #idField(): Uint8Array {
    return (this.#encodedId ??= watchIdField(this.id));
  }

  close(): void {
    this.#isOpen = false;
    this.subscription.close();
    // A partially sent response must be completed, or the whole stream and all its watches would
    // have to fail.
    if (this.#largeRevision?.isBeingSent !== true) this.#closeLargeRevision();
  }

  /** Must be called once the created response has been sent. Events may be sent only after that. */
  onCreatedSent(): void {
    this.#isCreatedSent = true;
    this.pendingResponse = undefined;
    this.wake();
  }

  /** Must be called when the stream becomes writable again. */
  wake(): void {
    this.isWaiting = false;
    if (this.#isOpen) this.subscription.wake();
  }

  isReady(): boolean {
    return this.#isCreatedSent && this.#largeRevision?.isBeingSent !== true && this.#stream.isReady(this);
  }

  onRegistered(revision: number): void {
    if (this.startRevision === 0) this.coveredRevision = revision;
    // For a watch that starts in the past or the future, the response carries the current revision,
    // not the start revision.
    this.#stream.onCreated(this, this.startRevision === 0 ? revision : this.#stream.context.backend.revision());
  }

  take(feed: WatchFeed, position: number, end: number): number {
    // A watch that filters out both puts and deletes still makes progress.
    if (this.#filtersAllEvents) return position + 1;
    if (this.#largeRevision !== undefined) return this.#measurePart(this.#largeRevision, feed.entry(position).message, position);
    const { barrier } = this.#stream;
    if (feed.entry(position).revision > barrier) {
      this.#stream.recordProgress(this, barrier);
      return position;
    }
    const batch = batchAt(feed, position, end);
    if (batch === undefined) return this.#sendIncompleteRevision(feed, position);
    if (batch.revision > barrier) return this.#sendThrough(barrier, feed, position);
    const { next } = batch;
    const nextEntry = feed.isLive || next === feed.head ? undefined : feed.entry(next);
    // The response includes all events up to the progress revision, so its header may carry that
    // revision.
    if (nextEntry?.message.type === "progress" && nextEntry.revision > batch.revision && nextEntry.revision <= barrier)
      this.#send({ ...batch, revision: nextEntry.revision, header: undefined });
    else this.#send(batch);
    return next;
  }

  /** Sends the events up to and including this revision. The feed must contain a later one. */
  #sendThrough(revision: number, feed: WatchFeed, position: number): number {
    const parts: PackedEvents[] = [];
    let next = position;
    for (; feed.entry(next).revision <= revision; next++) parts.push(feed.entry(next).message);
    this.#send(createEventBatch(parts, { next, isFull: true }));
    return next;
  }

  /**
   * Handles the start of an incomplete revision whose remainder may not fit in memory.
   *
   * A reconnecting client resumes after the last revision for which it has seen an event, so if it
   * had received only part of that revision, it would miss the rest. The revision is therefore sent
   * as a single response and read twice, once for its size and once for its bytes
   * (large-revision.ts). A client that requested fragments gets those instead.
   */
  #sendIncompleteRevision(feed: WatchFeed, position: number): number {
    const parts: PackedEvents[] = [];
    let bytes = 0;
    for (let next = position; next < feed.head; next++) {
      const { message } = feed.entry(next);
      // The rest of the revision was compacted.
      if (message.type !== "events") return next;
      parts.push(message);
      bytes += message.bytes.length;
    }
    if (feed.mayGrow && bytes <= WATCH_WHOLE_REVISION_BYTES_MAX) return position;
    if (feed.key !== undefined) return NEEDS_PRIVATE_FEED;
    if (this.#acceptsFragments) {
      this.#send(createEventBatch(parts, { next: feed.head, isFull: true }));
      return feed.head;
    }
    const { backend, largeRevisions } = this.#stream.context;
    if (!largeRevisions.tryAcquire(this)) return position;
    this.coveredRevision = feed.entry(position).revision;
    this.#largeRevision = new LargeRevision(backend, { ...feed.spec, fromRevision: feed.entry(position).revision });
    return this.#measurePart(this.#largeRevision, parts[0]!, position);
  }

  /** Adds a part to the size of a large revision, and sends the revision after its last part. */
  #measurePart(largeRevision: LargeRevision, part: PackedEvents, position: number): number {
    largeRevision.count(part);
    if (part.more) return position + 1;
    largeRevision.isBeingSent = true;
    const header = this.#stream.context.headerEncoder.encode(largeRevision.revision);
    this.#stream.sendLarge(Buffer.concat([header, this.#idField]), largeRevision).then(
      () => {
        this.#closeLargeRevision();
        this.wake();
      },
      // The stream has failed, which ends this watch.
      () => this.#closeLargeRevision(),
    );
    return position + 1;
  }

  #closeLargeRevision(): void {
    const { largeRevisions } = this.#stream.context;
    if (this.#largeRevision === undefined) return largeRevisions.removeWaiter(this);
    this.#largeRevision.close();
    this.#largeRevision = undefined;
    largeRevisions.release();
  }

  #send(batch: EventBatch): void {
    this.coveredRevision = batch.revision;
    const header = (batch.header ??= this.#stream.context.headerEncoder.encode(batch.revision));
    if (!this.#acceptsFragments || (batch.encoded.length <= WATCH_FRAGMENT_BYTES_MAX && !batch.more)) {
      this.#stream.sendParts(header, this.#idField, batch.encoded);
      return;
    }
    const fragments = splitIntoFragments(batch.encoded);
    const idAndFragment = Buffer.concat([this.#idField, FRAGMENT_FIELD]);
    const last = fragments.length - 1;
    for (let i = 0; i <= last; i++) {
      const hasMore = i < last || batch.more;
      this.#stream.sendParts(header, hasMore ? idAndFragment : this.#idField, fragments[i]!);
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
      return this.#stream.onDenied(this, formatCancelReason(error));
    const isRejection = !this.isResolved && EngineError.is(error, "OVERLOADED");
    if (isRejection) this.#stream.onDenied(this, ETCD_ERRORS.tooManyRequests[1]);
    else this.#stream.fail(error);
  }
}

/**
 * Adds up to 10% jitter, so that watches created together do not all send at once. Watches on the
 * same keys get the same interval, because they share a feed.
 */
function jitteredProgressMs({ start }: KeyInterval, progressMs: number): number {
  let hash = 0;
  for (const byte of start) hash = (hash * 31 + byte) % 65_521;
  return progressMs + (hash % Math.max(1, Math.floor(progressMs / 10)));
}

/** Converts etcd's filters, which exclude a kind of event, to the kind that remains. */
function selectedKind({ noPuts, noDeletes }: Readonly<Record<"noPuts" | "noDeletes", boolean>>): "puts" | "deletes" | undefined {
  if (noPuts) return "deletes";
  return noDeletes ? "puts" : undefined;
}

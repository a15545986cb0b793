/** The application's handle on a watch. It buffers nothing, pulling entries from its feed on demand. */
import { EngineError } from "../../errors.ts";
import { removeSharedAbortListener, addSharedAbortListener } from "../../host/async/abort-listeners.ts";
import { rejectWithCallerStack } from "../../host/async/caller-stack.ts";
import { cloneError } from "../calls/calls.ts";
import type { SenderContext } from "../calls/client-context.ts";
import { alreadyIteratedError } from "../validation.ts";
import type { CallOptions, KeyValue, Revision } from "../kv.ts";
import type { Watch, WatchBatch } from "../watch.ts";
import { createKeyValue } from "../decoded-kv.ts";
import type { WatchFeed, WatchReader } from "./feed.ts";
import type { FeedEntry } from "./feed-entry.ts";
import type { FeedSubscription } from "./feed-subscriber.ts";
import { decodeKvs } from "../../core/kv/table/packed-kv.ts";

/** Resolves a next() call. Given a promise, the call adopts its outcome. */
type Waiter = (result: IteratorResult<WatchBatch> | PromiseLike<never>) => void;

export class LocalWatch implements Watch, WatchReader {
  readonly isBatching = false;
  readonly #context: SenderContext;
  readonly #signal: AbortSignal | undefined;
  /** Undefined if the signal was aborted before the watch opened. */
  #subscriber: FeedSubscription | undefined;
  /** The parts of an incomplete reset received so far, and its revision. */
  #resetKvs: KeyValue[] = [];
  #resetRevision = 0;
  /** The pending next() call. */
  #waiter: Waiter | undefined;
  /** Additional next() calls made before the first resolved. */
  #queuedWaiters: Waiter[] = [];
  #registeredRevision: Revision | undefined;
  /** The pending ready() calls. They are notified when the watch is registered or has ended. */
  readonly #readyWaiters = new Set<() => void>();
  #endReason: EngineError | "closed" | undefined;
  #iterated = false;
  readonly #releaseProcess: () => void;

  constructor(context: SenderContext, signal: AbortSignal | undefined) {
    this.#context = context;
    this.#signal = signal;
    this.#releaseProcess = context.processRef.retain();
    if (signal === undefined) return;
    if (signal.aborted) this.#onAbort();
    else addSharedAbortListener(signal, this.#onAbort);
  }

  /** Must be called once, with the subscription whose reader is this watch. */
  open(subscriber: FeedSubscription): void {
    this.#subscriber = subscriber;
    subscriber.open();
  }

  readonly #onAbort = (): void => {
    const reason: unknown = this.#signal?.reason;
    this.#finish(new EngineError("ABORTED", "watch was aborted", { reason }, { cause: reason }));
  };

  async ready(options: CallOptions = {}): Promise<{ readonly revision: Revision }> {
    const { promise: notified, resolve: notify } = Promise.withResolvers<void>();
    if (this.#registeredRevision !== undefined || this.#endReason !== undefined) notify();
    this.#readyWaiters.add(notify);
    try {
      await this.#context.waitForStream(options, () => notified);
    } finally {
      this.#readyWaiters.delete(notify);
    }
    const revision = this.#registeredRevision;
    return revision === undefined ? await rejectWithCallerStack(cloneError(this.#endError())) : { revision };
  }

  async requestProgress(options: CallOptions = {}): Promise<void> {
    this.#context.checkCall(options);
    if (this.#endReason !== undefined) throw this.#endError();
    this.#subscriber?.requestProgress();
  }

  close(): Promise<void> {
    this.#finish("closed");
    return Promise.resolve();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  [Symbol.asyncIterator](): AsyncIterator<WatchBatch> {
    if (this.#iterated) throw alreadyIteratedError("watch");
    this.#iterated = true;
    return {
      next: () => this.#next(),
      return: async () => {
        await this.close();
        return { done: true, value: undefined };
      },
    };
  }

  #next(): Promise<IteratorResult<WatchBatch>> {
    const next = new Promise(this.#addWaiter);
    this.#subscriber?.wake();
    if (this.#endReason !== undefined) this.#drain();
    return next;
  }

  /**
   * One executor for all of this watch's promises. With thousands of watches, such allocations
   * dominate the cost of an event.
   */
  readonly #addWaiter = (resolve: Waiter): void => {
    if (this.#waiter === undefined) this.#waiter = resolve;
    else this.#queuedWaiters.push(resolve);
  };

  /** Resolves the oldest pending next() call. */
  #resolveNext(result: Parameters<Waiter>[0]): void {
    const waiter = this.#waiter;
    this.#waiter = this.#queuedWaiters.length === 0 ? undefined : this.#queuedWaiters.shift();
    waiter?.(result);
  }

  /** After the watch ends, next() first drains the entries that have already arrived. */
  #drain(): void {
    while (this.#waiter !== undefined) {
      if (this.#subscriber?.hasMore === true) this.#subscriber.wake();
      else if (this.#endReason === "closed") this.#resolveNext({ done: true, value: undefined });
      else this.#resolveNext(rejectWithCallerStack(cloneError(this.#endError())));
    }
    // The watch no longer counts toward the limit.
    if (this.#subscriber?.hasMore !== true) this.#subscriber?.close();
  }

  isReady(): boolean {
    return this.#waiter !== undefined;
  }

  take(feed: WatchFeed, position: number): number {
    const entry = this.#subscriber!.skipDuplicates(feed.entry(position));
    const batch = entry?.message.type === "reset" ? this.#collectReset(entry) : entry?.batch(feed.isShared);
    if (batch !== undefined) this.#resolveNext({ done: false, value: batch });
    return position + 1;
  }

  /** Returns undefined until the reset is complete. */
  #collectReset(entry: FeedEntry): WatchBatch | undefined {
    const { revision, reason, more, bytes, count } = entry.message;
    // A different revision means that the reset restarted, so discard the earlier parts.
    if (this.#resetRevision !== revision) this.#resetKvs = [];
    this.#resetRevision = revision;
    for (const kv of decodeKvs(bytes, 0, count)) this.#resetKvs.push(createKeyValue(kv));
    if (more) return undefined;
    const kvs = this.#resetKvs;
    this.#resetKvs = [];
    this.#resetRevision = 0;
    const isRestored = reason === "initial" && this.#subscriber!.isRestored;
    return { kind: "reset", revision, kvs, reason: isRestored ? "restored" : (reason ?? "compacted") };
  }

  onRegistered(revision: Revision): void {
    this.#registeredRevision = revision;
    // After a restore the watch is reregistered, which invalidates any partial reset.
    this.#resetRevision = 0;
    for (const notify of this.#readyWaiters) notify();
  }

  onProgress(revision: Revision): void {
    // This node may still be behind the watch's start revision, for example if the reader resumed
    // from another node. The reported revision must remain safe to resume from.
    this.#resolveNext({ done: false, value: { kind: "progress", revision: Math.max(revision, this.#registeredRevision ?? 0) } });
  }

  onCompacted(compactRevision: Revision): void {
    const message = `revision required by the watch has been compacted: the oldest available revision is ${compactRevision}`;
    this.#finish(new EngineError("COMPACTED", message, { compactRevision }));
  }

  onEnd(reason: EngineError | "closed"): void {
    if (this.#endReason !== undefined) return;
    this.#endReason = reason;
    this.#releaseProcess();
    if (this.#signal !== undefined) removeSharedAbortListener(this.#signal, this.#onAbort);
    for (const notify of this.#readyWaiters) notify();
    this.#drain();
  }

  /** Ends the watch immediately, dropping unconsumed entries. */
  #finish(reason: EngineError | "closed"): void {
    // Even an ended watch may still have unconsumed entries.
    this.#subscriber?.close();
    this.onEnd(reason);
  }

  #endError(): EngineError {
    return typeof this.#endReason === "object" ? this.#endReason : new EngineError("CLOSED", "watch is closed", {});
  }
}

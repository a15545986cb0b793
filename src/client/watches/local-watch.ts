/** The application's handle on a watch. It buffers nothing, pulling entries from its feed on demand. */
import { EngineError } from "../../errors.ts";
import { forgetAbort, onAbortOf } from "../calls/abort-listeners.ts";
import { failure } from "../caller-stack.ts";
import { copyOf } from "../calls/calls.ts";
import type { KeyValue, Revision } from "../kv.ts";
import type { Watch, WatchBatch } from "../watch.ts";
import { createKeyValue } from "../decoded-kv.ts";
import type { WatchFeed, WatchReader } from "./feed.ts";
import type { FeedEntry } from "./feed-entry.ts";
import type { FeedMember } from "./feed-member.ts";

/** Resolves a next() call. Given a promise, the call adopts its outcome. */
type Waiter = (result: IteratorResult<WatchBatch> | PromiseLike<never>) => void;

export class LocalWatch implements Watch, WatchReader {
  readonly gathers = false;
  readonly #signal: AbortSignal | undefined;
  /** Undefined if the signal was aborted before the watch opened. */
  #member: FeedMember | undefined;
  /** The parts of an incomplete reset received so far, and its revision. */
  #resetKvs: KeyValue[] = [];
  #resetRevision = 0;
  /** The pending next() call. */
  #waiter: Waiter | undefined;
  /** Additional next() calls made before the first resolved. */
  #laterWaiters: Waiter[] = [];
  #registered: Revision | undefined;
  readonly #readyWaiters: { resolve(value: { readonly revision: Revision }): void; reject(error: EngineError): void }[] = [];
  #ended: EngineError | "closed" | undefined;
  #iterated = false;

  constructor(signal: AbortSignal | undefined) {
    this.#signal = signal;
    if (signal === undefined) return;
    if (signal.aborted) this.#onAbort();
    else onAbortOf(signal, this.#onAbort);
  }

  /** Must be called once, with the member whose reader is this watch. */
  open(member: FeedMember): void {
    this.#member = member;
    member.open();
  }

  readonly #onAbort = (): void => {
    const reason: unknown = this.#signal?.reason;
    this.#finish(new EngineError("ABORTED", "watch was aborted", { reason }, { cause: reason }));
  };

  ready(): Promise<{ readonly revision: Revision }> {
    if (this.#registered !== undefined) return Promise.resolve({ revision: this.#registered });
    if (this.#ended !== undefined) return Promise.reject(this.#endError());
    return new Promise((resolve) => this.#readyWaiters.push({ resolve, reject: (error) => resolve(failure(copyOf(error))) }));
  }

  async requestProgress(): Promise<void> {
    if (this.#ended !== undefined) throw this.#endError();
    this.#member?.requestProgress();
  }

  close(): Promise<void> {
    this.#finish("closed");
    return Promise.resolve();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  [Symbol.asyncIterator](): AsyncIterator<WatchBatch> {
    if (this.#iterated)
      throw new EngineError("INVALID_ARGUMENT", "a watch can be iterated only once", {
        argument: "watch",
        reason: "already iterated",
      });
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
    const next = new Promise(this.#wait);
    this.#member?.wake();
    if (this.#ended !== undefined) this.#settle();
    return next;
  }

  /**
   * One executor for all of this watch's promises. With thousands of watches, such allocations
   * dominate the cost of an event.
   */
  readonly #wait = (resolve: Waiter): void => {
    if (this.#waiter === undefined) this.#waiter = resolve;
    else this.#laterWaiters.push(resolve);
  };

  /** Resolves the oldest pending next() call. */
  #answer(result: Parameters<Waiter>[0]): void {
    const waiter = this.#waiter;
    this.#waiter = this.#laterWaiters.length === 0 ? undefined : this.#laterWaiters.shift();
    waiter?.(result);
  }

  /** After the watch ends, next() first drains the entries that have already arrived. */
  #settle(): void {
    while (this.#waiter !== undefined) {
      if (this.#member?.hasMore === true) this.#member.wake();
      else this.#answer(this.#ended === "closed" ? { done: true, value: undefined } : failure(copyOf(this.#endError())));
    }
    // The watch no longer counts toward the limit.
    if (this.#member?.hasMore !== true) this.#member?.close();
  }

  isReady(): boolean {
    return this.#waiter !== undefined;
  }

  take(feed: WatchFeed, at: number): number {
    const entry = this.#member!.unrepeated(feed.entry(at));
    const batch = entry?.watched.what === "reset" ? this.#reset(entry) : entry?.batch(feed.hasMany);
    if (batch !== undefined) this.#answer({ done: false, value: batch });
    return at + 1;
  }

  /** Returns undefined until the reset is complete. */
  #reset(entry: FeedEntry): WatchBatch | undefined {
    const { revision, reason, more } = entry.watched;
    // A different revision means that the reset restarted, so discard the earlier parts.
    if (this.#resetRevision !== revision) this.#resetKvs = [];
    this.#resetRevision = revision;
    for (const kv of entry.kvs()) this.#resetKvs.push(createKeyValue(kv));
    if (more) return undefined;
    const kvs = this.#resetKvs;
    this.#resetKvs = [];
    this.#resetRevision = 0;
    const isRestored = reason === "initial" && this.#member!.isRestored;
    return { kind: "reset", revision, kvs, reason: isRestored ? "restored" : (reason ?? "compacted") };
  }

  onRegistered(revision: Revision): void {
    this.#registered = revision;
    // After a restore the watch is reregistered, which invalidates any partial reset.
    this.#resetRevision = 0;
    for (const { resolve } of this.#readyWaiters.splice(0)) resolve({ revision });
  }

  onProgress(revision: Revision): void {
    // This node may still be behind the watch's start revision, for example if the reader resumed
    // from another node. The reported revision must remain safe to resume from.
    this.#answer({ done: false, value: { kind: "progress", revision: Math.max(revision, this.#registered ?? 0) } });
  }

  onCompacted(compactRevision: Revision): void {
    const message = `revision required by the watch has been compacted: the oldest available revision is ${compactRevision}`;
    this.#finish(new EngineError("COMPACTED", message, { compactRevision }));
  }

  onEnd(error: EngineError): void {
    if (this.#ended !== undefined) return;
    this.#ended = error;
    this.#onEnded();
  }

  /** Ends the watch immediately, dropping unconsumed entries. */
  #finish(how: EngineError | "closed"): void {
    // Even an ended watch may still have unconsumed entries.
    this.#member?.close();
    if (this.#ended !== undefined) return;
    this.#ended = how;
    this.#onEnded();
  }

  #onEnded(): void {
    if (this.#signal !== undefined) forgetAbort(this.#signal, this.#onAbort);
    for (const { reject } of this.#readyWaiters.splice(0)) reject(this.#endError());
    this.#settle();
  }

  #endError(): EngineError {
    return this.#ended === "closed" || this.#ended === undefined ? new EngineError("CLOSED", "watch is closed", {}) : this.#ended;
  }
}

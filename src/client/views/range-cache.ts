/**
 * Keeps a copy of a range up to date with a watch. Each revision is applied synchronously as a
 * whole, so readers never see a partial transaction.
 *
 * A watch alone cannot bound staleness, because a partitioned member still reports progress. A
 * linearizable read therefore fetches the cluster's revision; once the copy reaches it, it includes
 * every write that preceded the read.
 */
import { asEngineError, EngineError, invalidArgument, withOverallTimeout, overLimitError } from "../../errors.ts";
import { timeoutClock, type Timer } from "../../host/time/clock.ts";
import { RETRY_AFTER_QUEUE_MS } from "../../host/limits.ts";
import { toTargetInterval } from "../calls/arguments.ts";
import { checkNumber, checkSubscribeOptions, isKey, checkCallOptions, timeoutError } from "../validation.ts";
import type { CallOptions, KeyValue, Revision, Target } from "../kv.ts";
import type { ViewChange } from "../view.ts";
import type { Watch, WatchEvent } from "../watch.ts";
import { Cancellation } from "../../host/async/cancellation.ts";
import { closedError } from "../scope/feature-errors.ts";
import { waitForCluster } from "../cluster/cluster-wait.ts";
import type { Scope } from "../scope/scope.ts";
import { SortedKeyValues } from "./sorted-key-values.ts";
import { closingIterator } from "./closing-iterator.ts";
import { forEachInSlices } from "../../host/async/slices.ts";
import { freezeKeyValue } from "../decoded-kv.ts";
import { VIEW_STALENESS_CHECK_MS, VIEW_PROGRESS_INTERVAL_MS } from "../limits.ts";

/**
 * Maximum combined number of watchChanges() consumers and pending waitForRevision() calls per view. Further ones are
 * rejected with OVERLOADED.
 */
const VIEW_READERS_MAX = 100_000;

/** Parses each value of a typed view before it becomes visible. Resolves with undefined if it is invalid. */
type Parse<Document> = (kv: KeyValue) => Promise<Document | undefined>;

/** A frozen change, and the function that applies it to the copy in one step. */
interface StagedChange {
  readonly change: ViewChange;
  readonly commit: () => void;
}

export class RangeCache<Document = never> {
  entries: SortedKeyValues<Document> = new SortedKeyValues();
  revision: Revision = 0;
  readonly #parse: Parse<Document> | undefined;
  readonly #scope: Scope;
  readonly #firstKey: Uint8Array;
  readonly #cancellation = new Cancellation();
  readonly #readers = new Set<ChangeReader>();
  /** Pending waitForRevision() calls and their target revisions. */
  readonly #waiters = new Map<() => void, Revision>();
  #watch: Watch | undefined;
  #confirmedAt = 0;
  #confirmTimer: Timer | undefined;
  #progressTimer: Timer | undefined;

  /** Resolves once the copy includes every write acknowledged before this call. */
  static async open<Document = never>(
    scope: Scope,
    target: Target,
    options: CallOptions = {},
    parse?: Parse<Document>,
  ): Promise<RangeCache<Document>> {
    checkCallOptions(options);
    const cache = new RangeCache(scope, target, parse);
    try {
      scope.register(cache);
      // Start the watch after the first response, so that its reset is recent enough. Otherwise
      // opening would depend on progress notifications, which older etcd versions cannot provide.
      const watchTarget = isKey(target) ? cache.#firstKey : { ...target };
      let requestedAt = 0;
      const revision = await waitForCluster(scope.host, "view()", options, () => {
        cache.#cancellation.throwIfCancelled();
        requestedAt = cache.#elapsedNow();
        return cache.#readRevision(options);
      });
      cache.#runWatch(watchTarget).catch((error: unknown) => cache.#stop(() => asEngineError(error)));
      const { signal, timeoutMs = Number.POSITIVE_INFINITY } = options;
      await cache.waitForRevision(revision, { signal, timeoutMs: Math.max(0, timeoutMs - (cache.#elapsedNow() - requestedAt)) });
      cache.#confirmedAt = requestedAt;
      cache.#scheduleConfirm();
      return cache;
    } catch (error) {
      await cache.close();
      throw withOverallTimeout(error, options.timeoutMs ?? scope.host.timeoutMs);
    }
  }

  private constructor(scope: Scope, target: Target, parse: Parse<Document> | undefined) {
    const { start } = toTargetInterval(target);
    this.#scope = scope;
    this.#parse = parse;
    this.#firstKey = start.length === 0 ? Uint8Array.of(0) : new Uint8Array(start);
  }

  stalenessMs(): number {
    return this.#elapsedNow() - this.#confirmedAt;
  }

  async waitForRevision(revision: Revision, options: CallOptions = {}): Promise<void> {
    if (revision === undefined) throw invalidArgument("revision", "is required");
    checkNumber(revision, "revision", { min: 0 });
    checkCallOptions(options);
    if (this.revision >= revision) return;
    this.#checkReaderLimit();
    const { signal, timeoutMs = this.#scope.host.timeoutMs } = options;
    const message = `view did not reach revision ${revision} within ${timeoutMs} ms`;
    const wait = new Cancellation();
    const undos = [
      wait.cancelWith(this.#cancellation),
      wait.cancelOnAbort(signal),
      wait.cancelAfter(timeoutClock(this.#scope.host.clock, options.timeoutMs), timeoutMs, () =>
        timeoutError(message, timeoutMs, "quorum"),
      ),
    ];
    const reached = new Promise<void>((resolve) => {
      this.#waiters.set(resolve, revision);
      undos.push(() => void this.#waiters.delete(resolve));
    });
    if (this.#waiters.size === 1) this.#requestProgress();
    try {
      await wait.race(reached);
    } finally {
      for (const undo of undos) undo();
    }
  }

  watchChanges(options: Pick<CallOptions, "signal"> = {}): ChangeReader {
    const signal = checkSubscribeOptions(options);
    this.#checkReaderLimit();
    const reset = (): ViewChange => ({
      kind: "reset",
      revision: this.revision,
      kvs: this.entries.list().map(({ kv }) => kv),
      reason: "compacted",
    });
    const reader = new ChangeReader(reset);
    const { cancellation } = reader;
    this.#readers.add(reader);
    cancellation.onCancel(() => this.#readers.delete(reader));
    cancellation.cancelWith(this.#cancellation);
    cancellation.onCancel(cancellation.cancelOnAbort(signal));
    return reader;
  }

  close(): Promise<void> {
    this.#stop(() => closedError("view"));
    return this.#watch?.close() ?? Promise.resolve();
  }

  #stop(createReason: () => EngineError): void {
    this.#cancellation.cancel(createReason);
    this.#confirmTimer?.cancel();
    this.#progressTimer?.cancel();
    this.#scope.unregister(this);
  }

  #checkReaderLimit(): void {
    if (this.#readers.size + this.#waiters.size < VIEW_READERS_MAX) return;
    const message = `too many callers are waiting on this view (limit ${VIEW_READERS_MAX})`;
    throw overLimitError(message, "viewReaders", VIEW_READERS_MAX, RETRY_AFTER_QUEUE_MS);
  }

  async #runWatch(target: Target): Promise<void> {
    if (this.#cancellation.isCancelled()) return;
    this.#watch = this.#scope.client.watch(target, { initial: true, ifCompacted: "reset" });
    let events: WatchEvent[] = [];
    for await (const batch of this.#watch) {
      if (batch.kind === "progress") {
        if (this.revision > 0 && batch.revision > this.revision) this.#advanceTo(batch.revision);
        continue;
      }
      if (batch.kind === "events") {
        for (const event of batch.events) events.push(event);
        if (batch.more === true) continue;
      }
      const staged = await (batch.kind === "reset" ? this.#stageReset(batch) : this.#stageEvents({ ...batch, events }));
      events = [];
      if (!this.#cancellation.isCancelled()) this.#apply(staged);
    }
  }

  /** Builds a new copy beside the visible one. */
  async #stageReset(reset: Extract<ViewChange, { kind: "reset" }>): Promise<StagedChange> {
    const entries = new SortedKeyValues<Document>();
    const kvs: KeyValue[] = [];
    await forEachInSlices(this.#scope.host.clock, reset.kvs, (received) =>
      this.#prepare(received, (kv, document) => {
        kvs.push(kv);
        entries.put(kv, document);
      }),
    );
    return { change: Object.freeze({ ...reset, kvs: Object.freeze(kvs) }), commit: () => void (this.entries = entries) };
  }

  async #stageEvents(batch: Extract<ViewChange, { kind: "events" }>): Promise<StagedChange> {
    const events: WatchEvent[] = [];
    const documents: (Document | undefined)[] = [];
    const add = (event: WatchEvent, document?: Document): void => {
      events.push(Object.freeze(event));
      documents.push(document);
    };
    await forEachInSlices(this.#scope.host.clock, batch.events, (event) =>
      event.kind === "put" ? this.#prepare(event.kv, (kv, document) => add({ ...event, kv }, document)) : add(event),
    );
    const commit = (): void => {
      for (const [index, event] of events.entries()) {
        if (event.kind === "put") this.entries.put(event.kv, documents[index]);
        else this.entries.delete(event);
      }
    };
    return { change: Object.freeze({ ...batch, events: Object.freeze(events) }), commit };
  }

  /** Freezes a key-value, because the copy and all consumers of its change share it, and parses it. Throws once closed. */
  #prepare(received: KeyValue, onPrepared: (kv: KeyValue, document?: Document) => void): Promise<void> | void {
    this.#cancellation.throwIfCancelled();
    const kv = freezeKeyValue(received);
    return this.#parse === undefined ? onPrepared(kv) : this.#parse(kv).then((document) => onPrepared(kv, document));
  }

  #apply({ change, commit }: StagedChange): void {
    commit();
    this.#advanceTo(change.revision);
    for (const reader of this.#readers) reader.add(change);
  }

  #advanceTo(revision: Revision): void {
    this.revision = revision;
    for (const [resolve, targetRevision] of this.#waiters) if (targetRevision <= revision) resolve();
  }

  /**
   * A revision that touches only other keys produces no event, so only a progress notification
   * reveals it.
   */
  #requestProgress(): void {
    this.#progressTimer?.cancel();
    if (this.#waiters.size === 0 || this.#cancellation.isCancelled()) return;
    this.#watch?.requestProgress().catch(() => {}); // The watch loop sees any error.
    this.#progressTimer = this.#scope.host.clock.setTimer(VIEW_PROGRESS_INTERVAL_MS, () => this.#requestProgress());
  }

  /** A transaction is linearizable regardless of the client's default, and this one fetches no value. */
  async #readRevision(options: CallOptions): Promise<Revision> {
    return (await this.#scope.client.txn({ compare: [{ key: this.#firstKey, version: 0 }] }, options)).revision;
  }

  async #confirmFreshness(): Promise<void> {
    const { timeoutMs } = this.#scope.host;
    const requestedAt = this.#elapsedNow();
    try {
      const revision = await this.#readRevision({});
      await this.waitForRevision(revision, { timeoutMs: Math.max(0, timeoutMs - (this.#elapsedNow() - requestedAt)) });
      this.#confirmedAt = requestedAt;
    } finally {
      this.#scheduleConfirm();
    }
  }

  #scheduleConfirm(): void {
    if (this.#cancellation.isCancelled()) return;
    // A failed read shows up in stalenessMs().
    const confirm = (): void => void this.#confirmFreshness().catch(() => {});
    this.#confirmTimer = this.#scope.host.clock.setTimer(VIEW_STALENESS_CHECK_MS, confirm);
    this.#confirmTimer.unref?.();
  }

  #elapsedNow(): number {
    const { clock } = this.#scope.host;
    return clock.elapsedNow?.() ?? clock.now();
  }
}

/**
 * Maximum number of events buffered for one consumer of watchChanges(). Beyond it they are dropped and
 * the consumer gets a reset, so a slow consumer never blocks the view.
 */
const VIEW_BUFFERED_EVENTS_MAX = 10_000;

/** Buffers a view's changes for one consumer of watchChanges(). */
class ChangeReader implements AsyncIterable<ViewChange> {
  /** Ends the iteration, which throws the reason unless it is CLOSED. */
  readonly cancellation: Cancellation = new Cancellation();
  readonly #createReset: () => ViewChange;
  #buffer: ViewChange[] = [];
  #bufferedEvents = 0;
  #hasOverflowed = false;
  #isIterated = false;
  #wake: (() => void) | undefined;

  /** `createReset` returns a reset with the view's current contents. */
  constructor(createReset: () => ViewChange) {
    this.#createReset = createReset;
    this.cancellation.onCancel(() => this.#wake?.());
  }

  add(change: ViewChange): void {
    if (this.#hasOverflowed) return;
    this.#bufferedEvents += countEvents(change);
    this.#buffer.push(change);
    if (this.#bufferedEvents > VIEW_BUFFERED_EVENTS_MAX && this.#buffer.length > 1) {
      this.#hasOverflowed = true;
      this.#buffer = [];
      this.#bufferedEvents = 0;
    }
    this.#wake?.();
  }

  [Symbol.asyncIterator](): AsyncIterator<ViewChange> {
    if (this.#isIterated) throw invalidArgument("watchChanges", "can be iterated only once");
    this.#isIterated = true;
    return closingIterator(this.#changes(), () => this.close());
  }

  close(): void {
    this.cancellation.cancel(() => closedError("iterator"));
  }

  async *#changes(): AsyncGenerator<ViewChange, void> {
    while (!this.cancellation.isCancelled()) {
      const change = this.#buffer.shift();
      if (change !== undefined) {
        this.#bufferedEvents -= countEvents(change);
        yield change;
      } else if (this.#hasOverflowed) {
        this.#hasOverflowed = false;
        yield this.#createReset();
      } else await new Promise<void>((resolve) => (this.#wake = resolve));
    }
    if (this.cancellation.reason?.code !== "CLOSED") this.cancellation.throwIfCancelled();
  }
}

function countEvents(change: ViewChange): number {
  return change.kind === "events" ? change.events.length : change.kvs.length + 1;
}

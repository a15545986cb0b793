/**
 * Optimistic read-modify-write. Updates to one key are serialized within a client, because n racing
 * updates, with one winner per round, would need about n * n / 2 attempts. Each passes its result
 * to the next, so a queued update costs one write and no read.
 */
import { mapKey } from "../../core/bytes.ts";
import { EngineError, invalidArgument, withOverallTimeout, overLimitError } from "../../errors.ts";
import { stepTimeoutMs, timeoutClock, type Clock, type Timer } from "../../host/time/clock.ts";
import { RETRY_AFTER_QUEUE_MS } from "../../host/limits.ts";
import { checkValueSize, toLeaseId, toBytes, toKey } from "../calls/arguments.ts";
import { checkFlag, checkOptions, checkSignal, checkTimeout, describeValue, timeoutError } from "../validation.ts";
import type { Features } from "../client.ts";
import { createKeyValueWithKey } from "../decoded-kv.ts";
import type { CallOptions, Key, KeyValue, LeaseId, PutOptions, PutResult } from "../kv.ts";
import { Cancellation } from "../../host/async/cancellation.ts";
import type { Scope } from "../scope/scope.ts";
import { assert } from "../../core/assert.ts";

/**
 * Maximum number of in-flight update() calls per client, across all keys. It equals the default of
 * maxPendingCalls.
 */
const PENDING_UPDATES_MAX = 100_000;
const KNOWN_OPTIONS: ReadonlySet<string> = new Set(["signal", "timeoutMs", "lease", "ttlMs", "ignoreLease", "prevKv"]);

type Change = Parameters<Features["update"]>[1];

interface KeyQueue {
  /** Wakeup callbacks of the queued updates. The first update is the active one. */
  readonly waiters: Set<() => void>;
  /** Number of updates enqueued so far. */
  enqueuedCount: number;
  /** When an update last succeeded, on the clock of the default timeout. */
  advancedAt: number;
  /**
   * The last update's write, and the value of `enqueuedCount` when it was sent. Updates enqueued later
   * must read the key, or they could act on a value that was replaced before they were called.
   */
  lastWrite: { readonly kv: KeyValue; readonly enqueuedCount: number } | undefined;
}

/** One per client. A namespace uses its parent's. */
export class Updates {
  readonly #scope: Scope;
  readonly #queues = new Map<string, KeyQueue>();
  #pendingCount = 0;

  constructor(scope: Scope) {
    this.#scope = scope;
  }

  async update(key: Key, change: Change, options: PutOptions = {}): Promise<PutResult | undefined> {
    checkChange(change);
    const checked = checkUpdate(options);
    const max = PENDING_UPDATES_MAX;
    if (this.#pendingCount >= max)
      throw overLimitError(`too many pending updates (limit ${max})`, "updates", max, RETRY_AFTER_QUEUE_MS);
    // Copy the key, because the caller may mutate it while this call waits.
    const keyBytes = new Uint8Array(toKey(key));
    const name = mapKey(keyBytes);
    const queue = this.#queues.getOrInsert(name, { waiters: new Set(), enqueuedCount: 0, advancedAt: 0, lastWrite: undefined });
    this.#pendingCount++;
    try {
      return await new QueuedUpdate(this.#scope, queue, checked).run(keyBytes, change);
    } finally {
      this.#pendingCount--;
      if (this.#queues.get(name)?.waiters.size === 0) this.#queues.delete(name);
    }
  }
}

type CheckedUpdate = PutOptions & { readonly lease: LeaseId | undefined };

function checkUpdate(options: PutOptions): CheckedUpdate {
  checkOptions(options, KNOWN_OPTIONS, "options");
  const { signal, timeoutMs, ttlMs, ignoreLease, prevKv } = options;
  checkSignal(signal);
  checkTimeout(timeoutMs);
  checkFlag(ignoreLease, "ignoreLease");
  checkFlag(prevKv, "prevKv");
  return { signal, timeoutMs, ttlMs, ignoreLease, prevKv, lease: toLeaseId(options.lease) };
}

class QueuedUpdate {
  readonly #scope: Scope;
  readonly #queue: KeyQueue;
  readonly #options: CheckedUpdate;
  readonly #timeoutMs: number;
  readonly #clock: Clock;
  readonly #calledAt: number;
  readonly #position: number;
  /**
   * Cancels waiting in the queue and on the caller's function. Client calls are governed by their
   * own options.
   */
  readonly #cancellation = new Cancellation();
  #timer: Timer | undefined;

  constructor(scope: Scope, queue: KeyQueue, options: CheckedUpdate) {
    this.#scope = scope;
    this.#queue = queue;
    this.#options = options;
    this.#timeoutMs = options.timeoutMs ?? scope.host.timeoutMs;
    this.#clock = timeoutClock(scope.host.clock, options.timeoutMs);
    this.#calledAt = this.#clock.now();
    this.#position = queue.enqueuedCount++;
  }

  async run(key: Uint8Array, change: Change): Promise<PutResult | undefined> {
    const { waiters } = this.#queue;
    const { promise: woken, resolve: wake } = Promise.withResolvers<void>();
    const undo = this.#cancellation.cancelOnAbort(this.#options.signal);
    waiters.add(wake);
    this.#armTimeout();
    try {
      if (waiters.size > 1) await this.#cancellation.race(woken);
      assert(waiters.values().next().value === wake, "the updates of a key run one at a time, in order");
      const result = await this.#tryUntilWritten(key, change);
      this.#queue.advancedAt = timeoutClock(this.#scope.host.clock, undefined).now();
      return result;
    } finally {
      undo();
      this.#timer?.cancel();
      waiters.delete(wake);
      waiters.values().next().value?.();
    }
  }

  async #tryUntilWritten(key: Uint8Array, change: Change): Promise<PutResult | undefined> {
    const { client } = this.#scope;
    const { lease, ttlMs, prevKv } = this.#options;
    let current = await this.#read(key);
    for (;;) {
      const newValue = await this.#cancellation.race(Promise.resolve(change(current)));
      if (newValue === undefined) return undefined;
      const value = new Uint8Array(toBytes(checkValueSize(newValue, this.#scope.host), "value"));
      // A nonexistent key has no lease to keep.
      const ignoreLease = this.#options.ignoreLease === true && current !== undefined;
      const compare = [{ key, modRevision: current?.modRevision ?? 0 }];
      const success = [{ put: key, value, lease, ttlMs, ignoreLease, prevKv }] as const;
      const { enqueuedCount } = this.#queue;
      const result = await this.#call((options) => client.txn({ compare, success, failure: [{ get: key }] }, options)).catch(
        (error: unknown) => {
          // The comparison failed, and the current value was too large to return with the result.
          if (EngineError.is(error, "OVERLOADED") && error.details.limit === "responseBytes" && !error.mayHaveApplied)
            return undefined;
          throw error;
        },
      );
      if (result?.succeeded === true) {
        const parts = { ...versionAfterPut(current, result.revision), value, lease: ignoreLease ? current?.lease : lease };
        // Only the cluster knows the ID of the lease created for a TTL.
        if (ttlMs === undefined) this.#queue.lastWrite = { kv: createKeyValueWithKey(key, parts), enqueuedCount };
        return result.results[0];
      }
      current = result === undefined ? await this.#read(key) : result.results[0];
    }
  }

  async #read(key: Uint8Array): Promise<KeyValue | undefined> {
    const { lastWrite } = this.#queue;
    this.#queue.lastWrite = undefined;
    if (lastWrite !== undefined && this.#position < lastWrite.enqueuedCount) return lastWrite.kv;
    // A transaction is linearizable regardless of the client's default read consistency.
    const { results } = await this.#call((options) => this.#scope.client.txn({ success: [{ get: key }] }, options));
    return results[0];
  }

  /** Makes a call with the remaining time as its timeout. */
  async #call<T>(call: (options: CallOptions) => Promise<T>): Promise<T> {
    // Round up, because calls share a batch only if their timeouts are equal.
    const timeoutMs = stepTimeoutMs(this.#clock, Math.ceil(this.#remainingMs()));
    if (timeoutMs !== undefined && timeoutMs <= 0) throw this.#timeoutError();
    try {
      return await call({ signal: this.#options.signal, timeoutMs });
    } catch (error) {
      throw withOverallTimeout(error, this.#timeoutMs);
    }
  }

  /**
   * The default timeout restarts whenever the queue advances, so a long queue alone never causes a
   * timeout.
   */
  #remainingMs(): number {
    const startedAt = this.#options.timeoutMs === undefined ? Math.max(this.#calledAt, this.#queue.advancedAt) : this.#calledAt;
    return this.#timeoutMs - (this.#clock.now() - startedAt);
  }

  #armTimeout(): void {
    const remainingMs = Math.ceil(this.#remainingMs());
    if (remainingMs <= 0) this.#cancellation.cancel(() => this.#timeoutError());
    else if (Number.isFinite(remainingMs)) this.#timer = this.#clock.setTimer(remainingMs, () => this.#armTimeout());
  }

  #timeoutError(): EngineError {
    return timeoutError(`update timed out after ${this.#timeoutMs} ms; the key was not changed`, this.#timeoutMs, "queue");
  }
}

type VersionInfo = Pick<KeyValue, "createRevision" | "modRevision" | "version">;

/** Returns a key's MVCC metadata after a put at `modRevision`. */
export function versionAfterPut(previous: VersionInfo | undefined, modRevision: number): VersionInfo {
  return { createRevision: previous?.createRevision ?? modRevision, modRevision, version: (previous?.version ?? 0) + 1 };
}

export function checkChange(change: unknown): void {
  if (typeof change === "function") return;
  const usage = "call update(key, (current) => next, options), or use put() to store a value";
  throw invalidArgument("change", `must be a function, got ${describeValue(change)}; ${usage}`);
}

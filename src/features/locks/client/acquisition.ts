/**
 * One caller's acquisition of a lock. A waiter that loses its position in an outage requeues until
 * it times out. However the wait ends, it never leaves behind a key that is still kept alive.
 */
import { timeoutClock } from "../../../host/time/clock.ts";
import { assert } from "../../../core/assert.ts";
import { EngineError } from "../../../errors.ts";
import { decodeText } from "../../../host/text.ts";
import type { KeyValue, Revision } from "../../../client/kv.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { isLeaseMissing, isOutage } from "../../../client/scope/feature-errors.ts";
import { newFeatureLeaseId, type Scope } from "../../../client/scope/scope.ts";
import { Candidate } from "./candidate.ts";
import { readHolder } from "./lock-keys.ts";
import { describeRequest, type LockRequest } from "./lock-request.ts";
import { parseLockValue } from "./lock-values.ts";
import { checkTurn, waitForTurn } from "./waiting.ts";
import { OUTAGE_RETRY_DELAY_MS, LOCK_OWNER_BYTES_MAX } from "../../../client/limits.ts";
import { enqueueWithLease, enqueue } from "./enqueue.ts";

/**
 * Timeout for looking up the holder after a waiter has timed out. It is short because the lookup
 * only improves the error message.
 */
const LOCK_HOLDER_LOOKUP_TIMEOUT_MS = 1_000;

export interface WaitOptions {
  /** May be Infinity. */
  readonly timeoutMs: number;
  readonly signal?: AbortSignal | undefined;
  /** Whether `timeoutMs` is the client's default, which a takeover suspends. */
  readonly isDefaultTimeout?: boolean;
  /** Don't wait if there is an older candidate. */
  readonly isTry?: boolean;
  /** Use the scope's lease pool. The holder returns its lease with finish(). */
  readonly isPooled?: boolean;
  /** Called with each error after which the caller requeues. */
  readonly onRetry?: (error: unknown) => void;
}

export class Acquisition {
  /** Cancels the wait, making run() reject with its reason. */
  readonly cancellation: Cancellation = new Cancellation();
  /** Set once the lock is acquired. */
  holder: Candidate | undefined;
  /** Whether the caller has had to wait for other candidates. */
  hasWaited = false;
  readonly request: LockRequest;
  readonly #scope: Scope;
  readonly #waitOptions: WaitOptions;
  #enqueuing: Promise<Candidate> | undefined;
  #candidate: Candidate | undefined;
  #leaseId = "";
  #awaitedName: string;
  #startedAt = 0;

  constructor(scope: Scope, request: LockRequest, waitOptions: WaitOptions) {
    this.#scope = scope;
    this.request = request;
    this.#awaitedName = request.names[0]!;
    this.#waitOptions = waitOptions;
  }

  /** Resolves with the holder, or with undefined if a try fails. */
  run(): Promise<Candidate | undefined> {
    const { host, leasePool } = this.#scope;
    const { timeoutMs, signal, isPooled } = this.#waitOptions;
    const idle = isPooled === true && signal?.aborted !== true ? leasePool.take(this.request) : undefined;
    this.#startedAt = host.clock.now();
    const deadline = this.#startedAt + timeoutMs;
    if (idle === undefined) return this.#runUntil(deadline, undefined);
    this.#leaseId = idle.lease.id;
    const enqueuing = (this.#enqueuing = enqueueWithLease(this.#scope, this.request, idle, this.#callTimeoutMs));
    if (signal !== undefined) return this.#runUntil(deadline, enqueuing);
    // If the lock is free, this is one call with its own timeout, so it needs no timer.
    const resume = (): Promise<Candidate | undefined> => this.#runUntil(deadline, enqueuing);
    return enqueuing.then((candidate) => {
      if (candidate.mayBeBlocked || this.cancellation.isCancelled() || candidate.isLost()) return resume();
      return this.#hold(candidate, candidate.token);
    }, resume);
  }

  get #callTimeoutMs(): number | undefined {
    const { timeoutMs, isDefaultTimeout } = this.#waitOptions;
    return Number.isFinite(timeoutMs) && isDefaultTimeout !== true ? timeoutMs : undefined;
  }

  /** `started` is the first attempt, if it was sent with an idle lease. */
  async #runUntil(deadline: number, started: Promise<Candidate> | undefined): Promise<Candidate | undefined> {
    const { clock } = this.#scope.host;
    const timerClock = this.#waitOptions.isDefaultTimeout === true ? timeoutClock(clock, undefined) : clock;
    const undoAbort = this.cancellation.cancelOnAbort(this.#waitOptions.signal);
    const undoTimer = this.cancellation.cancelAfter(timerClock, Math.max(0, deadline - clock.now()), () =>
      this.#timeoutError("quorum"),
    );
    try {
      return await this.#acquireWithRetry(started);
    } catch (error) {
      const dequeued = this.dequeue();
      // If the put is still in flight, the key is removed once it lands; the caller need not wait
      // for that.
      const [enriched] = await Promise.all([this.#enrichError(error), this.#candidate === undefined ? undefined : dequeued]);
      // An error raised by a timer or signal would not show the caller in its stack.
      if (EngineError.is(enriched)) Error.captureStackTrace(enriched);
      throw enriched;
    } finally {
      undoAbort();
      undoTimer();
    }
  }

  /** Removes the key once it exists. Never rejects. */
  async dequeue(): Promise<void> {
    const candidate = this.#candidate ?? (await this.#enqueuing?.catch(() => undefined));
    await candidate?.close();
  }

  async #acquireWithRetry(started: Promise<Candidate> | undefined): Promise<Candidate | undefined> {
    for (let enqueuing = started; ; enqueuing = undefined) {
      this.cancellation.throwIfCancelled();
      try {
        return await this.#attempt(enqueuing ?? this.#enqueue());
      } catch (error) {
        this.cancellation.throwIfCancelled();
        // The lease expired or was revoked while it was idle, which is no reason to back off.
        if (enqueuing !== undefined && isLeaseMissing(error)) continue;
        if (!this.#shouldRetry(error)) throw error;
        this.#waitOptions.onRetry?.(error);
      }
      await this.dequeue();
      await this.cancellation.sleep(this.#scope.host.clock, OUTAGE_RETRY_DELAY_MS);
    }
  }

  #shouldRetry(error: unknown): boolean {
    if (!EngineError.is(error)) return false;
    // If the client fails fast, so does the lock, unless it waits indefinitely.
    const isRejection = !error.mayHaveApplied && (error.code === "UNAVAILABLE" || error.code === "OVERLOADED");
    if (isRejection && !this.hasWaited && Number.isFinite(this.#waitOptions.timeoutMs)) return false;
    return error.code === "LOST" || isOutage(error);
  }

  #enqueue(): Promise<Candidate> {
    const { client, host, leasePool } = this.#scope;
    const grantor = this.#waitOptions.isPooled === true ? leasePool.client : client;
    this.#candidate = undefined;
    this.#leaseId = newFeatureLeaseId(host);
    return (this.#enqueuing = enqueue(this.#scope, this.request, grantor, this.#leaseId, this.#callTimeoutMs));
  }

  async #attempt(enqueuing: Promise<Candidate>): Promise<Candidate | undefined> {
    const candidate = await this.cancellation.race(enqueuing);
    this.#candidate = candidate;
    const revision = candidate.mayBeBlocked ? await this.#waitForAll(candidate) : candidate.token;
    if (revision === undefined) return undefined;
    candidate.throwIfLost();
    return this.#hold(candidate, revision);
  }

  #hold(candidate: Candidate, revision: Revision): Candidate {
    assert(this.holder === undefined, "an acquisition holds its lock at most once");
    candidate.hold(revision, this.#startedAt);
    this.#candidate = this.holder = candidate;
    return candidate;
  }

  /**
   * A candidate joins all of its queues at one revision, so any two candidates have the same order
   * in every queue that they share, and cannot wait for each other.
   */
  async #waitForAll(candidate: Candidate): Promise<Revision | undefined> {
    const { isTry } = this.#waitOptions;
    const onBlocked = (): void => void (this.hasWaited = true);
    let earliest = Number.POSITIVE_INFINITY;
    for (const name of this.request.names) {
      this.#awaitedName = name;
      const revision = await this.cancellation.race(
        isTry === true ? checkTurn(this.#scope, candidate, name) : waitForTurn(this.#scope, candidate, name, onBlocked),
      );
      if (revision === undefined) {
        await candidate.close();
        return undefined;
      }
      earliest = Math.min(earliest, revision);
    }
    return earliest;
  }

  /** Adds the holder to a TIMEOUT. If the lookup fails, the error blames the cluster. */
  async #enrichError(error: unknown): Promise<unknown> {
    if (!EngineError.is(error, "TIMEOUT")) return error;
    try {
      const { holder } = await readHolder(this.#scope.client, this.#awaitedName, { timeoutMs: LOCK_HOLDER_LOOKUP_TIMEOUT_MS });
      if (holder !== undefined && holder.lease !== this.#leaseId) return this.#timeoutError("lock", holder);
      return this.hasWaited ? this.#timeoutError("lock") : error;
    } catch {
      return error;
    }
  }

  #timeoutError(waitedFor: "quorum" | "lock", holderKey?: KeyValue): EngineError {
    const { timeoutMs } = this.#waitOptions;
    const holder = holderKey && describeHolder(holderKey);
    const heldBy =
      holderKey?.lease !== undefined && this.#scope.host.keepsAlive(holderKey.lease)
        ? `this same client (${holder}). Locks are not reentrant: if the caller holds it, pass the held lock down instead`
        : (holder ?? "another client");
    const reason = waitedFor === "quorum" ? "the cluster did not respond in time" : `held by ${heldBy}`;
    const details = { timeoutMs, waitedFor, ...(holder === undefined ? {} : { holder }) };
    const message = `timed out after ${timeoutMs} ms waiting for ${describeRequest(this.request)}: ${reason}`;
    return new EngineError("TIMEOUT", message, details);
  }
}

/** Identifies a holder by its value, or by its key for etcd's own clients, whose values are empty. */
function describeHolder({ key, value }: KeyValue): string {
  const { owner } = parseLockValue(value);
  return (owner.length > 0 && owner.length <= LOCK_OWNER_BYTES_MAX ? decodeText(owner) : undefined) ?? key;
}

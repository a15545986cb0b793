/**
 * One caller's acquisition of a lock. A waiter that loses its position in an outage requeues until
 * it times out. However the wait ends, it never leaves behind a key that is still kept alive.
 */
import { EngineError } from "../../errors.ts";
import { randomLeaseId } from "../../host/random.ts";
import { decodeText } from "../../host/text.ts";
import type { KeyValue } from "../../client/kv.ts";
import { Cancellation } from "../cancellation.ts";
import { isOutage } from "../recipe-errors.ts";
import { OUTAGE_RETRY_DELAY_MS, LOCK_HOLDER_LOOKUP_TIMEOUT_MS, LOCK_OWNER_BYTES_MAX } from "../limits.ts";
import type { Scope } from "../scope.ts";
import type { Candidate } from "./candidate.ts";
import { readHolder } from "./lock-keys.ts";
import type { LockRequest } from "./lock-request.ts";
import { enqueue, readPredecessors, waitForPredecessors, type Enqueued } from "./queue.ts";

export interface WaitOptions {
  /** May be Infinity. */
  readonly timeoutMs: number;
  readonly signal?: AbortSignal | undefined;
  /** Don't wait if there is an older candidate. */
  readonly isTry?: boolean;
}

export class Acquisition {
  /** Cancels the wait, making run() reject with its reason. */
  readonly cancellation: Cancellation = new Cancellation();
  readonly #scope: Scope;
  readonly #request: LockRequest;
  readonly #waitOptions: WaitOptions;
  #enqueuing: Promise<Enqueued> | undefined;
  #candidate: Candidate | undefined;
  #leaseId = "";
  #hasWaited = false;

  constructor(scope: Scope, request: LockRequest, waitOptions: WaitOptions) {
    this.#scope = scope;
    this.#request = request;
    this.#waitOptions = waitOptions;
  }

  /** Resolves with the holder, or with undefined if a try fails. */
  async run(): Promise<Candidate | undefined> {
    const { timeoutMs, signal } = this.#waitOptions;
    const undoAbort = this.cancellation.cancelOnAbort(signal);
    const undoTimer = this.cancellation.cancelAfter(this.#scope.host.clock, timeoutMs, () => this.#timeoutError("quorum"));
    try {
      return await this.#acquireWithRetry();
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
    const candidate = this.#candidate ?? (await this.#enqueuing?.catch(() => undefined))?.candidate;
    await candidate?.close();
  }

  async #acquireWithRetry(): Promise<Candidate | undefined> {
    for (;;) {
      this.cancellation.throwIfCancelled();
      try {
        return await this.#attempt();
      } catch (error) {
        this.cancellation.throwIfCancelled();
        if (!this.#shouldRetry(error)) throw error;
      }
      await this.dequeue();
      await this.cancellation.sleep(this.#scope.host.clock, OUTAGE_RETRY_DELAY_MS);
    }
  }

  #shouldRetry(error: unknown): boolean {
    if (!EngineError.is(error)) return false;
    // If the client fails fast, so does the lock, unless it waits indefinitely.
    const isRejection = !error.mayHaveApplied && (error.code === "UNAVAILABLE" || error.code === "OVERLOADED");
    if (isRejection && !this.#hasWaited && Number.isFinite(this.#waitOptions.timeoutMs)) return false;
    return error.code === "LOST" || isOutage(error);
  }

  async #attempt(): Promise<Candidate | undefined> {
    const { client, host } = this.#scope;
    const { timeoutMs, isTry } = this.#waitOptions;
    this.#candidate = undefined;
    this.#leaseId = randomLeaseId(host.random);
    this.#enqueuing = enqueue(this.#scope, this.#request, this.#leaseId, Number.isFinite(timeoutMs) ? timeoutMs : host.timeoutMs);
    const { candidate, predecessors: initialPredecessors } = await this.cancellation.race(this.#enqueuing);
    this.#candidate = candidate;
    let ahead = initialPredecessors;
    for (;;) {
      ahead ??= await this.cancellation.race(readPredecessors(client, candidate));
      if (ahead.older.length === 0) break;
      if (isTry === true) {
        await candidate.close();
        return undefined;
      }
      this.#hasWaited = true;
      ahead = await this.cancellation.race(waitForPredecessors(client, candidate, ahead));
    }
    candidate.throwIfLost();
    candidate.hold(ahead.revision);
    return candidate;
  }

  /** Adds the holder to a TIMEOUT. If the lookup fails, the error blames the cluster. */
  async #enrichError(error: unknown): Promise<unknown> {
    if (!EngineError.is(error, "TIMEOUT")) return error;
    try {
      const { holder } = await readHolder(this.#scope.client, this.#request.name, { timeoutMs: LOCK_HOLDER_LOOKUP_TIMEOUT_MS });
      if (holder !== undefined && holder.lease !== this.#leaseId) return this.#timeoutError("lock", describeHolder(holder));
      return this.#hasWaited ? this.#timeoutError("lock") : error;
    } catch {
      return error;
    }
  }

  #timeoutError(waitedFor: "quorum" | "lock", holder?: string): EngineError {
    const { what, name } = this.#request;
    const { timeoutMs } = this.#waitOptions;
    const reason = waitedFor === "quorum" ? "the cluster did not respond in time" : `held by ${holder ?? "another client"}`;
    const details = { timeoutMs, waitedFor, ...(holder === undefined ? {} : { holder }) };
    return new EngineError("TIMEOUT", `timed out after ${timeoutMs} ms waiting for ${what} ${name}: ${reason}`, details);
  }
}

/** Identifies a holder by its value, or by its key for etcd's own clients, whose values are empty. */
function describeHolder({ key, value }: KeyValue): string {
  return (value.length > 0 && value.length <= LOCK_OWNER_BYTES_MAX ? decodeText(value) : undefined) ?? key;
}

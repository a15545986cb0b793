/**
 * One caller's acquisition of a lock. A waiter that loses its position in an outage requeues until
 * it times out. However the wait ends, it never leaves behind a key that is still kept alive.
 */
import { EngineError } from "../../../errors.ts";
import { randomLeaseId } from "../../../host/random.ts";
import { decodeText } from "../../../host/text.ts";
import type { KeyValue } from "../../kv.ts";
import { Ending } from "../ending.ts";
import { isOutage, OUTAGE_PAUSE_MS } from "../failures.ts";
import type { Scope } from "../scope.ts";
import type { Candidate } from "./candidate.ts";
import { readHolder } from "./candidates.ts";
import type { LockRequest } from "./lock-request.ts";
import { enqueue, lookAhead, moveUp, type Enqueued } from "./queue.ts";

/** Timeout for looking up the holder after a waiter has timed out. */
const HOLDER_READ_MS = 1_000;
/** A larger value is not treated as a name, and the holder is identified by its key instead. */
const HOLDER_BYTES_MAX = 256;

export interface Patience {
  /** May be Infinity. */
  readonly timeoutMs: number;
  readonly signal?: AbortSignal | undefined;
  /** Don't wait if there is an older candidate. */
  readonly isTry?: boolean;
}

export class Acquisition {
  /** Cancels the wait, making run() reject with its reason. */
  readonly ending: Ending = new Ending();
  readonly #scope: Scope;
  readonly #request: LockRequest;
  readonly #patience: Patience;
  #enqueuing: Promise<Enqueued> | undefined;
  #candidate: Candidate | undefined;
  #leaseId = "";
  #hasWaited = false;

  constructor(scope: Scope, request: LockRequest, patience: Patience) {
    this.#scope = scope;
    this.#request = request;
    this.#patience = patience;
  }

  /** Resolves with the holder, or with undefined if a try fails. */
  async run(): Promise<Candidate | undefined> {
    const { timeoutMs, signal } = this.#patience;
    const undoAbort = this.ending.endOnAbort(signal);
    const undoTimer = this.ending.endAfter(this.#scope.host.clock, timeoutMs, () => this.#timeoutError("quorum"));
    try {
      return await this.#persist();
    } catch (error) {
      const left = this.leave();
      // If the put is still in flight, the key is removed once it lands; the caller need not wait
      // for that.
      const [told] = await Promise.all([this.#explain(error), this.#candidate === undefined ? undefined : left]);
      // An error raised by a timer or signal would not show the caller in its stack.
      if (EngineError.is(told)) Error.captureStackTrace(told);
      throw told;
    } finally {
      undoAbort();
      undoTimer();
    }
  }

  /** Removes the key once it exists. Never rejects. */
  async leave(): Promise<void> {
    const candidate = this.#candidate ?? (await this.#enqueuing?.catch(() => undefined))?.candidate;
    await candidate?.close();
  }

  async #persist(): Promise<Candidate | undefined> {
    for (;;) {
      this.ending.throwIfOver();
      try {
        return await this.#attempt();
      } catch (error) {
        this.ending.throwIfOver();
        if (!this.#outlasts(error)) throw error;
      }
      await this.leave();
      await this.ending.sleep(this.#scope.host.clock, OUTAGE_PAUSE_MS);
    }
  }

  #outlasts(error: unknown): boolean {
    if (!EngineError.is(error)) return false;
    // If the client fails fast, so does the lock, unless it waits indefinitely.
    const isRefusal = !error.mayHaveApplied && (error.code === "UNAVAILABLE" || error.code === "OVERLOADED");
    if (isRefusal && !this.#hasWaited && Number.isFinite(this.#patience.timeoutMs)) return false;
    return error.code === "LOST" || isOutage(error);
  }

  async #attempt(): Promise<Candidate | undefined> {
    const { client, host } = this.#scope;
    const { timeoutMs, isTry } = this.#patience;
    this.#candidate = undefined;
    this.#leaseId = randomLeaseId(host.random);
    this.#enqueuing = enqueue(this.#scope, this.#request, this.#leaseId, Number.isFinite(timeoutMs) ? timeoutMs : host.timeoutMs);
    const { candidate, ahead: first } = await this.ending.race(this.#enqueuing);
    this.#candidate = candidate;
    let ahead = first;
    for (;;) {
      ahead ??= await this.ending.race(lookAhead(client, candidate));
      if (ahead.older.length === 0) break;
      if (isTry === true) {
        await candidate.close();
        return undefined;
      }
      this.#hasWaited = true;
      ahead = await this.ending.race(moveUp(client, candidate, ahead));
    }
    candidate.throwIfLost();
    candidate.hold(ahead.revision);
    return candidate;
  }

  /** Adds the holder to a TIMEOUT. If the lookup fails, the error blames the cluster. */
  async #explain(error: unknown): Promise<unknown> {
    if (!EngineError.is(error, "TIMEOUT")) return error;
    try {
      const { holder } = await readHolder(this.#scope.client, this.#request.name, { timeoutMs: HOLDER_READ_MS });
      if (holder !== undefined && holder.lease !== this.#leaseId) return this.#timeoutError("lock", nameOf(holder));
      return this.#hasWaited ? this.#timeoutError("lock") : error;
    } catch {
      return error;
    }
  }

  #timeoutError(waitedFor: "quorum" | "lock", holder?: string): EngineError {
    const { what, name } = this.#request;
    const { timeoutMs } = this.#patience;
    const why = waitedFor === "quorum" ? "the cluster did not respond in time" : `held by ${holder ?? "another client"}`;
    const details = { timeoutMs, waitedFor, ...(holder === undefined ? {} : { holder }) };
    return new EngineError("TIMEOUT", `timed out after ${timeoutMs} ms waiting for ${what} ${name}: ${why}`, details);
  }
}

/** Identifies a holder by its value, or by its key for etcd's own clients, whose values are empty. */
function nameOf({ key, value }: KeyValue): string {
  return (value.length > 0 && value.length <= HOLDER_BYTES_MAX ? decodeText(value) : undefined) ?? key;
}

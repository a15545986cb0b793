/**
 * One caller's way to a lock. A waiter that loses its place in an outage queues again, until its
 * time is over. However the waiting ends, it leaves no key behind that anybody renews.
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

/** A waiter whose time is over asks this long who the holder is. */
const HOLDER_READ_MS = 1_000;
/** A longer value is no name, and the holder is named by its key. */
const HOLDER_BYTES_MAX = 256;

export interface Patience {
  /** It may be Infinity. */
  readonly timeoutMs: number;
  readonly signal?: AbortSignal | undefined;
  /** Gives up if there is an older candidate. */
  readonly isTry?: boolean;
}

export class Acquisition {
  /** Ends the waiting. run() then rejects with its reason. */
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

  /** Resolves with the holder. Only a try can resolve with undefined. */
  async run(): Promise<Candidate | undefined> {
    const { timeoutMs, signal } = this.#patience;
    const undoAbort = this.ending.endOnAbort(signal);
    const undoTimer = this.ending.endAfter(this.#scope.host.clock, timeoutMs, () => this.#timeoutError("quorum"));
    try {
      return await this.#persist();
    } catch (error) {
      const left = this.leave();
      // A key that is still on its way is removed when it has arrived. The caller need not wait.
      const [told] = await Promise.all([this.#explain(error), this.#candidate === undefined ? undefined : left]);
      // An error that a timer or a signal has caused would not show who waits here.
      if (EngineError.is(told)) Error.captureStackTrace(told);
      throw told;
    } finally {
      undoAbort();
      undoTimer();
    }
  }

  /** Removes the key, as soon as it is there. It never rejects. */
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
    // If the client refuses a call at once, it refuses a lock at once, unless that waits for ever.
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

  /** Names the holder in a TIMEOUT. If the cluster cannot tell who it is, the error blames the cluster. */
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
    const why = waitedFor === "quorum" ? "the cluster did not answer in time" : `it was held by ${holder ?? "another"}`;
    const details = { timeoutMs, waitedFor, ...(holder === undefined ? {} : { holder }) };
    return new EngineError("TIMEOUT", `waited ${timeoutMs} ms for the ${what} ${name}: ${why}`, details);
  }
}

/** Names a holder by its value. The locks of etcd's own clients have an empty one. */
function nameOf({ key, value }: KeyValue): string {
  return (value.length > 0 && value.length <= HOLDER_BYTES_MAX ? decodeText(value) : undefined) ?? key;
}

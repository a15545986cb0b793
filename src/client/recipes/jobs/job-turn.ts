/** One replica's tenure as holder of a job's lock, and the runs that it starts. */
import type { Clock } from "../../../host/clock.ts";
import type { HeldContext } from "../../lock.ts";
import { Ending } from "../ending.ts";
import { closedError } from "../failures.ts";
import type { Candidate } from "../locks/candidate.ts";

export interface JobTurnParts {
  readonly holder: Candidate;
  readonly clock: Clock;
  /** Time limit for each run. */
  readonly heldMsMax: number;
  /** Reports an error to the user. Never throws. */
  readonly report: (error: unknown) => void;
  /** Takes ownership of a run that exceeded its limit. The promise resolves if the function ever settles. */
  readonly onAbandoned: (run: Promise<unknown>) => void;
}

export class JobTurn {
  readonly holder: Candidate;
  readonly report: JobTurnParts["report"];
  /** Ends when the lock is lost or the job closes. A closing job still holds the lock and can write. */
  readonly ending: Ending = new Ending();
  /** Runs that have neither settled nor exceeded their limit. They never reject. */
  readonly runs: Set<Promise<boolean>> = new Set();
  readonly #clock: Clock;
  readonly #heldMsMax: number;
  readonly #onAbandoned: JobTurnParts["onAbandoned"];

  constructor({ holder, clock, heldMsMax, report, onAbandoned }: JobTurnParts) {
    this.#onAbandoned = onAbandoned;
    this.holder = holder;
    this.report = report;
    this.#clock = clock;
    this.#heldMsMax = heldMsMax;
    this.ending.endWith(holder.ending);
    // Report the loss immediately, since a hung function would otherwise hide it.
    holder.ending.onEnd(() => {
      if (this.runs.size > 0) report(holder.ending.reason);
    });
  }

  isOver(): boolean {
    return this.holder.isLost() || this.ending.isOver();
  }

  /** Starts the function. Resolves with whether it returned normally while the lock was still held. */
  run(work: (context: HeldContext) => unknown): Promise<boolean> {
    const run = Promise.resolve()
      .then(() => this.#callWithinLimit(work))
      .finally(() => this.runs.delete(run));
    this.runs.add(run);
    return run;
  }

  /** A hung function must not keep this replica from acquiring the lock again. */
  #callWithinLimit(work: (context: HeldContext) => unknown): Promise<boolean> {
    if (this.#heldMsMax === Number.POSITIVE_INFINITY) return this.#call(work);
    return new Promise((resolve) => {
      const timer = this.#clock.setTimer(this.#heldMsMax, () => {
        this.holder.onHeldTooLong();
        this.#onAbandoned(call);
        resolve(false);
      });
      const call = this.#call(work).finally(() => timer.cancel());
      void call.then(resolve);
    });
  }

  async #call(work: (context: HeldContext) => unknown): Promise<boolean> {
    const { holder } = this;
    // Each run gets its own signal, so that listeners do not accumulate across runs.
    const ending = new Ending();
    const undoEnding = ending.endWith(this.ending);
    const until = this.#clock.now() + this.#heldMsMax;
    try {
      await work({
        signal: ending.signal,
        token: holder.token,
        remainingMs: () => Math.max(0, Math.min(holder.remainingMs(), until - this.#clock.now())),
        throwIfLost: () => holder.throwIfLost(),
        txn: (txn, options) => holder.txn(txn, options),
      });
      return !holder.isLost();
    } catch (error) {
      if (!isEchoOf(ending, error)) this.report(error);
      return false;
    } finally {
      // Background work left by the function must not outlive the lock.
      ending.end(() => closedError("job run"));
      undoEnding();
    }
  }
}

/** Returns whether the error merely propagates the signal's abort, as fetch() and timers do. */
function isEchoOf({ reason }: Ending, error: unknown): boolean {
  if (reason === undefined) return false;
  const thrown = error as Partial<Error> | null | undefined;
  return error === reason || (thrown?.name === "AbortError" && thrown.cause === reason);
}

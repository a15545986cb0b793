/** The deadlines of a handle's calls, and waits for conditions on its replica. */
import { timeoutError } from "../../../client/validation.ts";
import { EngineError } from "../../../errors.ts";
import { onAbort, type Undo } from "../../../host/async/cancellation.ts";
import { timeoutClock, type Clock, type Timer } from "../../../host/time/clock.ts";
import { MACHINE_SWEEP_INTERVAL_MS } from "../limits.ts";

export type CreateCallError = (mayHaveApplied: boolean) => EngineError;

export interface TimedWaiter {
  /** On the clock of MachineWaits.now. */
  deadline: number;
  readonly timeoutMs: number;
  /** Whether that is an attached engine's default, which a takeover suspends. */
  readonly isSuspendable: boolean;
  fail(createError: CreateCallError): void;
}

interface ConditionWaiter extends TimedWaiter {
  readonly isMet: () => boolean;
  readonly resolve: () => void;
}

interface WaitOptions {
  readonly signal?: AbortSignal | undefined;
  /** How much of the timeout the call has used. */
  readonly spentMs?: number;
  readonly isSuspendable?: boolean;
}

/** Returns the same error, for a call that may or may not have been applied. */
export function recreateError(error: EngineError): CreateCallError {
  const { code, message, details, cause } = error;
  return (mayHaveApplied) =>
    new EngineError(code, message, details, { mayHaveApplied, ...(cause === undefined ? {} : { cause }) });
}

export function failOnAbort(waiter: TimedWaiter, signal: AbortSignal | undefined): Undo | undefined {
  if (signal === undefined) return undefined;
  return onAbort(signal, () => {
    const cause: unknown = signal.reason;
    waiter.fail(
      (mayHaveApplied) => new EngineError("ABORTED", "operation was aborted", { reason: cause }, { mayHaveApplied, cause }),
    );
  });
}

export class MachineWaits {
  /**
   * The time for which this thread has been responsive. Otherwise, a slow snapshot would time out the calls whose
   * responses have arrived in the meantime.
   */
  now = 0;
  /** Returns the commands that are pending. Keeping them in a set would cost a tenth of a call. */
  listCalls: () => readonly TimedWaiter[] = () => [];
  readonly #name: string;
  readonly #clock: Clock;
  readonly #conditions = new Set<ConditionWaiter>();
  #timer: Timer | undefined;

  constructor(name: string, clock: Clock) {
    this.#name = name;
    this.#clock = clock;
  }

  get conditionCount(): number {
    return this.#conditions.size;
  }

  /** Sweeps until nothing is waiting. The timer keeps the process alive meanwhile. */
  startSweeping(): void {
    if (this.#timer !== undefined) return;
    const suspendable = timeoutClock(this.#clock, undefined);
    const scheduledAt = this.#clock.now();
    const suspendedBefore = scheduledAt - suspendable.now();
    this.#timer = this.#clock.setTimer(MACHINE_SWEEP_INTERVAL_MS, () => {
      this.#timer = undefined;
      const timed = [...this.#conditions].filter(({ deadline }) => deadline < Number.POSITIVE_INFINITY);
      const waiters = this.listCalls().concat(timed);
      for (const waiter of waiters) if (waiter.deadline <= this.now) this.#expire(waiter);
      // A waiter may have been added just before this sweep, so the interval counts only now.
      const now = this.#clock.now();
      const elapsedMs = Math.min(now - scheduledAt, 2 * MACHINE_SWEEP_INTERVAL_MS);
      const suspendedMs = Math.min(elapsedMs, now - suspendable.now() - suspendedBefore);
      this.now += elapsedMs;
      for (const waiter of waiters) if (waiter.isSuspendable) waiter.deadline += suspendedMs;
      if (waiters.length > 0) this.startSweeping();
    });
  }

  #expire(waiter: TimedWaiter): void {
    const { timeoutMs } = waiter;
    waiter.fail(
      recreateError(timeoutError(`timed out after ${timeoutMs} ms waiting for machine ${this.#name}`, timeoutMs, "queue")),
    );
  }

  /** Resolves once `isMet` returns true, now or at a notify(). Rejects with TIMEOUT or ABORTED, or by failConditions(). */
  until(
    isMet: () => boolean,
    timeoutMs: number = Number.POSITIVE_INFINITY,
    { signal, spentMs = 0, isSuspendable = false }: WaitOptions = {},
  ): Promise<void> {
    if (isMet()) return Promise.resolve();
    return new Promise((resolve, reject) => {
      const undos: (Undo | undefined)[] = [];
      const end = (): void => {
        this.#conditions.delete(waiter);
        undos.pop()?.();
      };
      const waiter: ConditionWaiter = {
        isMet,
        timeoutMs,
        isSuspendable,
        deadline: this.now + timeoutMs - spentMs,
        resolve: () => (end(), resolve()),
        fail: (createError) => (end(), reject(createError(false))),
      };
      this.#conditions.add(waiter);
      if (timeoutMs !== Number.POSITIVE_INFINITY) this.startSweeping();
      undos.push(failOnAbort(waiter, signal));
    });
  }

  notify(): void {
    for (const waiter of this.#conditions) if (waiter.isMet()) waiter.resolve();
  }

  failConditions(createError: CreateCallError): void {
    for (const waiter of this.#conditions) waiter.fail(createError);
  }
}

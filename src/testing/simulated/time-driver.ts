/**
 * Advances virtual time for code that is unaware of it. Events run in sequence while a caller is
 * waiting on the cluster. Time stands still while anything is runnable or no caller is waiting, and
 * otherwise jumps to the next event. With "real" time, each event runs when the wall clock reaches
 * it. In manual mode, events run only during advance().
 */
// Avoid the globals, which a test runner may have replaced with fakes.
import { performance } from "node:perf_hooks";
import { setTimeout } from "node:timers";
import { invalidArgument } from "../../errors.ts";
import type { SimScheduler } from "./sim-scheduler.ts";

/** With real time, this limits how late a newly scheduled event runs. */
const SIM_REAL_TIME_POLL_MS_MAX = 20;

export class TimeDriver {
  readonly #scheduler: SimScheduler;
  readonly #isReal: boolean;
  /** The function that rejects each pending wait. */
  readonly #waiters = new Set<(error: Error) => void>();
  #isRunning = false;
  #isClosed = false;
  #isManual = false;
  /** Resolves when the scheduler's latest run has ended. */
  #lastRun: Promise<void> = Promise.resolve();
  /** The value of performance.now() at virtual time zero. */
  readonly #startedAt: number;
  /** The error that ended the simulation. All waiters reject with it. */
  #failure: Error | undefined;

  constructor(scheduler: SimScheduler, time: "virtual" | "real") {
    this.#scheduler = scheduler;
    this.#isReal = time === "real";
    this.#startedAt = performance.now() - scheduler.now;
    if (this.#isReal) this.#runReal().catch((error: unknown) => this.#fail(error as Error));
  }

  /**
   * Awaits a promise while virtual time advances. `onAbort` receives a function that rejects the result
   * early, and returns a cleanup function that is called when the wait is over.
   */
  wait<T>(promise: PromiseLike<T>, onAbort?: (reject: (error: Error) => void) => () => void): Promise<T> {
    if (this.#failure !== undefined) return Promise.reject(this.#failure);
    return new Promise<T>((resolve, reject) => {
      const stopWaiting = (): void => {
        if (this.#waiters.delete(fail)) cleanup?.();
      };
      const fail = (error: Error): void => {
        stopWaiting();
        reject(error);
      };
      const cleanup = onAbort?.(fail);
      this.#waiters.add(fail);
      const settled = promise.then((value) => {
        stopWaiting();
        return value;
      });
      // Pass `resolve` directly, because V8 follows an async stack only through the function itself, and the detection of nested
      // locks depends on that stack.
      settled.then(resolve, fail);
      this.#run();
    });
  }

  /** Waits until `condition` returns true, polling every millisecond. */
  async waitUntil(condition: () => boolean): Promise<void> {
    while (!condition()) await this.sleep(1);
  }

  sleep(ms: number, signal?: AbortSignal): Promise<void> {
    if (this.#isReal) this.#scheduler.now = this.#realNow();
    const slept = new Promise<void>((resolve, reject) => {
      const event = this.#scheduler.after(ms, () => {
        signal?.removeEventListener("abort", onAbort);
        resolve();
      });
      const onAbort = (): void => {
        event.cancel();
        reject(signal!.reason as Error);
      };
      signal?.addEventListener("abort", onAbort, { once: true });
    });
    return signal?.aborted === true ? Promise.reject(signal.reason as Error) : this.wait(slept);
  }

  /** In manual mode this schedules no event, so the trace does not depend on how time is divided into steps. */
  advance(ms: number): Promise<void> {
    if (!this.#isManual) return this.sleep(ms);
    if (this.#isRunning) throw invalidArgument("clock.advance", "is already in progress; await it before calling it again");
    this.#track(this.#scheduler.advance(ms));
    return this.wait(this.#lastRun);
  }

  /** No caller may be waiting. Resolves when time has stopped. */
  enterManualMode(): Promise<void> {
    this.#isManual = true;
    return this.#lastRun;
  }

  leaveManualMode(): void {
    this.#isManual = false;
  }

  close(): void {
    this.#isClosed = true;
  }

  #run(): void {
    if (this.#isRunning || this.#isReal || this.#isManual || this.#isClosed) return;
    this.#track(this.#scheduler.run(() => this.#waiters.size === 0 || this.#isClosed));
  }

  #track(run: Promise<void>): void {
    this.#isRunning = true;
    this.#lastRun = run.then(
      () => {
        this.#isRunning = false;
        // A caller may have started waiting during the last events. If no event is left, nothing
        // more can happen.
        if (this.#waiters.size > 0 && this.#scheduler.nextTime !== undefined) this.#run();
      },
      (error: unknown) => this.#fail(error as Error),
    );
  }

  #realNow(): number {
    return Math.max(this.#scheduler.now, performance.now() - this.#startedAt);
  }

  async #runReal(): Promise<void> {
    while (!this.#isClosed) {
      const now = this.#realNow();
      await this.#scheduler.run(() => this.#isClosed || (this.#scheduler.nextTime ?? Number.POSITIVE_INFINITY) > now);
      this.#scheduler.now = this.#realNow();
      const sleepMs = Math.min(SIM_REAL_TIME_POLL_MS_MAX, (this.#scheduler.nextTime ?? Infinity) - this.#scheduler.now);
      await new Promise<void>((resolve) => void setTimeout(resolve, Math.max(0, sleepMs)));
    }
  }

  #fail(error: Error): void {
    this.#isRunning = false;
    this.#failure = error;
    for (const fail of [...this.#waiters]) fail(error);
  }
}

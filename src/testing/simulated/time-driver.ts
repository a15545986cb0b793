/**
 * Lets virtual time pass for code that does not know of it. While somebody waits for the cluster,
 * the events run one after the other. Time stands still while anything can run, and jumps to the
 * next event when nothing can. It also stands still while nobody waits. With "real" time, each
 * event runs when the wall clock has reached its time.
 */
// Not the globals, which a test runner may have replaced with fakes.
import { performance } from "node:perf_hooks";
import { setTimeout } from "node:timers";
import type { SimScheduler } from "./sim-scheduler.ts";

/** With real time, the longest pause in milliseconds before it looks for due events again. */
const NAP_MS_MAX = 20;

export class TimeDriver {
  readonly #scheduler: SimScheduler;
  readonly #isReal: boolean;
  #waiting = 0;
  #isRunning = false;
  #isOver = false;
  /** The reading of performance.now() when virtual time began. */
  readonly #begunAt: number;
  /** The error that has ended the simulation. Everybody who waits gets it. */
  #failure: Error | undefined;
  readonly #onFailure = new Set<(error: Error) => void>();

  constructor(scheduler: SimScheduler, time: "virtual" | "real") {
    this.#scheduler = scheduler;
    this.#isReal = time === "real";
    this.#begunAt = performance.now() - scheduler.now;
    if (this.#isReal) this.#runReal().catch((error: unknown) => this.#fail(error as Error));
  }

  /**
   * Waits for a promise while virtual time passes. `end` gets a function that rejects the result
   * early. It returns a function that is called when the wait is over.
   */
  wait<T>(promise: PromiseLike<T>, end?: (reject: (error: Error) => void) => () => void): Promise<T> {
    if (this.#failure !== undefined) return Promise.reject(this.#failure);
    return new Promise<T>((resolve, reject) => {
      this.#waiting++;
      let isDone = false;
      const done = (): boolean => {
        if (isDone) return false;
        isDone = true;
        this.#waiting--;
        this.#onFailure.delete(fail);
        forget?.();
        return true;
      };
      const fail = (error: Error): void => {
        if (done()) reject(error);
      };
      const forget = end?.(fail);
      this.#onFailure.add(fail);
      promise.then((value) => {
        if (done()) resolve(value);
      }, fail);
      this.#run();
    });
  }

  /** Waits until `holds` returns true. It looks once in each millisecond. */
  async until(holds: () => boolean): Promise<void> {
    while (!holds()) {
      // oxlint-disable-next-line no-await-in-loop -- time goes on event by event
      await this.sleep(1);
    }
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

  close(): void {
    this.#isOver = true;
  }

  #run(): void {
    if (this.#isRunning || this.#isReal || this.#isOver) return;
    this.#isRunning = true;
    this.#scheduler
      .run(() => this.#waiting === 0 || this.#isOver)
      .then(
        () => {
          this.#isRunning = false;
          // Somebody may have begun to wait while the last events ran. If no event is left, nothing
          // can happen any more.
          if (this.#waiting > 0 && this.#scheduler.nextTime !== undefined) this.#run();
        },
        (error: unknown) => this.#fail(error as Error),
      );
  }

  #realNow(): number {
    return Math.max(this.#scheduler.now, performance.now() - this.#begunAt);
  }

  async #runReal(): Promise<void> {
    while (!this.#isOver) {
      const now = this.#realNow();
      // oxlint-disable-next-line no-await-in-loop -- time goes on step by step
      await this.#scheduler.run(() => this.#isOver || (this.#scheduler.nextTime ?? Number.POSITIVE_INFINITY) > now);
      this.#scheduler.now = this.#realNow();
      const napMs = Math.min(NAP_MS_MAX, (this.#scheduler.nextTime ?? Number.POSITIVE_INFINITY) - this.#scheduler.now);
      // oxlint-disable-next-line no-await-in-loop -- time goes on step by step
      await new Promise<void>((resolve) => void setTimeout(resolve, Math.max(0, napMs)));
    }
  }

  #fail(error: Error): void {
    this.#isRunning = false;
    this.#failure = error;
    for (const fail of [...this.#onFailure]) fail(error);
  }
}

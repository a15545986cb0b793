/**
 * Spreads a burst of jobs, such as starting 10,000 tasks, over several iterations of the event loop. It counts jobs rather than
 * time, because most of a job's cost comes later, when its calls complete.
 */
import { PACER_POLL_MS } from "../limits.ts";
import type { Clock } from "../time/clock.ts";
import type { Cancellation } from "./cancellation.ts";

export const PACER_JOBS_PER_ITERATION = 64;
/** Jobs belong to one burst if they come within this time of its first. */
const BURST_MS = 50;
/** How far a burst may raise the backlog before its next batch waits. */
const BACKLOG_GROWTH_MAX = 2 * PACER_JOBS_PER_ITERATION;
/**
 * A backlog that lasts this long has another cause, or an outage, and the burst then counts its growth from there. A shorter wait
 * would keep adding calls to a cluster that is overloaded, until their timeouts and retries sustain that.
 */
export const PACER_WAIT_MS_MAX = 1_000;

export class Pacer {
  readonly #clock: Clock;
  readonly #backlog: () => number;
  #burstStartedAt = Number.NEGATIVE_INFINITY;
  #burstJobs = 0;
  /** The part of the backlog that the burst is not held responsible for. */
  #baseline = 0;
  /** The delayed jobs, in one batch per iteration. A batch stays here while it runs. */
  readonly #batches: (() => void)[][] = [];

  /** `backlog` counts the calls in flight. Without that backpressure, their responses can pile up and arrive together. */
  constructor(clock: Clock, backlog: () => number = () => 0) {
    this.#clock = clock;
    this.#backlog = backlog;
  }

  /**
   * Runs a job at once or, during a burst, in a later iteration. Jobs run in order, and must not throw. If `until` is canceled,
   * the job runs out of turn, so that it can give up: during an outage, its turn may be seconds away.
   */
  run(job: () => void, until?: Cancellation): void {
    const last = this.#batches.at(-1);
    if (last === undefined && this.#admit()) return job();
    if (last === undefined) this.#deferBatch();
    const runInTurn = (): void => {
      undo?.();
      if (until?.isCancelled() !== true) job();
    };
    if (last !== undefined && last.length < PACER_JOBS_PER_ITERATION) last.push(runInTurn);
    else this.#batches.push([runInTurn]);
    const undo = until?.onCancel(job);
  }

  #admit(): boolean {
    const now = this.#clock.now();
    if (this.#burstJobs === 0 || now - this.#burstStartedAt >= BURST_MS) {
      this.#burstStartedAt = now;
      this.#burstJobs = 0;
      this.#baseline = this.#backlog();
    }
    return ++this.#burstJobs <= PACER_JOBS_PER_ITERATION;
  }

  #deferBatch(): void {
    this.#clock.defer(() => this.#runBatchBy(this.#clock.now() + PACER_WAIT_MS_MAX));
  }

  #runBatchBy(deadline: number): void {
    const backlog = this.#backlog();
    if (backlog - this.#baseline > BACKLOG_GROWTH_MAX) {
      if (this.#clock.now() < deadline) return void this.#clock.setTimer(PACER_POLL_MS, () => this.#runBatchBy(deadline));
      this.#baseline = backlog;
    }
    this.#baseline = Math.min(this.#baseline, backlog);
    for (const job of this.#batches[0]!) job();
    this.#batches.shift();
    if (this.#batches.length > 0) this.#deferBatch();
    else this.#burstJobs = 0;
  }
}

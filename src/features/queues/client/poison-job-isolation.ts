/**
 * Runs a job alone if it may be what keeps killing its workers, so that its neighbors do not use up their stalls with it.
 *
 *   1. The worker stops claiming, and waits for its running jobs.
 *   2. It claims one poison job, and nothing else while that runs.
 *
 * Both waits are limited, because a job may run for hours or wait for another job. The jobs that run beside a poison job
 * after that are not poison jobs, so one more stall cannot fail them. For the same reason, the workers of one client take
 * turns, and a poison job that has no stall left keeps the turn until it ends.
 */
import type { FeatureHost } from "../../../client/scope/scope.ts";
import type { Claim } from "./claimed-job.ts";
import { QUEUE_ISOLATION_POLL_MS } from "../limits.ts";

/**
 * How long a worker claims nothing else so that a poison job can run alone: once for its running jobs to end, and once more
 * for the poison job. The limit keeps long jobs from stopping the queue.
 */
const QUEUE_ISOLATION_MS = 30_000;

/** Which worker of each client has the turn. */
const turns = new WeakMap<FeatureHost, PoisonJobIsolation>();

/** One per worker tenure. */
export class PoisonJobIsolation {
  /** Whether the queue had a poison job to claim at the last ackAndClaim. */
  hasPoisonJobs = false;
  readonly #host: FeatureHost;
  readonly #worker: { readonly concurrency: number };
  #poisonJob: Claim | undefined;
  #waitUntil = 0;

  constructor(host: FeatureHost, worker: { readonly concurrency: number }) {
    this.#host = host;
    this.#worker = worker;
  }

  /** The delay after which plan() may decide otherwise. */
  get delayMs(): number {
    if (!this.#hasTurn) return this.hasPoisonJobs ? QUEUE_ISOLATION_POLL_MS : Number.POSITIVE_INFINITY;
    const delayMs = this.#waitUntil - this.#host.clock.now();
    return delayMs > 0 ? delayMs : Number.POSITIVE_INFINITY;
  }

  get #hasTurn(): boolean {
    return turns.get(this.#host) === this;
  }

  /** Returns what a worker with this many running jobs may claim now. */
  plan(running: number): "jobs" | "poison" | "nothing" {
    const host = this.#host;
    // A worker without a free slot would keep the turn for as long as its jobs run.
    if (this.hasPoisonJobs && !turns.has(host) && running < this.#worker.concurrency) {
      turns.set(host, this);
      this.#waitUntil = host.clock.now() + QUEUE_ISOLATION_MS;
    }
    if (!this.#hasTurn) return "jobs";
    const isWaiting = host.clock.now() < this.#waitUntil;
    if (this.#poisonJob === undefined) return running > 0 && isWaiting ? "nothing" : "poison";
    if (isWaiting) return "nothing";
    if (this.#poisonJob.stalls >= this.#poisonJob.maxStalls) return "jobs";
    this.release();
    return this.plan(running);
  }

  /** `claim` is undefined if another worker was first. */
  onClaimed(claim: Claim | undefined): void {
    this.#poisonJob = claim;
    this.#waitUntil = this.#host.clock.now() + QUEUE_ISOLATION_MS;
    if (claim === undefined) this.release();
  }

  onEnded(claim: Claim): void {
    if (claim === this.#poisonJob) this.release();
  }

  release(): void {
    this.#poisonJob = undefined;
    if (this.#hasTurn) turns.delete(this.#host);
  }
}

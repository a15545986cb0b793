/**
 * Runs a job alone if it may be what keeps killing its workers, so that its neighbors do not use up their stalls with it.
 *
 *   1. The worker stops claiming, and waits for its running jobs.
 *   2. It claims one suspect, and nothing else while that runs.
 *
 * Both waits are limited, because a job may run for hours or wait for another job. The jobs that run beside a suspect
 * after that are not suspects, so one more stall cannot fail them. For the same reason, the workers of one client take
 * turns, and a suspect that has no stall left keeps the turn until it ends.
 */
import type { FeatureHost } from "../../../client/scope/scope.ts";
import type { Claim } from "../commands/exchange-result.ts";

/**
 * How long a worker claims nothing else so that a suspect can run alone: once for its running jobs to end, and once more
 * for the suspect. The limit keeps long jobs from stopping the queue.
 */
const QUEUE_ISOLATION_MS = 30_000;
/** Interval at which a worker checks whether another worker of its client has finished with a suspect. */
const QUEUE_ISOLATION_POLL_MS = 1_000;

/** Which worker of each client has the turn. */
const turns = new WeakMap<FeatureHost, SuspectIsolation>();

/** One per worker tenure. */
export class SuspectIsolation {
  /** Whether the queue had a suspect to claim at the last exchange. */
  hasSuspects = false;
  readonly #host: FeatureHost;
  readonly #worker: { readonly concurrency: number };
  #suspect: Claim | undefined;
  #waitUntil = 0;

  constructor(host: FeatureHost, worker: { readonly concurrency: number }) {
    this.#host = host;
    this.#worker = worker;
  }

  /** The delay after which plan() may decide otherwise. */
  get delayMs(): number {
    if (!this.#hasTurn) return this.hasSuspects ? QUEUE_ISOLATION_POLL_MS : Number.POSITIVE_INFINITY;
    const delayMs = this.#waitUntil - this.#host.clock.now();
    return delayMs > 0 ? delayMs : Number.POSITIVE_INFINITY;
  }

  get #hasTurn(): boolean {
    return turns.get(this.#host) === this;
  }

  /** Returns what a worker with this many running jobs may claim now. */
  plan(running: number): "jobs" | "suspect" | "nothing" {
    const host = this.#host;
    // A worker without a free slot would keep the turn for as long as its jobs run.
    if (this.hasSuspects && !turns.has(host) && running < this.#worker.concurrency) {
      turns.set(host, this);
      this.#waitUntil = host.clock.now() + QUEUE_ISOLATION_MS;
    }
    if (!this.#hasTurn) return "jobs";
    const isWaiting = host.clock.now() < this.#waitUntil;
    if (this.#suspect === undefined) return running > 0 && isWaiting ? "nothing" : "suspect";
    if (isWaiting) return "nothing";
    if (this.#suspect.stalls >= this.#suspect.maxStalls) return "jobs";
    this.release();
    return this.plan(running);
  }

  /** `claim` is undefined if another worker was first. */
  onClaimed(claim: Claim | undefined): void {
    this.#suspect = claim;
    this.#waitUntil = this.#host.clock.now() + QUEUE_ISOLATION_MS;
    if (claim === undefined) this.release();
  }

  onEnded(claim: Claim): void {
    if (claim === this.#suspect) this.release();
  }

  release(): void {
    this.#suspect = undefined;
    if (this.#hasTurn) turns.delete(this.#host);
  }
}

/**
 * A worker of BullMQ's fills its free slots one call at a time, and starts no job before it has filled them all. That would take
 * one commit per slot. Its tokens are consecutive, so during such a burst the next claims are made together, ahead of its calls.
 * If it stops early, because it is paused or its concurrency was lowered, those jobs return to the front of the queue.
 */
import type { Timer } from "../../../host/time/clock.ts";
import type { NextJob } from "./job-json.ts";
import { processClock } from "./queue-client.ts";

/** A burst starts with this many claims of its own, and then grows by this factor per commit. */
const BURST_JOBS_MIN = 2;
const GROWTH_FACTOR = 4;
/** A burst has ended if the worker has not called for this long. It may advance a scheduler in between. */
const BURST_GAP_MS_MAX = 100;
const WORKER_TOKEN = /^([\da-f-]{36}:)(\d{1,15})$/;

export interface Claims {
  claim(token: string): Promise<NextJob>;
  release(jobId: string, token: string): Promise<unknown>;
  /** Returns the number of jobs that the worker has, including the prefetched ones. */
  count(): number;
}

export class JobPrefetcher {
  readonly #claims: Claims;
  /** By token, in order. */
  readonly #prefetched = new Map<string, Promise<NextJob>>();
  /** BullMQ does not report a change, so it follows what the worker is seen to take. */
  #concurrency: number;
  #burstJobs = 0;
  #expectedToken: string | undefined;
  #timer: Timer | undefined;

  constructor(claims: Claims, concurrency: number) {
    this.#claims = claims;
    this.#concurrency = concurrency;
  }

  async next(token: string): Promise<NextJob> {
    // A slot whose job has been delayed is refilled with its old token, at any time.
    if (this.#expectedToken !== undefined && token !== this.#expectedToken) return await this.#claims.claim(token);
    this.#timer?.cancel();
    const claim = this.#prefetched.get(token) ?? this.#claimAhead(token);
    this.#prefetched.delete(token);
    try {
      const next = await claim;
      if (next[0]) this.#expectAfter(token);
      else void this.release();
      return next;
    } catch (error) {
      void this.release();
      throw error;
    }
  }

  /** Ends the burst. Never rejects: a job that cannot be released moves once its lock has expired. */
  async release(): Promise<void> {
    const unused = [...this.#prefetched].toReversed();
    this.#prefetched.clear();
    this.#timer?.cancel();
    this.#burstJobs = 0;
    this.#expectedToken = undefined;
    await Promise.allSettled(
      unused.map(async ([token, claim]) => {
        const [job] = await claim;
        if (job) await this.#claims.release(job.id, token);
      }),
    );
  }

  #claimAhead(token: string): Promise<NextJob> {
    const held = this.#claims.count();
    this.#concurrency = Math.max(this.#concurrency, held + 1);
    const claim = this.#claims.claim(token);
    const count = this.#burstJobs < BURST_JOBS_MIN ? 0 : Math.min(GROWTH_FACTOR * this.#burstJobs, this.#concurrency - held - 1);
    for (let i = 0, later = tokenAfter(token); i < count && later !== undefined; i++, later = tokenAfter(later)) {
      const prefetched = this.#claims.claim(later);
      // Whoever takes it sees the error.
      prefetched.catch(() => {});
      this.#prefetched.set(later, prefetched);
    }
    return claim;
  }

  #expectAfter(token: string): void {
    this.#expectedToken = tokenAfter(token);
    this.#burstJobs = this.#expectedToken === undefined ? 0 : this.#burstJobs + 1;
    this.#timer?.cancel();
    this.#timer = processClock.setTimer(BURST_GAP_MS_MAX, () => {
      if (this.#prefetched.size > 0) this.#concurrency = this.#claims.count() - this.#prefetched.size;
      void this.release();
    });
    this.#timer.unref?.();
  }
}

/** Returns undefined unless the token has the form of those that a worker's own loop creates. */
export function tokenAfter(token: string): string | undefined {
  const [, workerId, number] = WORKER_TOKEN.exec(token) ?? [];
  return workerId && `${workerId}${Number(number) + 1}`;
}

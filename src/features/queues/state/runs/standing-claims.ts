/**
 * Lets a claim that has found no job stand for a moment, so that the entry which adds the next job also starts it. To every
 * observer, that is a claim which the network has delayed. A queue keeps only its newest one.
 */
import * as records from "../records/queue-records.ts";
import { ByteWriter, EMPTY_BYTES, equalBytes } from "../../../../core/bytes.ts";
import type { RecordRef } from "../../../../core/kv/table/table.ts";
import type { AckAndClaim, StandingClaimId } from "../../commands/run-commands.ts";
import { QUEUE_CLAIM_BYTES_MIN, STANDING_CLAIM_MS } from "../../limits.ts";
import type { JobTransitions } from "../jobs/job-transitions.ts";
import type { QueueStore, StoredQueue } from "../records/queue-store.ts";
import type { JobClaims } from "./job-claims.ts";

/** One entry serves the standing claims of this many queues. The workers of the others claim as usual. Replicated. */
const ENTRY_QUEUES_MAX = 16;
const ONE_JOB = { acks: [], maxJobs: 1, maxBytes: QUEUE_CLAIM_BYTES_MIN, line: "any" } as const;

export class StandingClaims {
  readonly #store: QueueStore;
  readonly #jobs: JobTransitions;
  readonly #claims: JobClaims;
  /** The queues with a standing claim that the current entry has changed, and the time of the last change. */
  readonly #changed = new Map<string, { readonly prefix: Uint8Array; readonly changedAt: number }>();
  /** Nobody reads it. The worker looks its job up. */
  readonly #result = new ByteWriter();

  constructor(store: QueueStore, jobs: JobTransitions, claims: JobClaims) {
    this.#store = store;
    this.#jobs = jobs;
    this.#claims = claims;
  }

  place(queue: StoredQueue, { lease, standingLock, lockMs, workerName = EMPTY_BYTES }: AckAndClaim): void {
    const store = this.#store;
    queue.standingClaim = {
      lease: lease!,
      lock: new Uint8Array(standingLock!),
      lockMs: lockMs!,
      workerName: new Uint8Array(workerName),
      placedAt: store.jobClockMs,
      expiresAt: store.windowMs + STANDING_CLAIM_MS,
    };
    store.saveQueue(queue);
  }

  /** Returns the job that a standing claim has started, or 0. Once its worker has claimed another, only its lock ends it. */
  findRun(queue: StoredQueue, { lease, lock }: StandingClaimId): RecordRef {
    const store = this.#store;
    const worker = store.findLiveWorker(queue.prefix, lease);
    const ref = worker === undefined ? 0 : store.records.last(queue.id + records.ACTIVE, worker.id);
    const job = ref === 0 ? undefined : store.job(ref);
    return job !== undefined && job.workerId === worker!.id && equalBytes(job.lock, lock) ? ref : 0;
  }

  /** Returns whether the claim had started a job, which then regains its position. */
  withdraw(queue: StoredQueue, id: StandingClaimId): boolean {
    const { standingClaim } = queue;
    if (standingClaim?.lease === id.lease && equalBytes(standingClaim.lock, id.lock)) this.#remove(queue);
    const ref = this.findRun(queue, id);
    if (ref === 0) return false;
    const job = this.#store.job(ref);
    job.attemptsStarted = Math.max(0, job.attemptsStarted - 1);
    this.#jobs.interrupt(queue, ref, job);
    return true;
  }

  onQueueChanged({ standingClaim, prefix, prefixText }: StoredQueue): void {
    if (standingClaim !== undefined && this.#changed.size < ENTRY_QUEUES_MAX)
      this.#changed.set(prefixText, { prefix, changedAt: this.#store.jobClockMs });
  }

  /** Follows an entry's last command, so that the jobs which were added together start in the order of their priorities. */
  serveAll(afterChange: (queue: StoredQueue) => void): void {
    if (this.#changed.size === 0) return;
    for (const { prefix, changedAt } of this.#changed.values()) {
      const queue = this.#store.findQueue(prefix);
      if (queue?.standingClaim !== undefined && this.#serve(queue, queue.standingClaim, changedAt)) afterChange(queue);
    }
    this.#changed.clear();
  }

  /** Returns whether the claim has ended. */
  #serve(queue: StoredQueue, claim: records.StandingClaimRecord, changedAt: number): boolean {
    const store = this.#store;
    const { lease, lock, lockMs, workerName, placedAt, expiresAt } = claim;
    const worker = store.findLiveWorker(queue.prefix, lease);
    // The job does not start before it was added, unless the clocks of its producer and its worker disagree.
    const nowMs = Math.min(Math.max(changedAt, placedAt), placedAt + STANDING_CLAIM_MS);
    // A delayed job that is due may have to run first, and promoting takes more than constant time.
    const isJobDue = store.records.firstRank(queue.id + records.DELAYED) <= nowMs;
    // A claim that is withdrawn would have counted toward a rate limit.
    const isLimited = queue.settings.rateMax !== Number.POSITIVE_INFINITY;
    if (worker?.isClosing === false && store.windowMs < expiresAt && !isJobDue && !isLimited) {
      const activity = { started: 0, waitedMs: 0, completed: 0, failed: 0 };
      const command = { ...ONE_JOB, lock, lockMs, workerName: workerName.length > 0 ? workerName : undefined };
      this.#result.length = 0;
      store.callerMs = nowMs;
      this.#claims.claim(queue, worker.id, command, this.#result, activity);
      store.callerMs = undefined;
      if (activity.started === 0) return false;
      store.listener?.onActivity(queue.prefixText, store.wallMs, activity);
    }
    this.#remove(queue);
    return true;
  }

  #remove(queue: StoredQueue): void {
    queue.standingClaim = undefined;
    this.#store.saveQueue(queue);
  }
}

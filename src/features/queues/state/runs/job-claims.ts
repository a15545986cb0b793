/** Hands waiting jobs to workers, in their order and within the limits of their queue and their groups. */
import * as records from "../records/queue-records.ts";
import { assert } from "../../../../core/assert.ts";
import { type ByteWriter, EMPTY_BYTES } from "../../../../core/bytes.ts";
import type { RecordRef } from "../../../../core/kv/table/table.ts";
import { CLAIM_FIXED_BYTES, type ClaimOutlook, writeClaim } from "../../commands/ack-and-claim-result.ts";
import type { RateSettings } from "../../commands/queue-settings.ts";
import type { AckAndClaim } from "../../commands/run-commands.ts";
import { QUEUE_MAINTENANCE_STEP_JOBS } from "../../limits.ts";
import { claimAllowance, logClaims, rateLimitOf, readRateWindow } from "./claim-rate-limit.ts";
import type { Group } from "../policies/job-groups.ts";
import { abridge, encodeJob, maxJobBytes } from "../records/job-record.ts";
import type { JobTransitions } from "../jobs/job-transitions.ts";
import type { QueueStore, RunCounts, StoredQueue } from "../records/queue-store.ts";

export class JobClaims {
  readonly #store: QueueStore;
  readonly #jobs: JobTransitions;

  constructor(store: QueueStore, jobs: JobTransitions) {
    this.#store = store;
    this.#jobs = jobs;
  }

  /** Returns a lower bound of the jobs that may be claimed now, in which a group counts as one. `list` is READY or POISON. */
  countClaimable(queue: StoredQueue, list: number): number {
    const waiting = this.#store.count(queue, list) + this.#store.count(queue, records.READY_GROUPS + list);
    return waiting === 0 ? 0 : Math.min(waiting, this.allowance(queue));
  }

  /** Returns how many claims a pause and the queue's concurrency allow now. It can be negative. */
  #countFreeSlots(queue: StoredQueue): number {
    const { paused, globalConcurrency } = queue.settings;
    return paused === 1 ? 0 : globalConcurrency - this.#store.count(queue, records.ACTIVE, records.CANCELING);
  }

  /** Returns how many claims the queue's own limits allow now. */
  allowance(queue: StoredQueue, rateLimit: RateSettings = queue.settings): number {
    const slots = this.#countFreeSlots(queue);
    return slots <= 0 ? 0 : Math.max(0, Math.min(slots, claimAllowance(this.#store, queue, rateLimit)));
  }

  /** Appends the claims to `result`, and counts them in `activity`. */
  claim(queue: StoredQueue, workerId: number, command: AckAndClaim, result: ByteWriter, activity: RunCounts): void {
    const store = this.#store;
    const { maxJobs, maxBytes, lock = EMPTY_BYTES, lockMs, workerName } = command;
    const owner = { workerId, lock, lockedUntil: lockMs === undefined ? 0 : store.windowMs + Math.max(1, lockMs) };
    const rateLimit = rateLimitOf(queue, command.rateLimit);
    const end = result.length + maxBytes;
    let runs = 0;
    this.#claimEach(queue, this.#listOf(queue, command), Math.min(maxJobs, this.allowance(queue, rateLimit)), (ref, group) => {
      const id = store.nameOf(queue, ref);
      const job = store.job(ref);
      if (workerName !== undefined) job.workerName = workerName;
      const spareBytes = end - result.length - CLAIM_FIXED_BYTES - id.length;
      const bytes = maxJobBytes(job) + lock.length;
      const isAbridged = bytes > spareBytes;
      // A large job is looked up later, unless the next ackAndClaim could return it.
      if (isAbridged && activity.started > 0 && (bytes < maxBytes / 2 || maxJobBytes(abridge(job)) > spareBytes)) return false;
      const stored = this.#jobs.claim(queue, ref, job, owner, group);
      const record = isAbridged ? encodeJob(abridge(job)) : (stored ?? encodeJob(job));
      writeClaim(result, { id, token: job.token, isAbridged, record });
      // A parent whose child has failed is claimed only to be failed.
      if (job.failedChild.length === 0) runs++;
      activity.started++;
      activity.waitedMs += Math.max(0, job.startedAt - job.readyAt);
      return true;
    });
    assert(activity.started <= maxJobs && result.length <= end, "a worker gets no more jobs and bytes than it has asked for");
    logClaims(store, queue, rateLimit, runs);
  }

  outlook(queue: StoredQueue, ownLimit: RateSettings | undefined): ClaimOutlook {
    const { claims, ttlMs } = readRateWindow(this.#store, queue);
    return {
      hasMore: this.countClaimable(queue, records.READY) > 0,
      hasPoisonJobs: this.countClaimable(queue, records.POISON) > 0,
      isRateLimited: claims >= rateLimitOf(queue, ownLimit).rateMax,
      windowTtlMs: ttlMs,
    };
  }

  #listOf(queue: StoredQueue, { line }: AckAndClaim): number {
    const takesPoisonJobs = line === "any" ? this.countClaimable(queue, records.POISON) > 0 : line === "poison";
    return takesPoisonJobs ? records.POISON : records.READY;
  }

  /** Offers up to `count` jobs in their order, until `tryClaim` returns false. `list` is READY or POISON. */
  #claimEach(
    queue: StoredQueue,
    list: number,
    count: number,
    tryClaim: (ref: RecordRef, group: Group | undefined) => boolean,
  ): void {
    const store = this.#store;
    const jobs = this.#jobs;
    const { turn } = queue;
    let ungroupedRuns = count === 0 ? 0 : jobs.groups.countUngroupedRuns(queue, list);
    let claimed = 0;
    for (let steps = 0; claimed < count && steps < count + QUEUE_MAINTENANCE_STEP_JOBS; steps++) {
      const first = store.records.seek(queue.id + list);
      const firstGroup = store.records.seek(queue.id + records.READY_GROUPS + list);
      const group = firstGroup === 0 ? undefined : this.#groupIfNext(queue, firstGroup, first, ungroupedRuns);
      const ref = group === undefined ? first : jobs.groups.firstJobOf(queue, group);
      // The default limits have changed, and maintenance has not reached this group yet.
      if (group !== undefined && (ref === 0 || !jobs.groups.mayStart(queue, group))) {
        jobs.groups.save(queue, group, "fields");
        continue;
      }
      if (ref === 0 || !tryClaim(ref, group)) break;
      if (group === undefined && firstGroup !== 0) queue.turn = store.records.sequence;
      if (group === undefined) ungroupedRuns++;
      claimed++;
    }
    if (claimed === 0) return;
    const { paused, globalConcurrency } = queue.settings;
    const running = store.count(queue, records.ACTIVE, records.CANCELING);
    assert(paused === 0, "no job of a paused queue is claimed");
    assert(running <= globalConcurrency, "a claim never exceeds the queue's concurrency");
    if (queue.turn !== turn) store.saveQueue(queue);
  }

  /** Returns the group if it precedes the first job without a group. Such jobs take turns like one more group. */
  #groupIfNext(queue: StoredQueue, groupRef: RecordRef, jobRef: RecordRef, ungroupedRuns: number): Group | undefined {
    const group = this.#jobs.groups.at(queue, groupRef);
    const priority = jobRef === 0 ? Number.POSITIVE_INFINITY : this.#store.records.header(jobRef).rank;
    const rank = this.#jobs.groups.rankOf(priority, ungroupedRuns);
    return (group.rank === rank ? group.tiebreak < queue.turn : group.rank < rank) ? group : undefined;
  }
}

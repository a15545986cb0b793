/** The queues' share of the storage quota (unversioned/space-budget.ts). */
import * as records from "./queue-records.ts";
import type { MvccStore } from "../../../core/kv/state/mvcc-store.ts";
import type { SpaceBudget } from "../../../core/kv/unversioned/space-budget.ts";

/** At 1 GiB, completed jobs have space for the default of 1,000 with results of the largest size. Replicated. */
export const JOB_SHARES: Readonly<Record<"unfinishedJobs" | "completedJobs" | "failedJobs", number>> = {
  unfinishedJobs: 5 / 8,
  completedJobs: 1 / 16,
  failedJobs: 1 / 8,
};
/** Workers are guaranteed space only until they take this share together, because anyone can create many queues. Replicated. */
const GUARANTEED_WORKERS_SHARE = 1 / 64;
const UNFINISHED = [
  records.TYPE_UNFINISHED_JOB,
  records.TYPE_QUEUE,
  records.TYPE_WORKER,
  records.TYPE_QUEUE_METADATA,
  records.TYPE_CHILD,
];
const COMPLETED = [records.TYPE_COMPLETED_JOB];
const FAILED = [records.TYPE_FAILED_JOB];
const WORKERS = [records.TYPE_WORKER];

/**
 * Returns the size that one queue's unfinished jobs may have after they grow by `growthBytes`: twice the space that
 * would remain free. A runaway queue thus stops at two thirds of the space, and leaves the rest to the others. This
 * is the dynamic threshold of shared-memory switches (Choudhury and Hahne, 1998).
 */
export function maxQueueBytes(budget: SpaceBudget, growthBytes: number): number {
  return Math.max(0, 2 * (budget.freeBytes(JOB_SHARES.unfinishedJobs, UNFINISHED) - growthBytes));
}

/** Returns whether other data, rather than other queues, limits the space of a queue. */
export function isCrowded(budget: SpaceBudget): boolean {
  return budget.headroomBytes < budget.unusedBytes(JOB_SHARES.unfinishedJobs, UNFINISHED);
}

/** Returns whether there is space for a worker that its queue needs, which even a full store has. */
export function admitsWorker(budget: SpaceBudget, bytes: number): boolean {
  return budget.unusedBytes(GUARANTEED_WORKERS_SHARE, WORKERS) > 0 || bytes <= budget.headroomBytes;
}

/** Returns whether a result can be retained. An entry can complete more jobs than it evicts, so eviction alone is no limit. */
export function admitsResult(budget: SpaceBudget, bytes: number): boolean {
  const share = JOB_SHARES.completedJobs;
  return bytes <= Math.min(budget.share(share) + budget.unusedBytes(share, COMPLETED), budget.headroomBytes);
}

/** Completed jobs are expendable, so they also give way to other data: they keep no more space than remains free. */
export function hasExcessCompletedJobs({ budget, unversioned }: MvccStore): boolean {
  const maxBytes = Math.min(budget.share(JOB_SHARES.completedJobs), budget.headroomBytes);
  return unversioned.bytesOfType(records.TYPE_COMPLETED_JOB) > maxBytes;
}

export function hasExcessFailedJobs({ budget }: MvccStore): boolean {
  return budget.unusedBytes(JOB_SHARES.failedJobs, FAILED) < 0;
}

/** For a write without which a full queue could not drain, the queue counts as smaller by this factor. Replicated. */
export const RESERVE_FACTOR = 2;

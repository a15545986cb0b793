/** The queues' use of the storage quota (unversioned/space-budget.ts). */
import * as records from "../records/queue-records.ts";
import type { MvccStore } from "../../../../core/kv/state/mvcc-store.ts";
import type { SpaceBudget, SpaceKind } from "../../../../core/kv/unversioned/space-budget.ts";
import type { CommandRejection } from "../../../../core/kv/rejections.ts";
import type { StorageUsage } from "../../../../core/kv/state/usage-counters.ts";
import { recordKey } from "../../../../core/kv/unversioned/record-format.ts";
import type { QueueStore, StoredQueue } from "../records/queue-store.ts";

export const UNFINISHED_JOBS: SpaceKind = {
  name: "unfinished jobs",
  types: [records.TYPE_UNFINISHED_JOB, records.TYPE_QUEUE, records.TYPE_WORKER, records.TYPE_QUEUE_METADATA, records.TYPE_CHILD],
  minShare: 1 / 32,
};
export const COMPLETED_JOBS: SpaceKind = {
  name: "completed jobs",
  types: [records.TYPE_COMPLETED_JOB],
  minShare: 1 / 64,
  isEvictable: true,
};
export const FAILED_JOBS: SpaceKind = {
  name: "failed jobs",
  types: [records.TYPE_FAILED_JOB],
  minShare: 1 / 64,
  isEvictable: true,
  isEvictedLast: true,
  survivesTakeover: true,
};
/** If all queues together may take less than this share of the quota, a rejection blames the other data. Replicated. */
const UNCROWDED_SHARE = 5 / 8;
/** Workers are guaranteed space only until they take this share together, because anyone can create many queues. Replicated. */
const GUARANTEED_WORKERS_SHARE = 1 / 64;

/**
 * Returns the size that one queue's unfinished jobs may have after they grow by `growthBytes`: twice the space that
 * would remain free. A runaway queue thus stops at two thirds of the space, and leaves the rest to the others. This
 * is the dynamic threshold of shared-memory switches (Choudhury and Hahne, 1998).
 */
export function maxQueueBytes(budget: SpaceBudget, growthBytes: number): number {
  return Math.max(0, 2 * (budget.freeBytes(UNFINISHED_JOBS) - growthBytes));
}

/** Returns how much more a queue of this size may take. Each further byte also lowers its limit by two. */
export function spareQueueBytes(budget: SpaceBudget, usedBytes: number): number {
  return (maxQueueBytes(budget, 0) - usedBytes) / 3;
}

/** Returns whether other data, rather than other queues, limits the space of a queue. */
function isCrowded(budget: SpaceBudget): boolean {
  const maxBytes = budget.usedBytes(UNFINISHED_JOBS) + budget.freeBytes(UNFINISHED_JOBS);
  return maxBytes < budget.share(UNCROWDED_SHARE);
}

/** Returns whether there is space for a worker that its queue needs, which even a full store has. */
export function admitsWorker({ budget, unversioned }: MvccStore, bytes: number): boolean {
  const workerBytes = unversioned.bytesOfType(records.TYPE_WORKER);
  return workerBytes < budget.share(GUARANTEED_WORKERS_SHARE) || bytes <= budget.spareBytes(UNFINISHED_JOBS);
}

/** Returns whether a result can be retained. An entry can complete more jobs than it evicts, so eviction alone is no limit. */
export function admitsResult(budget: SpaceBudget, bytes: number): boolean {
  return bytes <= Math.min(2 * budget.maxBytes(COMPLETED_JOBS) - budget.usedBytes(COMPLETED_JOBS), budget.unusedQuotaBytes);
}

export function hasExcessCompletedJobs({ budget }: MvccStore): boolean {
  return budget.hasExcess(COMPLETED_JOBS);
}

export function hasExcessFailedJobs({ budget }: MvccStore): boolean {
  return budget.hasExcess(FAILED_JOBS);
}

/** For a write without which a full queue could not drain, the queue counts as smaller by this factor. Replicated. */
export const RESERVE_FACTOR = 2;

/** Returns why a queue of `usedBytes` cannot take this many more bytes of the quota. */
export function checkQueueSpace(budget: SpaceBudget, usedBytes: number, growthBytes: number): CommandRejection | undefined {
  const max = maxQueueBytes(budget, growthBytes);
  if (usedBytes + growthBytes <= max) return undefined;
  return { code: isCrowded(budget) ? "storeCrowded" : "queueShare", max };
}

export function isWithinUsageLimits({ data, context }: QueueStore, { prefix }: StoredQueue, growth: StorageUsage): boolean {
  if (!data.usageCounters.isActive) return true;
  return data.checkUsageGrowth(recordKey(prefix, records.TAG_QUEUE), growth, context.user) === undefined;
}

/** Returns whether the quota and the limits of users and prefixes allow this growth. */
export function admitsGrowth(store: QueueStore, queue: StoredQueue, growth: StorageUsage, reserveFactor = 1): boolean {
  if (growth.bytes <= 0) return true;
  const usedBytes = store.usedBytes(queue) / reserveFactor;
  return !checkQueueSpace(store.data.budget, usedBytes, growth.bytes) && isWithinUsageLimits(store, queue, growth);
}

/** Like admitsGrowth(), for progress and log rows. A job fails if they are rejected, so a full queue still has space for them. */
export function admitsOutput(store: QueueStore, queue: StoredQueue, growth: StorageUsage): boolean {
  return admitsGrowth(store, queue, growth, store.context.featureLevel >= 2 ? RESERVE_FACTOR : 1);
}

export interface QueueSpace {
  /** The size of this queue's unfinished jobs, and by how much those of all queues may grow. */
  readonly usedBytes: number;
  readonly freeBytes: number;
  /** By how much the failed jobs of all queues may grow before any is evicted. */
  readonly spareFailedBytes: number;
}

export function readSpace(store: QueueStore, queue: StoredQueue | undefined): QueueSpace {
  const { budget } = store.data;
  return {
    usedBytes: queue === undefined ? 0 : store.usedBytes(queue),
    freeBytes: budget.freeBytes(UNFINISHED_JOBS),
    spareFailedBytes: budget.maxBytes(FAILED_JOBS) - budget.usedBytes(FAILED_JOBS),
  };
}

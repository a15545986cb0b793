/**
 * Divides the storage quota, so that no queue or rate limiter can take the space of keys, locks or its neighbors
 * (decision 139). Every member computes the same budgets, from the leader's quota.
 */
import { QUOTA_SHARES } from "../../limits.ts";
import * as format from "./record-format.ts";
import type { UnversionedStore } from "./unversioned-store.ts";

/**
 * That guarantee ends once all workers together take this fraction of the quota, because anyone can create many queues.
 * Replicated.
 */
const QUEUE_WORKERS_GUARANTEED_SHARE = 1 / 64;
/**
 * The part of the space available to a store up to which it accepts new sessions, and up to which existing ones may grow.
 * Replicated.
 */
const WEB_SESSION_STORE_SHARES: Readonly<Record<"new" | "existing", number>> = { new: 2 / 3, existing: 7 / 8 };

/** What the budgets need to know about the keys. */
export interface LiveKeys {
  readonly liveBytes: number;
}

export class SpaceBudget {
  readonly #store: UnversionedStore;
  readonly #keys: LiveKeys;

  constructor(store: UnversionedStore, keys: LiveKeys) {
    this.#store = store;
    this.#keys = keys;
  }

  /** The bytes that the store may still grow by before only keys may grow it. Negative if it is crowded. */
  get headroomBytes(): number {
    return this.#share(QUOTA_SHARES.total) - this.#keys.liveBytes - this.#store.bytes;
  }

  /** The unused part of the space that all queues share for their unfinished jobs and their own records. */
  get freeQueueBytes(): number {
    const store = this.#store;
    const ownRecords =
      store.bytesOfType(format.TYPE_QUEUE) +
      store.bytesOfType(format.TYPE_WORKER) +
      store.bytesOfType(format.TYPE_QUEUE_METADATA);
    return this.#share(QUOTA_SHARES.unfinishedJobs) - store.bytesOfType(format.TYPE_UNFINISHED_JOB) - ownRecords;
  }

  /**
   * Returns the size that one queue's unfinished jobs may have after they grow by `growthBytes`: twice the space that
   * would remain free. A runaway queue thus stops at two thirds of the space, and leaves the rest to the others. This
   * is the dynamic threshold of shared-memory switches (Choudhury and Hahne, 1998).
   */
  maxQueueBytes(growthBytes: number): number {
    return Math.max(0, 2 * (Math.min(this.freeQueueBytes, this.headroomBytes) - growthBytes));
  }

  /**
   * Returns the size that one limiter's counters may have after they grow by `growthBytes`: the space that would remain free
   * for all limiters. A flooded limiter thus takes half of what the others have left.
   */
  maxLimiterBytes(growthBytes: number): number {
    const store = this.#store;
    const usedBytes = store.bytesOfType(format.TYPE_COUNTER) + store.bytesOfType(format.TYPE_LIMITER);
    return Math.min(this.#share(QUOTA_SHARES.counters) - usedBytes, this.headroomBytes) - growthBytes;
  }

  /** Returns the size that a session store of `bytes` may grow to. New sessions stop first, so that a flood spares existing ones. */
  maxWebSessionBytes(bytes: number, isNew: boolean): number {
    const store = this.#store;
    const usedBytes = store.bytesOfType(format.TYPE_WEB_SESSION) + store.bytesOfType(format.TYPE_WEB_SESSION_STORE);
    const availableBytes = bytes + Math.min(this.#share(QUOTA_SHARES.webSessions) - usedBytes, this.headroomBytes);
    return Math.max(0, Math.floor(availableBytes * WEB_SESSION_STORE_SHARES[isNew ? "new" : "existing"]));
  }

  /** Returns whether there is space for a worker that its queue needs, which even a full store has. */
  admitsWorker(bytes: number): boolean {
    const reservedBytes = this.#share(QUEUE_WORKERS_GUARANTEED_SHARE) - this.#store.bytesOfType(format.TYPE_WORKER);
    return reservedBytes > 0 || bytes <= this.headroomBytes;
  }

  /** Returns whether a result can be retained. An entry can complete more jobs than it evicts, so eviction alone is no limit. */
  admitsResult(bytes: number): boolean {
    const freeBytes = 2 * this.#share(QUOTA_SHARES.completedJobs) - this.#store.bytesOfType(format.TYPE_COMPLETED_JOB);
    return bytes <= Math.min(freeBytes, this.headroomBytes);
  }

  /** Completed jobs are expendable, so they also give way to other data: they keep no more space than remains free. */
  get hasExcessCompletedJobs(): boolean {
    const maxBytes = Math.min(this.#share(QUOTA_SHARES.completedJobs), this.headroomBytes);
    return this.#store.bytesOfType(format.TYPE_COMPLETED_JOB) > maxBytes;
  }

  get hasExcessFailedJobs(): boolean {
    return this.#store.bytesOfType(format.TYPE_FAILED_JOB) > this.#share(QUOTA_SHARES.failedJobs);
  }

  #share(fraction: number): number {
    return Math.floor(this.#store.quotaBytes * fraction);
  }
}

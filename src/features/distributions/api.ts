/** Public types for spreading items over replicas. See docs/leadership.md#distribute-items-over-processes. */
import type { BackgroundOptions, BackgroundWork } from "../../client/background-work.ts";
import type { CallOptions } from "../../client/kv.ts";
import type { HoldOptions, LockContext } from "../locks/api.ts";

/**
 * `leaseTtlMs` and `maxAppLagMs` apply to one lease, under which this replica owns all of its items.
 *
 * Two replicas that restart together may swap items. A function that ignores its signal keeps its item, unless its
 * replica is cut off. It then has a tenth of `leaseTtlMs` to stop.
 */
export interface DistributeOptions extends Omit<HoldOptions, "maxHoldMs">, BackgroundOptions {
  /**
   * How long the number of replicas must stay changed before items are rebalanced. Until then, the
   * items of a departed replica wait for its replacement, and an additional replica stands by. 0
   * rebalances immediately. Defaults to `leaseTtlMs`, which covers a restart after a crash.
   */
  readonly rebalanceDelayMs?: number | undefined;
  /**
   * Delay before a function that has settled runs again on the same replica; defaults to 1,000. It
   * doubles with each consecutive failure, up to one minute.
   */
  readonly restartDelayMs?: number | undefined;
}

/**
 * Works on one item until `signal` aborts. `token` is higher than that of the item's earlier owners.
 * When the item is moved or removed, `txn` keeps working until the function settles, so the function can save
 * a checkpoint.
 */
export type ItemHandler = (item: string, context: LockContext) => unknown;

export interface ItemOwner {
  /** The `owner` option of the replica, which can be its address. */
  readonly owner: string;
  /** The fencing token. */
  readonly token: number;
}

export interface DistributionStatus {
  /** Oldest first. A standby replica is waiting for a vacancy or for the end of `rebalanceDelayMs`. */
  readonly replicas: readonly { readonly owner: string; readonly isStandby: boolean; readonly items: readonly string[] }[];
  /** The number of departed replicas whose items are waiting for a replacement. */
  readonly vacancies: number;
  /** The items that no listed replica owns. */
  readonly unowned: readonly string[];
}

/** A durable, cluster-wide set of items. An item is a string of 1 to 256 characters. */
export interface Distribution {
  readonly name: string;
  /** The prefix of all of the distribution's keys. Read and write permission on it is all that a user needs. */
  readonly prefix: string;
  /**
   * Adds items for all replicas. Idempotent, but not atomic for many items. Rejects with OVERLOADED
   * beyond 10,000 items.
   */
  add(items: string | readonly string[], options?: CallOptions): Promise<void>;
  /** Removes items. Each owner stops working on its item, but this call does not wait for that. Idempotent. */
  remove(items: string | readonly string[], options?: CallOptions): Promise<void>;
  /** Resolves with undefined while the item has no owner. A dead replica remains the owner for up to `leaseTtlMs`. */
  getOwner(item: string, options?: CallOptions): Promise<ItemOwner | undefined>;
  getStatus(options?: CallOptions): Promise<DistributionStatus>;
}

/** One replica's handle on a distribution in which it takes part. An item is released only once its function has settled. */
export interface Distributor extends Distribution, BackgroundWork {
  /** The items that this replica owns, including those that it is stopping. */
  readonly owned: readonly string[];
}

/**
 * Applies an entry's lease changes in slices. A change either removes one expired or revoked lease
 * with all its keys, renews a list of leases, or extends them all after an outage. Only one change is in progress at a time.
 *
 * A lease's keys are deleted in byte order, all at one revision. The state machine decides when
 * that happens and assigns the revisions.
 */
import { assert } from "../../assert.ts";
import type { UserQuota } from "../auth/user-quota.ts";
import { LEASES_MAX } from "../../limits.ts";
import type { CommandRejection } from "../rejections.ts";
import { LeaseKeys } from "../state/lease-keys.ts";
import type { ResultWriter } from "../results/result.ts";
import type { MvccStore } from "../state/mvcc-store.ts";
import type { DeletionCause } from "../table/table.ts";
import { LEASE_ID_BYTES, leaseIdAt } from "../table/lease-id.ts";

/**
 * Returns why a command cannot create this lease, which is its `count`th, or undefined. Even the
 * generated ID of a put's lease can collide, because a client may have chosen that ID earlier.
 */
export function checkNewLease(
  { leases }: MvccStore,
  id: string,
  quota: UserQuota | undefined,
  count: number,
): CommandRejection | undefined {
  if (leases.has(id)) return { code: "leaseExists", lease: id };
  if (leases.count + count > LEASES_MAX) return { code: "maxLeases" };
  const isOverQuota = quota !== undefined && leases.countOf(quota.owner) + count > quota.max;
  return isOverQuota ? { code: "maxUserLeases", max: quota.max } : undefined;
}

export class LeaseChanges {
  readonly #data: MvccStore;
  #keys: LeaseKeys | undefined = undefined;
  #renewalIds: Uint8Array | undefined = undefined;
  #deniedLeases: ReadonlySet<string> | undefined = undefined;
  #renewalIndex = 0;
  #outageMs = 0;
  /** The number of slots of the lease table that the current extension has yet to visit. */
  #slotsToExtend = 0;
  /** Why the current or last lease was removed, and how many of its keys have been deleted so far. */
  cause: DeletionCause = "expiry";
  deleted = 0;

  constructor(data: MvccStore) {
    this.#data = data;
  }

  get isRemoving(): boolean {
    return this.#keys !== undefined;
  }

  get isRenewing(): boolean {
    return this.#renewalIds !== undefined;
  }

  get isExtending(): boolean {
    return this.#slotsToExtend > 0;
  }

  /** Starts to extend the leases after an outage. Does nothing if its length is 0. */
  beginExtension(outageMs: number): void {
    this.#outageMs = outageMs;
    this.#slotsToExtend = outageMs > 0 ? this.#data.leases.slotCount : 0;
  }

  /** Extends up to `budget` leases and returns the remaining budget. */
  stepExtension(budget: number): number {
    let remaining = budget;
    for (; remaining > 0 && this.#slotsToExtend > 0; remaining--)
      this.#data.leases.extendAt(--this.#slotsToExtend, this.#outageMs);
    return remaining;
  }

  /**
   * Removes a lease, which must exist. The lease disappears immediately, and stepRemoval() then deletes
   * its keys.
   */
  beginRemoval(id: string, cause: "expiry" | "revocation"): void {
    const data = this.#data;
    this.#keys = new LeaseKeys(data.table, data.leases.remove(id));
    this.cause = cause;
    this.deleted = 0;
  }

  /**
   * Processes up to `budget` records and returns the remaining budget. All keys have been deleted
   * once isRemoving is false.
   */
  stepRemoval(budget: number, revision: number): number {
    const keys = this.#keys;
    assert(keys !== undefined, "a lease removal must be in progress");
    let remaining = keys.prepare(budget);
    while (remaining > 0) {
      remaining--;
      const ref = keys.next();
      if (ref === 0) {
        this.#keys = undefined;
        return remaining;
      }
      this.#data.delete(ref, revision, this.cause);
      this.deleted++;
    }
    return 0;
  }

  /**
   * Starts a renewal. `ids` must not change until isRenewing is false again. Leases in `denied` are
   * reported as if they did not exist.
   */
  beginRenewal(ids: Uint8Array, denied: ReadonlySet<string>): void {
    this.#deniedLeases = denied;
    this.#renewalIds = ids;
    this.#renewalIndex = 0;
  }

  /**
   * Renews up to `budget` leases and returns the remaining budget. `results` is undefined if no
   * caller is waiting for the result.
   */
  stepRenewal(budget: number, clockMs: number, results: ResultWriter | undefined): number {
    const ids = this.#renewalIds;
    assert(ids !== undefined, "a lease renewal must be in progress");
    const count = ids.length / LEASE_ID_BYTES;
    let remaining = budget;
    while (remaining > 0 && this.#renewalIndex < count) {
      const id = leaseIdAt(ids, this.#renewalIndex++);
      const ttlMs = id === undefined || this.#deniedLeases!.has(id) ? 0 : this.#data.leases.renew(id, clockMs);
      results?.addRenewed(ttlMs);
      remaining--;
    }
    if (this.#renewalIndex === count) this.#renewalIds = undefined;
    return remaining;
  }
}

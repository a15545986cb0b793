/**
 * Applies an entry's changes to leases, in slices. Either one lease ends with all its keys,
 * because it is due or was revoked, or many leases are renewed. Only one of the two is under way
 * at a time.
 *
 * The keys of a lease are deleted in the order of their bytes and at one revision. The machine
 * decides when, and keeps count of the revisions.
 */
import { assert } from "../../assert.ts";
import { LEASE_ID_BYTES, leaseIdAt } from "../commands/lease-commands.ts";
import { LeaseKeys } from "../state/lease-keys.ts";
import type { ResultWriter } from "../results/result.ts";
import type { RevisionedData } from "../state/state.ts";
import type { DeletionCause } from "../table/table.ts";

/** Ends and renews the leases of one machine. */
export class LeaseChanges {
  readonly #data: RevisionedData;
  #keys: LeaseKeys | undefined = undefined;
  #ids: Uint8Array | undefined = undefined;
  #denied: ReadonlySet<string> | undefined = undefined;
  #renewed = 0;
  /** Why the lease ends, or the last one ended, and how many of its keys were deleted so far. */
  cause: DeletionCause = "expiry";
  deleted = 0;

  constructor(data: RevisionedData) {
    this.#data = data;
  }

  get isEnding(): boolean {
    return this.#keys !== undefined;
  }

  get isRenewing(): boolean {
    return this.#ids !== undefined;
  }

  /**
   * Ends a lease, which must exist. The lease itself is removed at once. endSome() then deletes
   * its keys.
   */
  beginEnding(id: string, cause: "expiry" | "revocation"): void {
    const data = this.#data;
    this.#keys = new LeaseKeys(data.table, data.leases.end(id));
    this.cause = cause;
    this.deleted = 0;
  }

  /**
   * Works on up to `budget` records and returns what is left of the budget. Once isEnding is false
   * again, all keys are deleted.
   */
  endSome(budget: number, revision: number): number {
    const keys = this.#keys;
    assert(keys !== undefined, "a lease is ending");
    let left = keys.prepare(budget);
    while (left > 0) {
      left--;
      const ref = keys.next();
      if (ref === 0) {
        this.#keys = undefined;
        return left;
      }
      this.#data.delete(ref, revision, this.cause);
      this.deleted++;
    }
    return 0;
  }

  /**
   * Begins a renewal. `ids` must not change until isRenewing is false again. The `denied` ones are
   * answered as if they did not exist.
   */
  beginRenewal(ids: Uint8Array, denied: ReadonlySet<string>): void {
    this.#denied = denied;
    this.#ids = ids;
    this.#renewed = 0;
  }

  /**
   * Renews some of the leases and returns what is left of the budget. `results` is undefined if
   * nobody waits for the answer.
   */
  renewSome(budget: number, clockMs: number, results: ResultWriter | undefined): number {
    const ids = this.#ids;
    assert(ids !== undefined, "a renewal is under way");
    const count = ids.length / LEASE_ID_BYTES;
    let left = budget;
    while (left > 0 && this.#renewed < count) {
      const id = leaseIdAt(ids, this.#renewed++);
      const ttlMs = id === undefined || this.#denied!.has(id) ? 0 : this.#data.leases.renew(id, clockMs);
      results?.addRenewed(ttlMs);
      left--;
    }
    if (this.#renewed === count) this.#ids = undefined;
    return left;
  }
}

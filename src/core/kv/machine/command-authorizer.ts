/**
 * Authorizes commands at apply time. If only the server checked, a write could wait in a queue
 * while its permission was revoked and still be applied.
 *
 * Using a lease requires write permission on all of its keys, and on the records that depend on it.
 * A lease can have a million keys, so they are checked in slices.
 */
import type { Caller } from "../auth/caller.ts";
import { requiresAuthorization, authorize, REQUIRES_ADMIN, type Denial, type RequiredPermission } from "../auth/authorizer.ts";
import type { CommandReader } from "../commands/command.ts";
import type { MvccStore } from "../state/mvcc-store.ts";
import type { RecordRef } from "../table/table.ts";
import { OP_LEASE_RENEW } from "../commands/command-header.ts";
import type { FeatureDispatcher } from "./feature-dispatcher.ts";

type LeasePermission = RequiredPermission & { readonly kind: "lease" };

const NO_LEASES: readonly LeasePermission[] = [];
const NONE_DENIED: ReadonlySet<string> = new Set();

/** One per state machine. Call begin(), then step() while `isInProgress` is true. */
export class CommandAuthorizer {
  /** Why the last command was denied, or undefined. */
  denial: Denial | undefined = undefined;
  /**
   * The leases that the last renewal is not permitted to renew. The command is rejected only if all
   * of them are denied, because a client renews all its leases with one command and must not lose
   * them all over one.
   */
  deniedLeases: ReadonlySet<string> = NONE_DENIED;
  readonly #data: MvccStore;
  readonly #features: FeatureDispatcher;
  #caller: Caller | undefined = undefined;
  #leases = NO_LEASES;
  #leaseIndex = 0;
  #keys: Iterator<RecordRef> | undefined = undefined;
  #denied: Set<string> | undefined = undefined;

  constructor(data: MvccStore, features: FeatureDispatcher) {
    this.#data = data;
    this.#features = features;
  }

  get isInProgress(): boolean {
    return this.#leaseIndex < this.#leases.length;
  }

  /** Checks everything except the keys of leases. `caller` is undefined for the application. */
  begin(command: CommandReader, caller: Caller | undefined): void {
    const { authStore } = this.#data;
    this.denial = undefined;
    this.deniedLeases = NONE_DENIED;
    if (caller === undefined || !requiresAuthorization(authStore, caller)) return;
    const required = command.declaration.permissions(command);
    this.denial = authorize(authStore, caller, required);
    if (this.denial !== undefined || !required.some(isLeasePermission)) return;
    if (authorize(authStore, caller, REQUIRES_ADMIN) === undefined) return;
    this.#caller = caller;
    // Deduplicate, so that each lease is checked once.
    this.#leases = [...new Map(required.filter(isLeasePermission).map((permission) => [permission.id, permission])).values()];
    this.#leaseIndex = 0;
    this.#denied = command.op === OP_LEASE_RENEW ? new Set() : undefined;
    this.deniedLeases = this.#denied ?? NONE_DENIED;
  }

  /** Checks up to `budget` keys and returns the remaining budget. */
  step(budget: number): number {
    let remaining = budget;
    for (; remaining > 0 && this.isInProgress; remaining--) {
      const permission = this.#leases[this.#leaseIndex]!;
      const isPermitted = this.#checkNextKey(permission.id);
      if (isPermitted === undefined) continue;
      if (!isPermitted) this.#deny(permission);
      this.#keys = undefined;
      this.#leaseIndex++;
    }
    return remaining;
  }

  /** Returns whether the caller may use the lease, or undefined if more of its keys must be checked. */
  #checkNextKey(lease: string): boolean | undefined {
    const { authStore, leases, leaseWriters, table } = this.#data;
    const caller = this.#caller!;
    if (this.#keys === undefined) {
      if (lease === "") return true;
      if (this.#areRecordsDenied(lease)) return false;
      if (leaseWriters.has(lease, caller)) return true;
      if (this.#isStillDenied(lease)) return false;
      this.#keys = leases.refs(lease).refs[Symbol.iterator]();
    }
    const next = this.#keys.next();
    if (next.done === true) leaseWriters.add(lease, caller, leases.refs(lease).count);
    else if (authorize(authStore, caller, [{ kind: "write", where: table.key(next.value) }]) === undefined) return undefined;
    else leaseWriters.recordDenial(lease, table.key(next.value), leases.refs(lease).count);
    return next.done === true;
  }

  #areRecordsDenied(lease: string): boolean {
    const required = this.#features.prefixesOfLease(lease).map((where) => ({ kind: "write", where }) as const);
    return required.length > 0 && authorize(this.#data.authStore, this.#caller!, required) !== undefined;
  }

  /**
   * Returns whether the key that last caused a denial is still attached to the lease and not
   * writable by the caller.
   */
  #isStillDenied(lease: string): boolean {
    const data = this.#data;
    const where = data.leaseWriters.deniedKey(lease);
    if (where === undefined) return false;
    const ref = data.live(where);
    if (ref === 0 || data.table.lease(ref) !== lease) return false;
    return authorize(data.authStore, this.#caller!, [{ kind: "write", where }]) !== undefined;
  }

  #deny(permission: LeasePermission): void {
    if (this.#denied !== undefined && this.#denied.add(permission.id).size < this.#leases.length) return;
    this.denial = { code: "denied", permission };
    this.#leases = NO_LEASES;
  }
}

function isLeasePermission(permission: RequiredPermission): permission is LeasePermission {
  return permission.kind === "lease";
}

/**
 * Authorizes commands at apply time. If only the server checked, a write could wait in a queue
 * while its permission was revoked and still be applied.
 *
 * Using a lease requires write permission on all of its keys. A lease can have a million keys, so
 * they are checked in slices.
 */
import type { Caller } from "../accounts/caller.ts";
import { isJudged, judge, NEEDS_ADMIN, type Denial, type Need } from "../accounts/judge.ts";
import { needsOfCommand } from "../commands/command-needs.ts";
import { OP_LEASE_RENEW, type CommandReader } from "../commands/command.ts";
import type { RevisionedData } from "../state/state.ts";
import type { RecordRef } from "../table/table.ts";

type LeaseNeed = Need & { readonly kind: "lease" };

const NO_LEASES: readonly LeaseNeed[] = [];
const NONE_DENIED: ReadonlySet<string> = new Set();

/** One per state machine. Call begin(), then step() while `isUnderWay` is true. */
export class CommandJudging {
  /** Why the last command was denied, or undefined. */
  denial: Denial | undefined = undefined;
  /**
   * The leases that the last renewal is not permitted to renew. The command is rejected only if all
   * of them are denied, because a client renews all its leases with one command and must not lose
   * them all over one.
   */
  deniedLeases: ReadonlySet<string> = NONE_DENIED;
  readonly #data: RevisionedData;
  #caller: Caller | undefined = undefined;
  #leases = NO_LEASES;
  #at = 0;
  #keys: Iterator<RecordRef> | undefined = undefined;
  #denied: Set<string> | undefined = undefined;

  constructor(data: RevisionedData) {
    this.#data = data;
  }

  get isUnderWay(): boolean {
    return this.#at < this.#leases.length;
  }

  /** Checks everything except the keys of leases. `caller` is undefined for the application. */
  begin(command: CommandReader, caller: Caller | undefined): void {
    const { accounts } = this.#data;
    this.denial = undefined;
    this.deniedLeases = NONE_DENIED;
    if (caller === undefined || !isJudged(accounts, caller)) return;
    const needs = needsOfCommand(command);
    this.denial = judge(accounts, caller, needs);
    if (this.denial !== undefined || !needs.some(isOfLease) || judge(accounts, caller, NEEDS_ADMIN) === undefined) return;
    this.#caller = caller;
    // Deduplicate, so that each lease is checked once.
    this.#leases = [...new Map(needs.filter(isOfLease).map((need) => [need.id, need])).values()];
    this.#at = 0;
    this.#denied = command.op === OP_LEASE_RENEW ? new Set() : undefined;
    this.deniedLeases = this.#denied ?? NONE_DENIED;
  }

  /** Checks up to `budget` keys and returns the remaining budget. */
  step(budget: number): number {
    const { accounts, leases, leaseWriters, table } = this.#data;
    const caller = this.#caller!;
    let left = budget;
    for (; left > 0 && this.isUnderWay; left--) {
      const need = this.#leases[this.#at]!;
      if (this.#keys === undefined && (need.id === "" || leaseWriters.has(need.id, caller))) {
        this.#at++;
        continue;
      }
      if (this.#keys === undefined && this.#isStillDenied(need.id)) {
        this.#deny(need);
        this.#at++;
        continue;
      }
      this.#keys ??= leases.refs(need.id).refs[Symbol.iterator]();
      const next = this.#keys.next();
      if (next.done === true) leaseWriters.add(need.id, caller, leases.refs(need.id).count);
      else if (judge(accounts, caller, [{ kind: "write", where: table.key(next.value) }]) === undefined) continue;
      else {
        leaseWriters.noteDenied(need.id, table.key(next.value), leases.refs(need.id).count);
        this.#deny(need);
      }
      this.#keys = undefined;
      this.#at++;
    }
    return left;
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
    return judge(data.accounts, this.#caller!, [{ kind: "write", where }]) !== undefined;
  }

  #deny(need: LeaseNeed): void {
    if (this.#denied !== undefined && this.#denied.add(need.id).size < this.#leases.length) return;
    this.denial = { code: "denied", need };
    this.#leases = NO_LEASES;
  }
}

function isOfLease(need: Need): need is LeaseNeed {
  return need.kind === "lease";
}

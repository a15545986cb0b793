/**
 * Judges a command where it is applied. If only the server judged, a write could wait in a queue
 * while its right is revoked, and would be applied all the same.
 *
 * A caller who uses a lease must have the right to write all of its keys. A lease may have a
 * million keys, so they are judged in slices.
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

/** Each machine has one. Call begin(), and then step() for as long as `isUnderWay` is true. */
export class CommandJudging {
  /** Why the last command is refused, or undefined. */
  denial: Denial | undefined = undefined;
  /**
   * The leases that the last renewal may not renew. It is refused only if it may renew none. A client
   * renews all its leases with one command, and must not lose all of them because of one.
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

  /** Judges all but the keys of leases. `caller` is undefined for the application. */
  begin(command: CommandReader, caller: Caller | undefined): void {
    const { accounts } = this.#data;
    this.denial = undefined;
    this.deniedLeases = NONE_DENIED;
    if (caller === undefined || !isJudged(accounts, caller)) return;
    const needs = needsOfCommand(command);
    this.denial = judge(accounts, caller, needs);
    if (this.denial !== undefined || !needs.some(isOfLease) || judge(accounts, caller, NEEDS_ADMIN) === undefined) return;
    this.#caller = caller;
    // A lease that is named many times is judged once.
    this.#leases = [...new Map(needs.filter(isOfLease).map((need) => [need.id, need])).values()];
    this.#at = 0;
    this.#denied = command.op === OP_LEASE_RENEW ? new Set() : undefined;
    this.deniedLeases = this.#denied ?? NONE_DENIED;
  }

  /** Judges up to `budget` keys, and returns what is left of the budget. */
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

  /** Tells whether the lease still has the key for which it was last denied, and the caller may not write it. */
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

/**
 * Enforces watch limits and operation rate limits. They protect the member, so each member counts
 * independently (limit-meters.ts). The application is exempt.
 *
 * A call is charged to a prefix only if the prefix fully contains one of its keys or ranges;
 * otherwise one busy prefix would block every reader of the whole keyspace. Denied calls are not
 * charged to any prefix, so that an unauthenticated client cannot exhaust the budget of others.
 */
import { compareBytes, type KeyInterval } from "../../core/bytes.ts";
import { intervalOfPrefix, type AccountLimit } from "../../core/kv/accounts/account-limits.ts";
import type { Accounts } from "../../core/kv/accounts/accounts.ts";
import { accountOf, type Caller } from "../../core/kv/accounts/caller.ts";
import { judge, type Need } from "../../core/kv/accounts/judge.ts";
import { LIMITED_MAX } from "../../core/kv/limits.ts";
import type { LimitExcess } from "../../core/kv/refusals.ts";
import { IntervalIndex } from "../../core/kv/table/interval-index.ts";
import type { Clock } from "../../host/clock.ts";
import type { LimitInspection } from "../../node/context/boundary.ts";
import { watchLimitError } from "../calls/limit-errors.ts";
import { createMeterMemory, LimitMeters } from "./limit-meters.ts";

interface LimitedPrefix {
  readonly limit: AccountLimit;
  readonly end: Uint8Array | undefined;
}

interface CountedWatch {
  readonly caller: Caller;
  readonly needs: readonly Need[];
  limits: readonly AccountLimit[];
}

const NO_LIMITS: readonly AccountLimit[] = [];

/** One per auth cache. */
export class Throttle {
  readonly #gate: { readonly accounts: Accounts };
  readonly #clock: Clock;
  #meters: LimitMeters | undefined;
  /** All callers' watches, tracked because a limit may be set while they are open. */
  readonly #watches = new Set<CountedWatch>();
  #prefixes = new IntervalIndex<LimitedPrefix>();
  /** The limits from which #prefixes and the watch counts were built. */
  #followed: Accounts["limits"] | undefined;
  #changes = 0;

  /** `meters` is undefined on the thread that opened the node, which creates them lazily. */
  constructor(gate: { readonly accounts: Accounts }, clock: Clock, meters: LimitMeters | undefined) {
    this.#gate = gate;
    this.#clock = clock;
    this.#meters = meters;
  }

  /** While false, take() can be skipped. */
  get isActive(): boolean {
    return this.#gate.accounts.limits.size > 0;
  }

  get meters(): LimitMeters {
    return (this.#meters ??= new LimitMeters(createMeterMemory(), 0));
  }

  /** Charges one operation, or returns why it is rejected, in which case nothing is charged. */
  take(caller: Caller, needs: readonly Need[]): LimitExcess | undefined {
    return this.#take(this.#limitsOf(caller, needs), () => 1);
  }

  /** Like take(), for a batch of reads with one operation per key. All or none are rejected. */
  takeEach(caller: Caller, needs: readonly Need[]): LimitExcess | undefined {
    const counts = new Map<AccountLimit, number>();
    for (const need of needs)
      if ("where" in need) for (const limit of this.#limitsOf(caller, [need])) counts.set(limit, (counts.get(limit) ?? 0) + 1);
    return this.#take([...counts.keys()], (limit) => counts.get(limit)!);
  }

  #take(limits: readonly AccountLimit[], countOf: (limit: AccountLimit) => number): LimitExcess | undefined {
    if (limits.length === 0) return undefined;
    const { meters } = this;
    const nowMs = this.#clock.now();
    for (const limit of limits) {
      const waitMs = meters.waitMs(limit, nowMs);
      if (waitMs === 0) continue;
      meters.noteRefused(limit, countOf(limit));
      return { code: "operationsLimit", used: waitMs, max: limit.values.operationsPerSecondMax!, of: limit.of };
    }
    for (const limit of limits) meters.charge(limit, countOf(limit), nowMs);
    return undefined;
  }

  /** Counts a watch, or throws OVERLOADED. Returns a function that must be called when the watch ends. */
  countWatch(caller: Caller, needs: readonly Need[]): () => void {
    this.follow();
    const watch = { caller, needs, limits: this.isActive ? this.#limitsOf(caller, needs) : NO_LIMITS };
    const release = (): void => {
      if (this.#watches.delete(watch)) for (const limit of watch.limits) this.meters.addWatches(limit, -1);
    };
    // Increment before checking, so that two threads cannot both take the last slot.
    this.#watches.add(watch);
    for (const limit of watch.limits) this.meters.addWatches(limit, 1);
    const full = watch.limits.find((limit) => this.meters.watches(limit) > (limit.values.watchesMax ?? Infinity));
    if (full === undefined) return release;
    release();
    throw watchLimitError(full.of, full.values.watchesMax!);
  }

  /** Adds this member's usage counts. For a remote client, limits arrive with their usage or not at all. */
  withUse(limits: readonly LimitInspection[] = []): readonly LimitInspection[] {
    return limits.map((limit) => ({ ...limit, use: limit.use ?? this.meters.useOf(limit) }));
  }

  /** Recounts open watches if the limits changed. Lowering a limit does not cancel any. */
  follow(): void {
    const { limits } = this.#gate.accounts;
    if (limits === this.#followed && limits.changes === this.#changes) return;
    this.#followed = limits;
    this.#changes = limits.changes;
    if (limits.size === 0 && this.#meters === undefined) return;
    this.#prefixes = new IntervalIndex();
    for (const limit of limits.all()) {
      if (!("prefix" in limit.of)) continue;
      const interval = intervalOfPrefix(limit.of.prefix);
      this.#prefixes.add(interval, { limit, end: interval.end });
    }
    const counts = new Int32Array(LIMITED_MAX);
    const { meters } = this;
    for (const watch of this.#watches) {
      watch.limits = this.#limitsOf(watch.caller, watch.needs);
      for (const { slot } of watch.limits) counts[slot]!++;
    }
    meters.setWatches(counts);
  }

  #limitsOf(caller: Caller, needs: readonly Need[]): readonly AccountLimit[] {
    this.follow();
    const { accounts } = this.#gate;
    const user = accountOf(caller);
    const own = user === undefined ? undefined : accounts.limits.get({ user });
    const prefixes = new Set<AccountLimit>();
    if (this.#prefixes.size > 0) for (const need of needs) if ("where" in need) this.#addPrefixes(need.where, prefixes);
    const limits = prefixes.size > 0 && judge(accounts, caller, needs) === undefined ? [...prefixes] : [];
    if (own !== undefined) limits.push(own);
    return limits;
  }

  #addPrefixes(where: Uint8Array | KeyInterval, into: Set<AccountLimit>): void {
    const found: LimitedPrefix[] = [];
    this.#prefixes.collect("length" in where ? where : where.start, found);
    for (const { limit, end } of found)
      if ("length" in where || end === undefined || (where.end !== undefined && compareBytes(where.end, end) <= 0))
        into.add(limit);
  }
}

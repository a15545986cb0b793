/**
 * Holds callers to the limits of watches and of operations per second. These limits protect a member,
 * so each member counts by itself (limit-meters.ts). The application is never counted.
 *
 * A call counts for a prefix only if the prefix has all of a key or a range that it names. Otherwise one
 * busy prefix would stop everybody who reads all keys. A call that is denied counts for no prefix, or
 * a stranger could use up what others need.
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

/** Each gate has one. */
export class Throttle {
  readonly #gate: { readonly accounts: Accounts };
  readonly #clock: Clock;
  #meters: LimitMeters | undefined;
  /** All watches of callers, because a limit may be set while they are open. */
  readonly #watches = new Set<CountedWatch>();
  #prefixes = new IntervalIndex<LimitedPrefix>();
  /** The limits that #prefixes and the counts of watches were made for. */
  #followed: Accounts["limits"] | undefined;
  #changes = 0;

  /** Without `meters`, this thread has opened the node. It makes them when they are first needed. */
  constructor(gate: { readonly accounts: Accounts }, clock: Clock, meters: LimitMeters | undefined) {
    this.#gate = gate;
    this.#clock = clock;
    this.#meters = meters;
  }

  /** While this is false, nobody needs to call take(). */
  get isActive(): boolean {
    return this.#gate.accounts.limits.size > 0;
  }

  get meters(): LimitMeters {
    return (this.#meters ??= new LimitMeters(createMeterMemory(), 0));
  }

  /** Counts one operation. Returns why it is refused, and then it has used up nothing. */
  take(caller: Caller, needs: readonly Need[]): LimitExcess | undefined {
    return this.#take(this.#limitsOf(caller, needs), () => 1);
  }

  /** Does the same for a batch of reads, in which each key is an operation. All or none are refused. */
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

  /** Counts a watch, or throws OVERLOADED. Returns a function that must be called when it has ended. */
  countWatch(caller: Caller, needs: readonly Need[]): () => void {
    this.follow();
    const watch = { caller, needs, limits: this.isActive ? this.#limitsOf(caller, needs) : NO_LIMITS };
    const release = (): void => {
      if (this.#watches.delete(watch)) for (const limit of watch.limits) this.meters.addWatches(limit, -1);
    };
    // The watch is counted before it is judged. So two threads cannot both take the last place.
    this.#watches.add(watch);
    for (const limit of watch.limits) this.meters.addWatches(limit, 1);
    const full = watch.limits.find((limit) => this.meters.watches(limit) > (limit.values.watchesMax ?? Infinity));
    if (full === undefined) return release;
    release();
    throw watchLimitError(full.of, full.values.watchesMax!);
  }

  /** Adds what this member has counted. The limits of a remote client come with it already, or not at all. */
  withUse(limits: readonly LimitInspection[] = []): readonly LimitInspection[] {
    return limits.map((limit) => ({ ...limit, use: limit.use ?? this.meters.useOf(limit) }));
  }

  /** Counts the open watches again if the limits have changed. A lower limit ends none of them. */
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

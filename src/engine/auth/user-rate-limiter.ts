/**
 * Enforces watch limits and operation rate limits. They protect the member, so each member counts
 * independently (usage-meters.ts). The application is exempt.
 *
 * A call is charged to a prefix only if the prefix fully contains one of its keys or ranges;
 * otherwise one busy prefix would block every reader of the whole keyspace. Denied calls are not
 * charged to any prefix, so that an unauthenticated client cannot exhaust the budget of others.
 */
import { compareBytes, type KeyInterval } from "../../core/bytes.ts";
import { prefixInterval, type UsageLimit } from "../../core/kv/auth/usage-limits.ts";
import type { AuthStore } from "../../core/kv/auth/auth-store.ts";
import { localUserOf, type Caller } from "../../core/kv/auth/caller.ts";
import { authorize, type RequiredPermission } from "../../core/kv/auth/authorizer.ts";
import { USAGE_LIMITS_MAX } from "../../core/limits.ts";
import type { RateExcess } from "../../core/kv/rejections.ts";
import { IntervalIndex } from "../../core/kv/table/interval-index.ts";
import type { Clock } from "../../host/time/clock.ts";
import type { LimitInspection } from "../../protocol/messages.ts";
import { watchLimitError } from "../../client/calls/limit-errors.ts";
import { createMeterMemory, UsageMeters } from "./usage-meters.ts";

interface LimitedPrefix {
  readonly limit: UsageLimit;
  readonly end: Uint8Array | undefined;
}

export interface CountedWatch {
  readonly caller: Caller;
  readonly required: readonly RequiredPermission[];
  /** Set by the limiter. */
  limits: readonly UsageLimit[];
}

export const NO_LIMITS: readonly UsageLimit[] = [];

export class UserRateLimiter {
  readonly #authCache: { readonly authStore: AuthStore };
  readonly #clock: Clock;
  #meters: UsageMeters | undefined;
  /** All callers' watches, tracked because a limit may be set while they are open. */
  readonly #watches = new Set<CountedWatch>();
  #prefixes = new IntervalIndex<LimitedPrefix>();
  /** The limits from which #prefixes and the watch counts were built. */
  #syncedLimits: AuthStore["limits"] | undefined;
  #syncedChangeCount = 0;

  /** `meters` is undefined on the thread that opened the node, which creates them lazily. */
  constructor(authCache: { readonly authStore: AuthStore }, clock: Clock, meters: UsageMeters | undefined) {
    this.#authCache = authCache;
    this.#clock = clock;
    this.#meters = meters;
  }

  /** While false, charge() can be skipped. */
  get isActive(): boolean {
    return this.#authCache.authStore.limits.size > 0;
  }

  get meters(): UsageMeters {
    return (this.#meters ??= new UsageMeters(createMeterMemory(), 0));
  }

  /** Charges `count` operations, or returns why they are rejected, in which case nothing is charged. */
  charge(caller: Caller, required: readonly RequiredPermission[], count = 1): RateExcess | undefined {
    return this.#charge(this.#findLimits(caller, required), () => count);
  }

  /** Like charge(), for a batch of reads with one operation per key. All or none are rejected. */
  chargeEach(caller: Caller, required: readonly RequiredPermission[]): RateExcess | undefined {
    const counts = new Map<UsageLimit, number>();
    for (const permission of required)
      if ("where" in permission)
        for (const limit of this.#findLimits(caller, [permission])) counts.set(limit, (counts.get(limit) ?? 0) + 1);
    return this.#charge([...counts.keys()], (limit) => counts.get(limit)!);
  }

  #charge(limits: readonly UsageLimit[], countOf: (limit: UsageLimit) => number): RateExcess | undefined {
    if (limits.length === 0) return undefined;
    const { meters } = this;
    const nowMs = this.#clock.now();
    for (const limit of limits) {
      const waitMs = meters.waitMs(limit, nowMs);
      if (waitMs === 0) continue;
      meters.recordRejected(limit, countOf(limit));
      return { retryAfterMs: waitMs, max: limit.values.maxOperationsPerSecond!, of: limit.of };
    }
    for (const limit of limits) meters.charge(limit, countOf(limit), nowMs);
    return undefined;
  }

  /** Counts a watch until removeWatch(), or throws OVERLOADED. */
  addWatch(watch: CountedWatch): void {
    this.syncLimits();
    if (this.isActive) watch.limits = this.#findLimits(watch.caller, watch.required);
    // Increment before checking, so that two threads cannot both take the last slot.
    this.#watches.add(watch);
    for (const limit of watch.limits) this.meters.addWatches(limit, 1);
    const exceeded = watch.limits.find((limit) => this.meters.watches(limit) > (limit.values.maxWatches ?? Infinity));
    if (exceeded === undefined) return;
    this.removeWatch(watch);
    throw watchLimitError(exceeded.of, exceeded.values.maxWatches!);
  }

  removeWatch(watch: CountedWatch): void {
    if (this.#watches.delete(watch)) for (const limit of watch.limits) this.meters.addWatches(limit, -1);
  }

  /** Adds this member's usage counts. For a remote client, limits arrive with their usage or not at all. */
  withUsage(limits: readonly LimitInspection[] = []): readonly LimitInspection[] {
    return limits.map((limit) => ({ ...limit, usage: limit.usage ?? this.meters.getUsage(limit) }));
  }

  /** Recounts open watches if the limits changed. Lowering a limit does not cancel any. */
  syncLimits(): void {
    const { limits } = this.#authCache.authStore;
    if (limits === this.#syncedLimits && limits.changeCount === this.#syncedChangeCount) return;
    this.#syncedLimits = limits;
    this.#syncedChangeCount = limits.changeCount;
    if (limits.size === 0 && this.#meters === undefined) return;
    this.#prefixes = new IntervalIndex();
    for (const limit of limits.all()) {
      if (!("prefix" in limit.of)) continue;
      const interval = prefixInterval(limit.of.prefix);
      this.#prefixes.add(interval, { limit, end: interval.end });
    }
    const counts = new Int32Array(USAGE_LIMITS_MAX);
    const { meters } = this;
    for (const watch of this.#watches) {
      watch.limits = this.#findLimits(watch.caller, watch.required);
      for (const { slot } of watch.limits) counts[slot]!++;
    }
    meters.setWatches(counts);
  }

  #findLimits(caller: Caller, required: readonly RequiredPermission[]): readonly UsageLimit[] {
    this.syncLimits();
    const { authStore } = this.#authCache;
    const user = localUserOf(caller);
    const userLimit = user === undefined ? undefined : authStore.limits.get({ user });
    const prefixes = new Set<UsageLimit>();
    if (this.#prefixes.size > 0)
      for (const permission of required) if ("where" in permission) this.#addPrefixes(permission.where, prefixes);
    const limits = prefixes.size > 0 && authorize(authStore, caller, required) === undefined ? [...prefixes] : [];
    if (userLimit !== undefined) limits.push(userLimit);
    return limits;
  }

  #addPrefixes(where: Uint8Array | KeyInterval, into: Set<UsageLimit>): void {
    const matches: LimitedPrefix[] = [];
    this.#prefixes.collect("length" in where ? where : where.start, matches);
    for (const { limit, end } of matches)
      if ("length" in where || end === undefined || (where.end !== undefined && compareBytes(where.end, end) <= 0))
        into.add(limit);
  }
}

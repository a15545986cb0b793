/** What a member knows about one client's copies of the leased records under one prefix (client-leases.ts). */
import { HOLDER_BYTES_MAX, TRACKED_NAME_BYTES, type LeasedResult } from "../../protocol/leased-lookup.ts";
import type { LookupWait } from "../feature-hooks.ts";
import { HOLDER_PROBATION, LeaseProbation } from "../consensus/lease-probation.ts";

/** The part of a wait that counts toward no probation, because a healthy client may need it for its round trip. */
const ACKNOWLEDGMENT_GRACE_MS = 25;
/** With more unacknowledged invalidations, the deletion of a prefix waits for all of them instead of searching them. */
const SEARCHED_INVALIDATIONS_MAX = 512;
/** The client's clock may run at this fraction of the member's rate. */
const CLOCK_RATE_MIN = 0.9;

/**
 * It is pending until the client acknowledges `version`, the first result that carries it, or until the lease that the client had
 * at the time ends. Any later lease comes with the invalidation, so renewing cannot prolong the wait.
 */
interface Invalidation {
  readonly version: number;
  readonly until: number;
}

const NONE: Invalidation = { version: 0, until: Number.NEGATIVE_INFINITY };

export interface HolderUsage {
  holders: number;
  bytes: number;
}

/** What all holders of one user share. */
export interface HolderUser extends HolderUsage {
  readonly probation: LeaseProbation;
}

export class ClientHolder {
  readonly epoch: number;
  /** Undefined for an attached process, which is trusted. */
  readonly user: HolderUser | undefined;
  /** That of the last result. */
  version = 0;
  leaseUntil: number = Number.NEGATIVE_INFINITY;
  seenAt = 0;
  bytes = 0;
  poll: LookupWait | undefined;
  /** The names that it may have copies of, each with the version that last carried it. */
  readonly #held = new Map<string, number>();
  /** The unacknowledged invalidations of single names. */
  readonly #stale = new Map<string, Invalidation>();
  /** The last invalidation of all names, and the last of any kind. */
  #reset = NONE;
  #last = NONE;
  #acknowledged = 0;
  readonly #probation = new LeaseProbation(HOLDER_PROBATION);
  /** The entries that wait for it, by index. */
  readonly #delayed = new Map<number, Invalidation & { readonly since: number }>();
  readonly #total: HolderUsage;

  constructor(epoch: number, user: HolderUser | undefined, total: HolderUsage) {
    this.epoch = epoch;
    this.user = user;
    this.#total = total;
    total.holders++;
    if (user !== undefined) user.holders++;
  }

  close(): void {
    this.#addBytes(-this.bytes);
    this.#total.holders--;
    if (this.user !== undefined) this.user.holders--;
  }

  /** A client stays below the limit unless its releases were lost. */
  get isFull(): boolean {
    return this.bytes > HOLDER_BYTES_MAX;
  }

  /** Records that the current result carries a copy. */
  track(name: string): void {
    if (!this.#held.has(name)) this.#count(name, 1);
    this.#held.set(name, this.version);
  }

  /** Does nothing if a result after `version` may have given the client a new copy. */
  release(name: string, version: number): void {
    if ((this.#held.get(name) ?? Number.POSITIVE_INFINITY) > version) return;
    this.#count(name, -1);
    this.#held.delete(name);
  }

  /** Unless an entry waits for it, the client is notified only with its next result. */
  invalidate(name: string): void {
    if (!this.#held.delete(name)) return;
    if (this.#stale.has(name)) this.#count(name, -1);
    this.#stale.set(name, this.#beginInvalidation());
  }

  invalidateAll(): void {
    this.#reset = this.#beginInvalidation();
    this.#held.clear();
    this.#stale.clear();
    this.#addBytes(-this.bytes);
  }

  #beginInvalidation(): Invalidation {
    this.#last = { version: this.version + 1, until: this.leaseUntil };
    return this.#last;
  }

  /** Makes an entry wait while the client may serve an outdated copy of this name or prefix. Returns whether it may. */
  delay(index: number, name: string, isPrefix: boolean, now: number): boolean {
    if (!this.#isPending(this.#last, now)) return false;
    const invalidation = isPrefix ? this.#lastUnder(name) : (this.#stale.get(name) ?? this.#reset);
    if (!this.#isPending(invalidation, now)) return false;
    const { version, until } = invalidation;
    if (version > (this.#delayed.get(index)?.version ?? 0)) this.#delayed.set(index, { version, until, since: now });
    return true;
  }

  #lastUnder(prefix: string): Invalidation {
    if (this.#stale.size > SEARCHED_INVALIDATIONS_MAX) return this.#last;
    let last = this.#reset;
    for (const [name, invalidation] of this.#stale)
      if (invalidation.version > last.version && name.startsWith(prefix)) last = invalidation;
    return last;
  }

  /** Adds the entries that still wait for it. Returns when the first of them stops doing so. */
  collectDelayed(indexes: Set<number>, now: number): number {
    let earliest = Number.POSITIVE_INFINITY;
    for (const [index, invalidation] of this.#delayed) {
      if (!this.#isPending(invalidation, now)) continue;
      indexes.add(index);
      earliest = Math.min(earliest, invalidation.until);
    }
    return earliest;
  }

  /** Charges the client for the time that entries have waited, and forgets those that no longer do. Returns whether any does. */
  updateDelayed(now: number): boolean {
    for (const [index, delay] of this.#delayed) {
      const from = delay.since + ACKNOWLEDGMENT_GRACE_MS;
      const until = Math.min(now, delay.until);
      this.#probation.charge(from, until);
      this.user?.probation.charge(from, until);
      if (!this.#isPending(delay, now)) this.#delayed.delete(index);
    }
    return this.#delayed.size > 0;
  }

  #isPending({ version, until }: Invalidation, now: number): boolean {
    return version > this.#acknowledged && now < until;
  }

  acknowledge(version: number): void {
    if (version <= this.#acknowledged || version > this.version) return;
    this.#acknowledged = version;
    for (const [name, invalidation] of this.#stale) {
      if (invalidation.version > version) continue;
      this.#stale.delete(name);
      this.#count(name, -1);
    }
  }

  /** Begins the next result, which grants a lease of up to `offeredMs`. */
  beginResult(offeredMs: number, now: number): Omit<LeasedResult, "clusterMs" | "settledSequence" | "isCrowded" | "records"> {
    // During a lease, a reset would make every write under the prefix wait.
    if (this.isFull && now >= this.leaseUntil) this.invalidateAll();
    const isOnProbation = this.#probation.isActive(now) || this.user?.probation.isActive(now) === true;
    const leaseMs = this.isFull || isOnProbation ? 0 : offeredMs;
    if (leaseMs > 0) this.leaseUntil = Math.max(this.leaseUntil, now + leaseMs / CLOCK_RATE_MIN);
    const invalidations = Array.from(this.#stale, ([name, { version }]) => ({ name, version }));
    return { epoch: this.epoch, version: ++this.version, leaseMs, resetVersion: this.#reset.version, invalidations };
  }

  #count(name: string, sign: 1 | -1): void {
    this.#addBytes(sign * (TRACKED_NAME_BYTES + name.length));
  }

  #addBytes(bytes: number): void {
    this.bytes += bytes;
    this.#total.bytes += bytes;
    if (this.user !== undefined) this.user.bytes += bytes;
  }
}

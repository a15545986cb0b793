/** What a member knows about one client's copies of the leased records under one prefix (client-leases.ts). */
import { probationMs, TRACKED_NAME_BYTES, type LeasedResult } from "../../protocol/leased-lookup.ts";
import type { LookupWait } from "../feature-hooks.ts";

/** A client that takes longer to acknowledge an invalidation is put on probation. */
const ACKNOWLEDGMENT_MS_MAX = 100;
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

export class ClientHolder {
  readonly epoch: number;
  readonly isUser: boolean;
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
  /** The oldest invalidation that it has to acknowledge at once, because it had a lease. */
  #owed: { readonly version: number; readonly since: number } | undefined;
  #probationUntil = Number.NEGATIVE_INFINITY;
  /** The entries that wait for it, by index. */
  readonly #delayed = new Map<number, Invalidation>();
  readonly #total: { bytes: number };

  constructor(epoch: number, isUser: boolean, total: { bytes: number }) {
    this.epoch = epoch;
    this.isUser = isUser;
    this.#total = total;
  }

  get owesAcknowledgment(): boolean {
    return this.#owed !== undefined;
  }

  /** Records that the current result carries a copy. */
  track(name: string): void {
    if (!this.#held.has(name)) this.#count(name, 1);
    this.#held.set(name, this.version);
  }

  /** Returns false if the name is not held, or a result after `version` may have given the client a new copy. */
  release(name: string, version: number): boolean {
    if ((this.#held.get(name) ?? Number.POSITIVE_INFINITY) > version) return false;
    this.#count(name, -1);
    return this.#held.delete(name);
  }

  /** Returns false if the name is not held. */
  invalidate(name: string, now: number): boolean {
    if (!this.#held.delete(name)) return false;
    if (this.#stale.has(name)) this.#count(name, -1);
    this.#stale.set(name, this.#beginInvalidation(now));
    return true;
  }

  invalidateAll(now: number): void {
    this.#reset = this.#beginInvalidation(now);
    this.#held.clear();
    this.#stale.clear();
    this.#total.bytes -= this.bytes;
    this.bytes = 0;
  }

  #beginInvalidation(now: number): Invalidation {
    this.#last = { version: this.version + 1, until: this.leaseUntil };
    if (now < this.leaseUntil) this.#owed ??= { version: this.#last.version, since: now };
    return this.#last;
  }

  /** Makes an entry wait while the client may serve an outdated copy of this name, or without a name, of any. */
  delay(index: number, name: string | undefined, now: number): void {
    const invalidation = name === undefined ? this.#last : (this.#stale.get(name) ?? this.#reset);
    if (this.#isPending(invalidation, now) && invalidation.version > (this.#delayed.get(index)?.version ?? 0))
      this.#delayed.set(index, invalidation);
  }

  /** Adds the entries that still wait for it. Returns when the first of them stops doing so. */
  collectDelayed(indexes: Set<number>, now: number): number {
    let earliest = Number.POSITIVE_INFINITY;
    for (const [index, invalidation] of this.#delayed) {
      if (this.#isPending(invalidation, now)) {
        indexes.add(index);
        earliest = Math.min(earliest, invalidation.until);
      } else this.#delayed.delete(index);
    }
    return earliest;
  }

  mayBeStale(now: number): boolean {
    return this.#isPending(this.#last, now);
  }

  #isPending({ version, until }: Invalidation, now: number): boolean {
    return version > this.#acknowledged && now < until;
  }

  acknowledge(version: number, now: number): void {
    const lateMs = now - (this.#owed?.since ?? now);
    if (lateMs > ACKNOWLEDGMENT_MS_MAX) this.#probationUntil = now + probationMs(lateMs);
    if (version <= this.#acknowledged || version > this.version) return;
    this.#acknowledged = version;
    if (this.#owed !== undefined && this.#owed.version <= version)
      this.#owed = this.mayBeStale(now) ? { version: this.#last.version, since: now } : undefined;
    for (const [name, invalidation] of this.#stale) {
      if (invalidation.version > version) continue;
      this.#stale.delete(name);
      this.#count(name, -1);
    }
  }

  /** Begins the next result, which grants a lease of up to `offeredMs`. */
  beginResult(offeredMs: number, now: number): Omit<LeasedResult, "clusterMs" | "settledSequence" | "records"> {
    const leaseMs = now < this.#probationUntil ? 0 : offeredMs;
    if (leaseMs > 0) this.leaseUntil = Math.max(this.leaseUntil, now + leaseMs / CLOCK_RATE_MIN);
    const invalidations = Array.from(this.#stale, ([name, { version }]) => ({ name, version }));
    return { epoch: this.epoch, version: ++this.version, leaseMs, resetVersion: this.#reset.version, invalidations };
  }

  #count(name: string, sign: 1 | -1): void {
    const bytes = sign * (TRACKED_NAME_BYTES + name.length);
    this.bytes += bytes;
    this.#total.bytes += bytes;
  }
}

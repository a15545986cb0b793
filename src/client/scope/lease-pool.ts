/**
 * Lets successive locks reuse a lease, because granting, keeping alive and revoking one costs
 * several times as much as the lock itself. A lease serves one lock at a time, and returns to the
 * pool only once the cluster has confirmed that the lock's key is gone.
 *
 * An idle lease has no key to protect it. As in etcd, any user may then revoke it and grant its ID again with a
 * shorter TTL, and the next lock would expire before its holder's deadline. With auth, no lease is reused.
 */
import type { Clock, Timer } from "../../host/time/clock.ts";
import type { Lease } from "../lease.ts";
import { lossOf } from "./lease-loss.ts";
import type { CancelListener } from "../../host/async/cancellation.ts";
import type { Primitives } from "../primitives.ts";
import { assert } from "../../core/assert.ts";

/**
 * withLock() reuses a lease for this long after its grant, and revokes an idle one within this time.
 * That amortizes the grant, but soon removes any key that someone else attached to the lease.
 */
export const LEASE_POOL_REUSE_MS = 1_000;
/** Maximum number of idle leases per client. Further ones are revoked immediately. */
const LEASE_POOL_IDLE_MAX = 1_024;

/** Leases are interchangeable only if these match. */
export interface LeaseSettings {
  readonly ttlMs: number;
  readonly maxAppLagMs: number | undefined;
}

/** A kept-alive lease whose loss is reported to its current user. */
export class ObservedLease implements CancelListener {
  readonly lease: Lease;
  readonly settings: LeaseSettings;
  readonly grantedAt: number;
  isLost = false;
  /** Not called if the lease was lost before it was set. */
  onLost: (() => void) | undefined;

  constructor(lease: Lease, settings: LeaseSettings, grantedAt: number) {
    this.lease = lease;
    this.settings = settings;
    this.grantedAt = grantedAt;
    lossOf(lease).onCancel(this);
  }

  onCancelled(): void {
    this.isLost = true;
    this.onLost?.();
  }
}

/** One per client that grants leases. A namespace uses its parent's. */
export class LeasePool {
  /** Grants the pool's leases. They must outlive the namespace that first needed them. */
  readonly client: Primitives;
  readonly #clock: Clock;
  readonly #idle = new Map<number | string, ObservedLease[]>();
  readonly #canReuse: () => boolean;
  #idleCount = 0;
  #timer: Timer | undefined;

  constructor(client: Primitives, clock: Clock, canReuse: () => boolean) {
    this.#canReuse = canReuse;
    this.client = client;
    this.#clock = clock;
  }

  take(settings: LeaseSettings): ObservedLease | undefined {
    // Auth may have been enabled while a lease was idle.
    if (!this.#canReuse()) return undefined;
    const observed = this.#idle.get(poolKey(settings))?.shift();
    if (observed === undefined) return undefined;
    assert(observed.onLost === undefined, "an idle lease serves no lock");
    this.#idleCount--;
    return observed.isLost ? undefined : observed;
  }

  /** Keeps a lease that has no keys for reuse. Returns false if the caller must revoke it instead. */
  offer(observed: ObservedLease): boolean {
    if (!this.#canReuse()) return false;
    if (this.#idleCount >= LEASE_POOL_IDLE_MAX || this.#clock.now() - observed.grantedAt >= LEASE_POOL_REUSE_MS) return false;
    observed.onLost = undefined;
    this.#idle.getOrInsert(poolKey(observed.settings), []).push(observed);
    this.#idleCount++;
    if (this.#timer === undefined) {
      this.#timer = this.#clock.setTimer(LEASE_POOL_REUSE_MS, () => void this.drain());
      this.#timer.unref?.();
    }
    return true;
  }

  /** Revokes the idle leases. Never rejects. */
  async drain(): Promise<void> {
    const idle = [...this.#idle.values()].flat();
    this.#idle.clear();
    this.#idleCount = 0;
    this.#timer?.cancel();
    this.#timer = undefined;
    await Promise.all(idle.map(({ lease }) => lease.close()));
  }
}

function poolKey({ ttlMs, maxAppLagMs }: LeaseSettings): number | string {
  return maxAppLagMs === undefined ? ttlMs : `${ttlMs}/${maxAppLagMs}`;
}

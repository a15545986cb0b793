/** Leases, and the interface of everything that somebody holds by renewing it. */
import type { Bytes, LeaseId, CallOptions } from "./kv.ts";

/** close() of a lease or a lock waits at most this long for the cluster. */
export const LEASE_CLOSE_MS = 1_000;

/** Something that its holder has only as long as it is renewed. */
export interface Held extends AsyncDisposable {
  /**
   * Aborts when the holder can no longer rely on this, which is before the members let another in.
   * The reason is an EngineError with the code LOST.
   */
  readonly signal: AbortSignal;
  /**
   * Returns how long the holder can still rely on this if nothing renews it. It is 0 when it is
   * lost. The time counts from the moment at which the last successful renewal was sent. It is
   * computed at the call, from the monotonic clock and the wall clock, and the smaller result
   * counts. So it is right even if timers could not fire, or if the machine was suspended.
   */
  remainingMs(): number;
  /**
   * Throws LOST if the holder can no longer rely on this. Call it after long synchronous work,
   * because a blocked event loop delays `signal`.
   */
  throwIfLost(): void;
}

export interface LeaseOptions extends CallOptions {
  /**
   * The time to live is from 1 to 9,000,000,000,000 ms. With `keepAlive` it must be at least three
   * times `heartbeatMs`.
   */
  readonly ttlMs: number;
  /** The default is a random id. Rejects with ALREADY_EXISTS if somebody has this id. */
  readonly id?: LeaseId | undefined;
  /**
   * Renews the lease until it is closed. The node's thread does it, so a blocked application does
   * not stop it, unless `thread` is "inline". The default is true.
   */
  readonly keepAlive?: boolean | undefined;
  /**
   * If the application's own thread has not run for this long, it hangs, and the renewals stop.
   * The default is 30,000, and at least 10 is allowed.
   */
  readonly appLagMsMax?: number | undefined;
}

/** Closing a lease revokes it, and so deletes its keys. */
export interface Lease extends Held {
  readonly id: LeaseId;
  readonly ttlMs: number;
  /**
   * Renews the lease once, by hand. Rejects with LOST if it is lost, or if the members no longer
   * have it.
   */
  renew(options?: CallOptions): Promise<{ readonly ttlMs: number }>;
  /**
   * Ends the lease and deletes its keys at one revision. The lease counts as lost from the moment
   * of the call. It also resolves if the members no longer have the lease.
   */
  revoke(options?: CallOptions): Promise<void>;
  /** Stops the renewals without ending the lease. The keys stay until its time is over. */
  abandon(): void;
  /**
   * Tries revoke() for a second, and then lets the lease run out. It never rejects, so it is safe
   * in a `finally`.
   */
  close(): Promise<void>;
}

export interface LeaseInfo {
  readonly id: LeaseId;
  readonly ttlMs: number;
  /**
   * The time that is left, by the lease clock of the member that answers. On a follower it is too
   * large by the time that a message from the leader takes.
   */
  readonly remainingMs: number;
  /** The keys in the order of their bytes. The list is empty unless you ask for them. */
  readonly keys: readonly Bytes[];
}

/** All leases of the cluster, also those of other clients. */
export interface Leases {
  /** Returns all ids. The lease that ends first comes first. */
  list(options?: CallOptions): Promise<readonly LeaseId[]>;
  /** Returns undefined if there is no such lease. */
  get(id: LeaseId, options?: CallOptions & { readonly keys?: boolean | undefined }): Promise<LeaseInfo | undefined>;
  /** Rejects with NOT_FOUND if there is no such lease. An expired lease never comes back. */
  renew(id: LeaseId, options?: CallOptions): Promise<{ readonly ttlMs: number }>;
  /**
   * Ends the lease and deletes its keys, all at one revision. Rejects with NOT_FOUND if there is
   * no such lease.
   */
  revoke(id: LeaseId, options?: CallOptions): Promise<void>;
}

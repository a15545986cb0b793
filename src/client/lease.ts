/** Leases, and the common interface of everything that is held through keep-alives. */
import type { Bytes, LeaseId, CallOptions } from "./common-types.ts";

/** A resource that is held only as long as it is kept alive. */
export interface HeldResource extends AsyncDisposable {
  /**
   * Aborts when the holder can no longer rely on the resource, which is before the cluster lets
   * anyone else acquire it. The reason is an EngineError with code LOST.
   */
  readonly signal: AbortSignal;
  /**
   * Returns how long the holder can still rely on the resource without another keep-alive, or 0
   * once it is lost. The time is measured from when the last successful keep-alive was sent. Each
   * call takes the smaller of the monotonic and wall clock results, so it is correct even if timers
   * could not fire or the machine was suspended.
   */
  remainingMs(): number;
  /**
   * Throws LOST if the holder can no longer rely on the resource. Call it after long synchronous
   * work, because a blocked event loop delays `signal`.
   */
  throwIfLost(): void;
}

export interface LeaseOptions extends CallOptions {
  /**
   * The TTL, from 1 to 9,000,000,000,000 ms. With `keepAlive`, it must be at least three times
   * `heartbeatMs`.
   *
   * The holder's safety margin is a tenth of the TTL, but at least 50 ms and at most nine tenths. After a restart, the
   * time since the last write counts as an outage, so a lease in an idle cluster can regain nine tenths of its TTL.
   */
  readonly ttlMs: number;
  /**
   * 1 to 16 lowercase hex digits, not all zero. Defaults to a random ID. Rejects with ALREADY_EXISTS if it is in
   * use.
   */
  readonly id?: LeaseId | undefined;
  /**
   * Keeps the lease alive until it is closed. Keep-alives run on the node's thread, so a blocked
   * application does not stop them unless `thread` is "inline". Defaults to true.
   */
  readonly keepAlive?: boolean | undefined;
  /**
   * Keep-alives stop if the application's thread is blocked for this long, since it is presumed
   * hung. At least 10; defaults to 30,000.
   */
  readonly maxAppLagMs?: number | undefined;
}

/** Closing a lease revokes it, which deletes its keys. */
export interface Lease extends HeldResource {
  readonly id: LeaseId;
  readonly ttlMs: number;
  /** Sends one keep-alive manually. Rejects with LOST if the lease is lost or no longer exists. */
  renew(options?: CallOptions): Promise<{ readonly ttlMs: number }>;
  /**
   * Revokes the lease and deletes its keys at one revision. The lease counts as lost from the
   * moment of the call. Also resolves if the lease no longer exists.
   */
  revoke(options?: CallOptions): Promise<void>;
  /** Stops the keep-alives without revoking the lease. Its keys remain until it expires. */
  abandon(): void;
  /**
   * Attempts revoke() for up to a second, then leaves the lease to expire. Never rejects, so it is
   * safe in a `finally` block.
   */
  close(): Promise<void>;
}

export interface LeaseInfo {
  readonly id: LeaseId;
  readonly ttlMs: number;
  /**
   * Remaining TTL by the responding member's lease clock. A follower overestimates it by the
   * message latency from the leader.
   */
  readonly remainingMs: number;
  /** The attached keys in byte order. Empty unless requested. At most 64 MiB in total. */
  readonly keys: readonly Bytes[];
}

/** Operations on any lease in the cluster, including those of other clients. Its reads are linearizable. */
export interface Leases {
  /** Returns all lease IDs, earliest expiry first. */
  list(options?: CallOptions): Promise<readonly LeaseId[]>;
  /** Returns undefined if the lease does not exist. */
  get(id: LeaseId, options?: CallOptions & { readonly keys?: boolean | undefined }): Promise<LeaseInfo | undefined>;
  /** Rejects with NOT_FOUND if the lease does not exist. An expired lease cannot be revived. */
  renew(id: LeaseId, options?: CallOptions): Promise<{ readonly ttlMs: number }>;
  /**
   * Revokes the lease and deletes its keys at one revision. Rejects with NOT_FOUND if the lease
   * does not exist.
   */
  revoke(id: LeaseId, options?: CallOptions): Promise<void>;
}

/** Types that the key-value API and the lease API share. */

/** Bytes returned to, and owned by, the caller. */
export type Bytes = Uint8Array<ArrayBuffer>;

/** 16 lowercase hex digits. */
export type LeaseId = string;

/** Options that every call accepts. */
export interface CallOptions {
  /** Aborting it rejects the call with ABORTED. This cancels the wait, not the write. */
  readonly signal?: AbortSignal | undefined;
  /**
   * Deadline for the whole call, including queueing, retries and failover. Defaults to the engine's
   * `timeoutMs` (5,000); Infinity disables it. If quorum has already been lost for longer than
   * this, a call that needs it fails fast with UNAVAILABLE.
   */
  readonly timeoutMs?: number | undefined;
}

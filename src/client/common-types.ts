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

/** Options of every call that returns a page. */
export interface PageOptions extends CallOptions {
  /** Maximum number of entries in the page. Each call documents its default. */
  readonly limit?: number | undefined;
  /** The `cursor` of the previous page of the same call. A malformed one is rejected with INVALID_ARGUMENT. */
  readonly cursor?: string | undefined;
}

/** An entry that exists from the first page to the last is returned exactly once. */
export interface Page {
  /**
   * Undefined on the last page, and only there: an earlier page can be short or even empty. It is opaque and does not
   * expire. It is not encrypted, so it can reveal a key that the caller may read, including its namespace.
   */
  readonly cursor: string | undefined;
}

/** Client call options. */

export interface RpcCallOptions {
  /**
   * Timeout after which the call fails with DEADLINE_EXCEEDED. It is propagated to the server. If
   * zero or negative, the call fails immediately. Default: none.
   */
  readonly timeoutMs?: number;
  /** Aborting this signal fails the call with CANCELLED, with the signal's reason as the cause. */
  readonly signal?: AbortSignal;
  /** Extra request headers, as a flat list of alternating lowercase names and values. */
  readonly headers?: readonly string[];
}

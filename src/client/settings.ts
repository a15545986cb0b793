/** The validated settings that embedded and remote clients have in common. */
import type { Consistency } from "../protocol/messages.ts";

/** Default deadline of a call, long enough for a leader election and a retry. */
export const CALL_TIMEOUT_MS_DEFAULT = 5_000;

export interface LogRecord {
  readonly level: "debug" | "info" | "warn" | "error";
  readonly message: string;
  readonly fields: Readonly<Record<string, string | number | boolean>>;
}

export interface ClientSettings {
  readonly consistency: Consistency;
  readonly allowConsistencyOverride: boolean;
  readonly timeoutMs: number;
  readonly closeTimeoutMs: number;
  readonly pendingCallsMax: number;
  readonly requestBytesMax: number;
  readonly txnOpsMax: number;
  /** Maximum size of one log entry's results on this node. */
  readonly responseBytesMax: number;
  readonly watchersMax: number;
  /** Maximum unread bytes that the node sends to one watch. */
  readonly watchCreditBytes: number;
  /** Approximate number of bytes that a scan holds at a time. */
  readonly scanPageBytes: number;
  /** Minimum TTL of a kept-alive lease. */
  readonly keptTtlMsMin: number;
  readonly log: ((record: LogRecord) => void) | undefined;
}

/**
 * Per-watch flow control window: the node sends this many bytes of events, then waits for them to
 * be consumed.
 */
export const WATCH_WINDOW_BYTES: number = 256 << 10;

/** Default time for close() to finish. */
export const CLOSE_TIMEOUT_MS = 10_000;

/** Default maximum number of calls in flight per client. */
export const PENDING_CALLS_MAX = 100_000;

/** Approximate size of a scan page. */
export const SCAN_PAGE_BYTES: number = 256 << 10;

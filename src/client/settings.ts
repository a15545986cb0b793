/** The validated settings that embedded and remote clients have in common. */
import type { Consistency } from "../protocol/public-types.ts";

export interface LogRecord {
  readonly level: "debug" | "info" | "warn" | "error";
  readonly message: string;
  readonly fields: Readonly<Record<string, string | number | boolean>>;
}

/** Calls the application's logger, which must not stop the engine by throwing or rejecting. */
export function callLogger(log: ClientSettings["log"], record: LogRecord): void {
  (async () => log?.(record))().catch(() => {});
}

export interface ClientSettings {
  readonly consistency: Consistency;
  readonly allowConsistencyOverride: boolean;
  readonly timeoutMs: number;
  readonly closeTimeoutMs: number;
  /** Whether the application or its platform has set `closeTimeoutMs`, which then also limits the grace period. */
  readonly isDeadlineKnown?: boolean;
  readonly maxPendingCalls: number;
  readonly maxRequestBytes: number;
  readonly maxTxnOps: number;
  /** Maximum size of one log entry's results on this node. */
  readonly maxResponseBytes: number;
  readonly maxWatches: number;
  /** Maximum unread bytes that the node sends to one watch. */
  readonly watchCreditBytes: number;
  /** Approximate number of bytes that a scan holds at a time. */
  readonly scanPageBytes: number;
  /** Minimum TTL of a kept-alive lease. */
  readonly minKeepAliveTtlMs: number;
  readonly log: ((record: LogRecord) => void) | undefined;
  /** False if another client logs the changes of the same node. */
  readonly logsStatus?: boolean | undefined;
}

/** The validated settings that embedded and remote clients have in common. */
import { invalidArgument, type OptionNames } from "../errors.ts";
import { emitProcessWarning } from "../host/process/node-process.ts";
import type { Consistency } from "../protocol/public-types.ts";
import { FEATURE_TTL_MS_DEFAULT } from "./limits.ts";
import { toLogFunction, type LogOption, type LogRecord } from "./logger.ts";

/**
 * The shortest TTL that outlasts a failover, in election timeouts. A holder has 0.57 of its TTL left when a renewal is due,
 * and replacing a hung leader takes up to two timeouts.
 */
const SAFE_TTL_ELECTION_TIMEOUTS = 4;
/** The default TTL also outlasts a second round, after a split vote. */
const LEASE_TTL_ELECTION_TIMEOUTS = 7;

/** Returns the default of `leaseTtlMs`. */
export function defaultLeaseTtlMs(electionTimeoutMs = 0): number {
  return Math.max(FEATURE_TTL_MS_DEFAULT, Math.ceil(LEASE_TTL_ELECTION_TIMEOUTS * electionTimeoutMs));
}

export type { LogRecord };

let hasLoggerFailed = false;

/** Calls the application's logger, which must not stop the engine by throwing or rejecting. Reports the first failure. */
export function callLogger(log: LogOption | undefined, record: LogRecord): void {
  if (log === undefined) return;
  (async () => toLogFunction(log)(record))().catch(() => {
    if (hasLoggerFailed) return;
    hasLoggerFailed = true;
    /**
     * @message has thrown, so records are being lost
     * Your `log` option threw, usually because a method lost its `this`. Pass `logger` instead of `logger.info`.
     */
    emitProcessWarning(invalidArgument("log", "has thrown, so records are being lost; pass the logger, not one of its methods"));
  });
}

/** Such a TTL works until the first failover, so it is reported even without a logger. */
export function warnIfTtlIsShort(leaseTtlMs: number, electionTimeoutMs: number, log: LogOption | undefined): void {
  const safeMs = SAFE_TTL_ELECTION_TIMEOUTS * electionTimeoutMs;
  if (leaseTtlMs >= safeMs) return;
  const risk = "healthy holders would lose their locks and jobs";
  /**
   * @message may not outlast a failover
   * `leaseTtlMs` is so short that healthy processes can lose their locks and jobs during an election. Use at least the value
   * in the message.
   */
  const reason = `${leaseTtlMs} may not outlast a failover, in which ${risk}; use at least ${safeMs}`;
  const warning = invalidArgument("leaseTtlMs", reason);
  if (log === undefined) emitProcessWarning(warning);
  else callLogger(log, { level: "warn", message: warning.message, fields: {} });
}

export interface ClientSettings {
  /** How messages spell options, if not as the API does. */
  readonly optionNames?: OptionNames | undefined;
  readonly consistency: Consistency;
  readonly allowConsistencyOverride: boolean;
  readonly timeoutMs: number;
  readonly closeTimeoutMs: number;
  /** Whether the application or its platform has set `closeTimeoutMs`, which then also limits the grace period. */
  readonly isDeadlineKnown?: boolean;
  readonly maxPendingCalls: number;
  readonly maxRequestBytes: number;
  /** Set if a server receives the requests, which makes no exception from `maxRequestBytes`. */
  readonly isRemote?: boolean;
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
  /** The member's, which the default TTL of leases follows. Undefined if it has not said. */
  readonly electionTimeoutMs?: number | undefined;
  readonly releaseOnExit: boolean;
  readonly log: ((record: LogRecord) => void) | undefined;
  /** False if another client logs the changes of the same node. */
  readonly logsStatus?: boolean | undefined;
}

/** Reports what the application must not miss. Without a logger, it becomes a process warning. */
export function warnApplication(log: LogOption | undefined, message: string, fields: LogRecord["fields"] = {}): void {
  if (log === undefined) emitProcessWarning(new Error(message));
  else callLogger(log, { level: "warn", message, fields });
}

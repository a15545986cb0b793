/** The options for a Raft instance: member ID, recovered state, timing and limits. */
import { assert } from "../assert.ts";
import type { MemberId } from "./configuration.ts";
import type { ClockMark } from "./lease-clock.ts";
import type { RecoveredLog } from "./ready.ts";
import { SUSPENSION_MS, type RaftLimits, RAFT_LIMITS_DEFAULT } from "../limits.ts";

/** Timing parameters, in milliseconds. */
export interface RaftTiming {
  /**
   * The election timeout T. A follower campaigns after T to 2T without a leader. A leader steps
   * down after T without a quorum.
   */
  readonly electionTimeoutMs: number;
  readonly heartbeatMs: number;
  /**
   * Maximum clock drift between two members within one electionTimeoutMs. Defaults to a tenth of
   * that, but at least 50.
   */
  readonly leaseDriftMs?: number;
  /**
   * Minimum interval between appends to a member that is not needed for the quorum
   * (replication.ts). Defaults to 0, which sends every entry to all members immediately.
   */
  readonly batchDelayMs?: number;
}

export interface RaftOptions {
  readonly id: MemberId;
  readonly recovered: RecoveredLog;
  readonly timing: RaftTiming;
  /** The election timeout before the restart, if it was longer. Promises not to vote that were based on it are honored. */
  readonly previousTimeoutMs?: number | undefined;
  /**
   * An index that is known to be committed. Leader completeness lets no member win without it, so one that lacks it does not
   * campaign. That matters only for an outdated copy of a log, whose former voters might still elect it.
   */
  readonly committedIndex?: number | undefined;
  /** Whether `recovered` may be older than what this member has promised. It then ignores every message until limitPromises(). */
  readonly mayHaveForgotten?: boolean | undefined;
  readonly limits?: Partial<RaftLimits>;
  /** Returns random integers x with 0 <= x < 2^32. */
  readonly random: () => number;
  /** The monotonic time at construction, in milliseconds. */
  readonly now: number;
  /**
   * The name of the origin that `now` counts from (lease-clock.ts). Without it, another process
   * cannot compare its clock with this one.
   */
  readonly clockOrigin?: string | undefined;
  /** The clock mark for the last term of the recovered log. Useful only together with `wallNow`. */
  readonly clockMark?: ClockMark | undefined;
  /** The wall-clock time at construction, in milliseconds. */
  readonly wallNow?: number | undefined;
}

/**
 * Fills in the defaults. Heartbeats must be more frequent than election timeouts.
 */
export function resolveTiming(timing: RaftTiming): Required<RaftTiming> {
  const leaseDriftMs =
    timing.leaseDriftMs ?? Math.min(Math.max(timing.electionTimeoutMs / 10, SUSPENSION_MS), timing.electionTimeoutMs * 0.9);
  assert(timing.heartbeatMs > 0 && timing.heartbeatMs < timing.electionTimeoutMs, "0 < heartbeatMs < electionTimeoutMs");
  assert(leaseDriftMs >= 0 && leaseDriftMs < timing.electionTimeoutMs, "0 <= leaseDriftMs < electionTimeoutMs");
  const { electionTimeoutMs, heartbeatMs, batchDelayMs = 0 } = timing;
  return { electionTimeoutMs, heartbeatMs, leaseDriftMs, batchDelayMs };
}

/** Fills in the defaults. Each limit must allow at least one message or byte. */
export function resolveRaftLimits(limits: Partial<RaftLimits> = {}): RaftLimits {
  const resolved = { ...RAFT_LIMITS_DEFAULT, ...limits };
  assert(
    resolved.maxInflightMessages >= 1 && resolved.maxInflightBytes >= 1,
    "maxInflightMessages and maxInflightBytes must be at least 1",
  );
  assert(
    resolved.maxAppendBytes >= 1 && resolved.maxUncommittedBytes >= 1,
    "maxAppendBytes and maxUncommittedBytes must be at least 1",
  );
  return resolved;
}

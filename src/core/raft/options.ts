/**
 * Defines the options of a Raft object: the id of the member, what the disk remembers, the timing
 * and the bounds.
 */
import { assert } from "../assert.ts";
import type { MemberId } from "./configuration.ts";
import type { ClockMark } from "./lease-clock.ts";
import type { RecoveredLog } from "./ready.ts";

/** The times of a member, in milliseconds. */
export interface RaftTiming {
  /**
   * The election timeout T. A follower campaigns after T to 2T without a leader. A leader steps
   * down after T without a quorum.
   */
  readonly electionTimeoutMs: number;
  readonly heartbeatMs: number;
  /**
   * How much the clocks of two members may diverge within one electionTimeoutMs. The default is a
   * tenth of it, but at least 50.
   */
  readonly leaseDriftMs?: number;
  /**
   * A member that the quorum does not need gets an append at most once in this time (replication.ts).
   * The default is 0: all members get each entry at once.
   */
  readonly batchDelayMs?: number;
}

/** The bounds on memory and on messages under way. */
export interface RaftLimits {
  /**
   * Entries that are persisted and applied leave memory while the log takes more than this.
   * Default: 64 MiB.
   */
  readonly entriesInMemoryBytesMax: number;
  /**
   * The bounds on appends that a follower has not acknowledged yet, in messages and in bytes.
   * Defaults: 256 and 8 MiB.
   */
  readonly inflightMessagesMax: number;
  readonly inflightBytesMax: number;
  /**
   * The bound on the entries of one append. A single larger entry is still sent. Default: 1 MiB.
   */
  readonly appendBytesMax: number;
  /**
   * The bound on the leader's entries that are not committed yet, or not on its own disk yet.
   * Above it, proposals are refused. Default: 64 MiB.
   */
  readonly uncommittedBytesMax: number;
}

/** The options of a Raft object. */
export interface RaftOptions {
  readonly id: MemberId;
  readonly recovered: RecoveredLog;
  readonly timing: RaftTiming;
  readonly limits?: Partial<RaftLimits>;
  /** Returns random integers x with 0 <= x < 2^32. */
  readonly random: () => number;
  /** The monotonic time at construction, in milliseconds. */
  readonly now: number;
  /**
   * The name of the origin that `now` counts from (lease-clock.ts). If it is absent, another
   * process cannot compare its clock with this one.
   */
  readonly clockOrigin?: string | undefined;
  /**
   * Holds what is known of the lease clock in the last term of the recovered log. It is of use
   * with `wallNow`.
   */
  readonly clockMark?: ClockMark | undefined;
  /** The time of the wall clock at construction, in milliseconds. */
  readonly wallNow?: number | undefined;
}

const DEFAULT_LIMITS: RaftLimits = {
  entriesInMemoryBytesMax: 64 << 20,
  inflightMessagesMax: 256,
  inflightBytesMax: 8 << 20,
  appendBytesMax: 1 << 20,
  uncommittedBytesMax: 64 << 20,
};

/** The bound on reads that wait at one member: its own and those of other members. */
export const PENDING_READS_MAX = 65_536;
/**
 * How long a commit may wait before a follower is told of it. An append that leaves in the
 * meantime tells the follower at no cost.
 */
export const COMMIT_DELAY_MS = 2;
/**
 * If the wall clock and the monotonic clock have moved apart by more than this since the last
 * comparison, the machine was suspended.
 */
export const SUSPENSION_MS = 50;
/**
 * The highest term that is accepted. No cluster holds this many elections, so a higher term is
 * garbage. The bound keeps every term that is counted up from a valid one a safe integer.
 */
export const TERM_MAX: number = 2 ** 52;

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

/** Fills in the defaults. Each bound must allow at least one message or byte. */
export function resolveRaftLimits(limits: Partial<RaftLimits> = {}): RaftLimits {
  const resolved = { ...DEFAULT_LIMITS, ...limits };
  assert(resolved.inflightMessagesMax >= 1 && resolved.inflightBytesMax >= 1, "the bounds allow at least one message in flight");
  assert(resolved.appendBytesMax >= 1 && resolved.uncommittedBytesMax >= 1, "the bounds allow sending and proposing");
  return resolved;
}

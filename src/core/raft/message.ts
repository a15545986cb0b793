/**
 * The Raft messages exchanged between members. The network may drop, delay, duplicate and reorder
 * them.
 *
 * InstallSnapshot only offers a snapshot. The snapshot data is sent over a separate connection and
 * is not part of this union.
 */
import type { Configuration, MemberId } from "./configuration.ts";
import type { Entry } from "./entry.ts";
import type { ClockMark } from "./lease-clock.ts";

interface Envelope {
  readonly from: MemberId;
  readonly to: MemberId;
  /**
   * The sender's current term. In a pre-vote it is the term in which the sender would campaign.
   */
  readonly term: number;
}

/**
 * Requests a vote (Raft 5.2, 5.4.1). With `preVote`, it only checks whether the vote would be
 * granted and changes no state at the receiver (thesis 9.6).
 */
export interface RequestVote extends Envelope {
  readonly kind: "RequestVote";
  readonly preVote: boolean;
  readonly lastLogIndex: number;
  readonly lastLogTerm: number;
  /**
   * Whether the leader itself requested this election (thesis 3.10). If so, the receiver votes even
   * though it has recently heard from a leader.
   */
  readonly transfer: boolean;
}

/** The response to RequestVote. A granted pre-vote carries the term from the request. */
export interface RequestVoteReply extends Envelope {
  readonly kind: "RequestVoteReply";
  readonly preVote: boolean;
  readonly granted: boolean;
}

/**
 * Replicates entries to a follower (Raft 5.3). `entries` are contiguous and start right after
 * prevLogIndex.
 */
export interface AppendEntries extends Envelope {
  readonly kind: "AppendEntries";
  readonly prevLogIndex: number;
  readonly prevLogTerm: number;
  readonly commitIndex: number;
  readonly entries: readonly Entry[];
}

/** The response to AppendEntries. Success is sent only after the follower has persisted the entries. */
export interface AppendEntriesReply extends Envelope {
  readonly kind: "AppendEntriesReply";
  readonly success: boolean;
  /**
   * On success, the index through which the follower's log is persisted and matches the leader's.
   * On rejection, the rejected prevLogIndex.
   */
  readonly index: number;
  /**
   * On rejection, where the leader should probe next (the conflicting-term optimization of Raft
   * 5.3) and the follower's term at that index. Both are 0 on success.
   */
  readonly conflictIndex: number;
  readonly conflictTerm: number;
}

/**
 * Asserts leadership and propagates the commit index. `commitIndex` is capped at the follower's
 * matchIndex or, in round 0, at the last entry sent to it. A heartbeat can
 * overtake appends that are still in flight.
 */
export interface Heartbeat extends Envelope {
  readonly kind: "Heartbeat";
  readonly commitIndex: number;
  /** The leader's full commit index, which may be far ahead of the receiver's log. */
  readonly leaderCommitIndex: number;
  /**
   * The leader's round number, starting at 1. The reply confirms that the sender was still leader
   * when it sent the round. Round 0 requests no reply.
   */
  readonly round: number;
  /**
   * The leader's lease clock reading, as an integer. A member that received it recently can
   * continue the clock without losing time if it becomes leader.
   */
  readonly clockMs: number;
}

/** Acknowledges a heartbeat round. It also informs a stale leader of the newer term. */
export interface HeartbeatReply extends Envelope {
  readonly kind: "HeartbeatReply";
  readonly round: number;
}

/** A follower's request to the leader for a read index (thesis 6.4). */
export interface ReadIndex extends Envelope {
  readonly kind: "ReadIndex";
  readonly requestId: number;
  /** Present if the leader may respond under its lease, without a round. */
  readonly allowsLease?: true;
}

/** The response to the ReadIndex with the same `requestId`. */
export interface ReadIndexReply extends Envelope {
  readonly kind: "ReadIndexReply";
  readonly requestId: number;
  readonly index: number;
}

/** Announces that the leader's own log is durable through `index` (follower-commit.ts). */
export interface DurableIndex extends Envelope {
  readonly kind: "DurableIndex";
  readonly index: number;
}

/** Instructs a member to campaign immediately (thesis 3.10). */
export interface TimeoutNow extends Envelope {
  readonly kind: "TimeoutNow";
}

/** The metadata of a snapshot, which replaces the log through its last included entry. */
export interface SnapshotMeta {
  readonly lastIncludedIndex: number;
  readonly lastIncludedTerm: number;
  /** The configuration in effect at lastIncludedIndex. It may be joint and need not be the latest. */
  readonly configuration: Configuration;
  /** The lease clock reading of the entry at lastIncludedIndex. */
  readonly clockMs: number;
  /**
   * Present only if the member was leader when it stored the snapshot. Local to that member's disk
   * and never sent.
   */
  readonly clockMark?: ClockMark | undefined;
}

/** Offers a snapshot to a follower (Raft 7). The data follows on a separate connection. */
export interface InstallSnapshot extends Envelope {
  readonly kind: "InstallSnapshot";
  readonly snapshot: SnapshotMeta;
}

export type Message =
  | RequestVote
  | RequestVoteReply
  | AppendEntries
  | AppendEntriesReply
  | Heartbeat
  | HeartbeatReply
  | ReadIndex
  | ReadIndexReply
  | DurableIndex
  | TimeoutNow
  | InstallSnapshot;

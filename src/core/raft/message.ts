/**
 * The messages of consensus between members. Links may lose, delay, repeat and reorder them.
 *
 * InstallSnapshot only offers a snapshot. The bytes of the snapshot travel on a connection of
 * their own and are not part of this union.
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
 * Asks for a vote (Raft 5.2, 5.4.1). With `preVote` it only asks whether the vote would be
 * granted, and changes nothing at the receiver (thesis 9.6).
 */
export interface RequestVote extends Envelope {
  readonly kind: "RequestVote";
  readonly preVote: boolean;
  readonly lastLogIndex: number;
  readonly lastLogTerm: number;
  /**
   * It is true if the leader itself asked for this election (thesis 3.10). The receiver then votes
   * although it has heard from a leader.
   */
  readonly transfer: boolean;
}

/** Answers a request for a vote. A granted pre-vote carries the term that was asked about. */
export interface RequestVoteReply extends Envelope {
  readonly kind: "RequestVoteReply";
  readonly preVote: boolean;
  readonly granted: boolean;
}

/**
 * Carries entries to a follower (Raft 5.3). `entries` begin directly behind prevLogIndex and have
 * no gap.
 */
export interface AppendEntries extends Envelope {
  readonly kind: "AppendEntries";
  readonly prevLogIndex: number;
  readonly prevLogTerm: number;
  readonly commitIndex: number;
  readonly entries: readonly Entry[];
}

/** Answers an append. A success is sent only when the entries are on the follower's disk. */
export interface AppendEntriesReply extends Envelope {
  readonly kind: "AppendEntriesReply";
  readonly success: boolean;
  /**
   * On success: the follower's log agrees with the leader's up to this index and has it on disk.
   * On refusal: the prevLogIndex that was refused.
   */
  readonly index: number;
  /**
   * On refusal: where the leader should look next (Raft 5.3, the optimization with conflicting
   * terms), and the follower's term at that index. On success both are 0.
   */
  readonly conflictIndex: number;
  readonly conflictTerm: number;
}

/**
 * Confirms leadership and tells a follower what is committed. `commitIndex` is at most the
 * follower's matchIndex, because a heartbeat can overtake the appends that the follower has yet to
 * receive.
 */
export interface Heartbeat extends Envelope {
  readonly kind: "Heartbeat";
  readonly commitIndex: number;
  /** All that the leader knows to be committed. The receiver may lack much of it. */
  readonly leaderCommitIndex: number;
  /**
   * The number of the leader's round, from 1. The reply confirms that the sender still led when it
   * sent the round. Round 0 means that no reply is wanted.
   */
  readonly round: number;
  /**
   * The leader's reading of the lease clock, as a whole number. A member that has received it
   * lately continues the clock without a loss if it becomes leader.
   */
  readonly clockMs: number;
}

/** Confirms a round of heartbeats. To a leader of the past, it also shows the later term. */
export interface HeartbeatReply extends Envelope {
  readonly kind: "HeartbeatReply";
  readonly round: number;
}

/** Asks the leader for a read index, on behalf of a follower (thesis 6.4). */
export interface ReadIndex extends Envelope {
  readonly kind: "ReadIndex";
  readonly requestId: number;
}

/** Answers a ReadIndex with the same `requestId`. */
export interface ReadIndexReply extends Envelope {
  readonly kind: "ReadIndexReply";
  readonly requestId: number;
  readonly index: number;
}

/** Tells a member to campaign at once (thesis 3.10). */
export interface TimeoutNow extends Envelope {
  readonly kind: "TimeoutNow";
}

/** Describes what a snapshot stands for: the log up to its last included entry. */
export interface SnapshotMeta {
  readonly lastIncludedIndex: number;
  readonly lastIncludedTerm: number;
  /**
   * The configuration in force at lastIncludedIndex, which may be joint. It need not be the latest
   * one.
   */
  readonly configuration: Configuration;
  /** The lease clock in the entry at lastIncludedIndex. */
  readonly clockMs: number;
  /**
   * Present only if the member that stored the snapshot was leader at that time. It stays on that
   * member's disk and is never sent.
   */
  readonly clockMark?: ClockMark | undefined;
}

/** Offers a snapshot to a follower (Raft 7). The bytes follow on their own connection. */
export interface InstallSnapshot extends Envelope {
  readonly kind: "InstallSnapshot";
  readonly snapshot: SnapshotMeta;
}

/** All messages of consensus. `kind` tells them apart. */
export type Message =
  | RequestVote
  | RequestVoteReply
  | AppendEntries
  | AppendEntriesReply
  | Heartbeat
  | HeartbeatReply
  | ReadIndex
  | ReadIndexReply
  | TimeoutNow
  | InstallSnapshot;

/** Completes a description that was read as JSON. Version 0.1 has left out its feature level, 1. */
export function withFeatureLevel(meta: SnapshotMeta): SnapshotMeta {
  const { featureLevel = 1 } = meta.configuration as Partial<Configuration>;
  return { ...meta, configuration: { ...meta.configuration, featureLevel } };
}

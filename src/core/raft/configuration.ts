/**
 * Cluster membership configurations (Raft 6, thesis 4).
 *
 * A configuration takes effect as soon as its entry is appended to the log, and is rolled back if
 * that entry is truncated. `outgoing` is non-empty only in a joint configuration, where every
 * quorum needs a majority of both `incoming` and `outgoing`.
 */

/** A member ID: 16 lowercase hex digits. */
export type MemberId = string;

/** The cluster's record of one member. */
export interface MemberRecord {
  readonly id: MemberId;
  readonly name: string;
  /** The "host:port" address that peers connect to. Empty in a single-member cluster with no listener. */
  readonly peerAddress: string;
  readonly clientAddresses: readonly string[];
  /**
   * A random string generated with the data directory, so a member whose disk was wiped has a new
   * one. Only votes and acknowledgments from the recorded incarnation count.
   *
   * Empty for a learner that an operator has added but that has never started. The first process
   * that joins from its address becomes this member.
   */
  readonly incarnation: string;
  /** Whether this is a learner that should be promoted to voter. */
  readonly promotable: boolean;
  /**
   * Set if an operator added the member. If promotable, it becomes a voter even if that makes the
   * number of voters even.
   */
  readonly isAdded?: true;
  /** Set for a learner that is leaving. The leader removes it once it has stopped. */
  readonly isLeaving?: true;
  /** Set for a promotable learner that gave up its vote to stop, and gets it back on its return. Feature level 2. */
  readonly isStopped?: true;
}

/** A tiebreak without which some entries of this log would not be committed. */
export interface Win {
  readonly tiebreaker: string;
  readonly winner: MemberId;
  readonly loser: MemberId;
  /** The state machine's revision when the winner went on alone. Only reports use it. */
  readonly revision: number;
}

/** A cluster configuration. It is joint if `outgoing` is non-empty. */
export interface Configuration {
  /** The voters (those of C_new in a joint configuration). Sorted, without duplicates. */
  readonly incoming: readonly MemberId[];
  /** The voters of C_old in a joint configuration, otherwise empty. */
  readonly outgoing: readonly MemberId[];
  /** The members that receive the log but do not vote. Disjoint from `incoming` and `outgoing`. */
  readonly learners: readonly MemberId[];
  /**
   * The voters of C_old that become learners when the joint configuration ends. Each is in
   * `outgoing` and not in `incoming`.
   */
  readonly learnersNext: readonly MemberId[];
  /** One record for each ID above, sorted by ID. */
  readonly members: readonly MemberRecord[];
  /**
   * The feature level that all members support, whose features may therefore be logged and sent. It
   * never decreases. The state machine defines what each level means (feature-levels.ts).
   */
  readonly featureLevel: number;
  /** Set in the last configuration of a cluster that has ended. Its leader accepts no proposal. */
  readonly isSealed?: true;
  /** The tiebreakers of `incoming` and `outgoing` (tiebreak.ts). Only a half with exactly two voters can have one. */
  readonly tiebreaker?: string;
  readonly outgoingTiebreaker?: string;
  /** The latest wins whose losers have not followed this log since. No quorum depends on them, so any version may drop them. */
  readonly wins?: readonly Win[];
  /** Set if a leader serves only while it holds the cluster lease (cluster-lease.ts). */
  readonly needsClusterLease?: true;
}

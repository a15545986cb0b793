/**
 * A configuration says who takes part in the cluster (Raft 6, thesis 4).
 *
 * A configuration takes effect when its entry is appended to the log. It is taken back if that
 * entry is truncated. `outgoing` is empty except in a joint configuration. While it is not empty,
 * every quorum needs a majority of `incoming` and a majority of `outgoing`.
 */

/** The id of a member: 16 lower-case hex digits. */
export type MemberId = string;

/** Describes one member, as the cluster knows it. */
export interface MemberRecord {
  readonly id: MemberId;
  readonly name: string;
  /**
   * The address that other members connect to, as "host:port". It is empty in a cluster of one
   * that has no listener.
   */
  readonly peerAddress: string;
  readonly clientAddresses: readonly string[];
  /**
   * A random text that is made together with the data directory. A member whose disk was wiped has
   * a new one. Only votes and acknowledgements of the incarnation recorded here count.
   *
   * It is empty for a learner that an operator has added and that no process has been yet. The first
   * process that joins from its address becomes this member.
   */
  readonly incarnation: string;
  /** It is true for a learner that is to become a voter. */
  readonly promotable: boolean;
  /**
   * An operator has added the member. If it is promotable, it becomes a voter even if the number of
   * voters is even then.
   */
  readonly isAdded?: true;
}

/** A configuration of the cluster. It is joint while `outgoing` is not empty. */
export interface Configuration {
  /**
   * The voters. In a joint configuration these are the voters of C_new. The list is sorted and has
   * no duplicates.
   */
  readonly incoming: readonly MemberId[];
  /** The voters of C_old while the configuration is joint, else empty. */
  readonly outgoing: readonly MemberId[];
  /**
   * The members that receive the log and do not vote. No id of this list is also in `incoming` or
   * `outgoing`.
   */
  readonly learners: readonly MemberId[];
  /**
   * The voters of C_old that become learners when the joint configuration ends. Each is in
   * `outgoing` and not in `incoming`.
   */
  readonly learnersNext: readonly MemberId[];
  /** One record for each id above, sorted by id. */
  readonly members: readonly MemberRecord[];
  /**
   * All members know this feature level, so its features may be written to the log and sent. It
   * never goes down. The levels themselves are the affair of the state machine (levels.ts).
   */
  readonly featureLevel: number;
}

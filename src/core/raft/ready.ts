/**
 * A Ready says what the caller has to do after a turn of Raft. The order is what keeps it safe:
 *
 * 1. `messages` may be sent at once. They promise nothing about this member's disk.
 * 2. `vote` and `entries` go to the log in one write. The writes are made in the order in which
 *    the Readies were taken.
 * 3. When that write is on disk, and so every earlier one, `messagesAfterPersist` are sent, and
 *    Raft is told with onPersisted() and onVotePersisted().
 * 4. Entries up to `commitIndex` may be applied at any time, even if this member's own disk does
 *    not have them yet.
 */
import type { MemberId } from "./configuration.ts";
import type { Entry } from "./entry.ts";
import type { Message, SnapshotMeta } from "./message.ts";

/** The term and the vote that a member must not forget (Raft figure 2). */
export interface Vote {
  readonly term: number;
  readonly votedFor: MemberId | undefined;
}

/**
 * The role of a member. A preCandidate asks whether it could win before it campaigns (thesis 9.6).
 */
export type Role = "follower" | "preCandidate" | "candidate" | "leader";

/**
 * Answers the read that was asked for with this id. The read may be served once `index` is
 * applied. If `index` is undefined, no leader could answer; the caller may ask again.
 */
export interface ReadState {
  readonly requestId: number;
  readonly index: number | undefined;
}

/**
 * Asks for entries that a lagging follower needs and that are no longer in memory. The caller
 * answers with onLogRead().
 */
export interface LogRead {
  readonly to: MemberId;
  /** The first and the last index that are wanted. */
  readonly from: number;
  readonly through: number;
  readonly bytesMax: number;
}

/**
 * Asks the caller to send its latest snapshot to a follower that needs entries which the log no
 * longer has. The caller answers with onSnapshotSent().
 */
export interface SnapshotSend {
  readonly to: MemberId;
}

/** Reports a follower that no longer has entries that it acknowledged. They are sent again. */
export interface LostTail {
  readonly member: MemberId;
  readonly acknowledgedIndex: number;
}

/** The work that a turn has led to. The order above applies. */
export interface Ready {
  /** The term and the vote, if one of them changed since the last Ready. */
  readonly vote: Vote | undefined;
  /**
   * The entries to write, without a gap. The first may replace an entry that an earlier Ready
   * appended. It then replaces everything behind it too.
   */
  readonly entries: readonly Entry[];
  readonly messages: readonly Message[];
  readonly messagesAfterPersist: readonly Message[];
  readonly readStates: readonly ReadState[];
  readonly logReads: readonly LogRead[];
  readonly snapshotSends: readonly SnapshotSend[];
  readonly lostTails: readonly LostTail[];
}

/**
 * The last entry of a write that is on this member's disk. It is ignored if the log holds another
 * term at this index by then.
 */
export interface PersistedTo {
  readonly index: number;
  readonly term: number;
}

/** Describes the log that a member finds when it starts. */
export interface RecoveredLog {
  readonly vote: Vote;
  /**
   * The state that the member starts from: its newest snapshot, or the founding of the cluster. It
   * is committed, so it is never truncated.
   */
  readonly base: SnapshotMeta;
  /**
   * The first entry that can still be read. It is at most base.lastIncludedIndex + 1, and lower if
   * entries before the snapshot were kept for other members.
   */
  readonly firstIndex: number;
  /** The last entry of the log. It is at least base.lastIncludedIndex. */
  readonly lastIndex: number;
  /**
   * Runs of equal term. Each holds from its index up to the next run's. They ascend, and the first
   * covers firstIndex - 1.
   */
  readonly terms: readonly { readonly index: number; readonly term: number }[];
  /** All configuration entries above the base, in ascending order. */
  readonly configurationEntries: readonly Entry[];
  /**
   * The last entries of the log, without a gap up to lastIndex. The reader of the log decides how
   * many it keeps.
   */
  readonly tail: readonly Entry[];
}

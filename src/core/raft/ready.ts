/**
 * A Ready describes the work that the caller must do after an iteration of Raft. Safety depends on
 * this order:
 *
 * 1. `messages` may be sent immediately, since they promise nothing about this member's disk.
 * 2. `vote` and `entries` are written to the log in a single write. Writes must be issued in the
 *    order in which the Readies were taken.
 * 3. Once that write, and thus every earlier one, is durable, send `messagesAfterPersist` and call
 *    onPersisted() and onVotePersisted().
 * 4. Entries up to `commitIndex` may be applied at any time, even before this member has persisted
 *    them.
 */
import type { MemberId } from "./configuration.ts";
import type { Entry } from "./entry.ts";
import type { Message, SnapshotMeta } from "./message.ts";

/** The term and vote, which a member must persist (Raft figure 2). */
export interface Vote {
  readonly term: number;
  readonly votedFor: MemberId | undefined;
}

/** A member's role. A preCandidate checks whether it could win before it campaigns (thesis 9.6). */
export type Role = "follower" | "preCandidate" | "candidate" | "leader";

/**
 * The result of the read request with this ID. The read may be served once `index` has been
 * applied. If `index` is undefined, no leader responded, and the caller may retry.
 */
export interface ReadState {
  readonly requestId: number;
  readonly index: number | undefined;
}

/**
 * A request to read entries that a lagging follower needs but that are no longer in memory. The
 * caller responds with onLogRead().
 */
export interface LogRead {
  readonly to: MemberId;
  /** The requested index range, inclusive. */
  readonly from: number;
  readonly through: number;
  readonly maxBytes: number;
}

/**
 * A request to send the latest snapshot to a follower that needs entries that the log has
 * discarded. The caller responds with onSnapshotSent().
 */
export interface SnapshotSend {
  readonly to: MemberId;
}

/** Reports a follower that has lost entries that it had acknowledged. They will be resent. */
export interface LostTail {
  readonly member: MemberId;
  readonly acknowledgedIndex: number;
}

/** The work produced by one iteration, to be done in the order described above. */
export interface Ready {
  /** The term and vote, if either changed since the last Ready. */
  readonly vote: Vote | undefined;
  /**
   * Contiguous entries to write. The first may overwrite an entry from an earlier Ready, which also
   * discards everything after that entry.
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
 * The last entry of a write that this member has persisted. Ignored if the log has a different term
 * at this index by then.
 */
export interface PersistedTo {
  readonly index: number;
  readonly term: number;
}

/** The log that a member recovers at startup. */
export interface RecoveredLog {
  readonly vote: Vote;
  /**
   * The state that the member starts from: its newest snapshot or the cluster's bootstrap state. It
   * is committed and therefore never truncated.
   */
  readonly base: SnapshotMeta;
  /**
   * The first readable entry. At most base.lastIncludedIndex + 1, and lower if entries before the
   * snapshot were retained for other members.
   */
  readonly firstIndex: number;
  /** The last entry of the log. It is at least base.lastIncludedIndex. */
  readonly lastIndex: number;
  /**
   * Runs of equal terms in ascending order, each extending from its index to the next run's. The
   * first covers firstIndex - 1.
   */
  readonly terms: readonly { readonly index: number; readonly term: number }[];
  /** All configuration entries after the base, in ascending order. */
  readonly configurationEntries: readonly Entry[];
  /** A contiguous suffix of the log that ends at lastIndex. The log reader decides how long it is. */
  readonly tail: readonly Entry[];
}

/** The reads that are waiting for an index. The ReadIndex protocol that serves them is in read-index.ts. */
import type { MemberId } from "./configuration.ts";

/** Reads that arrived at the same time. */
export interface ReadIndexBatch {
  readonly sentAt: number;
  /** Whether the leader lease is enough for these reads. */
  readonly allowsLease: boolean;
  /** Local reads, by the caller's request IDs. */
  readonly local: number[];
  /** Reads forwarded by peers. */
  readonly remote: { readonly from: MemberId; readonly requestId: number }[];
}

/** A heartbeat round that a quorum has not confirmed yet, or whose index is not committed yet. */
export interface Round {
  /** 0 if the reads need no confirmation. */
  readonly round: number;
  readonly sentAt: number;
  /** The read index when the round was sent. */
  readonly index: number;
  readonly batches: readonly ReadIndexBatch[];
}

interface ForwardedRead {
  readonly sentAt: number;
  readonly batches: readonly ReadIndexBatch[];
}

/**
 * Pending reads, in three FIFO stages: waiting for a leader, for a round to be confirmed, or for
 * the leader's response.
 */
export class ReadQueue {
  waiting: ReadIndexBatch[] = [];
  rounds: Round[] = [];
  readonly forwards: Map<number, ForwardedRead> = new Map();
  /** The number of reads in all stages, at most RAFT_PENDING_READS_MAX. */
  count = 0;
  /** The latest round that a quorum has confirmed, and the latest that has gone to every member. */
  confirmedRound = 0;
  broadcastRound = 0;
  /** About how long a quorum takes to confirm a round. */
  roundTripMs = 0;
  /**
   * The ID of the next request to the leader. It starts at a random number so that a late reply to
   * a request from before a restart cannot match a new one.
   */
  nextForwardId: number;

  constructor(random: () => number) {
    this.nextForwardId = random() * 2 ** 20;
  }
}

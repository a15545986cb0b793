/** The state behind the leader lease. The rules that change it are in leader-lease.ts. */

/**
 * A follower promises not to vote for this fraction of its election timeout
 * after it hears from the leader. The promise bounds both the leader lease and the fastest failover.
 * A leader computes it for its followers, so it must be the same on all members.
 */
const VOTE_PROMISE_FRACTION = 0.25;
/**
 * Minimum duration of a follower's promise not to vote, unless the election timeout is shorter. After
 * subtracting the default drift margin, it leaves a lease of 1.5 default heartbeat intervals. It must be the
 * same on all members.
 */
const VOTE_PROMISE_MS_MIN = 250;

/** Returns how long a member with this election timeout does not vote after hearing from a leader. */
export function promiseMs(electionTimeoutMs: number): number {
  return Math.min(electionTimeoutMs, Math.max(VOTE_PROMISE_MS_MIN, VOTE_PROMISE_FRACTION * electionTimeoutMs));
}

export class LeaderLeaseState {
  /** The time at which the latest confirmed round was sent. */
  confirmedSentAt: number = Number.NEGATIVE_INFINITY;
  /** The first round that counts. Confirmations of earlier rounds are ignored. */
  minRound = 0;
  /** The term in which this member sent TimeoutNow, or 0. */
  forfeitedTerm = 0;
  /** The wall clock minus the monotonic clock, as of the first comparison or the last suspension. */
  clockOffset: number | undefined;
  /** The shortest election timeout among the peers, which determines the shortest promise. */
  minStickinessMs: number = Number.POSITIVE_INFINITY;
  /** When the last suspension was detected. */
  suspendedAt: number = Number.NEGATIVE_INFINITY;
  /** The end of the cluster lease (cluster-lease.ts). */
  clusterLeaseUntil: number = Number.NEGATIVE_INFINITY;
  /** The term in which this member may lead without it. */
  waivedTerm: number | undefined;
  /** How often this member has stepped down for lack of it, since it last renewed it in time. */
  leaselessTerms = 0;
  /** Set while this leader commits only what the backup has, to the last index that it has. */
  backedUpIndex: number | undefined;
}

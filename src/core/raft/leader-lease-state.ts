/** The state behind the leader lease. The rules that change it are in leader-lease.ts. */

/** A member's leader lease state. */
export class LeaderLeaseState {
  /** The time at which the latest confirmed round was sent. */
  confirmedSentAt: number = Number.NEGATIVE_INFINITY;
  /** The first round that counts. Confirmations of earlier rounds are ignored. */
  roundMin = 0;
  /** The term in which this member sent TimeoutNow, or 0. */
  forfeitedTerm = 0;
  /** The wall clock minus the monotonic clock, as of the first comparison or the last suspension. */
  clockOffset: number | undefined;
  /** The shortest time for which any peer rejects vote requests after hearing from a leader. */
  stickinessMsMin: number = Number.POSITIVE_INFINITY;
}

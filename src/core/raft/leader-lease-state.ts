/** The state behind the leader lease. The rules that change it are in leader-lease.ts. */
import { VOTE_PROMISE_FRACTION, VOTE_PROMISE_MS_MIN } from "../limits.ts";

/** Returns how long a member with this election timeout does not vote after hearing from a leader. */
export function promiseMs(electionTimeoutMs: number): number {
  return Math.min(electionTimeoutMs, Math.max(VOTE_PROMISE_MS_MIN, VOTE_PROMISE_FRACTION * electionTimeoutMs));
}

/** A member's leader lease state. */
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
}

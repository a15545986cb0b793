import { becomeFollower } from "./roles.ts";
import { quorumHeardAt } from "./leader-lease.ts";
import type { RaftState } from "./state.ts";
import { transferOnStepDown } from "./transfer.ts";

/** A leader steps down after this many election timeouts without the cluster lease, which takes three requests to a bucket. */
const CLUSTER_LEASE_WAIT_TIMEOUTS = 3;

/**
 * CheckQuorum: a leader steps down if it has not heard from a quorum for an election timeout
 * (thesis 6.2), so that its clients can look for another leader. So does one that cannot get the
 * cluster lease, because another voter may be able to.
 */
export function checkQuorum(state: RaftState): void {
  if (state.now < checkQuorumAt(state)) return;
  if (state.now >= state.servesUntil) transferOnStepDown(state);
  becomeFollower(state, state.term, undefined);
}

/** Returns the time at which checkQuorum() would make this leader step down. */
export function checkQuorumAt(state: RaftState): number {
  const { electionTimeoutMs } = state.timing;
  const leaselessAt = Math.max(state.servesUntil, state.electedAt) + CLUSTER_LEASE_WAIT_TIMEOUTS * electionTimeoutMs;
  return Math.min(quorumHeardAt(state) + electionTimeoutMs, leaselessAt);
}

import { becomeFollower } from "./roles.ts";
import { quorumHeardAt } from "./leader-lease.ts";
import { isSoleVoter } from "./quorum.ts";
import type { RaftState } from "./state.ts";
import { transferOnStepDown } from "./transfer.ts";

/** A leader steps down after this many election timeouts without the cluster lease, which takes three requests to a bucket. */
const CLUSTER_LEASE_WAIT_TIMEOUTS = 3;
/** That wait doubles with each such term, up to this many times. On a slow bucket, voters would otherwise take turns for good. */
const CLUSTER_LEASE_WAIT_DOUBLINGS_MAX = 3;

/**
 * CheckQuorum: a leader steps down if it has not heard from a quorum for an election timeout
 * (thesis 6.2), so that its clients can look for another leader. So does one that cannot get the
 * cluster lease, because another voter may be able to.
 */
export function checkQuorum(state: RaftState): void {
  if (state.now < checkQuorumAt(state)) return;
  if (state.now >= state.servesUntil) {
    state.lease.leaselessTerms++;
    transferOnStepDown(state);
  }
  becomeFollower(state, state.term, undefined);
}

/** Returns the time at which checkQuorum() would make this leader step down. */
export function checkQuorumAt(state: RaftState): number {
  const { electionTimeoutMs } = state.timing;
  const unheardAt = quorumHeardAt(state) + electionTimeoutMs;
  if (state.configuration.needsClusterLease !== true || isSoleVoter(state.voters, state.id)) return unheardAt;
  const timeouts = CLUSTER_LEASE_WAIT_TIMEOUTS << Math.min(state.lease.leaselessTerms, CLUSTER_LEASE_WAIT_DOUBLINGS_MAX);
  return Math.min(unheardAt, Math.max(state.servesUntil, state.electedAt) + timeouts * electionTimeoutMs);
}

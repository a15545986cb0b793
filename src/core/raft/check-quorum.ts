import { becomeFollower } from "./roles.ts";
import { quorumHeardAt } from "./leader-lease.ts";
import type { RaftState } from "./state.ts";

/**
 * CheckQuorum: a leader steps down if it has not heard from a quorum for an election timeout
 * (thesis 6.2), so that its clients can look for another leader.
 */
export function checkQuorum(state: RaftState): void {
  if (state.now >= checkQuorumAt(state)) becomeFollower(state, state.term, undefined);
}

/** Returns the time at which checkQuorum() would make this leader step down. */
export function checkQuorumAt(state: RaftState): number {
  return quorumHeardAt(state) + state.timing.electionTimeoutMs;
}

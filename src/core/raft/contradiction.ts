/**
 * Checks leader completeness (Raft 5.4.3) on a follower. A leader can lack a committed entry only if a majority has forgotten it,
 * or after a split brain.
 */
import type { RaftState } from "./state.ts";

/**
 * Returns whether the leader's entry of `term` at this index differs from a committed one, and records that. Terms never decrease
 * along a log, so a discarded entry can be compared too.
 */
export function detectContradiction(state: RaftState, index: number, term: number): boolean {
  const { log, commitIndex } = state;
  if (index > commitIndex) return false;
  const isContradicted = term !== (log.termAt(index) ?? term) || term > (log.termAt(commitIndex) ?? term);
  if (isContradicted) state.contradictedIndex = index;
  return isContradicted;
}

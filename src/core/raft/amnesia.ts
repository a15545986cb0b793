/**
 * Safety with a disk that has forgotten something, such as one restored from a copy. Raft assumes that a vote and an acknowledged
 * entry are never lost (Raft 5.2, 5.4.1), so such a member could help to elect a leader that lacks committed entries.
 *
 * As in the recovery protocol of Viewstamped Replication (Liskov and Cowling 2012, 4.3), it takes no part until the caller has
 * learned from its peers how far it can have got. It then behaves as if it had got that far: it does not vote in that term, and
 * neither campaigns with a shorter log nor votes for one.
 */
import { becomeFollower } from "./roles.ts";
import type { LogPosition, RaftState } from "./state.ts";

/** An upper bound on what a member has promised: the highest term, and the end of the most up-to-date log. */
export interface PromiseBound extends LogPosition {
  readonly term: number;
}

/** Returns whether the first log is at least as up to date as the second (Raft 5.4.1). */
export function isUpToDate(log: LogPosition, other: LogPosition): boolean {
  return log.lastTerm > other.lastTerm || (log.lastTerm === other.lastTerm && log.lastIndex >= other.lastIndex);
}

export function limitPromises(state: RaftState, { term, lastTerm, lastIndex }: PromiseBound): void {
  state.hasUnknownPromises = false;
  state.promisedLog = { lastTerm, lastIndex };
  if (term > state.term) becomeFollower(state, term, undefined);
  if (state.votedFor === undefined) state.setVote(state.term, state.id);
}

/** Returns whether the disk again has everything that the member can have promised. */
export function hasRegainedPromises({ hasUnknownPromises, votePersisted, log, promisedLog }: RaftState): boolean {
  const persisted = { lastIndex: log.persistedIndex, lastTerm: log.termAt(log.persistedIndex) ?? 0 };
  return !hasUnknownPromises && votePersisted && isUpToDate(persisted, promisedLog);
}

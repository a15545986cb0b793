/**
 * The cluster lease: an external store's promise that no other cluster replaces this one before some time.
 *
 * While the configuration needs it, a leader without it commits nothing and serves no read. Every later leader
 * has a committed configuration in its log, so from then on the whole cluster stops when the lease ends.
 *
 * A renewal may also promise that the backup is synchronous: the leader commits only entries that the backup has, so a successor
 * loses none (node/membership/discovery/commit-rule.ts). Every leader needs a renewal in its own term, and so learns of that.
 */
import { advanceCommit } from "./commit.ts";
import type { RaftState } from "./state.ts";

export interface BackedUpRange {
  readonly term: number;
  readonly first: number;
  readonly last: number;
}

/** Extends the lease after a renewal that started at `startedAt`, on the monotonic clock. */
export function extendClusterLease(state: RaftState, startedAt: number, durationMs: number): void {
  // The clock may have stood still since then.
  if (startedAt <= state.lease.suspendedAt) return;
  if (state.now < state.lease.clusterLeaseUntil) state.lease.leaselessTerms = 0;
  state.lease.clusterLeaseUntil = Math.max(state.lease.clusterLeaseUntil, Math.min(startedAt, state.now) + durationMs);
  state.flushNeeded = true;
  advanceCommit(state);
}

/**
 * Lets the leader of `term` serve without the lease, because the store promises it to no successor anymore. Dropping it from the
 * configuration takes a commit, which would never happen if each renewal took longer than the lease lasts. The waiver ends
 * with the term, or with limitClusterLease().
 */
export function waiveClusterLease(state: RaftState, term: number): void {
  if (term !== state.term) return;
  state.lease.waivedTerm = term;
  state.flushNeeded = true;
  advanceCommit(state);
}

/** Makes the leader need a renewal within `durationMs`, because the store is about to promise a successor a shorter wait. */
export function limitClusterLease(state: RaftState, durationMs: number): void {
  state.lease.clusterLeaseUntil = Math.min(state.servesUntil, state.now + durationMs);
  state.lease.waivedTerm = undefined;
}

/** Makes the leader commit nothing beyond the backup, which has its log through `index`. Undefined ends that. */
export function setBackedUpIndex(state: RaftState, index: number | undefined): void {
  state.lease.backedUpIndex = index;
  state.flushNeeded = true;
  advanceCommit(state);
}

/** Records that the backup has a range of the log of the leader of `term`. */
export function onBackedUp(state: RaftState, { term, first, last }: BackedUpRange): void {
  const { backedUpIndex } = state.lease;
  if (term !== state.term || backedUpIndex === undefined) return;
  if (first <= backedUpIndex + 1 && last > backedUpIndex) setBackedUpIndex(state, last);
}

/**
 * The cluster lease: an external store's promise that no other cluster replaces this one before some time
 * (docs/decisions/131-fence-a-cluster-through-its-heartbeats.md).
 *
 * While the configuration needs it, a leader without it commits nothing and serves no read. Every later leader
 * has a committed configuration in its log, so from then on the whole cluster stops when the lease ends.
 *
 * A renewal may also promise that the backup is synchronous: the leader commits only entries that the backup has, so a successor
 * loses none (docs/decisions/180-back-up-a-young-cluster-synchronously.md). Every leader needs a renewal, and so learns of that.
 */
import { advanceCommit } from "./commit.ts";
import type { RaftState } from "./state.ts";

/** Extends the lease after a renewal that started at `startedAt`, on the monotonic clock. */
export function extendClusterLease(state: RaftState, startedAt: number, durationMs: number, isSynchronous: boolean): void {
  // The promise ends for good, but concurrent renewals may be reported out of order.
  state.lease.isBackupSynchronous = isSynchronous && state.lease.isBackupSynchronous !== false;
  // The clock may have stood still since then.
  if (startedAt <= state.lease.suspendedAt) return;
  if (state.now < state.lease.clusterLeaseUntil) state.lease.leaselessTerms = 0;
  state.lease.clusterLeaseUntil = Math.max(state.lease.clusterLeaseUntil, Math.min(startedAt, state.now) + durationMs);
  state.flushNeeded = true;
  advanceCommit(state);
}

/**
 * Lets the leader of `term` serve without the lease, because the store promises it to no successor anymore. Dropping it from the
 * configuration takes a commit, which would never happen if each renewal took longer than the lease lasts. Only a later leader
 * can promise the lease again, so the waiver ends with the term.
 */
export function waiveClusterLease(state: RaftState, term: number): void {
  if (term !== state.term) return;
  state.lease.waivedTerm = term;
  state.flushNeeded = true;
  advanceCommit(state);
}

/** Records that the backup has the log of this term's leader through `index`. */
export function onBackedUp(state: RaftState, term: number, index: number): void {
  if (term !== state.term || index <= state.backedUpIndex) return;
  state.lease.backedUp = { term, index };
  state.flushNeeded = true;
  advanceCommit(state);
}

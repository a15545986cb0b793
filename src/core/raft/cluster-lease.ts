/**
 * The cluster lease: an external store's promise that no other cluster replaces this one before some time
 * (docs/decisions/131-fence-a-cluster-through-its-heartbeats.md).
 *
 * While the configuration needs it, a leader without it commits nothing and serves no read. Every later leader
 * has a committed configuration in its log, so from then on the whole cluster stops when the lease ends.
 */
import { advanceCommit } from "./commit.ts";
import type { RaftState } from "./state.ts";

/** Extends the lease after a renewal that started at `startedAt`, on the monotonic clock. */
export function extendClusterLease(state: RaftState, startedAt: number, durationMs: number): void {
  // The clock may have stood still since then.
  if (startedAt <= state.lease.suspendedAt) return;
  state.lease.clusterLeaseUntil = Math.max(state.lease.clusterLeaseUntil, Math.min(startedAt, state.now) + durationMs);
  state.flushNeeded = true;
  advanceCommit(state);
}

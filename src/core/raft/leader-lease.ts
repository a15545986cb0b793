/**
 * The leader lease (thesis 6.4.1): the period during which no other member can have become leader.
 * While it lasts, the leader serves reads without contacting its peers.
 *
 * The lease is measured from when the latest confirmed heartbeat round was sent. Each member of the
 * confirming quorum promises not to vote for promiseMs() after receiving the round, even across a
 * restart (election.ts). If a round trip takes longer than the lease duration, the lease is never valid, and
 * reads fall back to ReadIndex.
 *
 * Two events end the lease early:
 *
 * * The leader sends TimeoutNow. The target's campaign bypasses stickiness and the leader cannot
 *   know when it will start, so the leader holds no lease for the rest of its term.
 * * The machine is suspended. Its monotonic clock may stop during that time, so a round sent before
 *   the suspension confirms nothing after it.
 */
import { quorumValue, isSoleVoter } from "./quorum.ts";
import { SUSPENSION_MS } from "../limits.ts";
import { promiseMs } from "./leader-lease-state.ts";
import type { RaftState } from "./state.ts";

/** Returns the monotonic time until which lease reads may be served, or 0 if there is no lease. */
export function leaseUntil(state: RaftState): number {
  const { lease, timing } = state;
  if (!state.ready || lease.forfeitedTerm === state.term) return 0;
  // A leader excluded from C_new holds no lease, because it cannot know whether the members that
  // vote under C_new alone have heard from it.
  if (!state.configuration.incoming.includes(state.id)) return 0;
  const sentAt = isSoleVoter(state.configuration, state.id) ? state.now : lease.confirmedSentAt;
  const shortestTimeoutMs = Math.min(timing.electionTimeoutMs, lease.minStickinessMs);
  const until = Math.min(sentAt + promiseMs(shortestTimeoutMs) - timing.leaseDriftMs, state.servesUntil);
  return until > Math.max(0, sentAt) ? until : 0;
}

/** Returns the latest time at which a quorum is known to have followed this leader. */
export function confirmedAt(state: RaftState): number {
  const isOwnQuorum = quorumHeardAt(state) === Number.POSITIVE_INFINITY;
  return Math.min(isOwnQuorum ? state.now : state.lease.confirmedSentAt, state.servesUntil);
}

/** Records that a quorum has confirmed the round sent at `sentAt`. */
export function onRoundConfirmed(state: RaftState, round: number, sentAt: number): void {
  if (round >= state.lease.minRound) state.lease.confirmedSentAt = Math.max(state.lease.confirmedSentAt, sentAt);
}

/** Drops the lease. Only a round sent from now on can reacquire it. */
export function dropLease(state: RaftState): void {
  state.lease.confirmedSentAt = Number.NEGATIVE_INFINITY;
  state.lease.minRound = state.round + 1;
}

/** Forfeits the lease for the rest of the term. */
export function forfeitLease(state: RaftState): void {
  dropLease(state);
  state.lease.forfeitedTerm = state.term;
}

/**
 * Drops both leases if the wall clock and the monotonic clock have drifted apart, which indicates
 * that the machine was suspended. The stored offset is updated only when the lease is dropped, so
 * that many short suspensions accumulate.
 */
export function detectSuspension(state: RaftState, wallNow: number): void {
  const offset = wallNow - state.now;
  const previousOffset = state.lease.clockOffset;
  if (previousOffset !== undefined && Math.abs(offset - previousOffset) <= SUSPENSION_MS) return;
  state.lease.clockOffset = offset;
  if (previousOffset === undefined) return;
  dropLease(state);
  state.lease.suspendedAt = state.now;
  state.lease.clusterLeaseUntil = Math.min(state.lease.clusterLeaseUntil, state.now);
}

/**
 * Returns the latest time at which this leader had heard from a quorum, or Infinity if it forms a
 * quorum on its own.
 */
export function quorumHeardAt(state: RaftState): number {
  return quorumValue(state.voters, (id) =>
    id === state.id ? Number.POSITIVE_INFINITY : (state.progress.get(id)?.heardAt ?? Number.NEGATIVE_INFINITY),
  );
}

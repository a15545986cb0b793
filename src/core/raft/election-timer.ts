import type { MemberId } from "./configuration.ts";
import type { RaftState } from "./state.ts";

/**
 * Picks a new random election timeout between T and 2T (Raft 5.2). Doing so for every campaign and
 * every leader makes split votes rare and unlikely to repeat.
 */
export function resetElectionTimer(state: RaftState): void {
  const { electionTimeoutMs } = state.timing;
  state.election.timeoutMs = electionTimeoutMs + electionTimeoutMs * (state.random() / 2 ** 32);
  state.election.deadline = state.now + state.election.timeoutMs;
}

/**
 * Shortens the timeout of a follower that lost its connection to the leader, since the leader has
 * probably died. No member votes before T has elapsed, so the timeout stays between T and 2T.
 *
 * All followers notice the failure at the same time. To avoid a split vote, they campaign in ID
 * order, one heartbeat interval apart: by default after 1,025 ms, 1,125 ms, and so on. The first
 * waits an extra quarter of an interval, because others may have heard from the leader slightly
 * later.
 */
export function shortenElectionTimer(state: RaftState, lostPeer: MemberId): void {
  const { election, timing } = state;
  if (state.role !== "follower" || state.leader !== lostPeer) return;
  const rank = state.configuration.incoming.filter((id) => id !== lostPeer && id < state.id).length;
  const delayMs = (rank + 0.25) * timing.heartbeatMs;
  if (delayMs >= timing.electionTimeoutMs) return;
  election.timeoutMs = timing.electionTimeoutMs + delayMs;
  election.deadline = election.stickyUntil + delayMs;
}

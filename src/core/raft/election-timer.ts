import type { MemberId } from "./configuration.ts";
import type { RaftState } from "./state.ts";

/**
 * Draws a new election timeout between T and 2T (Raft 5.2). Each campaign and each leader gets a
 * new one. This makes split votes rare, and a split vote seldom repeats.
 */
export function resetElectionTimer(state: RaftState): void {
  const { electionTimeoutMs } = state.timing;
  state.election.timeoutMs = electionTimeoutMs + electionTimeoutMs * (state.random() / 2 ** 32);
  state.election.deadline = state.now + state.election.timeoutMs;
}

/**
 * Shortens the timeout of a follower whose link to the leader has broken, because the leader has
 * probably died. Nobody votes before T has passed, so the timeout stays between T and 2T.
 *
 * All followers notice the same at the same time. They avoid a split vote by taking turns in the
 * order of their ids, one heartbeat apart: by default after 1,025 ms, 1,125 ms, and so on. The
 * first waits a quarter of a heartbeat, since others may have heard the leader a moment later.
 */
export function hastenElectionTimer(state: RaftState, lost: MemberId): void {
  const { election, timing } = state;
  if (state.role !== "follower" || state.leader !== lost) return;
  const turn = state.configuration.incoming.filter((id) => id !== lost && id < state.id).length;
  const delayMs = (turn + 0.25) * timing.heartbeatMs;
  if (delayMs >= timing.electionTimeoutMs) return;
  election.timeoutMs = timing.electionTimeoutMs + delayMs;
  election.deadline = election.stickyUntil + delayMs;
}

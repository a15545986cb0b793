/**
 * When a member campaigns: after a random timeout (Raft 5.2) or, if it has evidence that the leader
 * has died, as soon as it may.
 *
 * All followers get that evidence at about the same time. To avoid a split vote, they campaign in
 * ID order, far enough apart for one member's vote request to arrive before the next member
 * campaigns.
 */
import type { MemberId } from "./configuration.ts";
import type { RaftState } from "./state.ts";

/** The part of the interval between staggered campaigns that covers scheduling delays, in heartbeat intervals. */
export const CAMPAIGN_STAGGER_HEARTBEATS = 0.25;
/**
 * The part of the interval between staggered campaigns that covers network delay, in round trips. A vote
 * request arrives 1.5 round trips after a campaign starts, and members may detect a failure up to half a
 * round trip apart.
 */
const CAMPAIGN_STAGGER_ROUND_TRIPS = 2;
/** Maximum election timeouts to wait for votes after a slow sync. A disk that once hung must not delay the next campaign. */
const SLOW_VOTE_TIMEOUTS_MAX = 4;

/**
 * Picks a new random election timeout between T and 2T (Raft 5.2). Doing so for every campaign and
 * every leader makes split votes rare and unlikely to repeat.
 */
export function resetElectionTimer(state: RaftState): void {
  const { election, now } = state;
  const { electionTimeoutMs } = state.timing;
  election.timeoutMs = electionTimeoutMs + electionTimeoutMs * (state.random() / 2 ** 32);
  election.deadline = now + election.timeoutMs;
  // A staggered pre-vote fails if it reaches the other members before they have detected that the leader is down, so retry it
  // soon.
  const { stagger } = election;
  if (stagger?.term === state.term && now < stagger.retryUntil)
    election.deadline = Math.min(election.deadline, now + Math.max(1, state.configuration.incoming.length) * stagger.stepMs);
}

/**
 * Handles a broken connection to the leader. The leader may be healthy and about to reconnect, so
 * this member still waits for T, but then campaigns at its staggered time instead of a random one.
 * `roundTripMs` is the longest round-trip time to another voter.
 */
export function shortenElectionTimer(state: RaftState, lostPeer: MemberId, roundTripMs: number): void {
  const { election, timing } = state;
  if (state.role !== "follower" || state.leader !== lostPeer) return;
  const delayMs = takeTurn(state, roundTripMs, 0);
  if (delayMs >= timing.electionTimeoutMs) return;
  election.timeoutMs = timing.electionTimeoutMs + delayMs;
  election.deadline = election.stickyUntil + delayMs;
}

/**
 * Handles a failed attempt to reconnect to the leader. This member now votes and campaigns as soon
 * as its promise has expired, unless it hears from the leader first. It cannot win until a quorum also
 * considers the leader down.
 */
export function onLeaderDown(state: RaftState, peer: MemberId, roundTripMs: number): void {
  const { election } = state;
  if (state.role !== "follower" || state.leader !== peer || election.stickyUntil <= election.promisedUntil) return;
  const delayMs = takeTurn(state, roundTripMs, election.stickyUntil + state.timing.heartbeatMs);
  election.stickyUntil = election.promisedUntil;
  election.deadline = Math.min(election.deadline, Math.max(state.now, election.stickyUntil) + delayMs);
}

/**
 * Called when this member's vote is persisted. The other voters' disks may be just as slow, so it waits at least
 * twice as long again, at random. Otherwise each campaign would time out before its votes arrive.
 */
export function allowForSlowVotes({ election, now, timing }: RaftState): void {
  const timeouts = Math.min((2 * (now - election.votedAt)) / timing.electionTimeoutMs, SLOW_VOTE_TIMEOUTS_MAX);
  election.deadline = Math.max(election.deadline, now + timeouts * election.timeoutMs);
}

/** Postpones this member's campaign after it grants a pre-vote, so that the candidate can win even with a slow fsync. */
export function yieldTurn({ election, now, term, timing }: RaftState): void {
  if (election.stagger?.term === term)
    election.deadline = Math.max(election.deadline, now + timing.heartbeatMs + election.stagger.stepMs);
}

/**
 * Starts staggering, and returns this member's delay. Even the first member waits briefly, because
 * others may have heard from the leader slightly later.
 */
function takeTurn(state: RaftState, roundTripMs: number, retryUntil: number): number {
  const slackMs = CAMPAIGN_STAGGER_HEARTBEATS * state.timing.heartbeatMs;
  const stepMs = Math.min(slackMs + CAMPAIGN_STAGGER_ROUND_TRIPS * roundTripMs, state.timing.electionTimeoutMs);
  state.election.stagger = { term: state.term, stepMs, retryUntil };
  const rank = state.configuration.incoming.filter((id) => id !== state.leader && id < state.id).length;
  return slackMs + rank * stepMs;
}

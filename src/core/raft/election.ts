/**
 * Leader election (Raft 5.2, 5.4.1), pre-vote (thesis 9.6) and leader stickiness (Raft 6, thesis
 * 4.2.3, 6.2).
 *
 * A follower that hears from a leader rejects all other vote requests for one election timeout T.
 * The first part of that time, P, is a promise that holds even if the leader appears to be down.
 * The leader lease depends on it, and without another rule a restart would break it:
 *
 * 1. A is the leader. B acknowledges A's heartbeat at time t, so A may serve reads until t + P,
 *    minus clock drift.
 * 2. B restarts and forgets that it heard from a leader.
 * 3. C requests B's vote, B grants it, and C becomes leader while A is still serving reads.
 *
 * A member therefore rejects vote requests for T after it starts, as if it had just heard from a
 * leader. The only exception is an election that the leader itself requested with TimeoutNow, and
 * before sending that, a leader gives up its lease for the rest of its term. A member that forms a
 * quorum on its own may campaign immediately, because it has made no promise to any other member.
 */
import { isUpToDate } from "./amnesia.ts";
import { promiseMs } from "./leader-lease-state.ts";
import type { MemberId } from "./configuration.ts";
import type { RequestVote, RequestVoteReply } from "./message.ts";
import { TERM_MAX } from "../limits.ts";
import { isVoter, tallyVotes, voters } from "./quorum.ts";
import { becomeCandidate, becomeFollower, becomeLeader, becomePreCandidate } from "./roles.ts";
import { allowForSlowVotes, resetElectionTimer, yieldTurn } from "./election-timer.ts";
import type { RaftState } from "./state.ts";

/**
 * Handles an election timeout. The member starts with a pre-vote (thesis 9.6), so that a campaign
 * that cannot win does not disrupt the cluster.
 */
export function onElectionTimeout(state: RaftState): void {
  // A learner does not campaign, but must not go on reporting a leader that may be gone.
  if (state.role === "follower" && !mayCampaign(state) && !state.installingSnapshot)
    return becomeFollower(state, state.term, undefined);
  // If this member's vote in the current election has not been persisted yet, a new term would only
  // wait for the same slow disk, so stay in the current term.
  const awaitsDisk = state.leader === undefined && !state.votePersisted;
  if (!mayCampaign(state) || awaitsDisk || state.now < state.election.promisedUntil) {
    resetElectionTimer(state);
    return;
  }
  becomePreCandidate(state);
  state.election.votes.set(state.id, true);
  requestVotes(state, true);
  countVotes(state);
}

/** Starts a real campaign, after winning a pre-vote or at the leader's request (thesis 3.10). */
export function campaign(state: RaftState, transfer: boolean): void {
  if (!mayCampaign(state)) return;
  becomeCandidate(state, transfer);
  requestVotes(state, false);
}

/**
 * Campaigns immediately, without a pre-vote, because the leader is transferring leadership to this
 * member (thesis 3.10).
 */
export function onTimeoutNow(state: RaftState): void {
  campaign(state, true);
}

/**
 * Counts the candidate's own vote once it is persisted, just as other members persist their votes
 * before sending them.
 */
export function onOwnVotePersisted(state: RaftState): void {
  if (state.leader === undefined && state.votePersisted) allowForSlowVotes(state);
  if (state.role !== "candidate" || !state.votePersisted) return;
  state.election.votes.set(state.id, true);
  countVotes(state);
}

/** Returns whether this member rejects all vote requests, except those for a leadership transfer. */
export function isSticky(state: RaftState): boolean {
  return state.role === "leader" || state.now < state.election.stickyUntil;
}

/** Records that this member has heard from the current term's leader. */
export function onLeaderContact(state: RaftState, leader: MemberId): void {
  const { election, now, timing } = state;
  election.stagger = undefined;
  if (state.role !== "follower" || state.leader !== leader) becomeFollower(state, state.term, leader);
  else election.deadline = now + election.timeoutMs;
  // Appends renew the promise, not only heartbeats. After a membership change, the append that carried it is the only guarantee
  // that the new quorum honors a lease that the old quorum confirmed.
  election.promisedUntil = Math.max(election.promisedUntil, now + promiseMs(timing.electionTimeoutMs));
  election.stickyUntil = Math.max(election.promisedUntil, now + timing.electionTimeoutMs);
}

/**
 * Handles a vote request. A real request is for the current term or an earlier one, because step()
 * has already adopted any later term. A pre-vote is for a term that has not started yet.
 */
export function onRequestVote(state: RaftState, message: RequestVote): void {
  const { preVote, from, term } = message;
  const candidateLog = { lastTerm: message.lastLogTerm, lastIndex: message.lastLogIndex };
  const upToDate = isUpToDate(candidateLog, state.log) && isUpToDate(candidateLog, state.promisedLog);
  const sticky = isSticky(state) && (preVote || !message.transfer);
  // A member votes at most once per term, first come, first served (Raft 5.2). If it already knows
  // the term's leader, the election is decided and it grants no vote.
  const canVote = preVote
    ? term > state.term
    : term === state.term && (state.votedFor === from || (state.votedFor === undefined && state.leader === undefined));
  const granted = upToDate && !sticky && canVote;
  if (granted && !preVote) {
    if (state.role !== "follower") becomeFollower(state, term, undefined);
    state.setVote(term, from);
    resetElectionTimer(state);
  } else if (granted) yieldTurn(state);
  state.send({ kind: "RequestVoteReply", from: state.id, to: from, term: granted ? term : state.term, preVote, granted });
}

/** Counts a voter's response if it belongs to the current campaign. */
export function onRequestVoteReply(state: RaftState, message: RequestVoteReply): void {
  const { preVote, granted, from, term } = message;
  if (state.role !== (preVote ? "preCandidate" : "candidate")) return;
  if (term !== (preVote && granted ? state.term + 1 : state.term)) return;
  if (!isVoter(state.configuration, from) || state.election.votes.has(from)) return;
  state.election.votes.set(from, granted);
  countVotes(state);
}

/**
 * Returns whether this member may campaign. Learners and non-members may not, nor may a member that
 * is installing a snapshot.
 *
 * A member excluded from C_new must still campaign until it knows that C_new is committed (thesis
 * 4.2.2), although its own vote does not count. For example:
 *
 * 1. A is the leader and only voter. C_old,new = {A}, {B} is committed. A appends C_new = {B} and
 *    crashes before B receives it.
 * 2. B needs A's vote, but A rejects the request because its log is longer. Only A can win, with
 *    B's vote, and it then transfers leadership to B.
 */
function mayCampaign(state: RaftState): boolean {
  if (state.role === "leader" || state.installingSnapshot || state.term >= TERM_MAX) return false;
  if (state.log.lastIndex < state.minCampaignIndex) return false;
  if (state.hasUnknownPromises || !isUpToDate(state.log, state.promisedLog)) return false;
  if (isVoter(state.configuration, state.id)) return true;
  const { previous, latestIndex } = state.configurations;
  return latestIndex > state.commitIndex && previous !== undefined && isVoter(previous, state.id);
}

function requestVotes(state: RaftState, preVote: boolean): void {
  const { id: from, log } = state;
  const term = preVote ? state.term + 1 : state.term;
  const transfer = !preVote && state.election.transfer;
  const { lastIndex: lastLogIndex, lastTerm: lastLogTerm } = log;
  for (const to of voters(state.configuration)) {
    if (to !== from) state.send({ kind: "RequestVote", from, to, term, preVote, lastLogIndex, lastLogTerm, transfer });
  }
}

function countVotes(state: RaftState): void {
  const { votes } = state.election;
  const outcome = tallyVotes(state.voters, (id) => votes.get(id));
  if (outcome === "lost") becomeFollower(state, state.term, undefined);
  else if (outcome === "won" && state.role === "preCandidate") campaign(state, false);
  else if (outcome === "won") becomeLeader(state);
}

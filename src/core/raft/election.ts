/**
 * Leader election (Raft 5.2, 5.4.1), pre-vote (thesis 9.6), and why followers keep to their leader
 * (Raft 6, thesis 4.2.3, 6.2).
 *
 * A follower that hears from a leader refuses to vote for anyone else for one election timeout T.
 * The leader lease depends on this refusal. Without a further rule, a restart would break it:
 *
 * 1. A leads. B confirms A's heartbeat at time t, so A may serve reads until t + T, less the drift
 *    of clocks.
 * 2. B restarts and has forgotten that it heard from a leader.
 * 3. C asks B for its vote, B grants it, and C leads while A still serves reads.
 *
 * So a member that has just started refuses votes for T, as if it had heard from a leader at that
 * moment. Only an election that the leader itself asked for with TimeoutNow is exempt, and a
 * leader gives up its lease for the rest of its term before it sends TimeoutNow. A member that is
 * a quorum alone may campaign at once, because it has promised nothing to anyone else.
 */
import type { MemberId } from "./configuration.ts";
import type { RequestVote, RequestVoteReply } from "./message.ts";
import { TERM_MAX } from "./options.ts";
import { isVoter, tally, voters } from "./quorum.ts";
import { becomeCandidate, becomeFollower, becomeLeader, becomePreCandidate } from "./roles.ts";
import { resetElectionTimer } from "./election-timer.ts";
import type { RaftState } from "./state.ts";

/**
 * Reacts to the election timer. The member first asks whether it could win (pre-vote, thesis 9.6),
 * so that a campaign without a chance disturbs nobody.
 */
export function onElectionTimeout(state: RaftState): void {
  // If the vote of the last campaign is not on this member's disk yet, a new term would have to
  // wait for the same slow disk. So the member stays in its term.
  if (!mayCampaign(state) || (state.role === "candidate" && !state.votePersisted)) {
    resetElectionTimer(state);
    return;
  }
  becomePreCandidate(state);
  state.election.votes.set(state.id, true);
  requestVotes(state, true);
  countVotes(state);
}

/**
 * Starts a real campaign: after a won pre-vote, or because the leader asked for one (thesis 3.10).
 */
export function campaign(state: RaftState, transfer: boolean): void {
  if (!mayCampaign(state)) return;
  becomeCandidate(state, transfer);
  requestVotes(state, false);
}

/**
 * Starts a campaign at once, without a pre-vote, because the leader hands over to this member
 * (thesis 3.10).
 */
export function onTimeoutNow(state: RaftState): void {
  campaign(state, true);
}

/**
 * Counts the candidate's vote for itself once it is on disk. The votes of others were on disk
 * before they were sent, too.
 */
export function onOwnVotePersisted(state: RaftState): void {
  if (state.role !== "candidate" || !state.votePersisted) return;
  state.election.votes.set(state.id, true);
  countVotes(state);
}

/**
 * Tells whether this member refuses every vote, except in an election that the leader asked for.
 */
export function isSticky(state: RaftState): boolean {
  return state.role === "leader" || state.now < state.election.stickyUntil;
}

/** Notes that this member has heard from the leader of the current term. */
export function onLeaderHeard(state: RaftState, leader: MemberId): void {
  if (state.role !== "follower" || state.leader !== leader) becomeFollower(state, state.term, leader);
  else state.election.deadline = state.now + state.election.timeoutMs;
  state.election.stickyUntil = state.now + state.timing.electionTimeoutMs;
}

/**
 * Answers a request for a vote. A real request is of the current term or an earlier one, because
 * step() has already adopted a later term. A pre-vote names a term that nobody is in yet.
 */
export function onRequestVote(state: RaftState, message: RequestVote): void {
  const { preVote, from, term } = message;
  const { log } = state;
  const upToDate =
    message.lastLogTerm > log.lastTerm || (message.lastLogTerm === log.lastTerm && message.lastLogIndex >= log.lastIndex);
  const sticky = isSticky(state) && (preVote || !message.transfer);
  // A member votes once in a term, for the first candidate that asks (Raft 5.2). If it knows the
  // term's leader, the term is decided and it votes for nobody.
  const free = preVote
    ? term > state.term
    : term === state.term && (state.votedFor === from || (state.votedFor === undefined && state.leader === undefined));
  const granted = upToDate && !sticky && free;
  if (granted && !preVote) {
    if (state.role !== "follower") becomeFollower(state, term, undefined);
    state.setVote(term, from);
    resetElectionTimer(state);
  }
  state.send({ kind: "RequestVoteReply", from: state.id, to: from, term: granted ? term : state.term, preVote, granted });
}

/** Counts the answer of a voter, if it belongs to the present campaign. */
export function onRequestVoteReply(state: RaftState, message: RequestVoteReply): void {
  const { preVote, granted, from, term } = message;
  if (state.role !== (preVote ? "preCandidate" : "candidate")) return;
  if (term !== (preVote && granted ? state.term + 1 : state.term)) return;
  if (!isVoter(state.configuration, from) || state.election.votes.has(from)) return;
  state.election.votes.set(from, granted);
  countVotes(state);
}

/**
 * Tells whether this member may campaign. Learners and strangers may not, nor may a member whose
 * log is being replaced by a snapshot.
 *
 * A member that C_new leaves out must still campaign while it does not know that C_new is
 * committed (thesis 4.2.2). Its own vote does not count then. An example:
 *
 * 1. A alone leads. C_old,new = {A}, {B} is committed. A appends C_new = {B} and crashes before B
 *    has received it.
 * 2. B needs the vote of A, but A's log is longer, so A refuses. Only A can win, with the vote of
 *    B. It then hands over to B.
 */
function mayCampaign(state: RaftState): boolean {
  if (state.role === "leader" || state.installingSnapshot || state.term >= TERM_MAX) return false;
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
  const outcome = tally(state.configuration, (id) => votes.get(id));
  if (outcome === "lost") becomeFollower(state, state.term, undefined);
  else if (outcome === "won" && state.role === "preCandidate") campaign(state, false);
  else if (outcome === "won") becomeLeader(state);
}

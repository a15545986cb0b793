/**
 * ReadIndex: linearizable reads without a log entry (thesis 6.4, Raft 8).
 *
 * The leader records its commit index and then confirms its leadership with a quorum. Once it is
 * confirmed, a read at that index sees everything that was committed before the read was requested.
 * All reads in an iteration share one heartbeat round, sent after they arrived. Likewise, a
 * follower requests one index per iteration for all of its reads, and one for its lease reads, which
 * a leader with a valid lease returns without a round.
 *
 * Such a round goes only to the voters that completed the last quorum. If they are late, a heartbeat to every member
 * follows, whose confirmation also covers the earlier rounds.
 *
 * No round is needed either if the follower and the leader are a quorum. The request shows that the follower had voted in no
 * later term when the read began, and the leader knows the same of itself.
 *
 * The index covers what a follower may have committed by itself (follower-commit.ts). It is returned only once the leader has
 * committed it too, because a read must never wait for an index that the next leader's log may not reach.
 *
 * A read waits until there is a leader that has committed an entry in its term. Every request
 * completes within electionTimeoutMs, with undefined if no index was obtained by then. The caller
 * serves the read once the index has been applied.
 */
import { detectContradiction } from "./contradiction.ts";
import { leaseUntil, onRoundConfirmed } from "./leader-lease.ts";
import type { MemberId } from "./configuration.ts";
import { CAMPAIGN_STAGGER_HEARTBEATS } from "./election-timer.ts";
import type { ReadIndex, ReadIndexReply } from "./message.ts";
import type { Progress } from "./progress.ts";
import { quorumValue, isQuorumWith, isVoter } from "./quorum.ts";
import type { RaftState } from "./state.ts";
import type { ReadIndexBatch, Round } from "./read-queue.ts";

/**
 * Maximum number of pending ReadIndex requests at one member, including those forwarded by peers.
 * It bounds the queue while there is no leader or quorum.
 */
export const RAFT_PENDING_READS_MAX = 65_536;
/** A round that has gone only to a quorum is late after this many round trips. */
const LATE_ROUND_TRIPS = 2;
/** The resolution of timers. */
const LATE_ROUND_MS_MIN = 1;
const NO_BATCHES: readonly ReadIndexBatch[] = [];

/** Enqueues a local read. If too many reads are pending, it completes with undefined. */
export function requestRead(state: RaftState, requestId: number, allowsLease: boolean): void {
  const { reads } = state;
  if (reads.count >= RAFT_PENDING_READS_MAX) {
    state.readStates.push({ requestId, index: undefined });
    return;
  }
  reads.count++;
  waitingBatch(state, allowsLease).local.push(requestId);
  state.flushNeeded = true;
}

/** Enqueues a read forwarded by a peer. A non-leader ignores the request, and the peer retries. */
export function onReadIndex(state: RaftState, message: ReadIndex): void {
  const { reads } = state;
  if (state.role !== "leader" || reads.count >= RAFT_PENDING_READS_MAX || !Number.isSafeInteger(message.requestId)) return;
  const { from, requestId } = message;
  const isConfirmed =
    (message.allowsLease === true && leaseUntil(state) > state.now) ||
    (state.ready && isQuorumWith(state.voters, state.id, from));
  reads.count++;
  if (isConfirmed) {
    state.awaitCommit(from, state.readIndex);
    return completeWithoutRound(state, { sentAt: state.now, allowsLease: false, local: [], remote: [{ from, requestId }] });
  }
  const progress = state.progress.get(from);
  if (progress !== undefined) state.expedite(progress);
  waitingBatch(state, false).remote.push({ from, requestId });
  state.flushNeeded = true;
}

/** Completes reads for which leadership is already confirmed, once the read index is committed. */
function completeWithoutRound(state: RaftState, batch: ReadIndexBatch): void {
  const { readIndex: index } = state;
  if (index <= state.commitIndex) completeReads(state, [batch], index);
  else state.reads.rounds.push({ round: 0, sentAt: state.now, index, batches: [batch] });
}

/** Completes the local reads for which the leader has returned an index. */
export function onReadIndexReply(state: RaftState, message: ReadIndexReply): void {
  const forward = state.reads.forwards.get(message.requestId);
  if (forward === undefined || message.from !== state.leader || !Number.isSafeInteger(message.index)) return;
  // A read index is at an entry of the leader's own term. This reply may overtake the appends that show a contradiction.
  if (detectContradiction(state, message.index, message.term)) return;
  state.reads.forwards.delete(message.requestId);
  completeReads(state, forward.batches, message.index);
}

/** Starts a round for the waiting reads, or forwards them to the leader. Called once per iteration. */
export function flushReads(state: RaftState): void {
  const { reads } = state;
  if (reads.waiting.length === 0) return;
  if (state.role === "leader") {
    if (!state.ready) return;
    const batches = reads.waiting;
    reads.waiting = [];
    if (batches.every(({ allowsLease }) => allowsLease) && leaseUntil(state) > state.now)
      for (const batch of batches) completeWithoutRound(state, batch);
    else startRound(state, batches);
  } else if (state.leader !== undefined) {
    while (reads.waiting.length > 0) forwardReads(state, state.leader);
  }
}

/** Requests one read index for the oldest run of waiting reads that have the same `allowsLease`. */
function forwardReads(state: RaftState, to: MemberId): void {
  const { reads, id: from, term } = state;
  const { sentAt, allowsLease } = reads.waiting[0] as ReadIndexBatch;
  const end = reads.waiting.findIndex((batch) => batch.allowsLease !== allowsLease);
  const requestId = reads.nextForwardId++;
  reads.forwards.set(requestId, { sentAt, batches: reads.waiting.splice(0, end === -1 ? reads.waiting.length : end) });
  const request = { kind: "ReadIndex", from, to, term, requestId } as const;
  state.send(allowsLease ? { ...request, allowsLease } : request);
}

/** Sends a heartbeat to every member. */
export function broadcastHeartbeat(state: RaftState): void {
  state.round++;
  sendToAll(state);
  state.reads.rounds.push({ round: state.round, sentAt: state.now, index: 0, batches: NO_BATCHES });
  confirmRounds(state);
}

/** The reads in `batches` complete once any quorum has confirmed the round. */
function startRound(state: RaftState, batches: readonly ReadIndexBatch[]): void {
  const { reads, now, timing } = state;
  const index = state.readIndex;
  const round = ++state.round;
  // Staggered campaigns rely on all members having last heard from the leader at about the same time (election-timer.ts).
  const broadcastAt = state.heartbeatDue - timing.heartbeatMs;
  if (now >= broadcastAt + CAMPAIGN_STAGGER_HEARTBEATS * timing.heartbeatMs) sendToAll(state);
  else sendToFastestQuorum(state);
  for (const { remote } of batches) for (const { from } of remote) state.awaitCommit(from, index);
  reads.rounds.push({ round, sentAt: now, index, batches });
  confirmRounds(state);
}

function sendToAll(state: RaftState): void {
  state.reads.broadcastRound = state.round;
  state.heartbeatDue = state.now + state.timing.heartbeatMs;
  for (const progress of state.progress.values()) sendHeartbeat(state, progress);
}

function sendToFastestQuorum(state: RaftState): void {
  const { voters } = state;
  const promptRound = quorumValue(voters, (id) =>
    id === state.id ? Number.POSITIVE_INFINITY : (state.progress.get(id)?.promptRound ?? 0),
  );
  for (const progress of state.progress.values())
    if (progress.promptRound >= promptRound && isVoter(voters, progress.id)) sendHeartbeat(state, progress);
}

function sendHeartbeat(state: RaftState, progress: Progress): void {
  const { id: from, term, round, commitIndex: leaderCommitIndex } = state;
  const clockMs = state.leaseClock.heartbeatReading(state.now);
  const commitIndex = Math.min(progress.matchIndex, leaderCommitIndex);
  state.send({ kind: "Heartbeat", from, to: progress.id, term, commitIndex, leaderCommitIndex, round, clockMs });
}

/** Returns when the next heartbeat must go to every member: after the usual interval, or when a read's round is late. */
export function heartbeatDeadline({ reads, heartbeatDue }: RaftState): number {
  const coveredRound = Math.max(reads.confirmedRound, reads.broadcastRound);
  for (const { round, sentAt } of reads.rounds)
    if (round > coveredRound)
      return Math.min(heartbeatDue, sentAt + Math.max(LATE_ROUND_MS_MIN, LATE_ROUND_TRIPS * reads.roundTripMs));
  return heartbeatDue;
}

/** Completes the reads of every round that a quorum has confirmed, and whose index is committed. */
export function confirmRounds(state: RaftState): void {
  const { reads } = state;
  const { rounds } = reads;
  if (rounds.length === 0) return;
  const confirmedRound = quorumValue(state.voters, (id) =>
    id === state.id ? Number.POSITIVE_INFINITY : (state.progress.get(id)?.roundConfirmed ?? 0),
  );
  let count = 0;
  for (let position = 0; position < rounds.length; position++) {
    const { round, sentAt, index, batches } = rounds[position] as Round;
    if (round > confirmedRound) break;
    if (round === confirmedRound && round > reads.confirmedRound) timeRound(state, sentAt);
    onRoundConfirmed(state, round, sentAt);
    if (count < position || index > state.commitIndex) continue;
    completeReads(state, batches, index);
    count++;
  }
  reads.confirmedRound = Math.min(confirmedRound, state.round);
  if (count === rounds.length) reads.rounds = [];
  else rounds.splice(0, count);
}

/** The estimate at most doubles, so that one pause does not make the next reads wait for a member that has failed. */
function timeRound({ reads, now }: RaftState, sentAt: number): void {
  reads.roundTripMs = Math.min(now - sentAt, 2 * Math.max(LATE_ROUND_MS_MIN, reads.roundTripMs));
}

/** Fails the reads that have waited for an election timeout. */
export function expireReads(state: RaftState): void {
  const { reads, now } = state;
  const cutoff = now - state.timing.electionTimeoutMs;
  while (reads.waiting.length > 0 && (reads.waiting[0] as ReadIndexBatch).sentAt <= cutoff) {
    completeReads(state, [reads.waiting.shift() as ReadIndexBatch], undefined);
  }
  while (reads.rounds.length > 0 && oldestRequestTime(reads.rounds[0] as Round) <= cutoff)
    completeReads(state, (reads.rounds.shift() as Round).batches, undefined);
  for (const [requestId, forward] of reads.forwards) {
    if (forward.sentAt > cutoff) break;
    reads.forwards.delete(requestId);
    completeReads(state, forward.batches, undefined);
  }
}

/** Returns the next time at which expireReads() has work to do. */
export function readDeadline(state: RaftState): number {
  const { reads, timing } = state;
  let requestedAt = Number.POSITIVE_INFINITY;
  if (reads.waiting.length > 0) requestedAt = (reads.waiting[0] as ReadIndexBatch).sentAt;
  if (reads.rounds.length > 0) requestedAt = Math.min(requestedAt, oldestRequestTime(reads.rounds[0] as Round));
  for (const forward of reads.forwards.values()) {
    requestedAt = Math.min(requestedAt, forward.sentAt);
    break;
  }
  return requestedAt + timing.electionTimeoutMs;
}

/**
 * Handles a change of role or leader. In-flight reads complete with undefined, while local reads
 * for which nothing has been sent yet keep waiting.
 */
export function failInFlightReads(state: RaftState): void {
  const { reads } = state;
  for (const round of reads.rounds) completeReads(state, round.batches, undefined);
  reads.rounds = [];
  for (const forward of reads.forwards.values()) completeReads(state, forward.batches, undefined);
  reads.forwards.clear();
  for (const batch of reads.waiting) {
    reads.count -= batch.remote.length;
    batch.remote.length = 0;
  }
  reads.waiting = reads.waiting.filter((batch) => batch.local.length > 0);
  if (reads.waiting.length > 0) state.flushNeeded = true;
}

function waitingBatch(state: RaftState, allowsLease: boolean): ReadIndexBatch {
  const { waiting } = state.reads;
  let batch = waiting.at(-1);
  if (batch?.sentAt !== state.now || batch.allowsLease !== allowsLease) {
    batch = { sentAt: state.now, allowsLease, local: [], remote: [] };
    waiting.push(batch);
  }
  return batch;
}

function oldestRequestTime(round: Round): number {
  return round.batches[0]?.sentAt ?? round.sentAt;
}

/** Completes reads. An undefined index is reported only to local reads, and peers are left to time out. */
function completeReads(state: RaftState, batches: readonly ReadIndexBatch[], index: number | undefined): void {
  for (const batch of batches) {
    for (const requestId of batch.local) state.readStates.push({ requestId, index });
    if (index !== undefined) {
      for (const { from, requestId } of batch.remote) {
        state.send({ kind: "ReadIndexReply", from: state.id, to: from, term: state.term, requestId, index });
      }
    }
    state.reads.count -= batch.local.length + batch.remote.length;
  }
}

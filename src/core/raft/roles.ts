/**
 * The four roles and the transitions between them (Raft 5.1, 5.2, figure 4; thesis 9.6 for the
 * pre-candidate). Other files decide when a transition happens. A leader's per-term state is
 * maintained here and cleared when it steps down.
 */
import { resetElectionTimer } from "./election-timer.ts";
import { assert } from "../assert.ts";
import type { Configuration, MemberId } from "./configuration.ts";
import { type Entry, type EntryKind, sealEntry } from "./entry.ts";
import { dropLease } from "./leader-lease.ts";
import { termStartRecord } from "./lease-clock.ts";
import { Inflight, Progress } from "./progress.ts";
import { isTransferTarget } from "./quorum.ts";
import { broadcastHeartbeat, failInFlightReads } from "./read-index.ts";
import { lacksVoters } from "./membership.ts";
import type { RaftState } from "./state.ts";

/** Becomes a follower in the current term or a later one. A later term clears the vote. */
export function becomeFollower(state: RaftState, term: number, leader: MemberId | undefined): void {
  if (term > state.term) state.setVote(term, undefined);
  leaveRole(state);
  state.role = "follower";
  state.leader = leader;
  state.catchUp = undefined;
  resetElectionTimer(state);
}

/** Starts a pre-vote. The term does not change. */
export function becomePreCandidate(state: RaftState): void {
  assert(state.role !== "leader", "a leader must not campaign");
  leaveRole(state);
  state.role = "preCandidate";
  state.leader = undefined;
  state.election.transfer = false;
  resetElectionTimer(state);
}

/** Starts a new term and votes for this member (Raft 5.2). The vote counts once it is persisted. */
export function becomeCandidate(state: RaftState, transfer: boolean): void {
  assert(state.role !== "leader", "a leader must not campaign");
  leaveRole(state);
  state.role = "candidate";
  state.leader = undefined;
  state.election.transfer = transfer;
  state.setVote(state.term + 1, state.id);
  resetElectionTimer(state);
}

/** Makes a candidate that has won its election the leader. */
export function becomeLeader(state: RaftState): void {
  assert(state.role === "candidate" && state.votedFor === state.id, "only a candidate that voted for itself may become leader");
  leaveRole(state);
  state.role = "leader";
  state.leader = state.id;
  dropLease(state);
  // Another leader may have promised a shorter lease, or a synchronous backup, since this member last led.
  state.lease.clusterLeaseUntil = Number.NEGATIVE_INFINITY;
  state.lease.backedUpIndex = undefined;
  syncProgress(state);
  // A leader never commits entries from earlier terms by counting replicas (Raft 5.4.2, 8). It
  // appends an empty entry in its own term, and committing that commits the earlier ones.
  const entry = appendOutageEnd(state);
  state.termStartIndex = entry.index;
  state.minReadIndex = Math.min(state.minReadIndex, entry.index);
  state.electedAt = state.now;
  state.retryDue = state.now + state.timing.heartbeatMs;
  broadcastHeartbeat(state);
}

/** Appends the empty entry with which a leader starts or resumes serving. No other entry may carry a reading before it. */
export function appendOutageEnd(state: RaftState): Entry {
  // A leader that lacks voters sends heartbeats, but renews no lease.
  const outageMs = lacksVoters(state.configuration)
    ? state.leaseClock.sinceLastEntryMs(state.now)
    : state.leaseClock.outageMs(state.now);
  return appendAsLeader(state, termStartRecord(state.machineTime, outageMs), "empty", undefined);
}

/**
 * Appends an entry proposed by the leader itself (Raft 5.3). The header is written in place, before
 * the payload.
 */
export function appendAsLeader(
  state: RaftState,
  record: Uint8Array,
  kind: EntryKind,
  configuration: Configuration | undefined,
  isObserved = true,
): Entry {
  assert(state.role === "leader", "only the leader may append its own entries");
  const clockMs = state.leaseClock.now(state.now);
  const { featureLevel } = configuration ?? state.configuration;
  const entry = sealEntry(record, { index: state.log.lastIndex + 1, term: state.term, clockMs, kind, featureLevel });
  state.append(entry, configuration);
  if (isObserved) state.lastObservedIndex = entry.index;
  state.leaseClock.onProposed(clockMs);
  state.flushNeeded = true;
  if (configuration !== undefined) syncProgress(state);
  return entry;
}

/**
 * Reconciles `progress` with the configuration. The leader replicates to exactly the other members,
 * including learners.
 */
function syncProgress(state: RaftState): void {
  const { members } = state.configuration;
  for (const { id } of members) {
    if (id === state.id || state.progress.has(id)) continue;
    const { maxInflightMessages: maxMessages, maxInflightBytes: maxBytes } = state.limits;
    const inflight = new Inflight({ maxMessages, maxBytes });
    state.progress.set(id, new Progress({ id, nextIndex: state.log.lastIndex + 1, now: state.now, inflight }));
  }
  for (const id of state.progress.keys()) {
    if (!members.some((member) => member.id === id)) state.progress.delete(id);
  }
  const { transfer } = state;
  if (transfer !== undefined && !isTransferTarget(state.configuration, transfer.to)) state.transfer = undefined;
}

function leaveRole(state: RaftState): void {
  failInFlightReads(state);
  state.election.votes.clear();
  state.progress.clear();
  state.transfer = undefined;
  state.logReads.length = 0;
  state.snapshotSends.length = 0;
  state.termStartIndex = 0;
}

/**
 * The four roles, and how a member changes from one to another (Raft 5.1, 5.2, figure 4; thesis
 * 9.6 for the pre-candidate). Other files decide when it does. What a leader knows of its term is
 * kept here and is cleared when the role ends.
 */
import { resetElectionTimer } from "./election-timer.ts";
import { assert } from "../assert.ts";
import type { Configuration, MemberId } from "./configuration.ts";
import { type Entry, type EntryKind, sealEntry } from "./entry.ts";
import { dropLease } from "./leader-lease.ts";
import { termStartRecord } from "./lease-clock.ts";
import { Inflight, Progress } from "./progress.ts";
import { isTransferTarget } from "./quorum.ts";
import { failReadsUnderWay, startRound } from "./read-index.ts";
import type { RaftState } from "./state.ts";

/**
 * Makes this member a follower in its own term or a later one. In a later term it has not voted
 * yet.
 */
export function becomeFollower(state: RaftState, term: number, leader: MemberId | undefined): void {
  if (term > state.term) state.setVote(term, undefined);
  leaveRole(state);
  state.role = "follower";
  state.leader = leader;
  state.catchUp = undefined;
  resetElectionTimer(state);
}

/** Begins to ask whether a campaign could be won. The term stays as it is. */
export function becomePreCandidate(state: RaftState): void {
  assert(state.role !== "leader", "a leader does not campaign");
  leaveRole(state);
  state.role = "preCandidate";
  state.leader = undefined;
  state.election.transfer = false;
  resetElectionTimer(state);
}

/**
 * Begins a new term and votes for this member itself (Raft 5.2). That vote counts once it is on
 * disk.
 */
export function becomeCandidate(state: RaftState, transfer: boolean): void {
  assert(state.role !== "leader", "a leader does not campaign");
  leaveRole(state);
  state.role = "candidate";
  state.leader = undefined;
  state.election.transfer = transfer;
  state.setVote(state.term + 1, state.id);
  resetElectionTimer(state);
}

/** Makes a candidate that has won the leader of its term. */
export function becomeLeader(state: RaftState): void {
  assert(state.role === "candidate" && state.votedFor === state.id, "only a candidate that voted for itself becomes leader");
  leaveRole(state);
  state.role = "leader";
  state.leader = state.id;
  dropLease(state);
  syncProgress(state);
  // A leader commits no entry of an earlier term by counting (Raft 5.4.2, 8). It appends an empty
  // entry of its own term, and the earlier ones are committed with it.
  const entry = appendOwn(state, termStartRecord(state.machineTime), "empty", undefined);
  state.termStartIndex = entry.index;
  state.retryDue = state.now + state.timing.heartbeatMs;
  startRound(state);
}

/**
 * Appends an entry that the leader itself proposes (Raft 5.3). The header is written in front of
 * the payload, where the bytes lie.
 */
export function appendOwn(
  state: RaftState,
  record: Uint8Array,
  kind: EntryKind,
  configuration: Configuration | undefined,
): Entry {
  assert(state.role === "leader", "only a leader appends entries of its own");
  const clockMs = state.leaseClock.now(state.now);
  const { featureLevel } = configuration ?? state.configuration;
  const entry = sealEntry(record, { index: state.log.lastIndex + 1, term: state.term, clockMs, kind, featureLevel });
  state.append(entry, configuration);
  state.leaseClock.onProposed(clockMs);
  state.flushNeeded = true;
  if (configuration !== undefined) syncProgress(state);
  return entry;
}

/**
 * Brings `progress` in line with the configuration. The leader sends to every other member,
 * learners included, and to nobody else.
 */
function syncProgress(state: RaftState): void {
  const { members } = state.configuration;
  for (const { id } of members) {
    if (id === state.id || state.progress.has(id)) continue;
    const { inflightMessagesMax: messagesMax, inflightBytesMax: bytesMax } = state.limits;
    const inflight = new Inflight({ messagesMax, bytesMax });
    state.progress.set(id, new Progress({ id, nextIndex: state.log.lastIndex + 1, now: state.now, inflight }));
  }
  for (const id of state.progress.keys()) {
    if (!members.some((member) => member.id === id)) state.progress.delete(id);
  }
  const { transfer } = state;
  if (transfer !== undefined && !isTransferTarget(state.configuration, transfer.to)) state.transfer = undefined;
}

function leaveRole(state: RaftState): void {
  failReadsUnderWay(state);
  state.election.votes.clear();
  state.progress.clear();
  state.transfer = undefined;
  state.logReads.length = 0;
  state.snapshotSends.length = 0;
  state.termStartIndex = 0;
}

/**
 * The follower side of log replication (Raft 5.3): which entries to accept, and how a rejection
 * hints where the leader should probe next.
 *
 * The caller has already verified that the message is from the current term's leader.
 * Acknowledgments created here are sent only after the entries have been persisted locally.
 */
import { detectContradiction } from "./contradiction.ts";
import type { Configuration } from "./configuration.ts";
import type { Entry } from "./entry.ts";
import { configurationOf } from "./membership.ts";
import type { AppendEntries, Heartbeat, AppendEntriesReply } from "./message.ts";
import type { RaftState } from "./state.ts";

/** After this many catch-up rounds (thesis 4.2.1) a member counts as caught up, even if it keeps lagging. */
const CATCH_UP_ROUNDS_MAX = 5;

/** Accepts or rejects the entries in an AppendEntries message. */
export function onAppendEntries(state: RaftState, message: AppendEntries): void {
  if (!isWellFormedAppend(message)) return;
  if (message.prevLogIndex < state.commitIndex) onAppendBelowCommit(state, message);
  else maybeAppend(state, message);
}

/**
 * Handles an append that starts before this member's commit index. Committed entries already match
 * and never change, so only the entries after the commit index are accepted.
 *
 * Such an append is not necessarily stale. While probing for the match point, a leader keeps
 * resending the same entries along with new ones until this member's disk write completes. Ignoring
 * the new ones would leave this member without updates in the meantime.
 */
function onAppendBelowCommit(state: RaftState, message: AppendEntries): void {
  const { commitIndex } = state;
  const { prevLogIndex, prevLogTerm, entries, from } = message;
  const committedCount = Math.min(commitIndex - prevLogIndex, entries.length);
  const lastTerm = entries[committedCount - 1]?.term ?? prevLogTerm;
  // A leader has every committed entry (Raft 5.4.3), and an acknowledgment would hide that this one does not.
  if (detectContradiction(state, prevLogIndex + committedCount, lastTerm)) return;
  if (committedCount === entries.length) return acknowledgeAppend(state, from, commitIndex);
  maybeAppend(state, { ...message, prevLogIndex: commitIndex, prevLogTerm: lastTerm, entries: entries.slice(committedCount) });
}

function maybeAppend(state: RaftState, message: AppendEntries): void {
  const { log } = state;
  const { from: to, prevLogIndex, prevLogTerm, entries } = message;
  if (log.termAt(prevLogIndex) !== prevLogTerm) {
    detectContradiction(state, prevLogIndex, prevLogTerm);
    rejectAppend(state, message);
    return;
  }
  const conflict = findConflict(state, entries);
  if (conflict < entries.length && !truncateAndAppend(state, conflict === 0 ? entries : entries.slice(conflict))) return;
  const lastNew = prevLogIndex + entries.length;
  state.commitTo(Math.min(Math.max(message.commitIndex, state.announcedCommitIndex), lastNew));
  acknowledgeAppend(state, to, lastNew);
}

/**
 * Adopts the leader's commit index and lease clock. A heartbeat with round 0 needs no reply.
 *
 * The commit index may cover entries that have not arrived yet. Also, if the disk has lost the tail
 * of the log, stale entries that the tail had overwritten may have reappeared. The index is
 * therefore used only if the log ends in the leader's term, which makes it a prefix of the leader's
 * log (Raft 5.3). It is also remembered for the appends that the heartbeat has overtaken.
 */
export function onHeartbeat(state: RaftState, message: Heartbeat): void {
  trackCatchUp(state, message);
  state.leaderCommitIndex = message.leaderCommitIndex;
  if (Number.isSafeInteger(message.commitIndex))
    state.announcedCommitIndex = Math.max(state.announcedCommitIndex, message.commitIndex);
  if (Number.isSafeInteger(message.commitIndex) && !state.installingSnapshot && state.log.lastTerm === state.term)
    state.commitTo(Math.min(message.commitIndex, state.log.lastIndex));
  if (Number.isSafeInteger(message.clockMs)) state.leaseClock.onLeaderReading(message.clockMs, state.now);
  if (message.round === 0) return;
  state.send({ kind: "HeartbeatReply", from: state.id, to: message.from, term: state.term, round: message.round });
}

/**
 * A member catches up in rounds (thesis 4.2.1). If a round takes longer than an election timeout, a
 * lot may have been written in the meantime, so another round follows.
 */
function trackCatchUp(state: RaftState, message: Heartbeat): void {
  const { catchUp, now } = state;
  if (catchUp !== undefined && state.appliedIndex < catchUp.index) {
    catchUp.isLate = now > catchUp.since + state.timing.electionTimeoutMs && catchUp.round < CATCH_UP_ROUNDS_MAX;
  } else if (catchUp === undefined || catchUp.isLate) {
    state.catchUp = { index: message.leaderCommitIndex, since: now, round: (catchUp?.round ?? 0) + 1, isLate: false };
  }
}

/**
 * Acknowledges that this log matches the leader's through `index`. The message is sent once those
 * entries are persisted.
 */
export function acknowledgeAppend(state: RaftState, to: string, index: number): void {
  state.send(appendReply(state, to, true, index));
}

/** Returns a reply without a hint of where the logs conflict. */
export function appendReply({ id: from, term }: RaftState, to: string, success: boolean, index: number): AppendEntriesReply {
  return { kind: "AppendEntriesReply", from, to, term, success, index, conflictIndex: 0, conflictTerm: 0 };
}

/**
 * Rejects an append, with a hint of where this log could match one that has `prevLogTerm` at
 * `prevLogIndex`. The search skips whole terms and never goes below the commit index, because
 * committed entries always match.
 */
function rejectAppend(state: RaftState, { from: to, prevLogIndex: index, prevLogTerm }: AppendEntries): void {
  const { log } = state;
  const conflictIndex = Math.max(state.commitIndex, log.lastWithTermAtMost(Math.min(index, log.lastIndex), prevLogTerm));
  const conflictTerm = log.termAt(conflictIndex) ?? 0;
  state.send({ ...appendReply(state, to, false, index), conflictIndex, conflictTerm });
}

/** Returns the position in `entries` of the first entry that is not already in the log. */
function findConflict(state: RaftState, entries: readonly Entry[]): number {
  const { log } = state;
  let position = 0;
  for (const entry of entries) {
    if (entry.index > log.lastIndex || log.termAt(entry.index) !== entry.term) break;
    position++;
  }
  return position;
}

/**
 * Truncates any conflicting suffix and appends the entries. If one of them is a malformed
 * configuration, appends nothing and returns false.
 */
function truncateAndAppend(state: RaftState, entries: readonly Entry[]): boolean {
  const configurations = new Map<number, Configuration>();
  for (const entry of entries) {
    if (entry.kind !== "configuration") continue;
    const configuration = configurationOf(entry);
    if (configuration === undefined) return false;
    configurations.set(entry.index, configuration);
  }
  const first = entries[0] as Entry;
  if (first.index <= state.log.lastIndex) state.truncate(first.index);
  for (const entry of entries) state.append(entry, configurations.get(entry.index));
  state.leaseClock.onReceived((entries[entries.length - 1] as Entry).clockMs, state.now);
  return true;
}

function isWellFormedAppend({ prevLogIndex, prevLogTerm, commitIndex, entries, term }: AppendEntries): boolean {
  if (!Number.isSafeInteger(prevLogIndex) || prevLogIndex < 0 || !Number.isSafeInteger(commitIndex)) return false;
  let previousTerm = prevLogTerm;
  for (let i = 0; i < entries.length; i++) {
    const entry = entries[i] as Entry;
    if (entry.index !== prevLogIndex + 1 + i || !(entry.term >= previousTerm) || !(entry.term <= term)) return false;
    previousTerm = entry.term;
  }
  return true;
}

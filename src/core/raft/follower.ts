/**
 * The follower's half of log replication (Raft 5.3): which entries it takes, and how a refusal
 * tells the leader where to look next.
 *
 * The caller has made sure that the message is of the current term and comes from the leader of
 * that term. The answers made here leave only when the entries are on this member's disk.
 */
import { MEMBERS_LEVEL } from "../levels.ts";
import type { Configuration } from "./configuration.ts";
import type { Entry } from "./entry.ts";
import { configurationOf } from "./membership.ts";
import type { AppendEntries, Heartbeat } from "./message.ts";
import type { RaftState } from "./state.ts";

/** After this many rounds a member counts as caught up, even if it always lags. */
const CATCH_UP_ROUNDS_MAX = 5;

/** Takes the entries of a message, or refuses them. */
export function onAppendEntries(state: RaftState, message: AppendEntries): void {
  if (!isWellFormedAppend(message)) return;
  state.offeredIndex = message.commitIndex;
  if (message.prevLogIndex < state.commitIndex) onCommittedBefore(state, message);
  else takeFrom(state, message);
}

/**
 * Handles an append that begins before this member's commit index. Committed entries agree already
 * and are never changed. Only the entries behind the commit index are taken.
 *
 * Such an append need not be a late one. While a leader looks for the place where the logs agree,
 * it sends the same entries again, together with new ones, until this disk has answered. If the
 * new ones were ignored, this member would learn nothing in the meantime.
 */
function onCommittedBefore(state: RaftState, message: AppendEntries): void {
  const { commitIndex } = state;
  const { prevLogIndex, entries, from } = message;
  const known = commitIndex - prevLogIndex;
  const last = entries[known - 1];
  if (last === undefined || known === entries.length) return accept(state, from, commitIndex);
  // A leader has every committed entry (Raft 5.4.3). The sender has another one at this index, so
  // it is not a leader.
  if (last.term !== state.log.termAt(commitIndex)) return;
  takeFrom(state, { ...message, prevLogIndex: commitIndex, prevLogTerm: last.term, entries: entries.slice(known) });
}

function takeFrom(state: RaftState, message: AppendEntries): void {
  const { log } = state;
  const { from: to, prevLogIndex, prevLogTerm, entries } = message;
  if (log.termAt(prevLogIndex) !== prevLogTerm) {
    refuse(state, message);
    return;
  }
  const conflict = firstNew(state, entries);
  if (conflict < entries.length && !takeIn(state, conflict === 0 ? entries : entries.slice(conflict))) return;
  const lastNew = prevLogIndex + entries.length;
  state.commitTo(Math.min(message.commitIndex, lastNew));
  accept(state, to, lastNew);
}

/**
 * Takes the leader's commit index and its lease clock. The commit index in a heartbeat is never
 * higher than what this member has acknowledged. But if its disk has lost the log's tail since,
 * entries that the tail had replaced are back. So the index is used only if the log ends in the
 * leader's term, which makes it a prefix of the leader's log (Raft 5.3). Until then, appends carry
 * the commit index. A heartbeat with round 0 needs no reply.
 */
export function onHeartbeat(state: RaftState, message: Heartbeat): void {
  followCatchUp(state, message);
  if (Number.isSafeInteger(message.commitIndex) && !state.installingSnapshot && state.log.lastTerm === state.term)
    state.commitTo(Math.min(message.commitIndex, state.log.lastIndex));
  if (Number.isSafeInteger(message.clockMs)) state.leaseClock.onHeard(message.clockMs, state.now);
  if (message.round === 0) return;
  state.send({ kind: "HeartbeatReply", from: state.id, to: message.from, term: state.term, round: message.round });
}

/**
 * A member catches up in rounds (thesis 4.2.1). If one takes longer than an election timeout, much
 * may have been written meanwhile, so another one follows.
 */
function followCatchUp(state: RaftState, message: Heartbeat): void {
  const { catchUp, now } = state;
  if (catchUp !== undefined && state.appliedIndex < catchUp.index) {
    catchUp.isLate = now > catchUp.since + state.timing.electionTimeoutMs && catchUp.round < CATCH_UP_ROUNDS_MAX;
  } else if (catchUp === undefined || catchUp.isLate) {
    const index = leaderCommitOf(state, message);
    if (index !== undefined) state.catchUp = { index, since: now, round: (catchUp?.round ?? 0) + 1, isLate: false };
  }
}

/**
 * Returns all that is committed, if it is known. A heartbeat of level 1 does not tell it. But on
 * each new link, a leader sends an append or offers a snapshot.
 */
function leaderCommitOf({ configuration, offeredIndex }: RaftState, { leaderCommitIndex }: Heartbeat): number | undefined {
  if (configuration.featureLevel >= MEMBERS_LEVEL) return leaderCommitIndex;
  return offeredIndex === undefined ? undefined : Math.max(offeredIndex, leaderCommitIndex);
}

/**
 * Tells the leader up to which index this log agrees with the leader's log. The message leaves
 * once the entries up to there are on disk.
 */
export function accept(state: RaftState, to: string, index: number): void {
  state.send({
    kind: "AppendEntriesReply",
    from: state.id,
    to,
    term: state.term,
    success: true,
    index,
    conflictIndex: 0,
    conflictTerm: 0,
  });
}

/**
 * Refuses an append, and tells the leader where this log could agree with one that has
 * `prevLogTerm` at `prevLogIndex`. The search skips whole terms. It ends at the commit index at
 * the latest, because committed entries do agree.
 */
function refuse(state: RaftState, { from: to, prevLogIndex: index, prevLogTerm }: AppendEntries): void {
  const { log } = state;
  const conflictIndex = Math.max(state.commitIndex, log.lastWithTermAtMost(Math.min(index, log.lastIndex), prevLogTerm));
  const conflictTerm = log.termAt(conflictIndex) ?? 0;
  state.send({
    kind: "AppendEntriesReply",
    from: state.id,
    to,
    term: state.term,
    success: false,
    index,
    conflictIndex,
    conflictTerm,
  });
}

/** Returns the position in `entries` of the first entry that this log does not hold. */
function firstNew(state: RaftState, entries: readonly Entry[]): number {
  const { log } = state;
  let place = 0;
  for (const entry of entries) {
    if (entry.index > log.lastIndex || log.termAt(entry.index) !== entry.term) break;
    place++;
  }
  return place;
}

/**
 * Appends the entries and first truncates what conflicts with them. If one of them is a malformed
 * configuration, it takes none and returns false.
 */
function takeIn(state: RaftState, entries: readonly Entry[]): boolean {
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
  let before = prevLogTerm;
  for (let i = 0; i < entries.length; i++) {
    const entry = entries[i] as Entry;
    if (entry.index !== prevLogIndex + 1 + i || !(entry.term >= before) || !(entry.term <= term)) return false;
    before = entry.term;
  }
  return true;
}

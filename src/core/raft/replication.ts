/**
 * The leader side of log replication (Raft 5.3): what to send to each member and when, and how to
 * handle the responses. Entries proposed during an iteration are sent together at its end. The
 * follower side is in follower.ts, and commitment is in commit.ts.
 */
import { advanceCommit } from "./commit.ts";
import type { MemberId } from "./configuration.ts";
import type { Entry } from "./entry.ts";
import type { AppendEntriesReply, HeartbeatReply } from "./message.ts";
import type { Progress } from "./progress.ts";
import { confirmRounds } from "./read-index.ts";
import type { RaftState } from "./state.ts";
import { continueTransfer } from "./transfer.ts";
import { isJoint } from "./membership.ts";
import { timeAcknowledgment, sendDurableIndex } from "./follower-commit.ts";

/**
 * How long the leader may delay notifying a follower of a commit, so that the notification can
 * piggyback on an append.
 */
export const COMMIT_DELAY_MS = 2;
/**
 * A member that has not responded for this long is probably down, so the leader probes it with
 * empty appends only. A shorter silence may be just a stalled disk.
 */
const PEER_SILENT_MS = 30_000;
/**
 * Entries that follow this much idle time count as an isolated write rather than part of a stream,
 * so their commit is announced immediately.
 */
const REPLICATION_IDLE_MS = 20;
const NO_ENTRIES: readonly Entry[] = [];

/** Sends every member the entries that it lacks, subject to flow control. */
export function flushReplication(state: RaftState): void {
  if (state.role !== "leader") return;
  for (const progress of state.progress.values()) {
    sendTo(state, progress);
    sendDurableIndex(state, progress);
  }
}

/**
 * Recovers from lost messages by repeating probes and following up on unacknowledged appends. Runs
 * once per heartbeat interval.
 */
export function retryReplication(state: RaftState): void {
  for (const progress of state.progress.values()) {
    progress.paused = false;
    if (progress.state !== "replicate" || progress.nextIndex === progress.matchIndex + 1) continue;
    if (state.now - progress.advancedAt < state.timing.heartbeatMs) continue;
    // An empty append checks the follower's position: if an earlier append was lost, the follower
    // rejects it and the leader returns to probing. If the log has since been discarded past that
    // position, the check is impossible, so start probing immediately.
    if (state.log.termAt(progress.nextIndex - 1) === undefined) progress.becomeProbe(progress.matchIndex + 1);
    else sendAppend(state, progress, NO_ENTRIES);
  }
  state.flushNeeded = true;
}

/** Updates a follower's progress from its response to an append. */
export function onAppendEntriesReply(state: RaftState, message: AppendEntriesReply): void {
  const progress = recordContact(state, message.from);
  if (progress === undefined) return;
  if (message.success) onAccepted(state, progress, message.index);
  else onRejected(state, progress, message);
}

/** Records that a member has confirmed a heartbeat round. */
export function onHeartbeatReply(state: RaftState, message: HeartbeatReply): void {
  const progress = recordContact(state, message.from);
  if (progress === undefined || !(message.round <= state.round) || message.round <= progress.roundConfirmed) return;
  progress.roundConfirmed = message.round;
  if (message.round > state.reads.confirmedRound) progress.promptRound = message.round;
  confirmRounds(state);
}

/** Handles the result of a LogRead. `entries` is empty if they could not be read. */
export function onLogRead(state: RaftState, to: MemberId, from: number, entries: readonly Entry[]): void {
  const progress = state.progress.get(to);
  if (state.role !== "leader" || progress === undefined || progress.logReadFrom !== from) return;
  progress.logReadFrom = 0;
  state.flushNeeded = true;
  if (progress.nextIndex !== from || progress.state === "snapshot") return;
  // The log may have changed since the read was issued, so send only the entries that it still
  // contains.
  const firstMismatch = entries.findIndex((entry, i) => entry.index !== from + i || state.log.termAt(entry.index) !== entry.term);
  const sendable = firstMismatch === -1 ? entries : entries.slice(0, firstMismatch);
  if (sendable.length === 0) requestSnapshot(state, progress);
  else sendEntries(state, progress, sendable);
}

/**
 * Records that a snapshot was sent or, given `undefined`, that sending failed. matchIndex does not
 * change until the follower itself acknowledges the snapshot.
 */
export function onSnapshotSent(state: RaftState, to: MemberId, lastIncludedIndex: number | undefined): void {
  const progress = state.progress.get(to);
  if (progress === undefined) return;
  progress.snapshotInFlight = false;
  if (progress.state !== "snapshot") return;
  const snapshotIndex = lastIncludedIndex === undefined ? 0 : Math.min(lastIncludedIndex, state.log.lastIndex);
  progress.becomeProbe(snapshotIndex + 1);
  // After a failure, wait for the next heartbeat before retrying.
  progress.paused = lastIncludedIndex === undefined;
  state.flushNeeded = true;
}

/** Returns the next deadline for sending a follower entries or a commit index. */
export function sendDeadline(state: RaftState): number {
  let deadline = Number.POSITIVE_INFINITY;
  for (const progress of state.progress.values()) deadline = Math.min(deadline, progress.commitDue, progress.entriesDue);
  return deadline;
}

/** Returns when retryReplication() must run. While every member has the whole log, the next heartbeat is soon enough. */
export function retryDeadline(state: RaftState): number {
  for (const { state: mode, matchIndex } of state.progress.values())
    if (mode !== "replicate" || matchIndex < state.log.lastIndex) return state.retryDue;
  return Number.POSITIVE_INFINITY;
}

/** Handles a peer connection going down or coming up. Anything in flight on it may have been lost. */
export function onUnreachable(state: RaftState, peer: MemberId): void {
  const progress = state.progress.get(peer);
  if (progress === undefined || progress.state === "snapshot") return;
  // A follower in state "probe" keeps its nextIndex. Its matchIndex is still unknown, so probing
  // from there would need entries from the start of the log, and thus a snapshot.
  progress.becomeProbe(progress.state === "probe" ? progress.nextIndex : progress.matchIndex + 1);
  state.flushNeeded = true;
}

/**
 * Handles a new peer connection. A peer that has restarted needs a heartbeat to learn the lease clock and how far it must catch
 * up, and its first read may not cause a round.
 */
export function onConnected(state: RaftState, peer: MemberId): void {
  onUnreachable(state, peer);
  const progress = state.progress.get(peer);
  if (progress !== undefined) sendNotice(state, progress, Math.min(progress.matchIndex, state.commitIndex));
}

/** Returns whether the leader has heard from the member within the last election timeout. */
export function isRecentlyActive({ now, timing }: RaftState, { heardAt }: Progress): boolean {
  return heardAt + timing.electionTimeoutMs > now;
}

function recordContact(state: RaftState, id: MemberId): Progress | undefined {
  if (state.role !== "leader") return undefined;
  const progress = state.progress.get(id);
  if (progress !== undefined) progress.heardAt = state.now;
  return progress;
}

function onAccepted(state: RaftState, progress: Progress, index: number): void {
  if (!Number.isSafeInteger(index) || index < 0 || index > state.log.lastIndex) return;
  const advanced = index > progress.matchIndex;
  if (advanced) {
    progress.matchIndex = index;
    progress.advancedAt = state.now;
    progress.nextIndex = Math.max(progress.nextIndex, index + 1);
    progress.inflight.acknowledge(index);
    timeAcknowledgment(state, progress);
  }
  // A follower that was waiting for a snapshot can resume replication once the log contains its
  // next entry.
  const canReplicate =
    progress.state === "probe"
      ? index === progress.matchIndex
      : progress.state === "snapshot" && isInLog(state, progress.matchIndex + 1);
  if (canReplicate) {
    progress.becomeReplicate();
    progress.advancedAt = state.now;
  }
  state.flushNeeded = true;
  if (!advanced) return;
  advanceCommit(state);
  continueTransfer(state);
}

function onRejected(state: RaftState, progress: Progress, { index, conflictIndex, conflictTerm }: AppendEntriesReply): void {
  // A rejection is stale if it predates the match, or the position that is being probed.
  if (!(index >= progress.matchIndex) || progress.state === "snapshot") return;
  state.flushNeeded = true;
  if (progress.state === "replicate") {
    progress.becomeProbe(progress.matchIndex + 1);
    return;
  }
  if (index !== progress.nextIndex - 1) return;
  if (index === progress.matchIndex && index > 0) {
    // The follower rejects an entry that it has acknowledged, so its disk has lost the log's tail.
    // Lowering matchIndex is safe, because the commit index never decreases.
    state.lostTails.push({ member: progress.id, acknowledgedIndex: index });
    progress.matchIndex = 0;
    progress.commitIndexSent = 0;
  }
  const hint =
    Number.isSafeInteger(conflictIndex) && conflictIndex >= 0
      ? state.log.lastWithTermAtMost(conflictIndex, conflictTerm)
      : index - 1;
  progress.becomeProbe(Math.min(index, hint + 1));
}

/** Returns whether the member has at most the first entry, and the log is so long that a snapshot is faster than replaying it. */
function isNewcomer({ appliedIndex, limits }: RaftState, { nextIndex }: Progress): boolean {
  return nextIndex <= 2 && appliedIndex > limits.maxReplayEntries;
}

function isInLog(state: RaftState, index: number): boolean {
  return index >= state.log.firstIndex;
}

/**
 * A member in state "probe" that has been silent for a long time gets no entries and no snapshot,
 * because it may not be running and a cluster can have sixty such members. One empty append per
 * heartbeat interval is enough to detect its return. A member that has been silent only briefly
 * still gets entries, because one with a stalled disk cannot respond either, and its callers are
 * waiting for them.
 */
function sendTo(state: RaftState, progress: Progress): void {
  const { log, limits } = state;
  progress.entriesDue = Number.POSITIVE_INFINITY;
  if (progress.state === "snapshot") return;
  if (canDelayAppend(state, progress)) {
    // The delayed append will carry the commit index.
    progress.entriesDue = progress.entriesSentAt + state.timing.batchDelayMs;
    progress.commitDue = Number.POSITIVE_INFINITY;
    return;
  }
  const isSilent = progress.state === "probe" && progress.heardAt + PEER_SILENT_MS <= state.now;
  // The in-flight limits also bound this loop.
  while (!isSilent && !progress.paused && progress.logReadFrom === 0 && !progress.inflight.full) {
    if (!isInLog(state, progress.nextIndex) || log.termAt(progress.nextIndex - 1) === undefined || isNewcomer(state, progress)) {
      requestSnapshot(state, progress);
      return;
    }
    if (progress.nextIndex > log.lastIndex) break;
    const entries = log.slice(progress.nextIndex, log.lastIndex, limits.maxAppendBytes);
    if (entries.length === 0) {
      progress.logReadFrom = progress.nextIndex;
      const { id: to, nextIndex: from } = progress;
      state.logReads.push({ to, from, through: log.memoryFirst - 1, maxBytes: limits.maxAppendBytes });
      return;
    }
    sendEntries(state, progress, entries);
  }
  if (progress.state === "probe") {
    // There are no entries to send, but the match point is still unknown, so probe with an empty
    // append.
    if (!progress.paused && (isSilent || progress.nextIndex > log.lastIndex)) {
      sendAppend(state, progress, NO_ENTRIES);
      progress.paused = true;
    }
  } else {
    sendCommit(state, progress);
  }
}

/**
 * Returns whether new entries for this member may be held back and batched with later ones. A
 * commit needs only the fastest members, so for the others one append and one sync can cover
 * several rounds. With three members and one write per millisecond, this saves a quarter of all
 * work.
 *
 * The first write after an idle period goes to all members immediately, as does every write for a
 * member that has callers of its own. If a fast member fails, one write is delayed by up to
 * batchDelayMs. The member that acknowledges that write is then ahead and becomes one of the fast
 * ones.
 */
function canDelayAppend(state: RaftState, progress: Progress): boolean {
  const { now, log, configuration } = state;
  if (now >= progress.entriesSentAt + state.timing.batchDelayMs || now < progress.expeditedUntil) return false;
  if (progress.state !== "replicate" || progress.nextIndex > log.lastIndex) return false;
  // With appends to this member delayed, the quorum relies on the leader's own disk, which must therefore be keeping up.
  if (state.transfer !== undefined || isJoint(configuration) || log.persistedIndex < state.commitIndex) return false;
  if (log.slice(progress.nextIndex, log.lastIndex, state.maxBatchBytes).at(-1)?.index !== log.lastIndex) return false;
  if (!configuration.incoming.includes(progress.id)) return true;
  let votersAhead = configuration.incoming.includes(state.id) ? 1 : 0;
  for (const other of state.progress.values())
    if (other.state === "replicate" && isAhead(other, progress) && configuration.incoming.includes(other.id)) votersAhead++;
  return votersAhead > configuration.incoming.length / 2;
}

/** Returns whether a member has acknowledged more than another, or as much but sooner. There are no ties. */
function isAhead(a: Progress, b: Progress): boolean {
  if (a.matchIndex !== b.matchIndex) return a.matchIndex > b.matchIndex;
  return a.advancedAt === b.advancedAt ? a.id < b.id : a.advancedAt < b.advancedAt;
}

function sendEntries(state: RaftState, progress: Progress, entries: readonly Entry[]): void {
  sendAppend(state, progress, entries);
  progress.isAfterIdle = state.now >= progress.entriesSentAt + REPLICATION_IDLE_MS;
  progress.entriesSentAt = state.now;
  if (progress.state === "probe") {
    progress.paused = true;
    return;
  }
  if (progress.inflight.messages === 0) progress.advancedAt = state.now;
  let bytes = 0;
  for (const entry of entries) bytes += entry.record.byteLength;
  progress.nextIndex += entries.length;
  progress.inflight.add(progress.nextIndex - 1, bytes);
}

function sendAppend(state: RaftState, progress: Progress, entries: readonly Entry[]): void {
  const prevLogIndex = progress.nextIndex - 1;
  const prevLogTerm = state.log.termAt(prevLogIndex);
  // The log has been discarded past this follower's position. The next flush or heartbeat handles
  // that.
  if (prevLogTerm === undefined) return;
  const { id: from, term } = state;
  if (entries.length === 0 || !canDelayCommit(state, progress)) {
    progress.commitIndexSent = state.commitIndex;
    progress.commitAppendedAt = state.now;
  }
  progress.commitDue = Number.POSITIVE_INFINITY;
  const commitIndex = progress.commitIndexSent;
  state.send({ kind: "AppendEntries", from, to: progress.id, term, prevLogIndex, prevLogTerm, commitIndex, entries });
}

/**
 * Returns whether an append may leave out the latest commits. Under a stream of writes, a member without callers then applies
 * entries in batches, like one whose appends are delayed, so that notifying its watchers does not add to each write's latency.
 */
function canDelayCommit({ now, timing }: RaftState, progress: Progress): boolean {
  return (
    progress.state === "replicate" && now < progress.commitAppendedAt + timing.batchDelayMs && now >= progress.expeditedUntil
  );
}

/**
 * Notifies a follower which of its entries are committed.
 *
 * Under a stream of writes, the commit index piggybacks on the next append, so this waits briefly
 * for one, unless the write followed an idle period or one of the follower's callers is waiting for
 * the commit. The message requests no reply. If it is lost, the next heartbeat carries the same
 * information.
 *
 * It covers entries that are still in flight, so that a distant follower does
 * not have to wait a round trip for its own acknowledgment.
 */
function sendCommit(state: RaftState, progress: Progress): void {
  const sentIndex = progress.nextIndex - 1;
  const commitIndex = Math.min(sentIndex, state.commitIndex);
  if (progress.commitIndexSent >= commitIndex) return;
  // The follower has committed these entries by itself. If the announcement was lost, the next heartbeat makes up for it.
  if (Math.min(progress.durableIndexSent, progress.matchIndex) >= commitIndex) {
    progress.commitIndexSent = commitIndex;
    progress.commitDue = Number.POSITIVE_INFINITY;
    return;
  }
  const awaited = progress.commitAwaited > progress.commitIndexSent && progress.commitAwaited <= commitIndex;
  if (!awaited && progress.commitIndexSent >= state.lastObservedIndex) return;
  if (!awaited && !progress.isAfterIdle && state.now < progress.commitDue) {
    progress.commitDue = Math.min(progress.commitDue, state.now + COMMIT_DELAY_MS);
    return;
  }
  progress.commitDue = Number.POSITIVE_INFINITY;
  progress.commitIndexSent = commitIndex;
  sendNotice(state, progress, commitIndex);
}

/** Sends a heartbeat that requests no reply. */
function sendNotice(state: RaftState, progress: Progress, commitIndex: number): void {
  const { id: from, term, commitIndex: leaderCommitIndex } = state;
  const clockMs = state.leaseClock.heartbeatReading(state.now);
  state.send({ kind: "Heartbeat", from, to: progress.id, term, commitIndex, leaderCommitIndex, round: 0, clockMs });
}

function requestSnapshot(state: RaftState, progress: Progress): void {
  progress.becomeSnapshot();
  if (progress.snapshotInFlight) return;
  progress.snapshotInFlight = true;
  state.snapshotSends.push({ to: progress.id });
}

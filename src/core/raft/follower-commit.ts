/**
 * Lets a follower commit its callers' writes without waiting for its acknowledgment to return, where it and the leader are a
 * quorum. That takes one round trip and one sync instead of two and one.
 *
 * An append proves nothing about the leader's disk, because it is sent before the sync. So the leader announces its durable
 * index, and the follower commits what is durable on both. The follower may then respond before the leader knows of the commit,
 * so every read must cover the highest index that the leader has announced (RaftState.readIndex).
 */
import type { DurableIndex } from "./message.ts";
import type { Progress } from "./progress.ts";
import { isQuorumWith } from "./quorum.ts";
import type { RaftState } from "./state.ts";

/**
 * Reads wait until an announced index is committed. So a follower that takes longer than this to acknowledge one gets no
 * announcements for a multiple of its delay. That costs its writes a round trip.
 */
const ACKNOWLEDGMENT_MS_MAX = 150;
const SLOW_PERIOD = { factor: 20, maxMs: 60_000 };

/** Times one durable index at a time, whether or not it is announced. Called before announcing, and after acknowledgments. */
export function timeAcknowledgment(state: RaftState, progress: Progress): void {
  const { now, log } = state;
  const delayMs = progress.timedIndex === 0 ? 0 : now - progress.timedSince;
  if (delayMs > ACKNOWLEDGMENT_MS_MAX) progress.slowUntil = now + Math.min(SLOW_PERIOD.maxMs, SLOW_PERIOD.factor * delayMs);
  if (progress.timedIndex > progress.matchIndex) return;
  const isTimed =
    log.persistedIndex > Math.max(state.commitIndex, progress.matchIndex) && progress.commitAwaited > state.commitIndex;
  progress.timedIndex = isTimed ? log.persistedIndex : 0;
  progress.timedSince = now;
}

/** Returns whether an announcement would let the follower commit an entry that one of its callers is waiting for. */
export function needsDurableIndex(state: RaftState, progress: Progress): boolean {
  const { configuration } = state;
  if (progress.commitAwaited <= Math.max(state.commitIndex, progress.durableIndexSent)) return false;
  // A follower cannot tell whether the cluster lease has ended by the time that it commits.
  if (configuration.needsClusterLease === true) return false;
  return progress.state === "replicate" && isQuorumWith(state.voters, state.id, progress.id);
}

/** Announces the leader's durable index to a follower that needs it. */
export function sendDurableIndex(state: RaftState, progress: Progress): void {
  const index = state.log.persistedIndex;
  timeAcknowledgment(state, progress);
  if (state.now < progress.slowUntil) return;
  if (index <= Math.max(state.commitIndex, progress.durableIndexSent) || !needsDurableIndex(state, progress)) return;
  progress.durableIndexSent = index;
  state.minReadIndex = Math.max(state.minReadIndex, index);
  state.send({ kind: "DurableIndex", from: state.id, to: progress.id, term: state.term, index });
}

/** Handles an announcement from the current term's leader. */
export function onDurableIndex(state: RaftState, { index }: DurableIndex): void {
  if (!Number.isSafeInteger(index)) return;
  state.leaderDurableIndex = Math.max(state.leaderDurableIndex, index);
  commitOnFollower(state);
}

/** Commits what is durable both here and on the leader. */
export function commitOnFollower(state: RaftState): void {
  const { log, leader } = state;
  const index = Math.min(state.leaderDurableIndex, log.persistedIndex);
  if (index <= state.commitIndex || leader === undefined || state.installingSnapshot) return;
  // An entry of this term came from its leader, so both logs match up to it (Raft 5.3). Earlier ones are never counted (5.4.2).
  if (log.termAt(index) === state.term && isQuorumWith(state.voters, state.id, leader)) state.commitTo(index);
}

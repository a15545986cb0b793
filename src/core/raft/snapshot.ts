/**
 * Snapshots (Raft 7), as far as the log is concerned. The caller moves the bytes and restores the
 * state.
 *
 * 1. The leader offers a snapshot, and `pendingSnapshot` is set. Appends may still come in, from
 *    this leader or another, and may make the snapshot useless.
 * 2. The bytes have arrived and are verified. beginSnapshotInstall() tells whether the snapshot is
 *    still ahead of this member. It also tells whether the log holds the snapshot's last entry and
 *    so can stay, or must be removed. From then on nothing enters the log, because it would be
 *    written behind the reset.
 * 3. The log on disk names the snapshot. onSnapshotInstalled() tells the leader.
 *
 * A member whose state machine is wrong takes a snapshot too that is not ahead of its log. It then
 * applies the rest of its log. While it waits for the snapshot, the caller applies nothing, or the
 * snapshot would be behind what was applied.
 */
import { assert } from "../assert.ts";
import { isWellFormed } from "./configuration-codec.ts";
import { accept } from "./follower.ts";
import type { InstallSnapshot, SnapshotMeta } from "./message.ts";
import { becomeFollower } from "./roles.ts";
import type { RaftState } from "./state.ts";

/**
 * Takes the leader's offer of a snapshot. If this member is already that far, it says so instead.
 */
export function onInstallSnapshot(state: RaftState, { from, snapshot }: InstallSnapshot): void {
  if (!isMeta(snapshot) || snapshot.lastIncludedTerm > state.term) return;
  state.offeredIndex = snapshot.lastIncludedIndex;
  if (!isWanted(state, snapshot.lastIncludedIndex)) accept(state, from, state.commitIndex);
  else if (!state.installingSnapshot) state.pendingSnapshot = snapshot;
}

/** Tells whether a snapshot that ends at this index would bring this member further. */
export function isWanted(state: RaftState, index: number): boolean {
  return state.wantsState ? index >= state.appliedIndex : index > state.commitIndex;
}

/** Returns undefined if the snapshot is no longer wanted. */
export function beginSnapshotInstall(state: RaftState, meta: SnapshotMeta): { readonly resetLog: boolean } | undefined {
  if (state.installingSnapshot || state.role === "leader" || !isWanted(state, meta.lastIncludedIndex)) return undefined;
  const resetLog = state.log.termAt(meta.lastIncludedIndex) !== meta.lastIncludedTerm;
  // Entries of this turn would be written behind the reset. So the snapshot is refused now, and
  // the leader offers it again. Committed entries behind the snapshot must never be removed.
  if (resetLog && (state.log.hasUnsaved || meta.lastIncludedIndex < state.commitIndex)) return undefined;
  state.installingSnapshot = true;
  // A campaign under way names the last entry of a log that is about to be replaced. So the
  // campaign ends.
  if (state.role !== "follower") becomeFollower(state, state.term, undefined);
  return { resetLog };
}

/** Ends the installation. `logReset` tells whether the log was removed. */
export function onSnapshotInstalled(state: RaftState, meta: SnapshotMeta, logReset: boolean): void {
  const { lastIncludedIndex: index, lastIncludedTerm: term, configuration, clockMs } = meta;
  state.installingSnapshot = false;
  state.wantsState = false;
  if (logReset) {
    assert(state.role !== "leader" && index >= state.commitIndex, "a snapshot takes the place of nothing that is committed");
    state.log.reset({ index, term });
    state.configurations.reset({ index, configuration });
    state.leaseClock.onReceived(clockMs, state.now);
    state.commitTo(index);
    if (state.term < term) becomeFollower(state, term, undefined);
  } else {
    assert(index <= state.commitIndex || state.log.termAt(index) === term, "the log that stays holds the snapshot's last entry");
    state.commitTo(index);
  }
  state.appliedIndex = Math.max(state.appliedIndex, index);
  if (state.pendingSnapshot !== undefined && state.pendingSnapshot.lastIncludedIndex <= state.commitIndex)
    state.pendingSnapshot = undefined;
  if (state.leader !== undefined && state.role === "follower") accept(state, state.leader, index);
}

function isMeta({ lastIncludedIndex, lastIncludedTerm, configuration, clockMs }: SnapshotMeta): boolean {
  return (
    Number.isSafeInteger(lastIncludedIndex) &&
    lastIncludedIndex >= 1 &&
    Number.isSafeInteger(lastIncludedTerm) &&
    lastIncludedTerm >= 1 &&
    clockMs >= 0 &&
    isWellFormed(configuration)
  );
}

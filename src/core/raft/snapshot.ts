/**
 * The log's side of snapshot installation (Raft 7). The caller transfers the data and restores the
 * state.
 *
 * 1. The leader offers a snapshot, which sets `pendingSnapshot`. Appends may still arrive, from
 *    this leader or another, and make the snapshot obsolete.
 * 2. The data has been received and verified. beginSnapshotInstall() returns whether the snapshot
 *    is still ahead of this member, and whether the log contains the snapshot's last entry and can
 *    be kept or must be discarded. From then on nothing is appended, because it would be written
 *    after the reset.
 * 3. The log on disk references the snapshot, and onSnapshotInstalled() notifies the leader.
 *
 * A member whose state machine has diverged also accepts a snapshot that is not ahead of its log,
 * and then applies the rest of the log. While waiting for the snapshot, the caller must apply
 * nothing, or the snapshot would fall behind the applied index.
 */
import { assert } from "../assert.ts";
import { isWellFormed } from "./configuration-codec.ts";
import { acknowledgeAppend } from "./follower.ts";
import type { InstallSnapshot, SnapshotMeta } from "./message.ts";
import { becomeFollower } from "./roles.ts";
import type { RaftState } from "./state.ts";

/**
 * Handles the leader's snapshot offer. If this member has already reached that index, it
 * acknowledges its position instead.
 */
export function onInstallSnapshot(state: RaftState, { from, snapshot }: InstallSnapshot): void {
  if (!isValidMeta(snapshot) || snapshot.lastIncludedTerm > state.term) return;
  if (!isSnapshotNeeded(state, snapshot.lastIncludedIndex)) acknowledgeAppend(state, from, state.commitIndex);
  else if (!state.installingSnapshot) state.pendingSnapshot = snapshot;
}

/** Returns whether this member needs a snapshot that ends at this index. */
export function isSnapshotNeeded(state: RaftState, index: number): boolean {
  return state.needsSnapshot ? index >= state.appliedIndex : index > state.commitIndex;
}

/** Returns undefined if the snapshot is no longer needed. */
export function beginSnapshotInstall(state: RaftState, meta: SnapshotMeta): { readonly resetLog: boolean } | undefined {
  if (state.installingSnapshot || state.role === "leader" || !isSnapshotNeeded(state, meta.lastIncludedIndex)) return undefined;
  const resetLog = state.log.termAt(meta.lastIncludedIndex) !== meta.lastIncludedTerm;
  // This iteration's entries would be written after the reset, so reject the snapshot for now and
  // let the leader offer it again. Committed entries after the snapshot must never be discarded.
  if (resetLog && (state.log.hasUnsaved || meta.lastIncludedIndex < state.commitIndex)) return undefined;
  state.installingSnapshot = true;
  // Abort any campaign in progress, since it advertises the last entry of a log that is about to be
  // replaced.
  if (state.role !== "follower") becomeFollower(state, state.term, undefined);
  return { resetLog };
}

/** Completes the installation. `logReset` is whether the log was discarded. */
export function onSnapshotInstalled(state: RaftState, meta: SnapshotMeta, logReset: boolean): void {
  const { lastIncludedIndex: index, lastIncludedTerm: term, configuration, clockMs } = meta;
  state.installingSnapshot = false;
  state.needsSnapshot = false;
  if (logReset) {
    assert(state.role !== "leader" && index >= state.commitIndex, "a snapshot must not discard later committed entries");
    state.log.reset({ index, term });
    state.configurations.reset({ index, configuration });
    state.leaseClock.onReceived(clockMs, state.now);
    state.commitTo(index);
    if (state.term < term) becomeFollower(state, term, undefined);
  } else {
    assert(
      index <= state.commitIndex || state.log.termAt(index) === term,
      "a retained log must contain the snapshot's last entry",
    );
    state.commitTo(index);
  }
  state.appliedIndex = Math.max(state.appliedIndex, index);
  if (state.pendingSnapshot !== undefined && state.pendingSnapshot.lastIncludedIndex <= state.commitIndex)
    state.pendingSnapshot = undefined;
  if (state.leader !== undefined && state.role === "follower") acknowledgeAppend(state, state.leader, index);
}

function isValidMeta({ lastIncludedIndex, lastIncludedTerm, configuration, clockMs }: SnapshotMeta): boolean {
  return (
    Number.isSafeInteger(lastIncludedIndex) &&
    lastIncludedIndex >= 1 &&
    Number.isSafeInteger(lastIncludedTerm) &&
    lastIncludedTerm >= 1 &&
    clockMs >= 0 &&
    isWellFormed(configuration)
  );
}

/** Member liveness, as seen by the leader. */
import type { MemberId } from "../../../core/raft/configuration.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import type { PeerLiveness } from "./peer-liveness.ts";

/** Maximum lag of a learner being promoted. Writes would otherwise wait for it. */
const PROMOTION_LAG_ENTRIES_MAX = 1_000;

/** Returns whether the member is the leader or has recently been heard from by it. */
export function isMemberActive(raft: Raft, id: MemberId): boolean {
  return id === raft.id || raft.progressOf(id)?.active === true;
}

export function hasCaughtUp(raft: Raft, id: MemberId): boolean {
  const progress = raft.progressOf(id);
  return (
    progress?.active === true &&
    progress.state === "replicate" &&
    progress.matchIndex + PROMOTION_LAG_ENTRIES_MAX >= raft.lastIndex
  );
}

/** Returns whether a learner is fit for automatic promotion. One that was demoted for a hung disk lacks that very entry. */
export function isPromotable(raft: Raft, id: MemberId, liveness: PeerLiveness, now: number): boolean {
  if (liveness.isDown(id) || liveness.hasFullDisk(id) || liveness.isBackingOff(id, now)) return false;
  return hasCaughtUp(raft, id) && raft.progressOf(id)!.matchIndex >= raft.configurationIndex;
}

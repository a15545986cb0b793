/** Member liveness, as seen by the leader. */
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Raft } from "../../core/raft/raft.ts";

/** Returns whether the member is the leader or has recently been heard from by it. */
export function isMemberActive(raft: Raft, id: MemberId): boolean {
  return id === raft.id || raft.progressOf(id)?.active === true;
}

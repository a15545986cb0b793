/** The alarms and warnings of a member, for its status and its diagnostics. */
import { unencryptedBackupWarning } from "./backup-messages.ts";
import type { NodeInspection, NodeStatus } from "./messages.ts";

export const NO_SPACE_ALARM = "NOSPACE";
export const CORRUPT_ALARM = "CORRUPT";

export function collectAlarms({ state }: NodeStatus, { isFull }: NodeInspection): readonly string[] {
  return [...(isFull ? [NO_SPACE_ALARM] : []), ...(state.kind === "corrupt" ? [CORRUPT_ALARM] : [])];
}

export function collectWarnings(
  { state, members: { members } }: NodeStatus,
  { laggingLearners, peerPortWarning, backup, backupWarning }: NodeInspection,
): readonly string[] {
  const warnings = laggingLearners.map((name) => `learner ${name} is not catching up`);
  const voters = members.filter(({ role }) => role === "voter");
  if (voters.length === 2 || (voters.length === 1 && members.length > 1)) {
    const reason =
      voters.length === 2
        ? "a quorum needs both voters"
        : `durability depends on a single disk because ${voters[0]!.name} is the only voter`;
    warnings.push(`no failure is tolerated: ${reason}; three voters tolerate one failure`);
  }
  if (state.kind === "starting")
    warnings.push(`this node has not ${state.phase === "joining" ? "joined its cluster" : "caught up"} yet`);
  if (peerPortWarning !== undefined) warnings.push(peerPortWarning);
  if (backup?.error !== undefined) warnings.push(`backup is failing: ${backup.error}`);
  for (const warning of [backupWarning, backup && unencryptedBackupWarning(backup)])
    if (warning !== undefined) warnings.push(warning);
  return warnings;
}

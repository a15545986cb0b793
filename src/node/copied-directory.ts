/** Decides what a member does about a directory that may have forgotten something, before it starts. */
import type { Configuration, MemberId } from "../core/raft/configuration.ts";
import { isSoleVoter } from "../core/raft/quorum.ts";
import type { RecoveredLog } from "../core/raft/ready.ts";
import { randomId } from "../host/random.ts";
import type { FromNode } from "../protocol/messages.ts";
import type { Storage } from "../storage/storage.ts";
import type { Environment } from "./context/environment.ts";
import type { Identity } from "./context/node-context.ts";
import type { NodeOptions } from "./context/node-options.ts";
import { readSurvivingMember } from "./disaster-recovery.ts";
import { RECOVERY_REVISION_BUMP } from "./limits.ts";
import { encodeIdentity } from "./membership/identity/identity.ts";
import { lastConfiguration } from "./membership/identity/member-recovery.ts";
import { restoredBackup, writeSnapshot } from "./membership/identity/restored-member.ts";
import { revisionAtTime, START_REVISIONS_PER_MS } from "./membership/identity/start-revision.ts";

/**
 * A lone member has nobody to ask, so it skips every revision that it may have issued. Any other member asks its peers
 * (copied-member.ts). With discovery, the ledger knows whether a sole voter or a pair is outdated (twins.ts).
 */
export function chooseCopyRemedy(
  { recovered }: Storage,
  { identity, log }: { readonly identity: Identity; readonly log: RecoveredLog | undefined },
  { discovered, backedUp }: NodeOptions,
): "none" | "skipRevisions" | "askPeers" {
  const configuration = log && lastConfiguration(log);
  if (configuration === undefined) return "none";
  const isCopy = recovered.isCopy === true;
  const isCheckedByLedger = configuration.tiebreaker !== undefined || isSoleVoter(configuration, identity.memberId);
  if (discovered !== undefined && isCheckedByLedger) return "none";
  if (!isAlone(configuration, identity.memberId)) return isCopy ? "askPeers" : "none";
  const isBehindBackup = backedUp !== undefined && (backedUp.lastIndex > log!.lastIndex || backedUp.hasSuccessor);
  return isCopy || isBehindBackup ? "skipRevisions" : "none";
}

/** A member that was added and has never started cannot know more. */
function isAlone(configuration: Configuration, self: MemberId): boolean {
  return (
    isSoleVoter(configuration, self) && configuration.members.every(({ id, incarnation }) => id === self || incarnation === "")
  );
}

/**
 * Replaces the state with that of a recovery, which starts at the revision of the current time (start-revision.ts).
 * Returns the warning to log. The storage must then be opened again.
 */
export async function skipRevisions(
  storage: Storage,
  { clock, random }: Environment,
  { backedUp }: NodeOptions,
): Promise<FromNode> {
  const pause = (): Promise<void> => new Promise((resolve) => clock.defer(resolve));
  const member = { ...(await readSurvivingMember(storage, random, pause)), isReserved: true };
  const { kv, identity, configuration, last } = member;
  try {
    const nowMs = clock.wallNow();
    // Restores may have run ahead of the clock. The time since then still orders two starts from the same copy.
    const highest = Math.max(kv.revision, kv.unversioned.sequence, backedUp?.highestToken ?? 0);
    const elapsedMs = Math.max(0, Math.floor(nowMs - (backedUp?.lastUploadAtMs ?? member.lastEntryAt ?? nowMs)));
    const aboveRestores = highest + RECOVERY_REVISION_BUMP + elapsedMs * START_REVISIONS_PER_MS;
    const bumpRevision = Math.max(revisionAtTime(nowMs), aboveRestores) - kv.revision;
    const { index, clockMs } = restoredBackup(member, bumpRevision);
    const meta = {
      lastIncludedIndex: Math.max(index, (backedUp?.lastIndex ?? 0) + 1),
      lastIncludedTerm: last.term,
      clockMs,
      configuration,
    };
    await writeSnapshot({ storage, backup: member, bumpRevision, pause }, meta);
    // By the new ID, clients notice that they may have lost writes and locks.
    await storage.saveIdentity(encodeIdentity({ ...identity, clusterId: randomId(random), formerClusterId: identity.clusterId }));
    await storage.recordOrigin?.();
    /**
     * @message this data directory was copied or restored; skipping the revisions that it may have issued
     * A lone member cannot tell a move from a restore, so it continues as after a recovery. Fencing tokens keep rising, and the
     * history is compacted and the caches are emptied. If the copy is outdated, the backup may have later writes. A directory
     * also counts as a copy if another cluster has continued its backup, so give a trial of a copy another location.
     */
    const message = "this data directory was copied or restored; skipping the revisions that it may have issued";
    const fields = { previousRevision: kv.revision, revision: kv.revision + bumpRevision };
    return { kind: "log", level: "warn", message, fields, isUrgent: true };
  } finally {
    kv.dispose();
  }
}

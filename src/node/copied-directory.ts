/** Decides what a member does about a directory that may have forgotten something, before it starts. */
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
import { chooseRevisionBump } from "./membership/identity/start-revision.ts";

/**
 * A sole voter has nobody to ask, so it skips every revision that it may have issued. Any other member asks its peers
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
  if (!isSoleVoter(configuration, identity.memberId))
    return isCopy && configuration.tiebreaker === undefined ? "askPeers" : "none";
  const isBehindBackup = backedUp !== undefined && (backedUp.lastIndex > log!.lastIndex || backedUp.hasSuccessor);
  return discovered === undefined && (isCopy || isBehindBackup) ? "skipRevisions" : "none";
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
    const byClock = chooseRevisionBump(kv, clock.wallNow());
    // Restores from the backup may be far ahead of the clock.
    const byBackup = backedUp === undefined ? 0 : backedUp.highestToken + RECOVERY_REVISION_BUMP - kv.revision;
    const bumpRevision = Math.max(byClock.bumpRevision, byBackup);
    const warnings = backedUp === undefined ? byClock.warnings : [];
    const { index, clockMs } = restoredBackup(member, bumpRevision);
    const meta = {
      lastIncludedIndex: Math.max(index, (backedUp?.lastIndex ?? 0) + 1),
      lastIncludedTerm: last.term,
      clockMs,
      configuration,
    };
    await writeSnapshot({ storage, backup: member, bumpRevision, pause }, meta);
    // By the new ID, clients notice that they may have lost writes and locks. Learners could no longer connect.
    if (configuration.members.length === 1)
      await storage.saveIdentity(encodeIdentity({ ...identity, clusterId: randomId(random) }));
    await storage.recordOrigin?.();
    /**
     * @message this data directory was copied or restored; skipping the revisions that it may have issued
     * A lone member cannot tell a move from a restore, so it continues as after a recovery. Fencing tokens keep rising, and the
     * history is compacted and the caches are emptied. If the copy is outdated, the backup may have later writes.
     */
    const message = "this data directory was copied or restored; skipping the revisions that it may have issued";
    const fields = { previousRevision: kv.revision, revision: kv.revision + bumpRevision };
    return { kind: "log", level: "warn", message: [message, ...warnings].join("; "), fields, isUrgent: true };
  } finally {
    kv.dispose();
  }
}

/** Implements Engine.restore for a continuous backup. The state is rebuilt and verified in memory before anything is written. */
import { withBackupReader } from "../backup/read-backup.ts";
import type { BackupReader } from "../backup/restore/backup-reader.ts";
import { planCheckedRestore } from "../backup/restore/later-writes.ts";
import { replayBefore, replayPlan } from "../backup/restore/replay.ts";
import type { RestorePlan } from "../backup/restore/restore-plan.ts";
import { claimRevision } from "../backup/restore/revision-claim.ts";
import { checkFlag, checkNumber } from "../client/validation.ts";
import { invalidArgument } from "../errors.ts";
import { dateOf } from "../host/time/clock.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { parsePastTime } from "../host/time/time-text.ts";
import { RECOVERY_REVISION_BUMP } from "../node/limits.ts";
import { revisionAtTime } from "../node/membership/identity/start-revision.ts";
import type { BucketRestoreOptions, BucketRestoreResult, RestoreOptions } from "./restore-options.ts";
import { checkRestore, createMemberDirectory } from "./restore.ts";

/**
 * Rejects like a restore from a file, and also with NOT_FOUND (no backup, a gap or a missing object),
 * INVALID_ARGUMENT (a wrong key or an ambiguous timeline), UNAVAILABLE, UNAUTHENTICATED and PERMISSION_DENIED.
 */
export async function restoreFromBucket(options: BucketRestoreOptions): Promise<BucketRestoreResult> {
  const { from, toRevision, toTime, beforeEntry, timeline, dryRun, onProgress, ...common } = options;
  const { name, bootstrap, directory, signal } = checkRestore(common as RestoreOptions);
  const margin = options.bumpRevision ?? RECOVERY_REVISION_BUMP;
  checkNumber(toRevision, "toRevision", { min: 1 });
  checkNumber(beforeEntry, "beforeEntry", { min: 1 });
  if (beforeEntry !== undefined && (toRevision ?? toTime) !== undefined)
    throw invalidArgument("beforeEntry", "cannot be combined with toRevision or toTime");
  checkFlag(dryRun, "dryRun");
  if (toRevision !== undefined && toTime !== undefined) throw invalidArgument("toTime", "cannot be combined with toRevision");
  if (onProgress !== undefined && typeof onProgress !== "function") throw invalidArgument("onProgress", "must be a function");
  const toTimeMs = toTime === undefined ? undefined : parsePastTime(toTime, "toTime", createNodeClock().wallNow());
  const target = { toRevision, toTimeMs, beforeEntry, timeline };
  return await withBackupReader(from, { signal, onProgress }, async (reader) => {
    const objects = await reader.list();
    const plan = await planCheckedRestore(reader, objects, target);
    const partial = beforeEntry === undefined ? undefined : await replayUpTo(reader, plan, beforeEntry);
    const { kv, featureLevel } = partial ?? (await replayPlan(reader, plan, target));
    const leftOut = partial && { firstEntry: kv.appliedIndex + 1, lastEntry: partial.lastEntry };
    const digest = `${plan.timeline.id} ${kv.appliedIndex} ${kv.revision}`;
    const cluster = JSON.stringify([digest, Object.keys(bootstrap ?? { [name]: "" }).sort()]);
    const isDryRun = dryRun === true;
    const minRevision = options.bumpRevision === undefined ? revisionAtTime(reader.options.clock.wallNow()) : 0;
    const request = { cluster, member: name, margin, minRevision, isDryRun };
    const revision = margin === 0 ? kv.revision : await claimRevision(reader, objects, request);
    const bumpRevision = revision - kv.revision;
    const description = { revision: kv.revision, index: kv.appliedIndex, clockMs: kv.clockMs, featureLevel };
    const backup = { kv, digest, description, isReserved: margin > 0 };
    const timeMs = kv.lastWriteAtMs;
    const source = {
      timeline: plan.timeline.id,
      revision: kv.revision,
      writtenAt: timeMs === undefined ? undefined : dateOf(timeMs),
      baseRevision: plan.chain[0].revision,
      increments: plan.chain.length - 1,
      bytes: plan.chain.reduce((sum, { bytes }) => sum + bytes, 0),
    };
    if (!isDryRun) await createMemberDirectory(directory, { backup, name, bootstrap, bumpRevision, signal });
    return { revision, keys: kv.table.keys, source, ...(leftOut && { leftOut }) };
  });
}

/** If discovery has another store than the backup, nothing here vouches for the tail, and its entries count as left out. */
async function replayUpTo(reader: BackupReader, plan: RestorePlan, beforeEntry: number): ReturnType<typeof replayBefore> {
  const { Ledger } = await import("../discovery/tools.ts");
  const heartbeat = await reader.request((bucket) => new Ledger(bucket).readNewestHeartbeat(plan.timeline.clusterId));
  return await replayBefore(reader, plan, beforeEntry, { isSynchronous: heartbeat?.synchronous !== undefined });
}

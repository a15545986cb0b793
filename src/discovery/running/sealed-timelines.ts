/** Applies the backup's retention period to the timelines that scaling to zero, recoveries and restores leave behind. */
import { assert } from "../../core/assert.ts";
import type { Bucket } from "../../backup/buckets/bucket.ts";
import { isTailName, tailMarkerName } from "../../backup/log-tail.ts";
import { addObject, isComplete, isPartName, Timeline } from "../../backup/timeline.ts";
import type { Ledger } from "../ledger/ledger.ts";

/** Maximum number of object names held in memory while a timeline is deleted. */
const DISCOVERY_PRUNE_NAMES_MAX = 50_000;
/** Maximum number of failed starts whose timelines one start deletes. Retention deletes any others. */
const DISCOVERY_RESUMED_MAX = 16;

/**
 * Deletes the timelines of the generations that precede the last one to end by `horizonMs`. That one stays: its seal
 * or its successor proves that it is restorable, and it has the state at the horizon. Timelines are deleted
 * oldest first, so the search for them ends at a sealed one that is gone. Resolves with their number, and
 * rejects as the buckets do.
 */
export async function pruneSealedTimelines(
  ledger: Ledger,
  bucket: Bucket,
  { current, horizonMs }: { readonly current: number; readonly horizonMs: number },
): Promise<number> {
  assert(current >= 1, "timelines are deleted only by a member of a claimed generation");
  const expired: string[] = [];
  for (let number = current - 1, isSuperseded = false; number > 0; number--) {
    const [isSealed, { clusterId, revision }] = await Promise.all([ledger.has(number, "seal"), ledger.readClaim(number)]);
    if (isSuperseded) {
      if ((await listSome(bucket, clusterId)).length > 0) expired.unshift(clusterId);
      else if (isSealed) break;
    } else if (isSealed) isSuperseded = (await ledger.readSeal(number)).timeMs <= horizonMs;
    else {
      // A cluster that vanished before it uploaded anything was recovered from its predecessor's timeline.
      const { recovery, isResumed } = await ledger.readClaim(number + 1);
      if (isResumed === true) isSuperseded = await hasBaseBy(bucket, clusterId, horizonMs);
      else isSuperseded = recovery !== undefined && recovery.revision > revision && recovery.recoveredAtMs <= horizonMs;
    }
  }
  for (const clusterId of expired) await deleteTimeline(bucket, clusterId);
  return expired.length;
}

/** The ledger does not say when a resumed cluster ended, but with a base from before the horizon it needs no predecessor. */
async function hasBaseBy(bucket: Bucket, clusterId: string, horizonMs: number): Promise<boolean> {
  const timeline = new Timeline(clusterId, 1);
  await bucket.list(timeline.prefix, (object) => addObject(object, () => timeline));
  return timeline.uploads.some((upload) => upload.kind === "base" && isComplete(upload) && upload.timeMs <= horizonMs);
}

/**
 * Deletes the timelines of the failed starts that generation `current` has resumed, which must have a base of its own. That
 * has their history, and a crash loop would otherwise store a copy of all data for each start. Rejects as the buckets do.
 */
export async function deleteResumedTimelines(ledger: Ledger, bucket: Bucket, current: number): Promise<void> {
  for (let number = current - 1; number >= Math.max(1, current - DISCOVERY_RESUMED_MAX); number--) {
    const { clusterId, isResumed } = await ledger.readClaim(number);
    // A cluster that was no longer new keeps its timeline for the retention period, so that its past can be restored.
    const fence = await ledger.readNewestHeartbeat(clusterId);
    if ((fence?.synchronous?.remainingMs ?? 0) === 0) return;
    if (!(await deleteTimeline(bucket, clusterId)) || isResumed !== true) return;
  }
}

/** Resolves with whether it had any objects. */
async function deleteTimeline(bucket: Bucket, clusterId: string): Promise<boolean> {
  for (let isFirst = true; ; isFirst = false) {
    const names = await listSome(bucket, clusterId);
    for (const name of names) await bucket.delete(name);
    if (names.length < DISCOVERY_PRUNE_NAMES_MAX) return names.length > 0 || !isFirst;
  }
}

async function listSome(bucket: Bucket, clusterId: string): Promise<readonly string[]> {
  const names: string[] = [];
  await bucket.list(`${clusterId}/`, ({ name }) => {
    if (names.length < DISCOVERY_PRUNE_NAMES_MAX && (isPartName(name) || isTailName(name))) names.push(name);
  });
  // The marker and the bases come first, so that an unfinished deletion leaves nothing that looks restorable, or unused.
  const marker = tailMarkerName(clusterId);
  return names.sort().sort((a, b) => Number(b === marker) - Number(a === marker));
}

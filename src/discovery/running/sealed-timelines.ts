/** Applies the backup's retention period to the timelines that scaling to zero, recoveries and restores leave behind. */
import { assert } from "../../core/assert.ts";
import type { Bucket } from "../../backup/buckets/bucket.ts";
import { isTailName, tailMarkerName } from "../../backup/log-tail.ts";
import { isPartName } from "../../backup/timeline.ts";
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
      const { recovery } = await ledger.readClaim(number + 1);
      isSuperseded = recovery !== undefined && recovery.revision > revision && recovery.recoveredAtMs <= horizonMs;
    }
  }
  for (const clusterId of expired) await deleteTimeline(bucket, clusterId);
  return expired.length;
}

/**
 * Deletes the timelines of the fenced clusters that generation `current` has resumed, which must have a base of its own. That
 * has their history, and a crash loop would otherwise store a copy of all data for each start. Rejects as the buckets do.
 */
export async function deleteResumedTimelines(ledger: Ledger, bucket: Bucket, current: number): Promise<void> {
  for (let number = current - 1; number >= Math.max(1, current - DISCOVERY_RESUMED_MAX); number--) {
    const { clusterId, isResumed } = await ledger.readClaim(number);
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

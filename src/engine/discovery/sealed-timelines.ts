/** Applies the backup's retention period to the timelines that scaling to zero leaves behind. */
import type { Bucket } from "../../backup/buckets/bucket.ts";
import { isPartName } from "../../backup/timeline.ts";
import type { Ledger } from "./ledger.ts";

/** Maximum number of object names that it holds in memory while it deletes one. */
const DISCOVERY_PRUNE_NAMES_MAX = 50_000;

/**
 * Deletes the timelines of the sealed generations that precede the last one sealed by `horizonMs`. That one
 * stays: its seal proves that it is complete, and it has the state at the horizon. Timelines are deleted
 * oldest first, so the search for them ends at one that is gone. Resolves with their number, and
 * rejects as the buckets do.
 */
export async function pruneSealedTimelines(
  ledger: Ledger,
  bucket: Bucket,
  { current, horizonMs }: { readonly current: number; readonly horizonMs: number },
): Promise<number> {
  const expired: string[] = [];
  for (let number = current - 1, isSuperseded = false; number > 0; number--) {
    if (!(await ledger.has(number, "seal"))) continue;
    if (!isSuperseded) {
      isSuperseded = (await ledger.readSeal(number)).timeMs <= horizonMs;
      continue;
    }
    const { clusterId } = await ledger.readClaim(number);
    if ((await listSome(bucket, clusterId)).length === 0) break;
    expired.unshift(clusterId);
  }
  for (const clusterId of expired) {
    for (let isDone = false; !isDone;) {
      const names = await listSome(bucket, clusterId);
      for (const name of names) await bucket.delete(name);
      isDone = names.length < DISCOVERY_PRUNE_NAMES_MAX;
    }
  }
  return expired.length;
}

async function listSome(bucket: Bucket, clusterId: string): Promise<readonly string[]> {
  const names: string[] = [];
  await bucket.list(`${clusterId}/`, ({ name }) => {
    if (names.length < DISCOVERY_PRUNE_NAMES_MAX && isPartName(name)) names.push(name);
  });
  // Bases come first, so that an interrupted deletion leaves nothing that looks restorable.
  return names.sort();
}

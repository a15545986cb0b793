/**
 * Rejects a restore to a time that would silently miss writes. A cluster can acknowledge writes before it uploads its first base.
 * By object names alone, the time of such a write falls in the previous timeline, which lacks the write.
 */
import type { BackupTarget, ListedObject } from "../../client/backup-access.ts";
import { dateOf } from "../../host/time/clock.ts";
import { hasSameData, readTimelines, type Timeline, type Upload } from "../timeline.ts";
import { backupNotFoundError, type BackupReader } from "./backup-reader.ts";
import { replayPlan } from "./replay.ts";
import { finishedUploads, planRestore, type RestorePlan } from "./restore-plan.ts";

/**
 * Plans from a listing. Rejects with NOT_FOUND if a later timeline may have had writes by the target time, and
 * otherwise as a replay does.
 */
export async function planCheckedRestore(
  reader: BackupReader,
  objects: readonly ListedObject[],
  target: BackupTarget,
): Promise<RestorePlan> {
  const { bucket, codec } = reader.options;
  const { toTimeMs, timeline: chosen } = target;
  const timelines = readTimelines(objects);
  const plan = planRestore(bucket.url, timelines, codec.keyId, target);
  const end = plan.chain.at(-1)!;
  if (toTimeMs === undefined || chosen !== undefined || end.timeMs > toTimeMs) return plan;
  const others = timelines.filter((timeline) => timeline !== plan.timeline);
  const next = findNextTimeline(others, end);
  if (next === undefined) return plan;
  const [base] = next.bases(codec.keyId);
  if (base !== undefined && base.timeMs > toTimeMs) {
    if (hasSameData(base, end)) return plan;
    const { kv } = await replayPlan(reader, { timeline: next, chain: [base] }, {});
    const writtenAtMs = kv.lastWriteTimeAt(toTimeMs);
    const { firstWriteAtMs, lastWriteAtMs } = kv.unversioned;
    const hasRecordWrites = firstWriteAtMs > 0 && firstWriteAtMs <= toTimeMs && lastWriteAtMs > end.timeMs;
    // If the base has no timestamp that early, either the cluster is unrelated or its history was compacted. Only an uncompacted
    // history proves that there was no write.
    if (!hasRecordWrites && (writtenAtMs === undefined ? kv.readableFrom <= 2 : writtenAtMs <= end.timeMs)) return plan;
  }
  const later = base === undefined ? "" : `restore to ${dateOf(base.timeMs).toISOString()} or later, or `;
  throw backupNotFoundError(
    next.id,
    `cannot restore ${dateOf(toTimeMs).toISOString()} because timeline ${next.id} may have had writes by then, ` +
      `and has no base that is old enough; ${later}choose timeline ${plan.timeline.id} for the state before those writes`,
  );
}

/** Returns the timeline with the earliest upload that goes beyond `end`. */
function findNextTimeline(timelines: readonly Timeline[], end: Upload): Timeline | undefined {
  let next: { readonly timeline: Timeline; readonly timeMs: number } | undefined;
  for (const timeline of timelines)
    for (const { revision, sequence, timeMs } of finishedUploads(timeline))
      if (
        (revision > end.revision || sequence > end.sequence) &&
        timeMs > end.timeMs &&
        timeMs < (next?.timeMs ?? Number.POSITIVE_INFINITY)
      )
        next = { timeline, timeMs };
  return next?.timeline;
}

/**
 * Enforces a queue's rate limit with a sliding log of its claims. Claims that are close in time share a bucket, which
 * expires with the last of them. That bounds the log, and errs only toward fewer claims.
 */
import { CLAIM_LOG_BUCKETS_MAX } from "../../limits.ts";
import { leaseDeadline } from "../state/lease-table.ts";
import type { RecordRef } from "../table/table.ts";
import { recordKey } from "../unversioned/record-format.ts";
import { decodeClaimLog, encodeClaimLog, TAG_CLAIM_LOG, type ClaimBucket } from "./queue-records.ts";
import type { QueueStore, StoredQueue } from "./queue-store.ts";

/** Returns how many jobs the rate limit allows to be claimed now. */
export function claimAllowance(store: QueueStore, queue: StoredQueue): number {
  const { rateMax } = queue.settings;
  return rateMax === Number.POSITIVE_INFINITY ? rateMax : rateMax - countClaims(readBuckets(store, queue));
}

export function logClaims(store: QueueStore, queue: StoredQueue, claims: number): void {
  const { rateMax, rateWindowMs } = queue.settings;
  if (rateMax === Number.POSITIVE_INFINITY) return;
  const buckets = readBuckets(store, queue);
  const last = buckets.at(-1);
  const expiresAt = Math.max(leaseDeadline(store.windowMs, rateWindowMs), last?.expiresAt ?? 0);
  const slotOf = (time: number): number => Math.floor(time / (rateWindowMs / CLAIM_LOG_BUCKETS_MAX));
  const isMerged = last !== undefined && (slotOf(last.expiresAt) === slotOf(expiresAt) || buckets.length > CLAIM_LOG_BUCKETS_MAX);
  buckets.push({ expiresAt, claims: claims + (isMerged ? buckets.pop()!.claims : 0) });
  writeBuckets(store, queue, buckets);
}

/** Applies a queue's new rate limit to the claims that were logged under a window of `previousWindowMs`. */
export function adaptClaimLog(store: QueueStore, queue: StoredQueue, previousWindowMs: number): void {
  const { rateMax, rateWindowMs } = queue.settings;
  const buckets = readBuckets(store, queue)
    .map(({ expiresAt, claims }) => ({ expiresAt: leaseDeadline(expiresAt, rateWindowMs - previousWindowMs), claims }))
    .filter(({ expiresAt }) => expiresAt > store.windowMs);
  if (buckets.length > 0 && rateMax !== Number.POSITIVE_INFINITY) writeBuckets(store, queue, buckets);
  else store.deleteIfPresent(recordKey(queue.owner, TAG_CLAIM_LOG));
}

/** Removes the expired buckets of a log whose timer is due. */
export function expireClaims(store: QueueStore, ref: RecordRef): void {
  const queue = store.queueOf(ref);
  const buckets = queue === undefined ? [] : readBuckets(store, queue);
  if (buckets.length === 0) store.records.delete(ref);
  else writeBuckets(store, queue!, buckets);
  if (queue !== undefined) store.listener?.onQueueChanged(queue.prefix, undefined);
}

function readBuckets({ records, windowMs }: QueueStore, { owner }: StoredQueue): ClaimBucket[] {
  const ref = records.find(recordKey(owner, TAG_CLAIM_LOG));
  return ref === 0 ? [] : decodeClaimLog(records.read(ref))!.filter(({ expiresAt }) => expiresAt > windowMs);
}

function writeBuckets({ records }: QueueStore, { owner, id, settings }: StoredQueue, buckets: readonly ClaimBucket[]): void {
  // A full log must wake the workers when its first bucket expires. Any other needs a timer only to be removed.
  const { expiresAt } = countClaims(buckets) >= settings.rateMax ? buckets[0]! : buckets.at(-1)!;
  records.put(recordKey(owner, TAG_CLAIM_LOG), encodeClaimLog(id, expiresAt, buckets));
}

function countClaims(buckets: readonly ClaimBucket[]): number {
  return buckets.reduce((sum, { claims }) => sum + claims, 0);
}

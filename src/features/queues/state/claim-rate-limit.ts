/**
 * Enforces the rate limit of a queue or a group with a sliding log of its claims. Claims that are close in time share a
 * bucket, which expires with the last of them. That bounds the log, and can only delay a claim.
 */
import { leaseDeadline } from "../../../core/kv/state/lease-table.ts";
import type { RecordRef } from "../../../core/kv/table/table.ts";
import { recordKey } from "../../../core/kv/unversioned/record-format.ts";
import { decodeClaimLog, encodeClaimLog, TAG_CLAIM_LOG, type ClaimBucket } from "./queue-records.ts";
import type { RateSettings } from "../commands/queue-settings.ts";
import type { QueueStore, StoredQueue } from "./queue-store.ts";
import { assert } from "../../../core/assert.ts";

/** Buckets per window of a queue's rate limit. Merging claims costs at most one bucket's share of the rate. Replicated. */
const CLAIM_LOG_BUCKETS_MAX = 64;

/** Adds claims to a log that has no expired buckets. */
export function appendClaims(buckets: ClaimBucket[], claims: number, rateWindowMs: number, nowMs: number): void {
  assert(claims > 0, "a bucket counts at least one claim");
  const last = buckets.at(-1);
  const expiresAt = Math.max(leaseDeadline(nowMs, rateWindowMs), last?.expiresAt ?? 0);
  const slotOf = (time: number): number => Math.floor(time / (rateWindowMs / CLAIM_LOG_BUCKETS_MAX));
  const isMerged = last !== undefined && (slotOf(last.expiresAt) === slotOf(expiresAt) || buckets.length > CLAIM_LOG_BUCKETS_MAX);
  buckets.push({ expiresAt, claims: claims + (isMerged ? buckets.pop()!.claims : 0) });
}

/** Returns the buckets that still count under these settings, of a log that was kept under a window of `previousWindowMs`. */
export function adaptBuckets(
  buckets: readonly ClaimBucket[],
  { rateMax, rateWindowMs }: RateSettings,
  previousWindowMs: number,
  nowMs: number,
): ClaimBucket[] {
  if (buckets.length === 0 || rateMax === Number.POSITIVE_INFINITY) return [];
  const live = buckets.filter(({ expiresAt }) => expiresAt > nowMs);
  if (rateWindowMs === previousWindowMs) return live;
  return live
    .map(({ expiresAt, claims }) => ({ expiresAt: leaseDeadline(expiresAt, rateWindowMs - previousWindowMs), claims }))
    .filter(({ expiresAt }) => expiresAt > nowMs);
}

export function countClaims(buckets: readonly ClaimBucket[]): number {
  let sum = 0;
  for (const { claims } of buckets) sum += claims;
  return sum;
}

/** Returns how many jobs the queue's rate limit allows to be claimed now. */
export function claimAllowance(store: QueueStore, queue: StoredQueue): number {
  const { rateMax } = queue.settings;
  return rateMax === Number.POSITIVE_INFINITY ? rateMax : rateMax - countClaims(readLog(store, queue));
}

export function logClaims(store: QueueStore, queue: StoredQueue, claims: number): void {
  const { rateMax, rateWindowMs } = queue.settings;
  if (rateMax === Number.POSITIVE_INFINITY) return;
  const buckets = readLog(store, queue);
  appendClaims(buckets, claims, rateWindowMs, store.windowMs);
  assert(countClaims(buckets) <= rateMax, "the claims of one window never exceed the queue's rate limit");
  writeLog(store, queue, buckets);
}

/** Applies a queue's new rate limit to the claims that were logged under a window of `previousWindowMs`. */
export function adaptClaimLog(store: QueueStore, queue: StoredQueue, previousWindowMs: number): void {
  writeLog(store, queue, readLog(store, queue, previousWindowMs));
}

/** Removes the expired buckets of a log whose timer is due. */
export function expireClaims(store: QueueStore, ref: RecordRef): void {
  const queue = store.queueOf(ref);
  if (queue === undefined) return store.records.delete(ref);
  writeLog(store, queue, readLog(store, queue));
  store.listener?.onQueueChanged(queue.prefixText, undefined);
}

function readLog(
  { records, windowMs }: QueueStore,
  { prefix, settings }: StoredQueue,
  loggedMs = settings.rateWindowMs,
): ClaimBucket[] {
  const ref = records.find(recordKey(prefix, TAG_CLAIM_LOG));
  return ref === 0 ? [] : adaptBuckets(decodeClaimLog(records.read(ref))!, settings, loggedMs, windowMs);
}

function writeLog(store: QueueStore, { prefix, id, settings }: StoredQueue, buckets: readonly ClaimBucket[]): void {
  if (buckets.length === 0) return store.deleteIfPresent(recordKey(prefix, TAG_CLAIM_LOG));
  // A full log must wake the workers when its first bucket expires. Any other needs a timer only to be removed.
  const { expiresAt } = countClaims(buckets) >= settings.rateMax ? buckets[0]! : buckets.at(-1)!;
  store.records.put(recordKey(prefix, TAG_CLAIM_LOG), encodeClaimLog(id, expiresAt, buckets));
}

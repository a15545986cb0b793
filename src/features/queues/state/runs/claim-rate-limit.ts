/**
 * Enforces the rate limit of a queue or a group with a sliding log of its claims. Claims that are close in time share a
 * bucket, which expires with the last of them. That bounds the log, and can only delay a claim. A fixed window is a log with
 * one bucket, which expires with its first claim. A queue has one log, whichever workers claim.
 */
import { leaseDeadline } from "../../../../core/kv/state/lease-table.ts";
import type { RecordRef } from "../../../../core/kv/table/table.ts";
import { recordKey, WINDOW_TIMERS } from "../../../../core/kv/unversioned/record-format.ts";
import { decodeClaimLog, encodeClaimLog, TAG_CLAIM_LOG, type ClaimBucket, type ClaimLog } from "../records/queue-records.ts";
import type { RateSettings, StoredSettings } from "../../commands/queue-settings.ts";
import type { QueueStore, StoredQueue } from "../records/queue-store.ts";
import { assert } from "../../../../core/assert.ts";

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

const EMPTY_LOG: ClaimLog = { heldUntil: 0, buckets: [] };

export interface RateWindow {
  /** The claims that count toward the limit. It exceeds every limit while claims are held. */
  readonly claims: number;
  /** For how long that number will not fall, or 0. */
  readonly ttlMs: number;
}

function isSliding({ rateMax, hasFixedWindow }: StoredSettings): boolean {
  return rateMax !== Number.POSITIVE_INFINITY && hasFixedWindow === 0;
}

/** The queue's limit takes precedence over the one that a claim brings. */
export function rateLimitOf({ settings }: StoredQueue, ownLimit: RateSettings | undefined): RateSettings {
  return settings.rateMax === Number.POSITIVE_INFINITY ? (ownLimit ?? settings) : settings;
}

export function readRateWindow(store: QueueStore, queue: StoredQueue, windowMs: number = store.windowMs): RateWindow {
  const { heldUntil, buckets } = readLog(store, queue, windowMs);
  if (heldUntil > 0) return { claims: Number.MAX_SAFE_INTEGER, ttlMs: heldUntil - windowMs };
  return { claims: countClaims(buckets), ttlMs: (buckets[0]?.expiresAt ?? windowMs) - windowMs };
}

/** Returns how many jobs the rate limit allows to be claimed now. It can be negative. */
export function claimAllowance(store: QueueStore, queue: StoredQueue, { rateMax }: RateSettings): number {
  return rateMax === Number.POSITIVE_INFINITY ? rateMax : rateMax - readRateWindow(store, queue).claims;
}

export function logClaims(store: QueueStore, queue: StoredQueue, { rateMax, rateWindowMs }: RateSettings, claims: number): void {
  if (rateMax === Number.POSITIVE_INFINITY || claims === 0) return;
  const log = readLog(store, queue);
  const buckets = [...log.buckets];
  if (isSliding(queue.settings)) appendClaims(buckets, claims, rateWindowMs, store.windowMs);
  else {
    const window = buckets.pop() ?? { expiresAt: leaseDeadline(store.windowMs, rateWindowMs), claims: 0 };
    buckets.push({ expiresAt: window.expiresAt, claims: window.claims + claims });
  }
  assert(log.heldUntil === 0, "no job is claimed under a rate limit while claims are held");
  assert(countClaims(buckets) <= rateMax, "the claims of one window never exceed the rate limit");
  writeLog(store, queue, { heldUntil: 0, buckets });
}

/** Returns whether a window was open. A sliding log keeps its claims, because its limit holds for every window. */
export function holdClaims(store: QueueStore, queue: StoredQueue, forMs: number): boolean {
  const { heldUntil, buckets } = readLog(store, queue);
  writeLog(store, queue, {
    heldUntil: forMs === 0 ? 0 : leaseDeadline(store.windowMs, forMs),
    buckets: isSliding(queue.settings) ? buckets : [],
  });
  return heldUntil > 0 || buckets.length > 0;
}

/** Applies a queue's new settings to its log. An open fixed window runs out, and another kind of window starts empty. */
export function adaptClaimLog(store: QueueStore, queue: StoredQueue, previous: StoredSettings): void {
  const { settings } = queue;
  const { heldUntil, buckets } = readLog(store, queue);
  const kept = isSliding(previous) === isSliding(settings) ? buckets : [];
  const adapted = isSliding(settings) ? adaptBuckets(kept, settings, previous.rateWindowMs, store.windowMs) : kept;
  writeLog(store, queue, { heldUntil, buckets: adapted });
}

/** Removes the expired buckets of a log whose timer is due. */
export function expireClaims(store: QueueStore, ref: RecordRef): void {
  const queue = store.queueOf(ref);
  if (queue === undefined) return store.records.delete(ref);
  writeLog(store, queue, readLog(store, queue));
  store.listener?.onQueueChanged(queue.prefixText, undefined);
}

/** Returns the log without what has expired. */
function readLog(store: QueueStore, { prefix }: StoredQueue, windowMs = store.windowMs): ClaimLog {
  const { records } = store;
  const ref = records.countOf(WINDOW_TIMERS) === 0 ? 0 : records.find(recordKey(prefix, TAG_CLAIM_LOG));
  if (ref === 0) return EMPTY_LOG;
  const { heldUntil, buckets } = decodeClaimLog(records.read(ref))!;
  return { heldUntil: heldUntil > windowMs ? heldUntil : 0, buckets: buckets.filter(({ expiresAt }) => expiresAt > windowMs) };
}

function writeLog(store: QueueStore, { prefix, id, settings }: StoredQueue, log: ClaimLog): void {
  const { heldUntil, buckets } = log;
  // A full log must wake the workers when its first bucket expires. Any other needs a timer only to be removed.
  const dueAt = heldUntil || buckets.at(countClaims(buckets) >= settings.rateMax ? 0 : -1)?.expiresAt;
  if (dueAt === undefined) store.deleteIfPresent(recordKey(prefix, TAG_CLAIM_LOG));
  else store.records.put(recordKey(prefix, TAG_CLAIM_LOG), encodeClaimLog(id, dueAt, log));
}

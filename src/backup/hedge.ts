/**
 * Hedged requests, for when there is no time to wait for a stalled one to fail.
 *
 * No attempt is canceled, because a slow one may be about to finish.
 */
import type { Clock, Timer } from "../host/time/clock.ts";
import { BACKUP_HEDGE_MS } from "./limits.ts";
import type { Bucket } from "./buckets/bucket.ts";

/**
 * The assumed upload rate, 1 MB/s. The delay before a duplicate includes the transfer time at this rate, and grows with each
 * duplicate, so that duplicates do not congest a slow link.
 */
const BACKUP_HEDGE_BYTES_PER_MS = 1_000;
/** Maximum number of duplicates of one request. They cover a grace period of 30 seconds. */
const BACKUP_HEDGES_MAX = 30;

export interface HedgeOptions {
  /** The size of the transfer, which lengthens the delay. */
  readonly bytes?: number;
  /** While this returns false, the request is not repeated. */
  isUrgent?(): boolean;
}

/**
 * Repeats an idempotent request while no attempt has settled or reported progress, and settles like the first attempt
 * that does. No attempt is canceled, because it may only be slow. `onProgress` returns false once the result is known.
 */
export function hedge<T>(
  clock: Clock,
  send: (onProgress: () => boolean) => Promise<T>,
  { bytes = 0, isUrgent = () => true }: HedgeOptions = {},
): Promise<T> {
  let timer: Timer | undefined;
  let hedges = 0;
  let hasProgressed = false;
  let isSettled = false;
  const onProgress = (): boolean => (hasProgressed = !isSettled);
  return new Promise<T>((resolve, reject) => {
    const attempt = (): void => void send(onProgress).then(resolve, reject);
    const wait = (): void => {
      hasProgressed = false;
      timer = clock.setTimer(BACKUP_HEDGE_MS + (bytes / BACKUP_HEDGE_BYTES_PER_MS) * (hedges + 1) ** 2, () => {
        if (!hasProgressed && isUrgent() && hedges++ < BACKUP_HEDGES_MAX) attempt();
        wait();
      });
      timer.unref?.();
    };
    wait();
    attempt();
  }).finally(() => {
    isSettled = true;
    timer?.cancel();
  });
}

/**
 * Returns a bucket that repeats stalled requests while its user is in a hurry, even those that are already in flight. A
 * create() may return false because of its own duplicate, and a listing may visit an object twice. Deletions are not repeated,
 * because a late one could remove a newer object.
 */
export function createHedgedBucket(bucket: Bucket, clock: Clock, isUrgent: () => boolean): Bucket {
  return {
    url: bucket.url,
    create: (name, bytes) => hedge(clock, () => bucket.create(name, bytes), { isUrgent, bytes: bytes.byteLength }),
    get: (name) => hedge(clock, () => bucket.get(name), { isUrgent }),
    has: (name) => hedge(clock, () => bucket.has(name), { isUrgent }),
    list: (prefix, visit) =>
      hedge(clock, (onProgress) => bucket.list(prefix, (object) => onProgress() && visit(object)), { isUrgent }),
    delete: (name) => bucket.delete(name),
    close: () => bucket.close(),
  };
}

/** A bucket that repeats stalled requests while its user is in a hurry. */
import type { Clock } from "../../host/clock.ts";
import { hedge } from "../hedge.ts";
import type { Bucket } from "./bucket.ts";

/**
 * Requests that are already in flight are hedged too. A create() may return false because of its own duplicate, and a
 * listing may visit an object twice. Deletions are not repeated, because a late one could remove a newer object.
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

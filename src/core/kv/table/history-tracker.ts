/**
 * Tracks the size of the MVCC history and the revision from which it is retained.
 *
 * The tracker counts what the log has produced, not what is in this member's memory. Each member
 * frees memory at its own pace, and pins can delay it, but the compact revision is replicated state
 * and must be identical on all members. So must the two limits, which is why snapshots carry them.
 */
import { assert } from "../../assert.ts";
import type { HistoryLimits } from "../../limits.ts";

/**
 * The number of revisions per bucket of the history tracker, small enough to scan a bucket without a
 * noticeable pause.
 */
const HISTORY_BUCKET_REVISIONS = 4_096;

export function areValidHistoryLimits({ maxRevisions, maxBytes }: HistoryLimits): boolean {
  return Number.isSafeInteger(maxRevisions) && maxRevisions >= 1 && Number.isSafeInteger(maxBytes) && maxBytes >= 0;
}

/** The sizes of HISTORY_BUCKET_REVISIONS revisions, indexed by revision modulo that number. */
interface Bucket {
  readonly bytes: Float64Array;
  /** Total size of the uncompacted revisions. */
  sum: number;
  /** Total size of all revisions, and the size of the largest. */
  total: number;
  largest: number;
}

const NO_BYTES = { total: 0, largest: 0 } as const;

/**
 * The history tracker of one state. It stores one size per revision, in buckets that are added and
 * dropped, so no operation slows down as history grows. Compacted revisions are tracked until their
 * memory is freed, because readers may hold some of them back.
 */
export class HistoryTracker {
  #limits: HistoryLimits;
  #compacted: number;
  #bytes = 0;
  /** Buckets keyed by the revision divided by HISTORY_BUCKET_REVISIONS. A missing bucket is all zeros. */
  readonly #buckets: Map<number, Bucket> = new Map();
  /** The most recently updated bucket. */
  #newestBucket: Bucket | undefined = undefined;
  #newestBucketNumber = -1;
  #last: number;

  constructor(limits: HistoryLimits, compactRevision: number) {
    assert(areValidHistoryLimits(limits), "history limits must retain at least one revision");
    this.#limits = limits;
    this.#compacted = compactRevision;
    this.#last = compactRevision;
  }

  get limits(): HistoryLimits {
    return this.#limits;
  }

  /** Sets new limits. The next trim() applies them. */
  setLimits(limits: HistoryLimits): void {
    assert(areValidHistoryLimits(limits), "history limits must retain at least one revision");
    this.#limits = limits;
  }

  /** The last revision whose events have been discarded. Later revisions can be read and watched. */
  get compactRevision(): number {
    return this.#compacted;
  }

  get historyBytes(): number {
    return this.#bytes;
  }

  /** The last revision that changed something, or the compact revision if that is later. */
  get lastRevision(): number {
    return this.#last;
  }

  /** Returns the total size of the retained revisions up to and including this one. */
  bytesThrough(through: number): number {
    const end = Math.min(through, this.#last);
    let bytes = 0;
    let revision = this.#compacted + 1;
    while (revision <= end) {
      const bucket = this.#buckets.get(Math.floor(revision / HISTORY_BUCKET_REVISIONS));
      const next = nextBucketStart(revision);
      if (next - 1 <= end) {
        bytes += bucket?.sum ?? 0;
        revision = next;
      } else {
        if (bucket === undefined) break;
        bytes += bucket.bytes[revision++ % HISTORY_BUCKET_REVISIONS]!;
      }
    }
    return bytes;
  }

  /**
   * Returns the revision through which to compact in order to free this many bytes: the last
   * revision if history is smaller than that, or 0 if history is empty.
   */
  revisionToFree(bytes: number): number {
    let freed = 0;
    let revision = this.#compacted + 1;
    while (revision <= this.#last) {
      const bucket = this.#buckets.get(Math.floor(revision / HISTORY_BUCKET_REVISIONS));
      if (freed + (bucket?.sum ?? 0) < bytes) {
        freed += bucket?.sum ?? 0;
        revision = nextBucketStart(revision);
        continue;
      }
      freed += bucket?.bytes[revision % HISTORY_BUCKET_REVISIONS] ?? 0;
      if (freed >= bytes) return revision;
      revision++;
    }
    return this.#last > this.#compacted ? this.#last : 0;
  }

  /**
   * Returns the revision through which compacted history is freed even if it is still being read.
   * Later revisions may stay in memory, within the given limits.
   *
   * Two revisions are exempt from the size limit: the first one retained, and the largest one after
   * it. A reader can therefore finish the revision that it is on, and also gets the next large one.
   */
  forcedFreeRevision({ maxRevisions, maxBytes }: HistoryLimits): number {
    const lowest = Math.max(0, this.#compacted - maxRevisions);
    let revision = this.#compacted;
    let bytes = 0;
    let largest = 0;
    while (revision > lowest) {
      const bucket = this.#buckets.get(Math.floor(revision / HISTORY_BUCKET_REVISIONS));
      const isFullBucket = nextBucketStart(revision) - 1 === revision && revision - HISTORY_BUCKET_REVISIONS >= lowest;
      if (isFullBucket) {
        const { total, largest: bucketLargest } = bucket ?? NO_BYTES;
        if (bytes + total - Math.max(largest, bucketLargest) <= maxBytes) {
          bytes += total;
          largest = Math.max(largest, bucketLargest);
          revision -= HISTORY_BUCKET_REVISIONS;
          continue;
        }
      }
      const size = bucket?.bytes[revision % HISTORY_BUCKET_REVISIONS] ?? 0;
      if (bytes + size - Math.max(largest, size) > maxBytes) return revision - 1;
      bytes += size;
      largest = Math.max(largest, size);
      revision--;
    }
    return lowest;
  }

  /** Forgets the compacted revisions through this one, whose memory has been freed. */
  forget(through: number): void {
    // Buckets are in revision order.
    for (const number of this.#buckets.keys()) {
      if ((number + 1) * HISTORY_BUCKET_REVISIONS > Math.min(through, this.#compacted) + 1) return;
      this.#buckets.delete(number);
      if (number === this.#newestBucketNumber) this.#newestBucket = undefined;
    }
  }

  /** Adds to the size of a revision. Revisions must be nondecreasing. */
  add(revision: number, bytes: number): void {
    assert(revision >= this.#last, "revisions must not decrease");
    const number = Math.floor(revision / HISTORY_BUCKET_REVISIONS);
    const bucket =
      this.#newestBucket !== undefined && number === this.#newestBucketNumber ? this.#newestBucket : this.#openBucket(number);
    this.#last = revision;
    const at = revision % HISTORY_BUCKET_REVISIONS;
    const size = bucket.bytes[at]! + bytes;
    bucket.bytes[at] = size;
    bucket.sum += bytes;
    bucket.total += bytes;
    if (size > bucket.largest) bucket.largest = size;
    this.#bytes += bytes;
  }

  /**
   * Advances the compact revision until history fits its limits, but never past `through`, so that
   * the last entry's changes stay watchable however large they are.
   */
  trim(through: number): void {
    const { maxRevisions, maxBytes } = this.#limits;
    const cutoff = Math.min(through, this.#last - maxRevisions);
    if (cutoff > this.#compacted) this.compact(cutoff);
    if (this.#bytes <= maxBytes || this.#compacted >= through) return;
    this.compact(Math.min(through, this.revisionToFree(this.#bytes - maxBytes)));
  }

  /** Advances the compact revision to this one, which must exist. */
  compact(through: number): void {
    assert(through <= this.#last, "the compact revision must not exceed the last revision");
    while (this.#compacted < through) {
      const number = Math.floor((this.#compacted + 1) / HISTORY_BUCKET_REVISIONS);
      const bucket = this.#buckets.get(number);
      const end = nextBucketStart(this.#compacted + 1) - 1;
      if (bucket === undefined) {
        this.#compacted = Math.min(end, through);
        continue;
      }
      if (end <= through) {
        this.#bytes -= bucket.sum;
        bucket.sum = 0;
        this.#compacted = end;
        continue;
      }
      this.#compacted++;
      const bytes = bucket.bytes[this.#compacted % HISTORY_BUCKET_REVISIONS]!;
      bucket.sum -= bytes;
      this.#bytes -= bytes;
    }
  }

  #openBucket(number: number): Bucket {
    let bucket = this.#buckets.get(number);
    if (bucket === undefined) {
      bucket = { bytes: new Float64Array(HISTORY_BUCKET_REVISIONS), sum: 0, total: 0, largest: 0 };
      this.#buckets.set(number, bucket);
    }
    this.#newestBucket = bucket;
    this.#newestBucketNumber = number;
    return bucket;
  }
}

function nextBucketStart(revision: number): number {
  return (Math.floor(revision / HISTORY_BUCKET_REVISIONS) + 1) * HISTORY_BUCKET_REVISIONS;
}

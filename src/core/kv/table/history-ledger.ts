/**
 * Tracks the size of the MVCC history and the revision from which it is retained.
 *
 * The ledger counts what the log has produced, not what is in this member's memory. Each member
 * frees memory at its own pace, and pins can delay it, but the compact revision is replicated state
 * and must be identical on all members. So must the two limits, which is why snapshots carry them.
 */
import { assert } from "../../assert.ts";

/**
 * History limits. History beyond either one is compacted, except that the last entry's revisions
 * are always kept.
 */
export interface HistoryLimits {
  readonly revisionsMax: number;
  readonly bytesMax: number;
}

/** The default limits. */
export const HISTORY_LIMITS: HistoryLimits = { revisionsMax: 100_000, bytesMax: 67_108_864 };

/** Returns whether these are valid history limits. */
export function areHistoryLimits({ revisionsMax, bytesMax }: HistoryLimits): boolean {
  return Number.isSafeInteger(revisionsMax) && revisionsMax >= 1 && Number.isSafeInteger(bytesMax) && bytesMax >= 0;
}

/** The number of revisions per bucket, small enough to scan a bucket without a noticeable pause. */
const SHARE = 4_096;

/** A bucket with the sizes of SHARE revisions, indexed by `revision % SHARE`. */
interface Share {
  readonly bytes: Float64Array;
  /** Total size of the uncompacted revisions. */
  sum: number;
  /** Total size of all revisions, and the size of the largest. */
  total: number;
  largest: number;
}

const NO_BYTES = { total: 0, largest: 0 } as const;

/**
 * The history ledger of one state. It stores one size per revision, in buckets that are added and
 * dropped, so no operation slows down as history grows. Compacted revisions are tracked until their
 * memory is freed, because readers may hold some of them back.
 */
export class HistoryLedger {
  #bounds: HistoryLimits;
  #compacted: number;
  #bytes = 0;
  /** Buckets keyed by the revision divided by SHARE. A missing bucket is all zeros. */
  readonly #shares: Map<number, Share> = new Map();
  /** The most recently updated bucket. */
  #newest: Share | undefined = undefined;
  #newestNumber = -1;
  #last: number;

  constructor(limits: HistoryLimits, compactRevision: number) {
    assert(areHistoryLimits(limits), "history limits must retain at least one revision");
    this.#bounds = limits;
    this.#compacted = compactRevision;
    this.#last = compactRevision;
  }

  get limits(): HistoryLimits {
    return this.#bounds;
  }

  /** Sets new limits. The next trim() applies them. */
  limit(limits: HistoryLimits): void {
    assert(areHistoryLimits(limits), "history limits must retain at least one revision");
    this.#bounds = limits;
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
      const share = this.#shares.get(Math.floor(revision / SHARE));
      const next = nextShare(revision);
      if (next - 1 <= end) {
        bytes += share?.sum ?? 0;
        revision = next;
      } else {
        if (share === undefined) break;
        bytes += share.bytes[revision++ % SHARE]!;
      }
    }
    return bytes;
  }

  /**
   * Returns the revision through which to compact in order to free this many bytes: the last
   * revision if history is smaller than that, or 0 if history is empty.
   */
  revisionFreeing(bytes: number): number {
    let freed = 0;
    let revision = this.#compacted + 1;
    while (revision <= this.#last) {
      const share = this.#shares.get(Math.floor(revision / SHARE));
      if (freed + (share?.sum ?? 0) < bytes) {
        freed += share?.sum ?? 0;
        revision = nextShare(revision);
        continue;
      }
      freed += share?.bytes[revision % SHARE] ?? 0;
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
  freedAnyway({ revisionsMax, bytesMax }: HistoryLimits): number {
    const lowest = Math.max(0, this.#compacted - revisionsMax);
    let revision = this.#compacted;
    let bytes = 0;
    let largest = 0;
    while (revision > lowest) {
      const share = this.#shares.get(Math.floor(revision / SHARE));
      const isWhole = nextShare(revision) - 1 === revision && revision - SHARE >= lowest;
      if (isWhole) {
        const { total, largest: largestHere } = share ?? NO_BYTES;
        if (bytes + total - Math.max(largest, largestHere) <= bytesMax) {
          bytes += total;
          largest = Math.max(largest, largestHere);
          revision -= SHARE;
          continue;
        }
      }
      const size = share?.bytes[revision % SHARE] ?? 0;
      if (bytes + size - Math.max(largest, size) > bytesMax) return revision - 1;
      bytes += size;
      largest = Math.max(largest, size);
      revision--;
    }
    return lowest;
  }

  /** Forgets the compacted revisions through this one, whose memory has been freed. */
  forget(through: number): void {
    // Buckets are in revision order.
    for (const number of this.#shares.keys()) {
      if ((number + 1) * SHARE > Math.min(through, this.#compacted) + 1) return;
      this.#shares.delete(number);
      if (number === this.#newestNumber) this.#newest = undefined;
    }
  }

  /** Adds to the size of a revision. Revisions must be nondecreasing. */
  add(revision: number, bytes: number): void {
    assert(revision >= this.#last, "revisions must not decrease");
    const number = Math.floor(revision / SHARE);
    const share = this.#newest !== undefined && number === this.#newestNumber ? this.#newest : this.#open(number);
    this.#last = revision;
    const at = revision % SHARE;
    const size = share.bytes[at]! + bytes;
    share.bytes[at] = size;
    share.sum += bytes;
    share.total += bytes;
    if (size > share.largest) share.largest = size;
    this.#bytes += bytes;
  }

  /**
   * Advances the compact revision until history fits its limits, but never past `through`, so that
   * the last entry's changes stay watchable however large they are.
   */
  trim(through: number): void {
    const { revisionsMax, bytesMax } = this.#bounds;
    const tooOld = Math.min(through, this.#last - revisionsMax);
    if (tooOld > this.#compacted) this.compact(tooOld);
    if (this.#bytes <= bytesMax || this.#compacted >= through) return;
    this.compact(Math.min(through, this.revisionFreeing(this.#bytes - bytesMax)));
  }

  /** Advances the compact revision to this one, which must exist. */
  compact(through: number): void {
    assert(through <= this.#last, "the compact revision must not exceed the last revision");
    while (this.#compacted < through) {
      const number = Math.floor((this.#compacted + 1) / SHARE);
      const share = this.#shares.get(number);
      const end = nextShare(this.#compacted + 1) - 1;
      if (share === undefined) {
        this.#compacted = Math.min(end, through);
        continue;
      }
      if (end <= through) {
        this.#bytes -= share.sum;
        share.sum = 0;
        this.#compacted = end;
        continue;
      }
      this.#compacted++;
      const bytes = share.bytes[this.#compacted % SHARE]!;
      share.sum -= bytes;
      this.#bytes -= bytes;
    }
  }

  #open(number: number): Share {
    let share = this.#shares.get(number);
    if (share === undefined) {
      share = { bytes: new Float64Array(SHARE), sum: 0, total: 0, largest: 0 };
      this.#shares.set(number, share);
    }
    this.#newest = share;
    this.#newestNumber = number;
    return share;
  }
}

/** Returns the first revision of the next bucket. */
function nextShare(revision: number): number {
  return (Math.floor(revision / SHARE) + 1) * SHARE;
}

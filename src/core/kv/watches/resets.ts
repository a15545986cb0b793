/**
 * Watch resets. A watcher that is reset receives all current key-value pairs at one pinned revision
 * and continues from there. The pairs are read in slices and sent in bounded parts. Each part waits
 * for credit and only a few resets are read concurrently, so a reset of any size uses bounded
 * memory.
 */
import { assert } from "../../assert.ts";
import { keyAfter } from "../../bytes.ts";
import type { KvMachine } from "../machine/machine.ts";
import { RETAINED_HISTORY_LIMITS } from "../../limits.ts";
import { decodeKvs } from "../table/packed-kv.ts";
import type { ResetReason, Watcher } from "./watcher.ts";
import type { PackedRangeResult } from "../reads/point-reads.ts";

/**
 * Maximum number of reset parts being read concurrently. Together with RESET_BYTES_MAX, it bounds
 * the memory that resets use.
 */
const RESET_READS_MAX = 32;
/**
 * Maximum number of pins held by resets, which leaves most of PINS_MAX for other reads. At the
 * limit, the reset that has waited longest for its consumer loses its pin and restarts.
 */
const RESET_PINS_MAX = 1_000;

/** The resets of one hub. A watcher that is being reset belongs to no cohort. */
export class WatchResets {
  #machine: KvMachine;
  /** The watchers that hold a pin. */
  readonly #pinned: Set<Watcher> = new Set();
  #activeReads = 0;

  constructor(machine: KvMachine) {
    this.#machine = machine;
  }

  /**
   * Starts a reset at the current revision. If too many start at once, the revision is chosen when
   * the watcher is served.
   */
  begin(watcher: Watcher, reason: ResetReason): void {
    watcher.reset = reason;
    watcher.nextRevision = this.#machine.revision + 1;
    watcher.eventOffset = 0;
    this.#pin(watcher);
  }

  end(watcher: Watcher): void {
    this.#release(watcher);
    watcher.reset = undefined;
  }

  /**
   * Switches to a new state machine after a snapshot has replaced the state, releasing all pins on
   * the old one.
   */
  rebase(machine: KvMachine): void {
    for (const watcher of this.#pinned) this.#release(watcher);
    this.#machine = machine;
  }

  /** Returns whether this watcher can be served, given the limits on concurrent part reads and on pins. */
  canRead(watcher: Watcher): boolean {
    if (watcher.reader !== undefined) return true;
    if (this.#activeReads >= RESET_READS_MAX) return false;
    if (watcher.pin === undefined) this.#pin(watcher);
    return watcher.pin !== undefined;
  }

  /**
   * Reads up to `records` more records. A new part ends after `maxBytes` bytes. Returns the part
   * once it is complete, otherwise undefined. If `more` is false, the reset is finished. The caller
   * must check canRead() first.
   */
  step(watcher: Watcher, options: { readonly records: number; readonly maxBytes: number }): PackedRangeResult | undefined {
    const machine = this.#machine;
    const { revision } = watcher.pin!;
    if (watcher.reader === undefined) {
      const { start, end } = watcher.request.interval;
      const interval = { start: watcher.resetFrom ?? start, end };
      const rangeOptions = { limit: 0, order: "ascending", sortBy: "key", keysOnly: false, countOnly: false, revision } as const;
      watcher.reader = machine.range({ interval, ...rangeOptions }, { maxBytes: options.maxBytes, pinned: true });
      this.#activeReads++;
    }
    if (!watcher.reader.step(options.records)) return undefined;
    const part = watcher.reader.result();
    watcher.reader = undefined;
    this.#activeReads--;
    assert(!("rejected" in part), "a pinned revision must be readable");
    if (part.more) {
      watcher.resetFrom = keyAfter(decodeKvs(part.kvs, 0, part.returned).at(-1)!.key);
    } else {
      this.end(watcher);
      watcher.nextRevision = revision + 1;
    }
    return part;
  }

  /** Releases the pins of watchers with slow consumers. Their resets restart when the consumers resume. */
  releaseStalePins(): void {
    if (this.#pinned.size === 0) return;
    const { compactRevision } = this.#machine;
    const freed = watchForcedFreeRevision(this.#machine);
    for (const watcher of this.#pinned) {
      const pinnedAt = watcher.pin!.revision;
      if (pinnedAt < compactRevision && pinnedAt < freed) this.#release(watcher);
    }
  }

  #pin(watcher: Watcher): void {
    if (this.#pinned.size >= RESET_PINS_MAX) {
      for (const other of this.#pinned) {
        if (other.reader !== undefined) continue;
        this.#release(other);
        break;
      }
    }
    watcher.pin = this.#machine.pin();
    if (watcher.pin !== undefined) this.#pinned.add(watcher);
  }

  #release(watcher: Watcher): void {
    if (watcher.reader !== undefined) {
      watcher.reader.cancel();
      watcher.reader = undefined;
      this.#activeReads--;
    }
    watcher.resetFrom = undefined;
    watcher.pin?.release();
    watcher.pin = undefined;
    this.#pinned.delete(watcher);
  }
}

/**
 * Returns the revision through which history is freed even if watchers still need it, unless they
 * are in the middle of a revision.
 */
export function watchForcedFreeRevision(machine: KvMachine): number {
  const { maxRevisions, maxBytes } = machine.history;
  return machine.forcedFreeRevision({
    maxRevisions: Math.min(maxRevisions, RETAINED_HISTORY_LIMITS.maxRevisions),
    maxBytes: Math.min(maxBytes, RETAINED_HISTORY_LIMITS.maxBytes),
  });
}

/**
 * Pins mark revisions that are still being read. A pin only delays freeing memory on this member.
 * The replicated compact revision does not wait for pins, and once it has passed a pinned revision,
 * only the pin's holder can read there.
 */
import { PINS_MAX } from "../../limits.ts";

/** Keeps one revision readable until it is released. */
export interface Pin {
  readonly revision: number;
  /** Releases the pin. Idempotent. */
  release(): void;
}

/** Returns a pin at the revision of the first that releases both. */
export function combinePins(first: Pin, second: Pin): Pin {
  return {
    revision: first.revision,
    release: () => {
      first.release();
      second.release();
    },
  };
}

/** All pins of one machine. */
export class Pins {
  readonly #pins = new Set<Pin>();
  /** The lowest pinned revision, Infinity if there are no pins, or undefined if it must be recomputed. */
  #lowest: number | undefined = Number.POSITIVE_INFINITY;

  get lowestRevision(): number {
    if (this.#lowest === undefined) {
      this.#lowest = Number.POSITIVE_INFINITY;
      for (const pin of this.#pins) this.#lowest = Math.min(this.#lowest, pin.revision);
    }
    return this.#lowest;
  }

  /** Pins a revision. Returns undefined if PINS_MAX pins are already held. */
  tryAcquire(revision: number): Pin | undefined {
    return this.#pins.size >= PINS_MAX ? undefined : this.acquire(revision);
  }

  /**
   * Pins a revision regardless of the limit. For the few readers that the node itself starts one at
   * a time, such as snapshots.
   */
  acquire(revision: number): Pin {
    const pin: Pin = {
      revision,
      release: () => {
        if (this.#pins.delete(pin) && revision === this.#lowest) this.#lowest = undefined;
      },
    };
    this.#pins.add(pin);
    if (this.#lowest !== undefined) this.#lowest = Math.min(this.#lowest, revision);
    return pin;
  }

  /** Returns whether exactly this revision is pinned. This scans all pins, so call it only when necessary. */
  isPinned(revision: number): boolean {
    for (const pin of this.#pins) if (pin.revision === revision) return true;
    return false;
  }
}

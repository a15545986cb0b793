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

/** All pins of one machine. */
export class Pins {
  readonly #pins: HeldPin[] = [];
  /** The lowest pinned revision, Infinity if there are no pins, or undefined if it must be recomputed. */
  #lowest: number | undefined = Number.POSITIVE_INFINITY;

  get count(): number {
    return this.#pins.length;
  }

  get lowestRevision(): number {
    if (this.#lowest === undefined) {
      this.#lowest = Number.POSITIVE_INFINITY;
      for (const pin of this.#pins) this.#lowest = Math.min(this.#lowest, pin.revision);
    }
    return this.#lowest;
  }

  /** Pins a revision. Returns undefined if PINS_MAX pins are already held. */
  tryAcquire(revision: number): Pin | undefined {
    return this.#pins.length >= PINS_MAX ? undefined : this.acquire(revision);
  }

  /**
   * Pins a revision regardless of the limit. For the few readers that the node itself starts one at
   * a time, such as snapshots.
   */
  acquire(revision: number): Pin {
    const pin = new HeldPin(revision, this.#pins.length, this);
    this.#pins.push(pin);
    if (this.#lowest !== undefined) this.#lowest = Math.min(this.#lowest, revision);
    return pin;
  }

  /** Returns whether exactly this revision is pinned. This scans all pins, so call it only when necessary. */
  isPinned(revision: number): boolean {
    return this.#pins.some((pin) => pin.revision === revision);
  }

  /** Removes a pin. Only the pin itself calls this. */
  drop(pin: HeldPin): void {
    if (this.#pins[pin.at] !== pin) return;
    const last = this.#pins.pop()!;
    if (last !== pin) {
      this.#pins[pin.at] = last;
      last.at = pin.at;
    }
    if (pin.revision === this.#lowest) this.#lowest = undefined;
  }
}

class HeldPin implements Pin {
  readonly revision: number;
  at: number;
  readonly #pins: Pins;

  constructor(revision: number, at: number, pins: Pins) {
    this.revision = revision;
    this.at = at;
    this.#pins = pins;
  }

  release(): void {
    this.#pins.drop(this);
  }
}

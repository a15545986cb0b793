/**
 * Pins mark revisions that somebody is still reading. A pin delays the freeing of memory on this
 * member only. The compact revision, which all members share, does not wait for pins. After it has
 * passed a pinned revision, only the holder of the pin can still read there.
 */

/** Scans may hold this many pins. Their clients decide for how long. */
export const SCANS_MAX = 10_000;
/** Every range needs a pin for a moment, so scans must not be able to take them all. */
export const PINS_MAX: number = 2 * SCANS_MAX;

/** Keeps one revision readable until it is released. */
export interface Pin {
  readonly revision: number;
  /** Releases the pin. Further calls do nothing. */
  release(): void;
}

/** All pins of one machine. */
export class Pins {
  readonly #held: HeldPin[] = [];
  /**
   * The lowest pinned revision, or Infinity if there are no pins. It is undefined if it has to be
   * searched for.
   */
  #lowest: number | undefined = Number.POSITIVE_INFINITY;

  get count(): number {
    return this.#held.length;
  }

  get lowestRevision(): number {
    if (this.#lowest === undefined) {
      this.#lowest = Number.POSITIVE_INFINITY;
      for (const pin of this.#held) this.#lowest = Math.min(this.#lowest, pin.revision);
    }
    return this.#lowest;
  }

  /** Pins a revision. Returns undefined if there are PINS_MAX pins. */
  hold(revision: number): Pin | undefined {
    return this.#held.length >= PINS_MAX ? undefined : this.holdAnyway(revision);
  }

  /**
   * Pins a revision without a bound. This is for the few readers that the node itself starts one
   * at a time, such as snapshots.
   */
  holdAnyway(revision: number): Pin {
    const pin = new HeldPin(revision, this.#held.length, this);
    this.#held.push(pin);
    if (this.#lowest !== undefined) this.#lowest = Math.min(this.#lowest, revision);
    return pin;
  }

  /**
   * Tells whether exactly this revision is pinned. The function looks at all pins, so call it only
   * if the answer matters.
   */
  holds(revision: number): boolean {
    return this.#held.some((pin) => pin.revision === revision);
  }

  /** Removes a pin. Only the pin itself calls this. */
  drop(pin: HeldPin): void {
    if (this.#held[pin.at] !== pin) return;
    const last = this.#held.pop()!;
    if (last !== pin) {
      this.#held[pin.at] = last;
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

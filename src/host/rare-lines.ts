/**
 * Rate-limits log messages for faults that clients or peers can trigger repeatedly. Each distinct
 * fault is logged at most once per ten minutes, with a count since its previous message. The
 * overall limit is 32 messages per ten minutes.
 */

const PAUSE_MS = 600_000;
const LINES_MAX = 32;

interface Line {
  toldAt: number;
  /** Occurrences suppressed since then. */
  more: number;
}

/** One instance per logging site. */
export class RareLines {
  /** Keyed by message, least recently logged first. */
  readonly #lines = new Map<string, Line>();

  /**
   * Returns the number of occurrences since the fault was last logged, or 0 if it must be
   * suppressed now. `now` is monotonic, in milliseconds.
   */
  due(fault: string, now: number): number {
    const known = this.#lines.get(fault);
    if (known !== undefined && now - known.toldAt < PAUSE_MS) {
      known.more++;
      return 0;
    }
    if (known === undefined && this.#lines.size >= LINES_MAX) {
      const [[oldest, { toldAt }]] = this.#lines as unknown as [[string, Line]];
      if (now - toldAt < PAUSE_MS) return 0;
      this.#lines.delete(oldest);
    }
    this.#lines.delete(fault);
    this.#lines.set(fault, { toldAt: now, more: 0 });
    return 1 + (known?.more ?? 0);
  }
}

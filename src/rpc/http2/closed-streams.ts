/**
 * Tracks which of the peer's streams were closed recently, and how.
 *
 * Frames that arrive for a stream that this side has reset are ignored, because the peer may not
 * have seen the reset yet. Frames for a stream that ended normally, or whose ID the peer skipped,
 * are errors (RFC 9113, sections 5.1 and 5.1.1). Only the last 256 streams are tracked, and older
 * ones are reported as "forgotten".
 */
const REMEMBERED = 256;

/** What is known about a stream that is not open. */
export type ClosedStream = "ended" | "reset" | "skipped" | "forgotten";

/** The recently closed streams of one connection. */
export class ClosedStreams {
  /**
   * Each element is the stream ID times two, plus 1 if this side reset the stream. Its slot is
   * derived from the ID.
   */
  #ring: Float64Array | undefined;

  add(id: number, resetByUs: boolean): void {
    this.#ring ??= new Float64Array(REMEMBERED);
    this.#ring[(id >>> 1) % REMEMBERED] = id * 2 + (resetByUs ? 1 : 0);
  }

  /** Returns how a stream ended. The ID must not exceed the highest one that the peer has used. */
  lookUp(id: number): ClosedStream {
    if (this.#ring === undefined) return "skipped";
    const found = this.#ring[(id >>> 1) % REMEMBERED]!;
    const foundId = Math.floor(found / 2);
    if (foundId === id) return found % 2 === 1 ? "reset" : "ended";
    return foundId < id ? "skipped" : "forgotten";
  }
}

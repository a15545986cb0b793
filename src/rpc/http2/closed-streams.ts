/**
 * Remembers which of the peer's streams have ended lately, and how.
 *
 * Frames may still arrive for a stream that this side has reset, because the peer did not know of
 * it yet. Those frames are ignored. Frames for a stream that ended normally, or that the peer has
 * skipped, are errors (RFC 9113, sections 5.1 and 5.1.1). The last 256 streams are remembered. For
 * older ones the answer is "forgotten".
 */
const REMEMBERED = 256;

/** Says what is known of a stream that is not open. */
export type ClosedStream = "ended" | "reset" | "skipped" | "forgotten";

/** The streams of one connection that have ended lately. */
export class ClosedStreams {
  /**
   * Each element is twice the id of a stream, plus 1 if this side has reset it. Its position
   * follows from the id.
   */
  #ring: Float64Array | undefined;

  add(id: number, resetByUs: boolean): void {
    this.#ring ??= new Float64Array(REMEMBERED);
    this.#ring[(id >>> 1) % REMEMBERED] = id * 2 + (resetByUs ? 1 : 0);
  }

  /**
   * Returns how a stream ended. The id must not be higher than the newest one that the peer has
   * used.
   */
  lookUp(id: number): ClosedStream {
    if (this.#ring === undefined) return "skipped";
    const found = this.#ring[(id >>> 1) % REMEMBERED]!;
    const foundId = Math.floor(found / 2);
    if (foundId === id) return found % 2 === 1 ? "reset" : "ended";
    return foundId < id ? "skipped" : "forgotten";
  }
}

/**
 * Number of recently closed streams tracked per connection, to tell late frames from protocol
 * errors. Older streams are reported as "forgotten".
 */
const HTTP2_CLOSED_STREAMS_MAX = 256;

/** The state of a stream that is not open. */
export type ClosedStream = "ended" | "reset" | "skipped" | "forgotten";

export class ClosedStreams {
  /**
   * Each element is the stream ID times two, plus 1 if this side reset the stream. Its slot is
   * derived from the ID.
   */
  #ring: Float64Array | undefined;

  add(id: number, resetByUs: boolean): void {
    this.#ring ??= new Float64Array(HTTP2_CLOSED_STREAMS_MAX);
    this.#ring[(id >>> 1) % HTTP2_CLOSED_STREAMS_MAX] = id * 2 + (resetByUs ? 1 : 0);
  }

  /** Returns how a stream ended. The ID must not exceed the highest one that the peer has used. */
  lookUp(id: number): ClosedStream {
    if (this.#ring === undefined) return "skipped";
    const entry = this.#ring[(id >>> 1) % HTTP2_CLOSED_STREAMS_MAX]!;
    const entryId = Math.floor(entry / 2);
    if (entryId === id) return entry % 2 === 1 ? "reset" : "ended";
    return entryId < id ? "skipped" : "forgotten";
  }
}

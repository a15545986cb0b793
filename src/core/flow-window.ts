/**
 * Limits the bytes in flight on a connection by the delay that they cause, as TCP Vegas does. Socket buffers and routers
 * accept seconds' worth of data on a slow link, and heartbeats and lease renewals would wait behind it.
 */

/** The queueing delay that messages may add to a connection: half of the default heartbeat interval or less. */
const FLOW_DELAY_MS_TARGET = 25;

export class FlowWindow {
  bytes: number;
  readonly #minBytes: number;
  readonly #maxBytes: number;
  /** The round-trip time without the queueing delay that this window causes. */
  #baseMs = Number.POSITIVE_INFINITY;

  constructor(minBytes: number, maxBytes: number) {
    this.bytes = minBytes;
    this.#minBytes = minBytes;
    this.#maxBytes = maxBytes;
  }

  /** Records that `inFlightBytes` took `elapsedMs` to be acknowledged. The window at most doubles. */
  onAcknowledged(inFlightBytes: number, elapsedMs: number): void {
    // The smallest window causes no queue, so such a sample may also raise the base, as after a change of route.
    this.#baseMs = inFlightBytes <= this.#minBytes ? elapsedMs : Math.min(this.#baseMs, elapsedMs);
    const factor = Math.min(2, (this.#baseMs + FLOW_DELAY_MS_TARGET) / elapsedMs);
    const bytes = (factor < 1 ? Math.min : Math.max)(this.bytes, Math.floor(inFlightBytes * factor));
    this.bytes = Math.max(this.#minBytes, Math.min(this.#maxBytes, bytes));
  }
}

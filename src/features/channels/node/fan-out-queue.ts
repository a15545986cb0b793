/**
 * Spreads deliveries over iterations, in order. One frame can hold thousands of batches, each for thousands of subscriptions,
 * and Raft shares the thread.
 */
import { CHANNEL_BACKLOG_BYTES_MAX, CHANNEL_BATCH_OVERHEAD_BYTES } from "../limits.ts";
import { CHANNEL_BATCH_BYTES_MAX, withLargeMessage } from "../../../protocol/channel-batch.ts";
import { assert } from "../../../core/assert.ts";

/** Limit on the batches added to backlogs in one iteration, which then takes milliseconds. */
const CHANNEL_FLUSH_DELIVERIES_MAX = 65_536;

export class FanOutQueue {
  readonly #onOverflow: () => void;
  readonly #queued: { readonly bytes: number; readonly deliver: () => number }[] = [];
  #bytes = 0;
  #hasLargeMessage = false;
  /** The deliveries since the last flush. */
  #deliveries = 0;

  /** `onOverflow` is called after everything queued has been dropped. */
  constructor(onOverflow: () => void) {
    this.#onOverflow = onOverflow;
  }

  /** `deliver` retains `bytes`, and returns how many subscriptions it has visited. */
  add(bytes: number, deliver: () => number): void {
    if (this.#queued.length === 0 && this.#deliveries < CHANNEL_FLUSH_DELIVERIES_MAX) return void (this.#deliveries += deliver());
    this.#hasLargeMessage = bytes > CHANNEL_BATCH_BYTES_MAX || (this.#hasLargeMessage && this.#queued.length > 0);
    this.#queued.push({ bytes, deliver });
    this.#bytes += bytes;
    const maxBytes = withLargeMessage(CHANNEL_BACKLOG_BYTES_MAX, this.#hasLargeMessage);
    if (this.#bytes + this.#queued.length * CHANNEL_BATCH_OVERHEAD_BYTES <= maxBytes) return;
    this.#queued.length = this.#bytes = 0;
    this.#onOverflow();
  }

  /** Returns whether deliveries remain for the next flush. */
  flush(): boolean {
    let count = 0;
    while (count < this.#queued.length && this.#deliveries < CHANNEL_FLUSH_DELIVERIES_MAX) {
      const { bytes, deliver } = this.#queued[count++]!;
      this.#bytes -= bytes;
      this.#deliveries += deliver();
    }
    if (count > 0) this.#queued.splice(0, count);
    assert(this.#queued.length > 0 || this.#bytes === 0, "only queued deliveries are charged");
    this.#deliveries = 0;
    return this.#queued.length > 0;
  }
}

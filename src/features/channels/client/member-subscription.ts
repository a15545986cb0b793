/** A subscription on one member. It has one call pending at a time, and is useless once a call has failed, except with OVERLOADED. */
import type { CallSender } from "../../../client/calls/call-sender.ts";
import type { KeyInterval } from "../../../core/bytes.ts";
import { CHANNEL_POLL_MS } from "../limits.ts";
import type { CallId } from "../../../protocol/messages.ts";

/** A subscriber retries after a timeout, so its calls need not follow the client's, which could be shorter than their waits. */
const TIMEOUT_MS = 1.5 * CHANNEL_POLL_MS;

export class MemberSubscription {
  readonly ready: Promise<unknown>;
  readonly #calls: CallSender;
  readonly #subscription: CallId;
  /** The parts so far of a batch that spans several responses. */
  readonly #parts: Uint8Array[] = [];
  #lastCall: CallId;

  constructor(calls: CallSender, interval: KeyInterval) {
    const timeoutMs = TIMEOUT_MS;
    const { call, reply } = calls.request(timeoutMs, (id) => ({ kind: "subscribe", call: id, interval, timeoutMs }));
    this.ready = reply;
    this.#calls = calls;
    this.#lastCall = this.#subscription = call;
  }

  /** Waits for up to `maxBytes`, and resolves with their number and the batches that they complete. */
  async receive(maxBytes: number): Promise<{ readonly bytes: number; readonly batches: readonly Uint8Array[] }> {
    const parts = this.#parts;
    const poll = this.#calls.request<"receive">(TIMEOUT_MS, (call) => {
      return { kind: "receive", call, subscription: this.#subscription, maxBytes, timeoutMs: TIMEOUT_MS };
    });
    this.#lastCall = poll.call;
    const { batches, isPartial } = await poll.reply;
    const bytes = batches.reduce((sum, { length }) => sum + length, 0);
    const [first] = batches;
    // A gap replaces the rest of a partial batch.
    if (first === undefined || first.length === 0) parts.length = 0;
    else if (isPartial || parts.length > 0) parts.push(first);
    if (isPartial) return { bytes, batches: [] };
    return { bytes, batches: parts.length === 0 ? batches : batches.with(0, Buffer.concat(parts.splice(0))) };
  }

  /** A pending call never settles. */
  close(): void {
    this.#calls.cancel(this.#lastCall);
    this.#calls.send({ kind: "cancel", call: this.#subscription });
  }
}

/** Sends the calls of channels. See the ChannelCalls interface. */
import type { KeyInterval } from "../../../core/bytes.ts";
import type { CallSender } from "../../../client/calls/call-sender.ts";
import type { ChannelCalls, MemberSubscription } from "./channel-calls.ts";
import { CHANNEL_POLL_MS } from "../limits.ts";

/** A subscriber retries after a timeout, so its calls need not follow the client's, which could be shorter than their waits. */
const SUBSCRIBER_TIMEOUT_MS = 1.5 * CHANNEL_POLL_MS;

export class LocalChannelCalls implements ChannelCalls {
  readonly #calls: CallSender;

  constructor(calls: CallSender) {
    this.#calls = calls;
  }

  async publish(batch: Uint8Array, timeoutMs: number): Promise<unknown> {
    return await this.#calls.request(timeoutMs, (call) => ({ kind: "publish", call, batch, timeoutMs }), true).reply;
  }

  subscribe(interval: KeyInterval): MemberSubscription {
    const calls = this.#calls;
    const timeoutMs = SUBSCRIBER_TIMEOUT_MS;
    const { call: subscription, reply: ready } = calls.request(timeoutMs, (call) => {
      return { kind: "subscribe", call, interval, timeoutMs };
    });
    let lastCall = subscription;
    const parts: Uint8Array[] = [];
    return {
      ready,
      receive: async (maxBytes) => {
        const poll = calls.request<"receive">(timeoutMs, (call) => ({
          kind: "receive",
          call,
          subscription,
          maxBytes,
          timeoutMs,
        }));
        lastCall = poll.call;
        const { batches, isPartial } = await poll.reply;
        const bytes = batches.reduce((sum, { length }) => sum + length, 0);
        const [first] = batches;
        // A gap replaces the rest of a partial batch.
        if (first === undefined || first.length === 0) parts.length = 0;
        else if (isPartial || parts.length > 0) parts.push(first);
        if (isPartial) return { bytes, batches: [] };
        return { bytes, batches: parts.length === 0 ? batches : batches.with(0, Buffer.concat(parts.splice(0))) };
      },
      close: () => {
        calls.cancel(lastCall);
        calls.send({ kind: "cancel", call: subscription });
      },
    };
  }
}

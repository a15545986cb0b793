/** Sends the calls of channels. See the ChannelCalls interface. */
import type { KeyInterval } from "../../core/bytes.ts";
import { CHANNEL_POLL_MS } from "../../core/limits.ts";
import type { CallSender } from "../calls/call-sender.ts";
import type { ChannelCalls, MemberSubscription } from "../channel-calls.ts";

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
    return {
      ready,
      receive: async (maxBytes) => {
        const poll = calls.request<"receive">(timeoutMs, (call) => ({ kind: "receive", call, subscription, maxBytes, timeoutMs }));
        lastCall = poll.call;
        return (await poll.reply).batches;
      },
      close: () => {
        calls.cancel(lastCall);
        calls.send({ kind: "cancel", call: subscription });
      },
    };
  }
}

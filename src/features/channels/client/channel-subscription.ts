/**
 * Implements Subscription. It fetches batches only when its consumer has read the previous ones, so the backlog stays on
 * the member, which bounds it. If a call fails, it reports a gap, subscribes again, and reports another.
 */
import type { ChannelEvent, Subscription } from "../api.ts";
import type { CallOptions } from "../../../client/kv.ts";
import { alreadyIteratedError } from "../../../client/validation.ts";
import type { KeyInterval } from "../../../core/bytes.ts";
import { FlowWindow } from "../../../core/flow-window.ts";
import { asEngineError, EngineError } from "../../../errors.ts";
import { nextBackoff } from "../../../host/time/backoff.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { withUnrefTimers } from "../../../host/time/clock.ts";
import { closingIterator } from "../../../client/views/closing-iterator.ts";
import { closedError } from "../../../client/scope/feature-errors.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import type { ChannelCodec } from "./channel-codec.ts";
import { FLOW_WINDOW_BYTES_MIN, CHANNEL_POLL_MS, OVERLOADED_POLL_RETRY_MS } from "../limits.ts";
import type { CallSender } from "../../../client/calls/call-sender.ts";
import type { CallId } from "../../../protocol/messages.ts";
import { CHANNEL_LARGE_BATCH_BYTES_MAX, CHANNEL_RECEIVE_BYTES_MAX, fieldEnd } from "../../../protocol/channel-batch.ts";

/** A subscriber retries after a timeout, so its calls need not follow the client's, which could be shorter than their waits. */
const TIMEOUT_MS = 1.5 * CHANNEL_POLL_MS;
/** Backoff between attempts to subscribe again. */
const RESUBSCRIBE_MS_MIN = 50;
const RESUBSCRIBE_MS_MAX = 1_000;

interface SubscriptionSpec<T> {
  readonly interval: KeyInterval;
  /** Where a channel's name starts in its key. */
  readonly nameOffset: number;
  readonly codec: ChannelCodec<T>;
  readonly signal: AbortSignal | undefined;
}

const GAP: readonly Uint8Array[] = [new Uint8Array(0)];

export class ChannelSubscription<T> implements Subscription<T> {
  /** The size of the last response, which stays in memory until the consumer has read all of its messages. */
  heldBytes = 0;
  readonly #scope: Scope;
  readonly #spec: SubscriptionSpec<T>;
  readonly #end = new Cancellation();
  readonly #window: FlowWindow;
  readonly #ready: Promise<void>;
  /** Undefined from a failed call until the next attempt to subscribe. */
  #current: MemberSubscription | undefined;
  #isClosed = false;
  #isIterated = false;

  constructor(scope: Scope, spec: SubscriptionSpec<T>) {
    this.#scope = scope;
    this.#spec = spec;
    // Any batch fits into a local window, so that thousands of local subscribers never each hold a part of one.
    const minBytes = scope.host.isRemote === true ? FLOW_WINDOW_BYTES_MIN : CHANNEL_LARGE_BATCH_BYTES_MAX;
    this.#window = new FlowWindow(minBytes, Math.max(minBytes, CHANNEL_RECEIVE_BYTES_MAX));
    scope.registerWait(this.#end, spec.signal);
    this.#end.onCancel(() => this.#current?.close());
    this.#ready = this.#subscribe(true);
    this.#ready.catch(() => {}); // ready() and the iterator report it.
  }

  ready(options: CallOptions = {}): Promise<void> {
    const { context } = this.#scope.internalCalls;
    return context.waitForStream(options, () => this.#ready, "subscription");
  }

  close(): Promise<void> {
    this.#isClosed = true;
    this.#end.cancel(() => closedError("subscription"));
    return Promise.resolve();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  [Symbol.asyncIterator](): AsyncIterator<ChannelEvent<T>> {
    if (this.#isIterated) throw alreadyIteratedError("subscription");
    this.#isIterated = true;
    return closingIterator(this.#events(), () => this.close());
  }

  /** Each round is a generator of its own. A suspended one keeps its last batch, which may be large. */
  async *#round(): AsyncGenerator<ChannelEvent<T>, void> {
    const { codec, nameOffset } = this.#spec;
    for (const batch of await this.#receive()) {
      this.#end.throwIfCancelled();
      if (batch.length === 0) yield { kind: "gap" };
      const bytes = Buffer.from(batch.buffer, batch.byteOffset, batch.length);
      let at = fieldEnd(bytes, 0);
      const channel = bytes.toString("utf8", 4 + nameOffset, at);
      while (at < bytes.length && !this.#end.isCancelled()) {
        const start = at + 4;
        at = fieldEnd(bytes, at);
        yield codec.decode(channel, bytes, start, at);
      }
    }
  }

  async *#events(): AsyncGenerator<ChannelEvent<T>, void> {
    try {
      await this.#ready;
      for (;;) yield* this.#round();
    } catch (error) {
      if (!this.#isClosed) throw error;
    }
  }

  async #receive(): Promise<readonly Uint8Array[]> {
    this.#end.throwIfCancelled();
    if (this.#current === undefined) return await this.#subscribe(false).then(() => GAP);
    const { clock } = this.#scope.host;
    const sentAt = clock.now();
    const maxBytes = this.#window.bytes;
    try {
      const { bytes, batches } = await this.#end.race(this.#current.receive(maxBytes));
      // The time of a small response is mostly the wait for a message, and says nothing about the connection.
      if (bytes > maxBytes / 2) this.#window.onAcknowledged(bytes, clock.now() - sentAt);
      this.heldBytes = bytes;
      return batches;
    } catch (error) {
      // A poll that is rejected for overload has not drained the backlog, so no message is lost. Reporting a gap would make
      // the application reload its state, which adds to the load.
      if (EngineError.is(error, "OVERLOADED")) return await this.#end.sleep(clock, OVERLOADED_POLL_RETRY_MS).then(() => []);
      this.#onError(error, false);
      return GAP;
    }
  }

  async #subscribe(isFirst: boolean): Promise<void> {
    for (let delayMs = RESUBSCRIBE_MS_MIN; ; delayMs = nextBackoff(delayMs, RESUBSCRIBE_MS_MIN, RESUBSCRIBE_MS_MAX)) {
      try {
        this.#end.throwIfCancelled();
        const { context } = this.#scope.internalCalls;
        this.#current = new MemberSubscription(context.calls, this.#spec.interval);
        await this.#end.race(this.#current.ready);
        return;
      } catch (error) {
        this.#onError(error, isFirst);
      }
      await this.#end.sleep(withUnrefTimers(this.#scope.host.clock), delayMs);
    }
  }

  /** Throws unless the subscription should start over. A new one that exceeds a limit is the caller's to handle. */
  #onError(cause: unknown, isFirst: boolean): void {
    const error = asEngineError(cause);
    if (!error.isRetryable || (isFirst && error.code === "OVERLOADED")) this.#end.cancel(() => error);
    this.#end.throwIfCancelled();
    this.#current?.close();
    this.#current = undefined;
  }
}

/**
 * A subscription on one member. It has one call pending at a time, and is useless once a call has failed, except with OVERLOADED.
 */
class MemberSubscription {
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

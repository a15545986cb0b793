/** Implements Channel. A channel has a key, which is never stored, so that permissions and limits on keys apply to it. */
import { JsonTooLargeError } from "../../../client/lossless-json.ts";
import { timeoutClock } from "../../../host/time/clock.ts";
import type { Channel, ChannelEvent, ChannelOptions, SubscribeOptions, Subscription } from "../api.ts";
import { toBytes } from "../../../client/calls/arguments.ts";
import type { CallOptions } from "../../../client/kv.ts";
import { checkFlag, checkOptions, checkSignal, describeValue, checkCallOptions } from "../../../client/validation.ts";
import { prefixEnd, singleKeyInterval, type KeyInterval } from "../../../core/bytes.ts";
import { RESERVED_SEGMENT } from "../../../core/feature-keys.ts";
import { EngineError, invalidArgument, invalidValue, messageOf } from "../../../errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { encodeText } from "../../../host/text.ts";
import { closedError } from "../../../client/scope/feature-errors.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { ChannelCodec } from "./channel-codec.ts";
import { ChannelSubscription } from "./channel-subscription.ts";
import { publisherOf, type Publisher } from "./publisher.ts";
import { CHANNEL_MESSAGE_BYTES_MAX } from "../../../protocol/channel-batch.ts";

/** Maximum size of a channel's name together with its namespace. With the reserved segment, it fits CHANNEL_KEY_BYTES_MAX. */
const CHANNEL_NAME_BYTES_MAX = 256;
const CHANNELS_PREFIX = `${RESERVED_SEGMENT}channels/`;
const CHANNEL_OPTIONS: ReadonlySet<string> = new Set(["schema", "codec"]);
const SUBSCRIPTION_OPTIONS: ReadonlySet<string> = new Set(["asPrefix", "signal"]);

/** Returns the keys that a subscription covers. The first is the channel's own. Throws INVALID_ARGUMENT. */
export function channelInterval(namespace: string, name: string, isPrefix: boolean): KeyInterval {
  if (typeof name !== "string" || name === "" || toBytes(namespace + name, "name").length > CHANNEL_NAME_BYTES_MAX) {
    const expected = `must be a string of 1 to ${CHANNEL_NAME_BYTES_MAX} bytes, including its namespace`;
    const reason = `${expected}, got ${describeValue(name)}`;
    throw invalidArgument("name", reason);
  }
  const start = encodeText(namespace + CHANNELS_PREFIX + name);
  return isPrefix ? { start, end: prefixEnd(start) } : singleKeyInterval(start);
}

export class NamedChannel<In, Out> implements Channel<In, Out> {
  readonly name: string;
  readonly #scope: Scope;
  readonly #key: string;
  readonly #codec: ChannelCodec<Out>;
  readonly #publisher: Publisher;
  /** Keeps messages in order while an asynchronous schema validates them. Settles when the last has been queued. */
  #validating: Promise<unknown> | undefined;

  constructor(scope: Scope, name: string, options: ChannelOptions<In, Out> = {}) {
    channelInterval(scope.namespace, name, false);
    checkOptions(options, CHANNEL_OPTIONS, "options");
    this.name = name;
    this.#scope = scope;
    this.#key = scope.namespace + CHANNELS_PREFIX + name;
    this.#codec = new ChannelCodec(options);
    this.#publisher = publisherOf(scope);
  }

  // Not async, so that the messages of a batch can share its promise.
  publish(message: In, options?: CallOptions): Promise<void> {
    try {
      return options === undefined ? this.#publish(message, undefined) : this.#publishWithin(message, options);
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  async #publishWithin(message: In, options: CallOptions): Promise<void> {
    checkCallOptions(options);
    const { signal, timeoutMs = this.#scope.host.timeoutMs } = options;
    const wait = new Cancellation();
    const outcome = { mayHaveApplied: signal?.aborted !== true };
    const undoAbort = wait.cancelOnAbort(signal, (reason) => {
      return new EngineError("ABORTED", "publish was aborted", { reason }, { ...outcome, cause: reason });
    });
    const undoTimeout = wait.cancelAfter(timeoutClock(this.#scope.host.clock, options.timeoutMs), timeoutMs, () => {
      return new EngineError("TIMEOUT", `publish timed out after ${timeoutMs} ms`, { timeoutMs, waitedFor: "queue" }, outcome);
    });
    try {
      wait.throwIfCancelled();
      await wait.race(this.#publish(message, options.timeoutMs));
    } finally {
      undoAbort();
      undoTimeout();
    }
  }

  #publish(message: In, timeoutMs: number | undefined): Promise<void> {
    if (this.#scope.isClosed) throw closedError("client");
    let encoded: string | Buffer;
    try {
      encoded = this.#codec.encode(message);
    } catch (error) {
      if (error instanceof JsonTooLargeError) throw invalidArgument("message", error.message);
      throw invalidValue(this.#key, [{ message: messageOf(error) }]);
    }
    const bytes = Buffer.byteLength(encoded);
    const maxBytes = CHANNEL_MESSAGE_BYTES_MAX;
    if (bytes > maxBytes) throw invalidArgument("message", `must be at most ${maxBytes} bytes, got ${bytes}`);
    const preview = this.#codec.preview(this.name, encoded);
    const send = (event: ChannelEvent<Out> | undefined): Promise<void> => {
      if (event?.kind === "invalid") throw invalidValue(this.#key, event.issues);
      return this.#publisher.add(this.#key, encoded, bytes, timeoutMs);
    };
    if (!(preview instanceof Promise) && this.#validating === undefined) return send(preview);
    const validated = Promise.all([preview, this.#validating]).then(([event]) => event);
    this.#validating = validated;
    return validated.then((event) => {
      if (this.#validating === validated) this.#validating = undefined;
      return send(event);
    });
  }

  subscribe(options: SubscribeOptions = {}): Subscription<Out> {
    checkOptions(options, SUBSCRIPTION_OPTIONS, "options");
    const { asPrefix = false, signal } = options;
    checkFlag(asPrefix, "asPrefix");
    checkSignal(signal);
    const { namespace } = this.#scope;
    const interval = channelInterval(namespace, this.name, asPrefix);
    const nameOffset = Buffer.byteLength(namespace + CHANNELS_PREFIX);
    return new ChannelSubscription(this.#scope, { interval, nameOffset, codec: this.#codec, signal });
  }
}

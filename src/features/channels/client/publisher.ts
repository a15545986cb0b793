/**
 * Batches a client's messages and sends them in order, one window at a time. What is published while a window is in flight
 * joins the next one, so batches grow with the load, and a lone message does not wait.
 */
import type { Timeout } from "../../../client/calls/call-sender.ts";
import { stepTimeoutMs, timeoutClock } from "../../../host/time/clock.ts";
import type { InternalCalls } from "../../../client/internal-calls.ts";
import { FlowWindow } from "../../../core/flow-window.ts";
import { overLimitError, withOverallTimeout } from "../../../errors.ts";
import { RETRY_AFTER_QUEUE_MS } from "../../../host/limits.ts";
import type { Scope, ScopedResource } from "../../../client/scope/scope.ts";
import { FLOW_WINDOW_BYTES_MIN } from "../limits.ts";
import { splitMessage, type MessagePart } from "../../../core/message-parts.ts";
import { randomId } from "../../../host/random.ts";
import { timeoutError } from "../../../client/validation.ts";
import { assert } from "../../../core/assert.ts";
import {
  CHANNEL_BATCH_MESSAGES_MAX,
  CHANNEL_WHOLE_MESSAGE_BYTES_MAX,
  packMessagePart,
  withLargeMessage,
} from "../../../protocol/channel-batch.ts";

/** Limit on a client's messages that its member has not accepted yet. It holds a burst of 40,000 typical messages. */
const PUBLISHER_PENDING_BYTES_MAX = 8 << 20;
/** Charged for the objects around each pending batch. */
const PUBLISHER_BATCH_OVERHEAD_BYTES = 256;
/** A batch is closed at this size, at which the cost per batch no longer matters. */
const PUBLISHER_BATCH_BYTES_MAX = 64 << 10;
/** Limits on what a publisher has in flight. The calls are a fraction of those that a connection admits. */
const PUBLISHER_WINDOW_BYTES_MAX = 256 << 10;
const PUBLISHER_CALLS_MAX = 256;

/** Messages to one channel, which share a promise, or one part of a message. */
class PendingBatch {
  readonly key: string;
  readonly timeoutMs: Timeout;
  readonly createdAt: number;
  readonly part: MessagePart | undefined;
  readonly accepted: Promise<void>;
  resolve!: () => void;
  reject!: (error: unknown) => void;
  /** Text is encoded when the batch is sent, and its size is known. */
  readonly fields: (string | Uint8Array)[];
  bytes: number;
  subscribers = 0;

  constructor(key: string, timeoutMs: Timeout, now: number, part?: MessagePart) {
    this.key = key;
    this.timeoutMs = timeoutMs;
    this.createdAt = now;
    this.part = part;
    this.fields = [key];
    this.bytes = 4 + Buffer.byteLength(key) + (part?.bytes.length ?? 0);
    this.accepted = new Promise((resolve, reject) => {
      this.resolve = resolve;
      this.reject = reject;
    });
  }

  hasSpace(messageBytes: number, maxBytes: number): boolean {
    return (
      this.part === undefined && this.bytes + 4 + messageBytes <= maxBytes && this.fields.length <= CHANNEL_BATCH_MESSAGES_MAX
    );
  }

  /** See channel-batch.ts. The result does not come from Node's pool, because it is transferred. */
  pack(): Uint8Array {
    if (this.part !== undefined) return packMessagePart(Buffer.from(this.key), this.part);
    const batch = Buffer.allocUnsafeSlow(this.bytes);
    let at = 0;
    for (const field of this.fields) {
      if (typeof field !== "string") batch.set(field, at + 4);
      const length = typeof field === "string" ? batch.write(field, at + 4) : field.length;
      at = batch.writeUInt32LE(length, at) + length;
    }
    return batch;
  }
}

const publishers = new WeakMap<InternalCalls, Publisher>();

/** Returns the publisher that a client shares with its namespaces. */
export function publisherOf(scope: Scope): Publisher {
  return publishers.getOrInsertComputed(scope.internalCalls, () => new Publisher(scope.root));
}

export class Publisher implements ScopedResource {
  readonly #scope: Scope;
  readonly #window: FlowWindow;
  readonly #queue: PendingBatch[] = [];
  #pendingBytes = 0;
  #hasLargeMessage = false;
  #sending: Promise<void> | undefined;

  constructor(scope: Scope) {
    this.#scope = scope;
    const minBytes = scope.host.isRemote === true ? FLOW_WINDOW_BYTES_MIN : PUBLISHER_WINDOW_BYTES_MAX;
    this.#window = new FlowWindow(minBytes, PUBLISHER_WINDOW_BYTES_MAX);
  }

  /** `bytes` is the size of the message, which must not change afterward. Throws OVERLOADED. */
  add(key: string, message: string | Uint8Array, bytes: number, timeoutMs: Timeout, startsBatch = false): Promise<void> {
    const { clock, maxRequestBytes } = this.#scope.host;
    const isLarge = bytes > CHANNEL_WHOLE_MESSAGE_BYTES_MAX;
    const max = withLargeMessage(PUBLISHER_PENDING_BYTES_MAX, this.#hasLargeMessage || isLarge);
    if (this.#pendingBytes + bytes > max) {
      const text = `pending messages exceed ${max} bytes; await publish() to slow down`;
      throw overLimitError(text, "pendingMessageBytes", max, RETRY_AFTER_QUEUE_MS);
    }
    if (this.#sending === undefined) {
      // Another resource of a closing client may publish its last messages, and waits for them itself.
      if (!this.#scope.isClosed) this.#scope.register(this);
      this.#sending = Promise.resolve().then(() => this.#sendAll());
    }
    this.#hasLargeMessage ||= isLarge;
    if (isLarge || bytes > maxRequestBytes) return this.#addParts(key, message, timeoutMs);
    let batch = this.#queue.at(-1);
    const maxBytes = Math.min(this.#window.bytes, PUBLISHER_BATCH_BYTES_MAX, maxRequestBytes);
    if (startsBatch || batch?.key !== key || batch.timeoutMs !== timeoutMs || !batch.hasSpace(bytes, maxBytes)) {
      batch = this.#enqueue(new PendingBatch(key, timeoutMs, timeoutClock(clock, timeoutMs).now()));
    }
    batch.fields.push(message);
    batch.bytes += 4 + bytes;
    this.#pendingBytes += 4 + bytes;
    return batch.accepted;
  }

  /** The member accepts the message with its last part, and only if it has all others. */
  async #addParts(key: string, message: string | Uint8Array, timeoutMs: Timeout): Promise<void> {
    const { clock, random, maxRequestBytes } = this.#scope.host;
    const parts = splitMessage(randomId(random), typeof message === "string" ? Buffer.from(message) : message, maxRequestBytes);
    await Promise.all(
      parts.map((part) => this.#enqueue(new PendingBatch(key, timeoutMs, timeoutClock(clock, timeoutMs).now(), part)).accepted),
    );
  }

  #enqueue(batch: PendingBatch): PendingBatch {
    this.#queue.push(batch);
    this.#pendingBytes += batch.bytes + PUBLISHER_BATCH_OVERHEAD_BYTES;
    return batch;
  }

  /** Publishes a few small messages, which arrive together or not at all. Resolves with the number of subscribers. */
  async addBatch(key: string, messages: readonly Uint8Array[], timeoutMs: Timeout): Promise<number> {
    const accepted = messages.map(async (message, at) => this.add(key, message, message.length, timeoutMs, at === 0));
    const batch = this.#queue.at(-1);
    await Promise.all(accepted);
    return batch!.subscribers;
  }

  /** A closing client first sends what is pending. */
  async close(): Promise<void> {
    await this.#sending;
  }

  async #sendAll(): Promise<void> {
    const { clock } = this.#scope.host;
    while (this.#queue.length > 0) {
      let count = 0;
      let bytes = 0;
      while (count < Math.min(this.#queue.length, PUBLISHER_CALLS_MAX) && bytes < this.#window.bytes)
        bytes += this.#queue[count++]!.bytes;
      const sentAt = clock.now();
      const outcomes = await Promise.all(this.#queue.splice(0, count).map((batch) => this.#send(batch)));
      if (!outcomes.includes(false)) this.#window.onAcknowledged(bytes, clock.now() - sentAt);
    }
    assert(this.#pendingBytes === 0, "an idle publisher holds no messages");
    this.#hasLargeMessage = false;
    this.#sending = undefined;
    this.#scope.unregister(this);
  }

  /** Settles the batch, and resolves with whether it was accepted. */
  async #send(batch: PendingBatch): Promise<boolean> {
    const { timeoutMs = this.#scope.host.timeoutMs, createdAt } = batch;
    const clock = timeoutClock(this.#scope.host.clock, batch.timeoutMs);
    const remainingMs = Math.ceil(timeoutMs - (clock.now() - createdAt));
    try {
      if (remainingMs < 0) throw timeoutError(`publish timed out after ${timeoutMs} ms`, timeoutMs, "queue");
      const fields = { batch: batch.pack(), timeoutMs: stepTimeoutMs(clock, Math.min(remainingMs, Number.MAX_SAFE_INTEGER)) };
      const { calls } = this.#scope.internalCalls.context;
      const { reply } = calls.request<"publish">(fields.timeoutMs, (call) => ({ kind: "publish", call, ...fields }), true);
      batch.subscribers = (await reply).subscribers;
      batch.resolve();
      return true;
    } catch (error) {
      batch.reject(withOverallTimeout(error, timeoutMs));
      return false;
    } finally {
      this.#pendingBytes -= batch.bytes + PUBLISHER_BATCH_OVERHEAD_BYTES;
    }
  }
}

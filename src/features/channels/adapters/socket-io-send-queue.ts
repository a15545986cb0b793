/**
 * Cuts the messages of a Socket.IO server or emitter into parts, and publishes them in order. emit() cannot be awaited, and a
 * channel drops what a subscriber is slow to read, so a burst waits here until the servers have read its beginning. Each part is
 * a message of the channel, so that a large event is paced too, and may exceed a channel's limit.
 *
 * Each part has a header: the IDs of the sender and, for a response, of the receiving adapter, then the number of this part
 * and of all parts, each a u16. A header with no parts reports that the sender has failed to publish something.
 */
import { encodeClusterMessage } from "./socket-io-codec.ts";
import type { Scope, ScopedResource } from "../../../client/scope/scope.ts";
import { overLimitError, EngineError } from "../../../errors.ts";
import { channelInterval } from "../client/named-channel.ts";
import { publisherOf } from "../client/publisher.ts";
import { SOCKET_IO_MESSAGE_BYTES_MAX } from "../limits.ts";
import { splitMessage } from "../../../core/message-parts.ts";
import { RETRY_AFTER_QUEUE_MS } from "../../../host/limits.ts";
import { randomId } from "../../../host/random.ts";

export const SOCKET_IO_ID_BYTES = 16;
export const SOCKET_IO_HEADER_BYTES: number = 2 * SOCKET_IO_ID_BYTES + 4;
/** Limit on the messages that wait. It holds the largest beside others, or 100,000 events of 500 bytes. */
const OUTBOX_BYTES_MAX = 1.5 * SOCKET_IO_MESSAGE_BYTES_MAX;
/** Charged for the objects around each part. */
const OUTBOX_PART_OVERHEAD_BYTES = 128;
/** A sender is at most two windows ahead of the servers, so four senders fit into CHANNEL_BACKLOG_BYTES_MAX. */
const OUTBOX_WINDOW_BYTES = 2 << 20;
const EVERYONE = "*".repeat(SOCKET_IO_ID_BYTES);

interface SendQueueHost {
  /** Nothing is published before it resolves, because a response could be missed. */
  readonly ready: Promise<unknown>;
  /** Resolves once the servers have read what was published so far, and rejects if they take too long. */
  confirm(): Promise<unknown>;
  readonly onError: (error: unknown) => void;
}

export class SocketIoSendQueue implements ScopedResource {
  readonly id: string;
  readonly #scope: Scope;
  readonly #key: string;
  readonly #host: SendQueueHost;
  readonly #parts: Buffer[] = [];
  #pendingBytes = 0;
  /** The flush that will take the queued parts, and the end of the last one, which never rejects. */
  #nextFlush: Promise<void> | undefined;
  #flushed: Promise<unknown>;
  #windowBytes = 0;
  #confirmed: Promise<unknown> | undefined;
  /** Set while a server fails to confirm, so that it slows the others down only once. */
  #isLagging = false;
  /** Set from a failure to publish until the next message, which for a server is at the latest a heartbeat. */
  #isGapDue = false;

  constructor(scope: Scope, name: string, host: SendQueueHost) {
    this.id = randomId(scope.host.random);
    this.#scope = scope;
    this.#key = Buffer.from(channelInterval(scope.namespace, name, false).start).toString();
    this.#host = host;
    this.#flushed = host.ready;
  }

  /** Serializes the message at once, so that later changes to a payload do not show. A rejection is also reported to onError. */
  send(message: object, to: string = EVERYONE): Promise<void> {
    try {
      const parts = this.#split(message, this.id, to);
      const bytes = costOf(parts);
      if (this.#pendingBytes + bytes > OUTBOX_BYTES_MAX) {
        const text = `unsent events exceed ${OUTBOX_BYTES_MAX} bytes; emit to many rooms at once, or await an emitter's emit()`;
        throw overLimitError(text, "pendingMessageBytes", OUTBOX_BYTES_MAX, RETRY_AFTER_QUEUE_MS);
      }
      if (!this.#scope.isClosed) this.#scope.register(this);
      this.#pendingBytes += bytes;
      this.#parts.push(...parts);
    } catch (error) {
      // The rest of a burst fails in the same way.
      if (!this.#isGapDue || !EngineError.is(error, "OVERLOADED")) this.#host.onError(error);
      // An oversized event still reaches this server's clients, unlike one that cannot be serialized.
      this.#isGapDue ||= EngineError.is(error);
      const failed = Promise.reject(error as Error);
      failed.catch(() => {});
      return failed;
    }
    if (this.#nextFlush === undefined) {
      this.#nextFlush = this.#flushed.then(() => this.#flush());
      this.#flushed = this.#nextFlush.catch(this.#host.onError);
    }
    return this.#nextFlush;
  }

  /** Publishes small messages ahead of the queue. Resolves with the number of subscribers. */
  async sendNow(messages: readonly object[], from: string, to: string = EVERYONE): Promise<number> {
    const parts = messages.flatMap((message) => this.#split(message, from, to));
    return await publisherOf(this.#scope).addBatch(this.#key, parts, undefined);
  }

  /** Waits for what is queued. */
  async close(): Promise<void> {
    await this.#flushed;
  }

  #split(message: object, from: string, to: string): Buffer[] {
    const maxPartBytes = this.#scope.host.maxRequestBytes - SOCKET_IO_HEADER_BYTES;
    return splitMessage(from, encodeClusterMessage(message), maxPartBytes).map(({ index, count, bytes }) => {
      const part = Buffer.allocUnsafe(SOCKET_IO_HEADER_BYTES + bytes.length);
      part.write(from + to.padEnd(SOCKET_IO_ID_BYTES), "latin1");
      part.writeUInt16LE(index, 2 * SOCKET_IO_ID_BYTES);
      part.writeUInt16LE(count, 2 * SOCKET_IO_ID_BYTES + 2);
      part.set(bytes, SOCKET_IO_HEADER_BYTES);
      return part;
    });
  }

  async #flush(): Promise<void> {
    this.#nextFlush = undefined;
    const parts = this.#parts.splice(0);
    const bytes = costOf(parts);
    if (this.#isGapDue) parts.unshift(Buffer.from(`${this.id}${EVERYONE}\0\0\0\0`, "latin1"));
    this.#isGapDue = false;
    const publisher = publisherOf(this.#scope);
    // The messages of a batch share a promise.
    const accepted = new Set<Promise<void>>();
    try {
      for (const part of parts) {
        accepted.add(publisher.add(this.#key, part, part.length, undefined));
        if ((this.#windowBytes += part.length) < OUTBOX_WINDOW_BYTES) continue;
        await Promise.all(accepted);
        accepted.clear();
        await this.#endWindow();
      }
      await Promise.all(accepted);
    } catch (error) {
      void Promise.allSettled(accepted);
      this.#isGapDue = true;
      throw error;
    } finally {
      this.#pendingBytes -= bytes;
      if (this.#pendingBytes === 0) this.#scope.unregister(this);
    }
  }

  async #endWindow(): Promise<void> {
    const previous = this.#confirmed;
    this.#windowBytes = 0;
    this.#confirmed = this.#host.confirm().then(
      () => (this.#isLagging = false),
      () => (this.#isLagging = true),
    );
    if (!this.#isLagging && !this.#scope.isClosed) await previous;
  }
}

function costOf(parts: readonly Buffer[]): number {
  return parts.reduce((sum, { length }) => sum + length + OUTBOX_PART_OVERHEAD_BYTES, 0);
}

/**
 * The consumer side of a snapshot file. It prefetches two chunks and appends their digest on this thread,
 * so the node's thread only has to read its state. However the consumer
 * stops, the node releases the snapshot's resources.
 */
import { EngineError } from "../../errors.ts";
import { Cancellation, type Undo } from "../../host/async/cancellation.ts";
import { createHash } from "../../host/node-builtins.ts";
import type { SenderContext } from "../calls/client-context.ts";
import type { InFlightCall } from "../calls/call-sender.ts";
import type { Bytes } from "../kv.ts";
import { alreadyIteratedError, timeoutError } from "../validation.ts";

/**
 * Number of snapshot chunks to prefetch: enough that the consumer does not wait for the node, while
 * using little memory.
 */
const SNAPSHOT_EXPORT_PREFETCH_CHUNKS = 2;
/** Timeout for one chunk of a snapshot. The whole snapshot may take longer, and is unlimited by default. */
const SNAPSHOT_EXPORT_CHUNK_TIMEOUT_MS = 30_000;

/** Starts immediately and can be iterated once. */
export class SnapshotDownload implements AsyncIterable<Bytes> {
  readonly #context: SenderContext;
  readonly #timeoutMs: number;
  readonly #deadline: number;
  readonly #firstCall: InFlightCall<"snapshot">;
  /** Requested chunks, in order. */
  readonly #prefetched: InFlightCall<"snapshot">[] = [];
  #iterated = false;
  #isClosed = false;
  readonly #undoAbort: Undo;
  /** Canceled when the signal aborts, whatever the node does. */
  readonly #cancellation = new Cancellation();

  /** `timeoutMs` is for the whole snapshot. Throws errors detected before the request is sent. */
  constructor(context: SenderContext, clusterId: string, signal: AbortSignal | undefined, timeoutMs: number) {
    this.#context = context;
    this.#timeoutMs = timeoutMs;
    this.#deadline = context.clock.now() + timeoutMs;
    this.#firstCall = context.calls.snapshot(0, this.#chunkTimeoutMs(), clusterId.padStart(16, "0"));
    this.#firstCall.reply.catch(() => this.#close()); // The iterator reports the error.
    this.#undoAbort = this.#cancellation.cancelOnAbort(signal);
    this.#cancellation.onCancel(() => this.#close());
  }

  [Symbol.asyncIterator](): AsyncIterator<Bytes> {
    if (this.#iterated) throw alreadyIteratedError("snapshot");
    this.#iterated = true;
    return this.#chunks();
  }

  async *#chunks(): AsyncGenerator<Bytes, void> {
    try {
      await this.#awaitResponse(this.#firstCall.reply);
      for (let i = 0; i < SNAPSHOT_EXPORT_PREFETCH_CHUNKS; i++) this.#requestChunk();
      const hash = createHash("sha256");
      for (;;) {
        const { bytes, last } = await this.#awaitResponse(this.#prefetched[0]!.reply);
        this.#prefetched.shift();
        if (last) break;
        this.#requestChunk();
        if (bytes.byteLength === 0) continue;
        hash.update(bytes);
        // A remote chunk is a view of its message.
        yield bytes.byteLength === bytes.buffer.byteLength ? (bytes as Bytes) : new Uint8Array(bytes);
      }
      yield new Uint8Array(hash.digest());
    } finally {
      this.#close();
    }
  }

  #requestChunk(): void {
    const request = this.#context.calls.snapshot(this.#firstCall.call, this.#chunkTimeoutMs());
    request.reply.catch(() => {}); // Reported when this chunk is read.
    this.#prefetched.push(request);
  }

  /** Resolves with the response, unless the snapshot ends first. */
  async #awaitResponse<T>(reply: Promise<T>): Promise<T> {
    const context = this.#context;
    try {
      const response = await this.#cancellation.race(reply);
      if (context.clock.now() < this.#deadline) return response;
    } catch (error) {
      if (context.clock.now() < this.#deadline || !EngineError.is(error, "TIMEOUT")) throw error;
    }
    throw timeoutError(`snapshot timed out after ${this.#timeoutMs} ms`, this.#timeoutMs, "queue");
  }

  #chunkTimeoutMs(): number {
    return Math.max(1, Math.min(SNAPSHOT_EXPORT_CHUNK_TIMEOUT_MS, this.#deadline - this.#context.clock.now()));
  }

  #close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    const { calls } = this.#context;
    this.#undoAbort();
    for (const { call } of [...this.#prefetched, this.#firstCall]) calls.cancel(call);
    // Release the snapshot, which the node tracks under the first call's ID.
    calls.send({ kind: "cancel", call: this.#firstCall.call });
  }
}

/**
 * The consumer side of a backup. It prefetches two chunks and encodes them on this thread
 * (storage/backup/writer.ts), so the node's thread only has to read its state. However the consumer
 * stops, the node releases the backup's resources.
 */
import { EngineError } from "../../errors.ts";
import { Interruption } from "../../host/interruption.ts";
import { createHash } from "../../host/node-builtins.ts";
import { BackupWriter } from "../../storage/backup/writer.ts";
import { removeSharedAbortListener, addSharedAbortListener } from "../calls/abort-listeners.ts";
import { abortedError, type SenderContext } from "../calls/client-context.ts";
import type { InFlightCall } from "../calls/call-sender.ts";
import type { Bytes } from "../kv.ts";
import { BACKUP_PREFETCH_CHUNKS, BACKUP_CHUNK_TIMEOUT_MS } from "../limits.ts";

export { isStreamFormat } from "../../storage/backup/format.ts";

export interface LocalBackupOptions {
  readonly context: SenderContext;
  readonly clusterId: string;
  /** Produces a snapshot in etcd's format. By default, the backup has the stream format (storage/backup/format.ts). */
  readonly isEtcdFormat?: boolean;
  readonly signal: AbortSignal | undefined;
  /** Timeout for the whole backup, in milliseconds. */
  readonly timeoutMs: number;
}

/** The node sends a complete etcd database, which lacks only its digest. */
function createDigestAppender(): { slice(bytes: Uint8Array): Bytes; end(): Bytes } {
  const hash = createHash("sha256");
  return {
    slice: (bytes) => {
      hash.update(bytes);
      // A remote chunk is a view of its message.
      return bytes.byteLength === bytes.buffer.byteLength ? (bytes as Bytes) : new Uint8Array(bytes);
    },
    end: () => new Uint8Array(hash.digest()),
  };
}

/** Starts immediately and can be iterated once. */
export class LocalBackup implements AsyncIterable<Bytes> {
  readonly #options: LocalBackupOptions;
  readonly #deadline: number;
  readonly #firstCall: InFlightCall<"backup">;
  /** Requested chunks, in order. */
  readonly #prefetched: InFlightCall<"backup">[] = [];
  #iterated = false;
  #isClosed = false;
  readonly #onAbort = (): void => {
    this.#close();
    this.#interruption.interrupt(abortedError(this.#options.signal!, false));
  };
  /** Rejects when the signal aborts, whatever the node does. */
  readonly #interruption = new Interruption();

  /** Throws errors detected before the request is sent. */
  constructor(options: LocalBackupOptions) {
    const { context, signal, timeoutMs } = options;
    this.#options = options;
    this.#deadline = context.clock.now() + timeoutMs;
    this.#firstCall = context.calls.backup(
      0,
      this.#chunkTimeoutMs(),
      options.isEtcdFormat === true ? options.clusterId.padStart(16, "0") : undefined,
    );
    this.#firstCall.reply.catch(() => this.#close()); // The iterator reports the error.
    if (signal !== undefined) addSharedAbortListener(signal, this.#onAbort);
  }

  [Symbol.asyncIterator](): AsyncIterator<Bytes> {
    if (this.#iterated)
      throw new EngineError("INVALID_ARGUMENT", "a backup can be iterated only once", {
        argument: "backup",
        reason: "already iterated",
      });
    this.#iterated = true;
    return this.#chunks();
  }

  async *#chunks(): AsyncGenerator<Bytes, void> {
    const { clusterId } = this.#options;
    try {
      const { description, isEtcdFormat } = await this.#awaitResponse(this.#firstCall.reply);
      for (let i = 0; i < BACKUP_PREFETCH_CHUNKS; i++) this.#requestChunk();
      const writer = isEtcdFormat === true ? createDigestAppender() : new BackupWriter();
      if (writer instanceof BackupWriter) yield writer.begin({ clusterId, ...description! });
      for (;;) {
        const { bytes, last } = await this.#awaitResponse(this.#prefetched[0]!.reply);
        this.#prefetched.shift();
        if (last) break;
        this.#requestChunk();
        if (bytes.byteLength > 0) yield writer.slice(bytes);
      }
      yield writer.end();
    } finally {
      this.#close();
    }
  }

  #requestChunk(): void {
    const { calls } = this.#options.context;
    const request = calls.backup(this.#firstCall.call, this.#chunkTimeoutMs());
    request.reply.catch(() => {}); // Reported when this chunk is read.
    this.#prefetched.push(request);
  }

  /** Resolves with the response, unless the backup ends first. */
  async #awaitResponse<T>(reply: Promise<T>): Promise<T> {
    const { timeoutMs, context } = this.#options;
    try {
      const response = await this.#interruption.wait(reply);
      if (context.clock.now() < this.#deadline) return response;
    } catch (error) {
      if (context.clock.now() < this.#deadline || !EngineError.is(error, "TIMEOUT")) throw error;
    }
    throw new EngineError("TIMEOUT", `backup timed out after ${timeoutMs} ms`, { timeoutMs, waitedFor: "queue" });
  }

  #chunkTimeoutMs(): number {
    return Math.max(1, Math.min(BACKUP_CHUNK_TIMEOUT_MS, this.#deadline - this.#options.context.clock.now()));
  }

  #close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    const { context, signal } = this.#options;
    if (signal !== undefined) removeSharedAbortListener(signal, this.#onAbort);
    for (const { call } of this.#prefetched) context.calls.cancel(call);
    context.calls.cancel(this.#firstCall.call);
    // Release the backup, which the node tracks under the first call's ID.
    context.calls.send({ kind: "cancel", call: this.#firstCall.call });
  }
}

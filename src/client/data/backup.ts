/**
 * The consumer side of a backup. It prefetches two chunks and encodes them on this thread
 * (storage/backup/writer.ts), so the node's thread only has to read its state. However the consumer
 * stops, the node releases the backup's resources.
 */
import { EngineError } from "../../errors.ts";
import { BackupWriter } from "../../storage/backup/writer.ts";
import { forgetAbort, onAbortOf } from "../calls/abort-listeners.ts";
import { aborted, type SenderContext } from "../calls/call-context.ts";
import type { Asked } from "../calls/call-sender.ts";
import type { Bytes } from "../kv.ts";

export { BACKUP_DIGEST_BYTES } from "../../storage/backup/format.ts";

/** Chunks to prefetch: enough that the consumer does not wait for the node, while using little memory. */
const PIECES_AHEAD = 2;
/** Timeout per chunk. The whole backup may take longer. */
const PIECE_TIMEOUT_MS = 30_000;

export interface LocalBackupOptions {
  readonly context: SenderContext;
  readonly clusterId: string;
  readonly signal: AbortSignal | undefined;
  /** Timeout for the whole backup, in milliseconds. */
  readonly timeoutMs: number;
}

/** Starts immediately and can be iterated once. */
export class LocalBackup implements AsyncIterable<Bytes> {
  readonly #options: LocalBackupOptions;
  readonly #endsAt: number;
  readonly #first: Asked<"backup">;
  /** Requested chunks, in order. */
  readonly #ahead: Asked<"backup">[] = [];
  #iterated = false;
  #ended = false;
  readonly #onAbort = (): void => {
    this.#end();
    this.#stop(aborted(this.#options.signal!, false));
  };
  /** Rejects when the signal aborts, whatever the node does. */
  readonly #stopped: Promise<never>;
  #stop: (error: EngineError) => void = () => {};

  /** Throws errors detected before the request is sent. */
  constructor(options: LocalBackupOptions) {
    const { context, signal, timeoutMs } = options;
    this.#options = options;
    this.#endsAt = context.clock.now() + timeoutMs;
    this.#stopped = new Promise((_, reject) => {
      this.#stop = reject;
    });
    this.#stopped.catch(() => {}); // The iterator reports the error.
    this.#first = context.calls.backup(0, this.#pieceTimeoutMs());
    this.#first.reply.catch(() => this.#end()); // The iterator reports the error.
    if (signal !== undefined) onAbortOf(signal, this.#onAbort);
  }

  [Symbol.asyncIterator](): AsyncIterator<Bytes> {
    if (this.#iterated)
      throw new EngineError("INVALID_ARGUMENT", "a backup can be iterated only once", {
        argument: "backup",
        reason: "already iterated",
      });
    this.#iterated = true;
    return this.#pieces();
  }

  async *#pieces(): AsyncGenerator<Bytes, void> {
    const { clusterId } = this.#options;
    const writer = new BackupWriter();
    try {
      const { description } = await this.#heard(this.#first.reply);
      for (let i = 0; i < PIECES_AHEAD; i++) this.#ask();
      yield writer.begin({ clusterId, ...description! });
      for (;;) {
        const { bytes, last } = await this.#heard(this.#ahead[0]!.reply);
        this.#ahead.shift();
        if (last) break;
        this.#ask();
        if (bytes.byteLength > 0) yield writer.slice(bytes);
      }
      yield writer.end();
    } finally {
      this.#end();
    }
  }

  #ask(): void {
    const { calls } = this.#options.context;
    const asked = calls.backup(this.#first.call, this.#pieceTimeoutMs());
    asked.reply.catch(() => {}); // Reported when this chunk is read.
    this.#ahead.push(asked);
  }

  /** Resolves with the response, unless the backup ends first. */
  async #heard<T>(reply: Promise<T>): Promise<T> {
    const { timeoutMs, context } = this.#options;
    try {
      const answer = await Promise.race([this.#stopped, reply]);
      if (context.clock.now() < this.#endsAt) return answer;
    } catch (error) {
      if (context.clock.now() < this.#endsAt || !EngineError.is(error, "TIMEOUT")) throw error;
    }
    throw new EngineError("TIMEOUT", `backup timed out after ${timeoutMs} ms`, { timeoutMs, waitedFor: "queue" });
  }

  #pieceTimeoutMs(): number {
    return Math.max(1, Math.min(PIECE_TIMEOUT_MS, this.#endsAt - this.#options.context.clock.now()));
  }

  #end(): void {
    if (this.#ended) return;
    this.#ended = true;
    const { context, signal } = this.#options;
    if (signal !== undefined) forgetAbort(signal, this.#onAbort);
    for (const { call } of this.#ahead) context.calls.cancel(call);
    context.calls.cancel(this.#first.call);
    // Release the backup, which the node tracks under the first call's ID.
    context.calls.tell({ kind: "cancel", call: this.#first.call });
  }
}

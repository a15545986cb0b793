/**
 * A backup as its reader sees it. Two pieces are always asked for ahead of the reader. This thread
 * packs them (storage/backup/writer.ts), so that the node's thread only has to read its state.
 * However the reader stops, the node then releases what it holds for the backup.
 */
import { EngineError } from "../../errors.ts";
import { BackupWriter } from "../../storage/backup/writer.ts";
import { forgetAbort, onAbortOf } from "../calls/abort-listeners.ts";
import { aborted, type SenderContext } from "../calls/call-context.ts";
import type { Asked } from "../calls/call-sender.ts";
import type { Bytes } from "../kv.ts";

export { BACKUP_DIGEST_BYTES } from "../../storage/backup/format.ts";

/**
 * This many pieces are asked for before they are read. So the reader need not wait for the node,
 * and little memory is used.
 */
const PIECES_AHEAD = 2;
/** The time for one piece. The whole backup may take longer. */
const PIECE_TIMEOUT_MS = 30_000;

export interface LocalBackupOptions {
  readonly context: SenderContext;
  readonly clusterId: string;
  readonly signal: AbortSignal | undefined;
  /** The time for the whole backup, in milliseconds. */
  readonly timeoutMs: number;
}

/** Begins at once. It can be iterated once. */
export class LocalBackup implements AsyncIterable<Bytes> {
  readonly #options: LocalBackupOptions;
  readonly #endsAt: number;
  readonly #first: Asked<"backup">;
  /** The pieces that were asked for, in order. */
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

  /** Throws the errors that are found before the node is asked. */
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
      throw new EngineError("INVALID_ARGUMENT", "a backup may be iterated once", {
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
    asked.reply.catch(() => {}); // The error is reported when this piece is read.
    this.#ahead.push(asked);
  }

  /** Resolves with the answer, unless the backup ends first. */
  async #heard<T>(reply: Promise<T>): Promise<T> {
    const { timeoutMs, context } = this.#options;
    try {
      const answer = await Promise.race([this.#stopped, reply]);
      if (context.clock.now() < this.#endsAt) return answer;
    } catch (error) {
      if (context.clock.now() < this.#endsAt || !EngineError.is(error, "TIMEOUT")) throw error;
    }
    throw new EngineError("TIMEOUT", `the backup took more than ${timeoutMs} ms`, { timeoutMs, waitedFor: "queue" });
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
    // The node keeps the backup under the id of the first call. This releases it.
    context.calls.tell({ kind: "cancel", call: this.#first.call });
  }
}

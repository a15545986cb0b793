/** Reads a range page by page at one revision, holding at most one page in memory. */
import { type SenderContext, throwIfCallAborted } from "../calls/client-context.ts";
import { decodeKv, type UnpackedKv } from "../../core/kv/results/result.ts";
import { asEngineError, EngineError } from "../../errors.ts";
import { rejectWithCallerStack } from "../../host/caller-stack.ts";
import { cloneError } from "../calls/calls.ts";
import type { CallOptions, KeyMeta, Revision, Scan } from "../kv.ts";
import type { RangeReply } from "../calls/call-sender.ts";
import { alreadyIteratedError } from "../validation.ts";

export interface ScanSource<T> {
  /**
   * Reads a page. The first pins its revision; later ones use the revision of `first` and start
   * after the key `after`.
   */
  page(cursor: { readonly first: RangeReply; readonly after: Uint8Array } | undefined, limit: number): Promise<RangeReply>;
  createKv(kv: UnpackedKv): T;
  readonly context: SenderContext;
  readonly limit: number;
  readonly signal: AbortSignal | undefined;
}

export class LocalScan<T extends KeyMeta> implements Scan<T> {
  readonly #source: ScanSource<T>;
  readonly #firstReply: Promise<RangeReply>;
  #iterated = false;
  #closed = false;
  #pinnedCall: number | undefined;

  constructor(source: ScanSource<T>) {
    this.#source = source;
    this.#firstReply = source.page(undefined, source.limit);
    this.#firstReply.then(
      ({ call }) => {
        this.#pinnedCall = call;
        if (this.#closed) void this.close();
      },
      () => {}, // The iterator and ready() report the error.
    );
  }

  async ready(options: CallOptions = {}): Promise<{ readonly revision: Revision }> {
    const { revision } = await this.#source.context.waitForStream(options, () => this.#firstPage());
    return { revision };
  }

  /** Several callers may await the first page, and each needs an error with its own stack. */
  #firstPage(): Promise<RangeReply> {
    return this.#firstReply.catch((error: unknown) => rejectWithCallerStack(cloneError(asEngineError(error))));
  }

  close(): Promise<void> {
    this.#closed = true;
    // Releases the revision that the first page pinned.
    if (this.#pinnedCall !== undefined) this.#source.context.calls.send({ kind: "cancel", call: this.#pinnedCall });
    this.#pinnedCall = undefined;
    return Promise.resolve();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  [Symbol.asyncIterator](): AsyncIterator<T> {
    if (this.#iterated) throw alreadyIteratedError("scan");
    this.#iterated = true;
    return this.#pages();
  }

  async *#pages(): AsyncGenerator<T, void> {
    const { limit, signal } = this.#source;
    try {
      const first = await this.#firstPage();
      let reply = first;
      let remaining = limit === 0 ? Number.POSITIVE_INFINITY : limit;
      for (;;) {
        let offset = 0;
        let lastKey: Uint8Array | undefined;
        for (let i = 0; i < reply.returned && remaining > 0; i++) {
          if (this.#closed) throw new EngineError("CLOSED", "scan is closed", {});
          throwIfCallAborted(signal);
          const kv = decodeKv(reply.kvs, offset);
          offset = kv.next;
          lastKey = kv.key;
          remaining--;
          yield this.#source.createKv(kv);
        }
        if (!reply.more || remaining <= 0 || lastKey === undefined) return;
        reply = await this.#source.page(
          { first, after: lastKey.slice() },
          remaining === Number.POSITIVE_INFINITY ? 0 : remaining,
        );
      }
    } finally {
      await this.close();
    }
  }
}

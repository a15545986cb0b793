/** Reads a range page by page at one revision, holding at most one page in memory. */
import { type SenderContext, throwIfCallAborted } from "../calls/client-context.ts";
import { asEngineError, EngineError } from "../../errors.ts";
import { rejectWithCallerStack } from "../../host/async/caller-stack.ts";
import { cloneError } from "../calls/calls.ts";
import type { CallOptions, Revision, Scan, RangeOptions, KeyValue } from "../kv.ts";
import type { RangeReply, Freshness } from "../calls/call-sender.ts";
import { alreadyIteratedError } from "../validation.ts";
import { createRangeRequest, intervalAfter } from "../calls/range-request.ts";
import { createKeyMeta, createKeyValue } from "../decoded-kv.ts";
import type { KeyInterval } from "../../core/bytes.ts";
import type { RangeRequest } from "../../core/kv/commands/range-request.ts";
import { ANY_STALENESS, type CallId } from "../../protocol/messages.ts";
import { decodeKv } from "../../core/kv/table/packed-kv.ts";

export class LocalScan implements Scan {
  readonly #context: SenderContext;
  readonly #interval: KeyInterval;
  readonly #options: RangeOptions;
  /** Copied at the time of the call, because the caller may reuse its options object before it reads the scan. */
  readonly #limit: number;
  readonly #signal: AbortSignal | undefined;
  readonly #freshness: Freshness;
  readonly #firstReply: Promise<RangeReply>;
  #iterated = false;
  #closed = false;
  #pinnedCall: number | undefined;

  constructor(context: SenderContext, interval: KeyInterval, options: RangeOptions, freshness: Freshness) {
    this.#context = context;
    this.#interval = interval;
    this.#options = options;
    this.#limit = options.limit ?? 0;
    this.#signal = options.signal;
    this.#freshness = freshness;
    try {
      this.#firstReply = this.#readPage(createRangeRequest(interval, options, false), freshness, 0);
    } catch (error) {
      this.#firstReply = Promise.reject(error as Error);
    }
    this.#firstReply.then(
      ({ call }) => {
        this.#pinnedCall = call;
        if (this.#closed) void this.close();
      },
      () => {}, // The iterator and ready() report the error.
    );
  }

  /** The first page pins its revision, and later ones name that page's call in `pinned`. */
  #readPage(request: RangeRequest, freshness: Freshness, pinned: CallId): Promise<RangeReply> {
    const { calls, settings } = this.#context;
    const { call, reply } = calls.range({ request, maxBytes: settings.scanPageBytes, ...freshness, pin: pinned === 0, pinned });
    return this.#context.cancellable(this.#signal, call, reply);
  }

  async ready(options: CallOptions = {}): Promise<{ readonly revision: Revision }> {
    const { revision } = await this.#context.waitForStream(options, () => this.#firstPage());
    return { revision };
  }

  /** Several callers may await the first page, and each needs an error with its own stack. */
  #firstPage(): Promise<RangeReply> {
    return this.#firstReply.catch((error: unknown) => rejectWithCallerStack(cloneError(asEngineError(error))));
  }

  close(): Promise<void> {
    this.#closed = true;
    // Releases the revision that the first page pinned.
    if (this.#pinnedCall !== undefined) this.#context.calls.send({ kind: "cancel", call: this.#pinnedCall });
    this.#pinnedCall = undefined;
    return Promise.resolve();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  [Symbol.asyncIterator](): AsyncIterator<KeyValue> {
    if (this.#iterated) throw alreadyIteratedError("scan");
    this.#iterated = true;
    return this.#pages();
  }

  async *#pages(): AsyncGenerator<KeyValue, void> {
    const { order, keysOnly } = this.#options;
    const limit = this.#limit;
    const signal = this.#signal;
    const { maxStalenessMs: requestedMs, timeoutMs } = this.#freshness;
    // Later pages can be eventual reads, because the node that served the first page has pinned its revision.
    const maxStalenessMs = requestedMs === ANY_STALENESS ? requestedMs : undefined;
    const freshness = { consistency: "eventual", minRevision: 0, maxStalenessMs, timeoutMs } as const;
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
          yield keysOnly === true ? (createKeyMeta(kv) as KeyValue) : createKeyValue(kv);
        }
        if (!reply.more || remaining <= 0 || lastKey === undefined) return;
        const rest = createRangeRequest(intervalAfter(this.#interval, lastKey.slice(), order), this.#options, false);
        const request = { ...rest, limit: limit === 0 ? 0 : remaining, revision: first.revision };
        reply = await this.#readPage(request, freshness, first.call);
      }
    } finally {
      await this.close();
    }
  }
}

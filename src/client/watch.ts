/** Watch options and the batches that a watch yields. */
import type { Bytes, CallOptions, Revision, KeyValue } from "./kv.ts";

export interface WatchOptions {
  /**
   * The first revision to deliver. Defaults to the revision after the one returned by `ready()`. If it does not
   * exist yet, the watch waits for it.
   */
  readonly fromRevision?: Revision | undefined;
  /**
   * Starts with a "reset" batch of all matching key-values, followed without a gap by later changes. Cannot be
   * combined with `fromRevision`.
   */
  readonly initial?: boolean | undefined;
  /** Includes the previous key-value in each event, unless it has been compacted. */
  readonly prevKv?: boolean | undefined;
  /** Delivers only one kind of event. Defaults to both. */
  readonly only?: "puts" | "deletes" | undefined;
  /**
   * What to do if a revision that the watch needs has been compacted. "throw" (the default) ends
   * the watch with COMPACTED. "reset" yields all matching key-values and continues.
   */
  readonly ifCompacted?: "throw" | "reset" | undefined;
  /**
   * Requests a "progress" batch after this much idle time. Defaults to 10,000 ms; 0 disables it. An unread one is
   * superseded by the next. Over the network, the interval is at least 100 ms per thousand watches on the server.
   */
  readonly progressMs?: number | undefined;
  /** Aborting it ends the watch with ABORTED. */
  readonly signal?: AbortSignal | undefined;
}

export type WatchEvent =
  | {
      readonly kind: "put";
      readonly kv: KeyValue;
      /** Whether the key did not exist before. */
      readonly created: boolean;
      readonly prevKv: KeyValue | undefined;
    }
  | {
      readonly kind: "delete";
      readonly key: string;
      readonly keyBytes: Bytes;
      readonly cause: "request" | "expiry" | "revocation" | undefined;
      readonly prevKv: KeyValue | undefined;
    };

/**
 * All events of a revision arrive in one batch, in operation order, up to 8,192 events and 2 MiB. A
 * larger revision is split into consecutive batches.
 *
 * If the consumer stalls for 30 seconds between such batches, the rest of the revision may be compacted.
 */
export type WatchBatch =
  | {
      readonly kind: "events";
      readonly revision: Revision;
      readonly events: readonly WatchEvent[];
      /**
       * Set if the next batch continues this revision. Do not resume from after such a batch; use
       * `fromRevision: revision` to replay the revision from its first event. If history is
       * compacted in the meantime, a reset or the end of the watch may arrive instead of the
       * remainder.
       */
      readonly more?: true;
    }
  /**
   * All matching events up to this revision have been delivered, so it is safe to resume after it.
   * Also shows that the watch is alive.
   */
  | { readonly kind: "progress"; readonly revision: Revision }
  /** Discard any previous state: these are all matching key-values at this revision. */
  | {
      readonly kind: "reset";
      readonly revision: Revision;
      readonly kvs: readonly KeyValue[];
      readonly reason: "initial" | "compacted" | "restored";
    };

/**
 * A watch, which starts as soon as it is created. A slow consumer is served from history, so the
 * watch ends only on close(), when its signal aborts, when the client closes (CLOSED), or with
 * COMPACTED. It can be iterated once, and breaking out of the loop closes it.
 */
export interface Watch extends AsyncIterable<WatchBatch>, AsyncDisposable {
  /** Resolves once the watch is registered. Every event after `revision` will be delivered. No default timeout. */
  ready(options?: CallOptions): Promise<{ readonly revision: Revision }>;
  /** Requests a "progress" batch immediately, without waiting for it. */
  requestProgress(options?: CallOptions): Promise<void>;
  close(): Promise<void>;
}

/** The calls behind channels. A batch is described in core/message-batch.ts. Not part of the public API. */
import type { KeyInterval } from "../../../core/bytes.ts";

/** A subscription on one member. It has one call pending at a time, and is useless once a call has failed, except with OVERLOADED. */
export interface MemberSubscription {
  readonly ready: Promise<unknown>;
  /** Waits for up to `maxBytes`, and resolves with their number and the batches that they complete. */
  receive(maxBytes: number): Promise<{ readonly bytes: number; readonly batches: readonly Uint8Array[] }>;
  /** A pending call never settles. */
  close(): void;
}

export interface ChannelCalls {
  /** Takes ownership of the batch's buffer. */
  publish(batch: Uint8Array, timeoutMs: number): Promise<unknown>;
  subscribe(interval: KeyInterval): MemberSubscription;
}

/**
 * Tracks the response bytes that each thread has been sent but has not read. A small request can
 * return a large value, so without this limit a thread that is slower than the node could exhaust
 * memory. Reads wait for capacity. Committed writes cannot, because that would block all later
 * entries, so their results omit long values and wide writes wait before they are proposed.
 */
import { ByteBudget } from "../../host/memory/byte-budget.ts";
import { threadOfCall } from "../../protocol/call-ids.ts";
import type { CallId } from "../../protocol/messages.ts";

export class UnreadResponses {
  /** Per-thread limit. The last response may overshoot. */
  readonly #maxBytes: number;
  readonly #budgets = new Map<number, ByteBudget>();

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  /**
   * Returns how many more bytes may be sent to this call's thread, or 0 or less if it must first
   * consume earlier responses.
   */
  freeBytes(call: CallId): number {
    return this.#budgets.get(threadOfCall(call))?.freeBytes ?? this.#maxBytes;
  }

  /**
   * Returns whether this call's thread has no capacity even for large write responses. The
   * threshold is 1.5 times the limit, because reads alone often reach the limit.
   */
  isFarBehind(call: CallId): boolean {
    return this.freeBytes(call) < -this.#maxBytes / 2;
  }

  onSent(call: CallId, bytes: number): void {
    this.#budgets.getOrInsertComputed(threadOfCall(call), () => new ByteBudget(this.#maxBytes)).forceReserve(bytes);
  }

  /** Records that the thread consumed this many bytes. Infinity means that it has exited. */
  onConsumed(call: CallId, bytes: number): void {
    const thread = threadOfCall(call);
    const budget = this.#budgets.get(thread);
    if (budget !== undefined && bytes < budget.bytes) budget.release(bytes);
    else this.#budgets.delete(thread);
  }
}

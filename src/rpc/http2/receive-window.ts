/**
 * Connection-level flow control for received data (RFC 9113, section 5.2). The window is
 * replenished when data arrives rather than when it is read, so a stalled stream does not block the
 * others. It shrinks only when more than `maxUnreadBytes` bytes are unread.
 */
import { assert } from "../../core/assert.ts";
import type { Http2Limits } from "../limits.ts";

export class ReceiveWindow {
  readonly #windowBytes: number;
  readonly #maxUnreadBytes: number;
  #remainingBytes: number;
  #unreadBytes = 0;

  constructor(limits: Http2Limits) {
    this.#windowBytes = limits.connectionWindowBytes;
    this.#maxUnreadBytes = limits.maxUnreadBytes;
    this.#remainingBytes = limits.connectionWindowBytes;
  }

  /** Records received bytes, including padding. Returns false if they exceed the window. */
  onReceived(bytes: number): boolean {
    this.#remainingBytes -= bytes;
    this.#unreadBytes += bytes;
    return this.#remainingBytes >= 0;
  }

  /** Records bytes that were read or discarded. */
  onRead(bytes: number): void {
    assert(bytes <= this.#unreadBytes, "a connection consumes only bytes that it has received");
    this.#unreadBytes -= bytes;
  }

  /**
   * Replenishes the window and returns the increment to send, which is 0 until half of the window
   * is used.
   */
  grant(): number {
    const excess = this.#unreadBytes - this.#maxUnreadBytes;
    const increment = this.#windowBytes - this.#remainingBytes - (excess > 0 ? excess : 0);
    if (increment * 2 < this.#windowBytes) return 0;
    this.#remainingBytes += increment;
    return increment;
  }
}

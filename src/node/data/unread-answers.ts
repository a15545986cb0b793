/**
 * Counts the bytes of answers that each thread was sent and has not looked at. A request for a
 * large value is short. Without this bound, the answers could fill the memory if a thread is slower
 * than the node. Reads wait for room. Committed writes cannot wait, because all later entries would
 * wait with them. So their results omit long values, and wide writes wait before they are proposed.
 */
import { ownerOf } from "../context/call-ids.ts";
import type { CallId } from "../context/boundary.ts";

export class UnreadAnswers {
  /** The bound for each thread. The last answer may exceed it. */
  readonly #bytesMax: number;
  readonly #bytes = new Map<number, number>();

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  /**
   * Returns how many bytes the thread of this call may still be sent. It is 0 or less if the thread
   * must first look at earlier answers.
   */
  roomFor(call: CallId): number {
    return this.#bytesMax - (this.#bytes.get(ownerOf(call)) ?? 0);
  }

  /**
   * Tells whether the thread of this call lacks room even for long answers to its writes. That takes
   * half as much again as the bound, because reads alone often reach the bound.
   */
  isFarBehind(call: CallId): boolean {
    return this.roomFor(call) < -this.#bytesMax / 2;
  }

  sent(call: CallId, bytes: number): void {
    const owner = ownerOf(call);
    this.#bytes.set(owner, (this.#bytes.get(owner) ?? 0) + bytes);
  }

  /** The thread has looked at so many bytes. Infinity means that it has ended. */
  taken(call: CallId, bytes: number): void {
    const owner = ownerOf(call);
    const left = (this.#bytes.get(owner) ?? 0) - bytes;
    if (left > 0) this.#bytes.set(owner, left);
    else this.#bytes.delete(owner);
  }
}

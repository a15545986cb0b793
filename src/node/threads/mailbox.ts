/**
 * Carries small messages between the node's thread and its parent.
 *
 * Posting objects and a buffer takes several times as long as posting a number, so the sender packs
 * its messages into shared memory and posts only MAILBOX_FILLED, which stays in order with all other
 * messages. A mailbox holds one batch, and ordinary messages are used until the receiver has
 * copied it out.
 *
 * Memory ordering: the atomic length transfers ownership of everything else. The sender writes only
 * after it has loaded 0, and then stores the length and posts. The receiver reads only after that message,
 * which synchronizes the two threads, and stores 0 last.
 */
import type { FromNode, ToNode } from "../../protocol/messages.ts";
import { packMessage, unpackMessage } from "../../protocol/packed-messages.ts";

/** Above this size, two copies cost more than transferring the buffers. */
export const MAILBOX_BYTES_MAX = 4_096;
/** Signals that the mailbox holds a batch. */
export const MAILBOX_FILLED = 0;

/** The batch's length comes first. Each message follows its own length. */
const BATCH_OFFSET = 8;
const LENGTH_BYTES = 2;

export function createMailboxMemory(): SharedArrayBuffer {
  return new SharedArrayBuffer(BATCH_OFFSET + MAILBOX_BYTES_MAX);
}

/** One direction between two threads. Each creates its own instance over the same memory. */
export class Mailbox<Message extends ToNode | FromNode> {
  readonly #length: Int32Array;
  readonly #batch: Buffer;

  constructor(memory: SharedArrayBuffer) {
    this.#length = new Int32Array(memory, 0, 1);
    this.#batch = Buffer.from(memory, BATCH_OFFSET);
  }

  /** Returns true if the mailbox accepted the messages, in which case the caller must post MAILBOX_FILLED. */
  put(messages: readonly Message[]): boolean {
    if (Atomics.load(this.#length, 0) !== 0) return false;
    let at = 0;
    for (const message of messages) {
      const packed = packMessage(message);
      if (packed === undefined || at + LENGTH_BYTES + packed.bytes > MAILBOX_BYTES_MAX) return false;
      at = this.#batch.writeUInt16LE(packed.bytes, at);
      packed.writeTo(this.#batch, at);
      at += packed.bytes;
    }
    Atomics.store(this.#length, 0, at);
    return at > 0;
  }

  /** Returns copies of the messages, and frees the mailbox. */
  take(): readonly Message[] {
    const messages: Message[] = [];
    const length = Atomics.load(this.#length, 0);
    for (let at = 0; at < length;) {
      const start = at + LENGTH_BYTES;
      at = start + this.#batch.readUInt16LE(at);
      messages.push(unpackMessage(this.#batch.subarray(start, at)) as Message);
    }
    Atomics.store(this.#length, 0, 0);
    return messages;
  }
}

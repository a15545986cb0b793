/**
 * Carries small messages between the node's thread and its parent.
 *
 * Posting objects and a buffer takes several times as long as posting a number, so the sender packs
 * its messages into shared memory and posts only MAILBOX_FILLED, which stays in order with all other
 * messages. A mailbox holds one batch, and ordinary messages are used until the receiver has
 * copied it out. The messages that open many watches are posted as one buffer.
 *
 * Memory ordering: the atomic length transfers ownership of everything else. The sender writes only
 * after it has loaded 0, and then stores the length and posts. The receiver reads only after that message,
 * which synchronizes the two threads, and stores 0 last.
 */
import type { FromNode, ToNode } from "../../protocol/messages.ts";
import { packMessage, unpackMessage, type PackedMessage } from "../../protocol/packed-messages.ts";

/** Above this size, two copies cost more than transferring the buffers. */
export const MAILBOX_BYTES_MAX = 4_096;
/** Signals that the mailbox holds a batch. */
export const MAILBOX_FILLED = 0;

/** The batch's length comes first. Each message follows its own length. */
const BATCH_OFFSET = 8;
const LENGTH_BYTES = 2;
/** A batch that misses the mailbox is still packed if it has this many messages, none of them larger than this. */
const PACKED_BATCH_MESSAGES_MIN = 16;
const PACKED_BATCH_MESSAGE_BYTES_MAX = 256;

/** A batch as it is posted: cloned, from packBatch(), or in the mailbox. */
export type Posted<Message> = readonly Message[] | ArrayBuffer | typeof MAILBOX_FILLED;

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

  /** Posts the messages in a packed form. Returns false if they have none, in which case the caller must clone them. */
  post(port: { postMessage(posted: unknown, transfer: ArrayBuffer[]): void }, messages: readonly Message[]): boolean {
    const posted = this.put(messages) ? MAILBOX_FILLED : packBatch(messages);
    if (posted !== undefined) port.postMessage(posted, posted === MAILBOX_FILLED ? [] : [posted]);
    return posted !== undefined;
  }

  /** Returns true if the mailbox accepted the messages, in which case the caller must post MAILBOX_FILLED. */
  put(messages: readonly Message[]): boolean {
    if (Atomics.load(this.#length, 0) !== 0) return false;
    let at = 0;
    for (const message of messages) {
      const packed = packMessage(message);
      if (packed === undefined || at + LENGTH_BYTES + packed.bytes > MAILBOX_BYTES_MAX) return false;
      at = writeMessage(packed, this.#batch, at);
    }
    Atomics.store(this.#length, 0, at);
    return at > 0;
  }

  /** Returns the messages that the other thread has posted, in any of their forms. */
  receive(posted: Posted<Message>): readonly Message[] {
    if (posted === MAILBOX_FILLED) return this.take();
    return posted instanceof ArrayBuffer ? readMessages(Buffer.from(posted), posted.byteLength) : posted;
  }

  /** Returns copies of the messages, and frees the mailbox. */
  take(): readonly Message[] {
    const messages = readMessages<Message>(this.#batch, Atomics.load(this.#length, 0));
    Atomics.store(this.#length, 0, 0);
    return messages;
  }
}

/**
 * Packs a burst of new watches, or of their responses, into one buffer. Cloning them would also move each key off the heap,
 * on both threads. Returns undefined for other messages, whose bytes are transferred instead.
 */
function packBatch(messages: readonly (ToNode | FromNode)[]): ArrayBuffer | undefined {
  if (messages.length < PACKED_BATCH_MESSAGES_MIN) return undefined;
  const parts: PackedMessage[] = [];
  let bytes = 0;
  for (const message of messages) {
    const packed = message.kind === "watch" || message.kind === "watchCreated" ? packMessage(message) : undefined;
    if (packed === undefined || packed.bytes > PACKED_BATCH_MESSAGE_BYTES_MAX) return undefined;
    parts.push(packed);
    bytes += LENGTH_BYTES + packed.bytes;
  }
  const batch = Buffer.from(new ArrayBuffer(bytes));
  let at = 0;
  for (const packed of parts) at = writeMessage(packed, batch, at);
  return batch.buffer;
}

/** Returns the offset after the message. */
function writeMessage(packed: PackedMessage, batch: Buffer, at: number): number {
  const start = batch.writeUInt16LE(packed.bytes, at);
  packed.writeTo(batch, start);
  return start + packed.bytes;
}

function readMessages<Message>(batch: Buffer, length: number): readonly Message[] {
  const messages: Message[] = [];
  for (let at = 0; at < length;) {
    const start = at + LENGTH_BYTES;
    at = start + batch.readUInt16LE(at);
    messages.push(unpackMessage(batch.subarray(start, at)) as Message);
  }
  return messages;
}

/** Cuts messages into parts, and joins them again. Channels and the Socket.IO adapter each have their own header for a part. */

/** Small enough that a part does not hold up the other calls of its connection. */
const PART_BYTES = 64 << 10;
/** Charged for the objects around each part, and for its header. */
const PART_OVERHEAD_BYTES = 1_024;
/** Number of evicted messages whose IDs are remembered. Beyond it, only the reason for a rejection is less precise. */
const EVICTED_IDS_MAX = 256;

export interface MessagePart {
  /** Identifies the message among those that are incomplete. */
  readonly id: string;
  readonly index: number;
  readonly count: number;
  readonly bytes: Uint8Array;
}

interface IncompleteMessage {
  readonly parts: Uint8Array[];
  readonly count: number;
  /** Without the overhead. */
  bytes: number;
  isIdle: boolean;
}

/** The parts are views of the message. */
export function splitMessage(id: string, message: Uint8Array, maxPartBytes: number): MessagePart[] {
  const partBytes = Math.min(PART_BYTES, maxPartBytes);
  const count = Math.ceil(message.length / partBytes);
  return Array.from({ length: count }, (_, index) => {
    return { id, index, count, bytes: message.subarray(index * partBytes, (index + 1) * partBytes) };
  });
}

export class MessageAssembler {
  readonly #maxBytes: number;
  readonly #maxMessageBytes: number;
  /** In the order of their first parts. */
  readonly #messages = new Map<string, IncompleteMessage>();
  /** Oldest first. */
  readonly #evictedIds = new Set<string>();
  #bytes = 0;

  /** `maxBytes` limits all incomplete messages together. */
  constructor(maxBytes: number, maxMessageBytes: number = Number.POSITIVE_INFINITY) {
    this.#maxBytes = maxBytes;
    this.#maxMessageBytes = maxMessageBytes;
  }

  get isEmpty(): boolean {
    return this.#messages.size === 0;
  }

  /**
   * Returns all parts once it has them. It drops the message if an earlier part is "missing", or if it is "tooLarge". If it is
   * "full", it has dropped the oldest messages, so that those which never complete cannot keep others out.
   */
  add({ id, index, count, bytes }: MessagePart): Uint8Array[] | "incomplete" | "missing" | "tooLarge" | "full" {
    if (index === 0) {
      this.#evictedIds.delete(id);
      this.#drop(id);
      this.#messages.set(id, { parts: [], count, bytes: 0, isIdle: false });
    }
    const message = this.#messages.get(id);
    if (message?.parts.length !== index || message.count !== count) {
      this.#drop(id);
      return "missing";
    }
    message.parts.push(bytes);
    message.bytes += bytes.length;
    message.isIdle = false;
    this.#bytes += bytes.length + PART_OVERHEAD_BYTES;
    const isTooLarge = message.bytes > this.#maxMessageBytes;
    if (isTooLarge || message.parts.length === count) {
      this.#drop(id);
      return isTooLarge ? "tooLarge" : message.parts;
    }
    if (this.#bytes <= this.#maxBytes) return "incomplete";
    while (this.#bytes > this.#maxBytes) this.#evict(this.#messages.keys().next().value!);
    return "full";
  }

  /** Returns whether the message was dropped for lack of space. */
  wasEvicted(id: string): boolean {
    return this.#evictedIds.has(id);
  }

  /** Drops the messages that have not grown since the last call. */
  dropIdle(): void {
    for (const [id, message] of this.#messages) {
      if (message.isIdle) this.#drop(id);
      message.isIdle = true;
    }
  }

  clear(): void {
    this.#messages.clear();
    this.#evictedIds.clear();
    this.#bytes = 0;
  }

  #evict(id: string): void {
    this.#drop(id);
    if (this.#evictedIds.add(id).size > EVICTED_IDS_MAX) this.#evictedIds.delete(this.#evictedIds.values().next().value!);
  }

  #drop(id: string): void {
    const message = this.#messages.get(id);
    if (message === undefined) return;
    this.#messages.delete(id);
    this.#bytes -= message.bytes + message.parts.length * PART_OVERHEAD_BYTES;
  }
}

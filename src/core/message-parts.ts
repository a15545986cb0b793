/** Cuts messages into parts, and joins them again. Channels and the Socket.IO adapter each have their own header for a part. */

/** Small enough that a part does not hold up the other calls of its connection. */
const PART_BYTES = 64 << 10;
/** Charged for the objects around each part, and for its header. */
const PART_OVERHEAD_BYTES = 1_024;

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
  readonly #messages = new Map<string, IncompleteMessage>();
  #bytes = 0;

  /** `maxBytes` limits all incomplete messages together. */
  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  get isEmpty(): boolean {
    return this.#messages.size === 0;
  }

  /** Returns all parts once it has them. It drops the message if an earlier part is "missing", or if it is "full". */
  add({ id, index, count, bytes }: MessagePart): Uint8Array[] | "incomplete" | "missing" | "full" {
    const previous = this.#take(id);
    const message = index === 0 ? { parts: [], count, bytes: 0, isIdle: false } : previous;
    if (message?.parts.length !== index || message.count !== count) return "missing";
    if (message.parts.push(bytes) === count) return message.parts;
    message.bytes += bytes.length + PART_OVERHEAD_BYTES;
    message.isIdle = false;
    if (this.#bytes + message.bytes > this.#maxBytes) return "full";
    this.#messages.set(id, message);
    this.#bytes += message.bytes;
    return "incomplete";
  }

  /** Drops the messages that have not grown since the last call. */
  dropIdle(): void {
    for (const [id, message] of this.#messages) {
      if (message.isIdle) this.#take(id);
      message.isIdle = true;
    }
  }

  clear(): void {
    this.#messages.clear();
    this.#bytes = 0;
  }

  #take(id: string): IncompleteMessage | undefined {
    const message = this.#messages.get(id);
    this.#messages.delete(id);
    this.#bytes -= message?.bytes ?? 0;
    return message;
  }
}

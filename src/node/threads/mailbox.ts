/**
 * A fast path for a single small write to the node's thread, and for its response.
 *
 * Posting objects and a buffer takes several times as long as posting a number, so the sender puts
 * the payload in shared memory and posts only MAILBOX_FILLED, which stays in order with all other
 * messages. A mailbox holds one payload, and ordinary messages are used until the receiver has
 * copied it out.
 *
 * Memory ordering: the atomic flag transfers ownership of everything else. The sender writes only
 * after it has loaded 0, and then stores 1 and posts. The receiver reads only after that message,
 * which synchronizes the two threads, and stores 0 last.
 */
import type { FromNode, ToNode } from "../../protocol/messages.ts";
import type { Call } from "../../protocol/call-table.ts";
import type { Node } from "../node.ts";

/**
 * Largest write or response passed through the shared-memory mailbox. Above this size, two copies
 * cost more than transferring the buffer.
 */
export const MAILBOX_BYTES_MAX = 2_048;
/** Signals that the mailbox holds a payload. */
export const MAILBOX_FILLED = 0;

/** The flag occupies the first 8 bytes, followed by the numbers. */
const NUMBERS = 6;
const IN_SESSIONS = 1;
const IS_RELAYED = 2;
const PAYLOAD_OFFSET = 8 + NUMBERS * 8;

export function createMailboxMemory(): SharedArrayBuffer {
  return new SharedArrayBuffer(PAYLOAD_OFFSET + MAILBOX_BYTES_MAX);
}

/** One direction between two threads. Each creates its own instance over the same memory. */
export class Mailbox {
  readonly #isFull: Int32Array;
  /** The payload length, the call ID and, for a write, its command count, timeout, time of issue and flags. */
  readonly #numbers: Float64Array;
  readonly #bytes: Uint8Array;

  constructor(memory: SharedArrayBuffer) {
    this.#isFull = new Int32Array(memory, 0, 1);
    this.#numbers = new Float64Array(memory, 8, NUMBERS);
    this.#bytes = new Uint8Array(memory, PAYLOAD_OFFSET);
  }

  /** Whether a payload is waiting for the receiver. */
  get isFull(): boolean {
    return Atomics.load(this.#isFull, 0) !== 0;
  }

  /** Returns true if the mailbox accepted the messages, in which case the caller must post MAILBOX_FILLED. */
  putWrite(messages: readonly ToNode[]): boolean {
    const write = messages[0];
    if (messages.length !== 1 || write?.kind !== "write") return false;
    if (write.isUrgent === true || write.isAuthChange === true || write.isWide === true) return false;
    if (write.issuedAt === undefined || this.isFull) return false;
    this.#numbers[4] = write.issuedAt;
    this.#numbers[5] = (write.inSessions === true ? IN_SESSIONS : 0) | (write.isRelayed === true ? IS_RELAYED : 0);
    return this.#put(write.record, write.call, write.commands, write.timeoutMs);
  }

  /**
   * The return type requires every field, so that adding one fails to compile until putWrite()
   * handles it.
   */
  takeWrite(): readonly Required<Call<"write">>[] {
    const call = this.#numbers[1]!;
    const commands = this.#numbers[2]!;
    const timeoutMs = this.#numbers[3]!;
    const issuedAt = this.#numbers[4]!;
    const flags = this.#numbers[5]!;
    const record = this.#take();
    return [
      {
        kind: "write",
        call,
        record,
        commands,
        timeoutMs,
        issuedAt,
        inSessions: (flags & IN_SESSIONS) !== 0,
        isUrgent: false,
        isAuthChange: false,
        isWide: false,
        isRelayed: (flags & IS_RELAYED) !== 0,
      },
    ];
  }

  /** Like putWrite(), for a write's response. */
  putResponse(messages: readonly FromNode[]): boolean {
    const response = messages[0];
    return messages.length === 1 && response?.kind === "written" && this.#put(response.results, response.call, 0, 0);
  }

  takeResponse(): readonly Required<Extract<FromNode, { readonly kind: "written" }>>[] {
    const call = this.#numbers[1]!;
    return [{ kind: "written", call, results: this.#take() }];
  }

  #put(bytes: Uint8Array, call: number, commands: number, timeoutMs: number): boolean {
    if (bytes.length > MAILBOX_BYTES_MAX || this.isFull) return false;
    const numbers = this.#numbers;
    numbers[0] = bytes.length;
    numbers[1] = call;
    numbers[2] = commands;
    numbers[3] = timeoutMs;
    this.#bytes.set(bytes);
    Atomics.store(this.#isFull, 0, 1);
    return true;
  }

  /** Returns a copy of the payload and frees the mailbox. Read the numbers first. */
  #take(): Uint8Array {
    const bytes = this.#bytes.slice(0, this.#numbers[0]);
    Atomics.store(this.#isFull, 0, 0);
    return bytes;
  }
}

/**
 * Returns the handler for mailbox writes. A write triggers an immediate iteration unless it arrived
 * during one. Node.js delivers up to 1,000 messages from a port before doing anything else, so two
 * writers could otherwise starve all other threads, the peer connections and the disk.
 */
export function createWriteReceiver(node: Pick<Node, "receive" | "receiveImmediately">, writes: Mailbox): () => void {
  let arrivedDuringIteration = false;
  return () => {
    if (arrivedDuringIteration) node.receive(writes.takeWrite());
    else node.receiveImmediately(writes.takeWrite());
    arrivedDuringIteration = writes.isFull;
  };
}

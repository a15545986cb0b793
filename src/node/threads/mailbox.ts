/**
 * A shortcut for a short write that travels alone to the node's thread, and for its answer.
 *
 * A message of objects and a buffer takes several times as long as a message that is a number. So
 * the sender puts the content into shared memory, and posts only MAILBOX_FILLED. That message has
 * its place among all others, so the order is kept. A mailbox holds one content. Until the receiver
 * has copied it out, ordinary messages are sent.
 */
import type { FromNode, ToNode } from "../context/boundary.ts";
import type { Call } from "../context/call-table.ts";
import type { Node } from "../node.ts";

/** The message that says that the mailbox has its content. */
export const MAILBOX_FILLED = 0;

/** For longer bytes, two copies cost more than moving their buffer. */
export const MAILBOX_BYTES_MAX = 2_048;
/** The flag takes the first 8 bytes, and the numbers follow. */
const NUMBERS = 4;
const BYTES_AT = 8 + NUMBERS * 8;

export function createMailboxMemory(): SharedArrayBuffer {
  return new SharedArrayBuffer(BYTES_AT + MAILBOX_BYTES_MAX);
}

/** One direction between two threads. Each of the two makes an object on the same memory. */
export class Mailbox {
  readonly #isFull: Int32Array;
  /** The length of the bytes, the id of the call, and for a write its commands and its timeout. */
  readonly #numbers: Float64Array;
  readonly #bytes: Uint8Array;

  constructor(memory: SharedArrayBuffer) {
    this.#isFull = new Int32Array(memory, 0, 1);
    this.#numbers = new Float64Array(memory, 8, NUMBERS);
    this.#bytes = new Uint8Array(memory, BYTES_AT);
  }

  /** Tells whether a content waits for the receiver. */
  get isFull(): boolean {
    return Atomics.load(this.#isFull, 0) !== 0;
  }

  /** Returns true if the mailbox has taken the messages. Then MAILBOX_FILLED must be posted. */
  putWrite(messages: readonly ToNode[]): boolean {
    const write = messages[0];
    if (messages.length !== 1 || write?.kind !== "write") return false;
    if (write.inSessions === true || write.isUrgent === true || write.isOfAccounts === true) return false;
    if (write.isWide === true || write.isRelayed === true) return false;
    return this.#put(write.record, write.call, write.commands, write.timeoutMs);
  }

  /** The result has every field, so a new one does not compile until putWrite() has learnt of it. */
  takeWrite(): readonly Required<Call<"write">>[] {
    const call = this.#numbers[1]!;
    const commands = this.#numbers[2]!;
    const timeoutMs = this.#numbers[3]!;
    const record = this.#take();
    return [
      {
        kind: "write",
        call,
        record,
        commands,
        timeoutMs,
        inSessions: false,
        isUrgent: false,
        isOfAccounts: false,
        isWide: false,
        isRelayed: false,
      },
    ];
  }

  /** Does the same as putWrite() for the answer to a write. */
  putAnswer(messages: readonly FromNode[]): boolean {
    const answer = messages[0];
    return messages.length === 1 && answer?.kind === "written" && this.#put(answer.results, answer.call, 0, 0);
  }

  takeAnswer(): readonly Required<Extract<FromNode, { readonly kind: "written" }>>[] {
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

  /** Returns a copy of the bytes, and frees the mailbox. The numbers must be read before. */
  #take(): Uint8Array {
    const bytes = this.#bytes.slice(0, this.#numbers[0]);
    Atomics.store(this.#isFull, 0, 0);
    return bytes;
  }
}

/**
 * Returns what takes a write from the mailbox. A write gets a turn at once, unless it has come during
 * such a turn. Node.js delivers up to 1,000 messages of a port before it looks at anything else. So
 * two writers could otherwise keep all other threads, the links and the disk waiting.
 */
export function writeReceiver(node: Pick<Node, "receive" | "receiveAtOnce">, writes: Mailbox): () => void {
  let isFollowing = false;
  return () => {
    if (isFollowing) node.receive(writes.takeWrite());
    else node.receiveAtOnce(writes.takeWrite());
    isFollowing = writes.isFull;
  };
}

/**
 * Carries requests to the disk thread, in order, and its replies back.
 *
 * Messages between threads are slow because their objects are cloned. Almost all requests are
 * appends, whose records are already in shared memory, so an append only fills a slot in a shared
 * ring buffer. All other requests are messages. Request n uses slot n modulo SLOTS; if that slot is
 * empty, the request is the next message.
 *
 * The request counter is the futex word. The disk thread waits on it while requests keep coming,
 * because that wakes it sooner than a message does. While the thread is in its event loop, only a
 * message can wake it, so an empty message follows each slot. No wakeup is lost:
 *
 *   1. The thread clears its waiting flag, then checks the counter again.
 *   2. The sender increments the counter, then checks the flag.
 *
 * Atomics are sequentially consistent, so at least one side sees the other's write.
 *
 * Memory ordering: slots and records use plain accesses. The sender writes them before it stores the
 * request counter, and the receiver reads them only after it has loaded that. The receiver clears a
 * slot before it stores CONSUMED, which the sender loads before it reuses the slot.
 */
import type { DiskReply, DiskRequest } from "./disk-protocol.ts";
import { APPEND_BUFFERS_POOLED_MAX, APPEND_POOLED_BUFFER_BYTES_MAX } from "../limits.ts";

/** A storage has up to two appends in flight. If the ring is full, the request is sent as a message. */
const SLOTS = 8;
/** A slot holds the request's ID, buffer number and length. Length 0 means empty. */
const SLOT_FIELDS = 3;

/** Indexes of the counters, which wrap around after 2 ** 32 requests. */
const FUTEX_WORD = 0;
const CONSUMED = 1;
const IS_WAITING = 2;
const COUNTERS = 4;

/** A message to the disk thread. `null` only wakes it. */
export type DiskMessage = DiskRequest | null;

/** Allocates the memory that the two ends of the ring share. */
export function createRingMemory(): SharedArrayBuffer {
  return new SharedArrayBuffer(COUNTERS * 4 + SLOTS * SLOT_FIELDS * 8);
}

/** The pooled append buffers, which slots can reference. Both ends see the same messages, so their lists match. */
class BufferRegistry {
  readonly buffers: ArrayBufferLike[] = [];
  #nextIndex = 0;

  register(message: DiskMessage): void {
    if (message?.kind !== "append") return;
    const { buffer } = message.records;
    if (!(buffer instanceof SharedArrayBuffer) || buffer.byteLength > APPEND_POOLED_BUFFER_BYTES_MAX) return;
    this.buffers[this.#nextIndex] = buffer;
    this.#nextIndex = (this.#nextIndex + 1) % APPEND_BUFFERS_POOLED_MAX;
  }
}

/** The node thread's end of the ring. */
export class RequestSender {
  readonly #counters: Int32Array;
  readonly #slots: Float64Array;
  readonly #post: (message: DiskMessage) => void;
  readonly #registry = new BufferRegistry();
  #sent = 0;

  constructor(memory: SharedArrayBuffer, post: (message: DiskMessage) => void) {
    this.#counters = new Int32Array(memory, 0, COUNTERS);
    this.#slots = new Float64Array(memory, COUNTERS * 4);
    this.#post = post;
  }

  send(request: DiskRequest): void {
    if (!this.#fillSlot(request)) return this.#sendMessage(request);
    this.#notify();
    if (Atomics.load(this.#counters, IS_WAITING) === 0) this.#sendMessage(null);
  }

  /** Returns false if the request must be sent as a message. */
  #fillSlot(request: DiskRequest): boolean {
    if (request.kind !== "append") return false;
    const { records } = request;
    const bufferIndex = this.#registry.buffers.indexOf(records.buffer);
    if (bufferIndex < 0 || records.byteOffset !== 0 || records.length === 0) return false;
    if (((this.#sent - Atomics.load(this.#counters, CONSUMED)) | 0) >= SLOTS) return false;
    const offset = slotOffset(this.#sent);
    this.#slots[offset] = request.id;
    this.#slots[offset + 1] = bufferIndex;
    this.#slots[offset + 2] = records.length;
    return true;
  }

  #sendMessage(message: DiskMessage): void {
    this.#post(message);
    this.#registry.register(message);
    this.#notify();
  }

  #notify(): void {
    this.#sent = (this.#sent + 1) | 0;
    Atomics.store(this.#counters, FUTEX_WORD, this.#sent);
    Atomics.notify(this.#counters, FUTEX_WORD);
  }
}

export interface ReceiverOptions {
  readonly memory: SharedArrayBuffer;
  /** Takes the next message from the port. Called only when there is one. */
  readonly nextMessage: () => DiskMessage;
  /** Receives each request once, in the order sent. */
  readonly onRequest: (request: DiskRequest) => void;
}

/** The disk thread's end of the ring. */
export class RequestReceiver {
  readonly #counters: Int32Array;
  readonly #slots: Float64Array;
  readonly #options: ReceiverOptions;
  readonly #registry = new BufferRegistry();
  #consumed = 0;
  /** The request counter as last read by receive(). */
  #lastSeenCount = 0;

  constructor(options: ReceiverOptions) {
    this.#counters = new Int32Array(options.memory, 0, COUNTERS);
    this.#slots = new Float64Array(options.memory, COUNTERS * 4);
    this.#options = options;
  }

  /** Takes all pending requests. From now on, the thread must watch the futex word or call tryStopWaiting(). */
  receive(): void {
    Atomics.store(this.#counters, IS_WAITING, 1);
    this.#lastSeenCount = Atomics.load(this.#counters, FUTEX_WORD);
    // A message can arrive before the counter is incremented, which puts `#consumed` ahead by one.
    while (((this.#lastSeenCount - this.#consumed) | 0) > 0)
      if (!this.#consumeSlot()) this.#consumeMessage(this.#options.nextMessage());
  }

  /** Takes a message delivered by the event loop, after any slots that were filled before it. */
  onMessage(message: DiskMessage): void {
    const sent = Atomics.load(this.#counters, FUTEX_WORD);
    while (((sent - this.#consumed) | 0) > 0 && this.#consumeSlot());
    this.#consumeMessage(message);
  }

  /** Blocks until there is a request that receive() has not taken. Returns false on timeout. */
  wait(timeoutMs: number): boolean {
    return Atomics.wait(this.#counters, FUTEX_WORD, this.#lastSeenCount, timeoutMs) !== "timed-out";
  }

  /** Returns true if the thread may return to its event loop, or false if it must receive() again. */
  tryStopWaiting(): boolean {
    Atomics.store(this.#counters, IS_WAITING, 0);
    return Atomics.load(this.#counters, FUTEX_WORD) === this.#lastSeenCount;
  }

  #consumeSlot(): boolean {
    const slots = this.#slots;
    const offset = slotOffset(this.#consumed);
    const bytes = slots[offset + 2]!;
    if (bytes === 0) return false;
    const id = slots[offset]!;
    const records = new Uint8Array(this.#registry.buffers[slots[offset + 1]!]!, 0, bytes);
    slots[offset + 2] = 0;
    this.#advance();
    this.#options.onRequest({ id, kind: "append", records });
    return true;
  }

  #consumeMessage(message: DiskMessage): void {
    this.#registry.register(message);
    this.#advance();
    if (message !== null) this.#options.onRequest(message);
  }

  #advance(): void {
    this.#consumed = (this.#consumed + 1) | 0;
    Atomics.store(this.#counters, CONSUMED, this.#consumed);
  }
}

function slotOffset(request: number): number {
  return (request & (SLOTS - 1)) * SLOT_FIELDS;
}

/** A reply in transit. One that has only gauges is packed as an array of numbers, which clones faster. */
export type PackedReply = DiskReply | readonly number[];

export function packReply(reply: DiskReply): PackedReply {
  const { id, gauges } = reply;
  if (gauges === undefined || reply.value !== undefined || reply.error !== undefined || "discarded" in reply) return reply;
  const { firstIndex, logBytes, oldLogBytes, diskBytes, syncMs, reserveBytes, full, times } = gauges;
  const { syncs, syncMs: totalSyncMs, commits, commitMs } = times;
  return [
    id,
    firstIndex,
    logBytes,
    diskBytes,
    syncMs,
    reserveBytes,
    Number(full),
    syncs,
    totalSyncMs,
    commits,
    commitMs,
    oldLogBytes,
  ];
}

export function unpackReply(packed: PackedReply): DiskReply {
  if ("id" in packed) return packed;
  const times = { syncs: packed[7]!, syncMs: packed[8]!, commits: packed[9]!, commitMs: packed[10]! };
  return {
    id: packed[0]!,
    gauges: {
      firstIndex: packed[1]!,
      logBytes: packed[2]!,
      oldLogBytes: packed[11]!,
      diskBytes: packed[3]!,
      syncMs: packed[4]!,
      times,
      full: packed[6] === 1,
      reserveBytes: packed[5]!,
    },
  };
}

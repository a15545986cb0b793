/**
 * gRPC message framing over DATA frames. Each message has a five-byte prefix: a compression flag
 * and the length.
 *
 * A message contained in a single frame is delivered without a copy. Any other is reassembled in a
 * buffer that grows with the bytes actually received, not with the declared length, and is charged
 * to a memory budget.
 */
import type { Stream } from "../http2/stream.ts";
import { COPIED_BYTES_MAX } from "../http2/output.ts";
import { FRAME_BYTES_DEFAULT } from "../http2/protocol.ts";
import { decompress } from "./compression.ts";
import type { ByteBudget } from "../../host/byte-budget.ts";
import { RpcError, GrpcStatus } from "./status.ts";

/** The largest length that a message prefix can encode. */
export const GRPC_PREFIX_LENGTH_MAX = 4_294_967_295;

/** High-water mark of a stream's send queue, above which `send` signals backpressure. */
export const SEND_BYTES_HIGH = 65_536;

/** Approximate overhead per queued message, so that empty messages count too. */
export const WAITING_MESSAGE_BYTES = 128;

/** Size of the prefix: the compression flag and the message length. */
export const PREFIX_BYTES = 5;
/**
 * From this size, a message sent to many clients is referenced rather than copied for each, so that
 * the single copy stays hot in the CPU cache.
 */
const REFERENCED_BYTES_MIN = 3_072;
const COLLECTED_BYTES_MIN = 4096;

/** Receives the messages of a stream. */
export interface MessageSink {
  /**
   * Receives a message. `frameBytes` is how many of its bytes, including the prefix, were in the
   * current frame. Returning false stops the reader.
   */
  onMessage(bytes: Uint8Array, frameBytes: number): boolean;
}

/** Charges the peer for decompression work. */
export interface InflationCharge {
  /**
   * Called after each decompression attempt, before the sink receives the message. Returning false
   * stops the reader.
   */
  chargeInflation(compressedBytes: number, inflatedBytes: number): boolean;
}

/** Reads the messages of one stream. */
export class MessageReader {
  /** Number of messages read. */
  messagesDone = 0;
  readonly #sink: MessageSink;
  readonly #messageBytesMax: number;
  readonly #budget: ByteBudget;
  readonly #charge: InflationCharge | undefined;
  /** The part of the prefix received so far, with the flag and the length parsed separately. */
  #prefixBytes = 0;
  #prefixFlag = 0;
  #prefixLength = 0;
  /** The message being reassembled. */
  #collected: Uint8Array | undefined = undefined;
  #collectedBytes = 0;

  /** `charge` is given if the peer declared gzip. Without it, a compressed message is an error. */
  constructor(sink: MessageSink, messageBytesMax: number, budget: ByteBudget, charge: InflationCharge | undefined) {
    this.#sink = sink;
    this.#messageBytesMax = messageBytesMax;
    this.#budget = budget;
    this.#charge = charge;
  }

  /** Whether no message is partially received. */
  get isBetweenMessages(): boolean {
    return this.#prefixBytes === 0;
  }

  /** Reads source[start, end). Returns an error if the call must fail, else undefined. */
  push(source: Buffer, start: number, end: number): RpcError | undefined {
    while (start < end) {
      const from = start;
      while (this.#prefixBytes < PREFIX_BYTES && start < end) {
        const byte = source[start++]!;
        if (this.#prefixBytes === 0) {
          this.#prefixFlag = byte;
          this.#prefixLength = 0;
        } else {
          this.#prefixLength = this.#prefixLength * 256 + byte;
        }
        this.#prefixBytes++;
      }
      if (this.#prefixBytes < PREFIX_BYTES) return undefined;
      const length = this.#prefixLength;
      if (this.#collected === undefined) {
        const problem = this.#prefixProblem();
        if (problem !== undefined) return problem;
        if (end - start >= length) {
          this.#prefixBytes = 0;
          const view = new Uint8Array(source.buffer, source.byteOffset + start, length);
          start += length;
          const failure = this.#emit(view, start - from);
          if (failure !== undefined) return failure === STOPPED ? undefined : failure;
          continue;
        }
      }
      const count = Math.min(end - start, length - this.#collectedBytes);
      const failure = this.#collect(source, start, count);
      if (failure !== undefined) return failure;
      start += count;
      if (this.#collectedBytes === length) {
        const whole = this.#collected!.subarray(0, length);
        this.#budget.release(this.#collected!.length);
        this.#collected = undefined;
        this.#collectedBytes = 0;
        this.#prefixBytes = 0;
        const stopped = this.#emit(whole, start - from);
        if (stopped !== undefined) return stopped === STOPPED ? undefined : stopped;
      }
    }
    return undefined;
  }

  /** Drops the partially reassembled message. */
  release(): void {
    if (this.#collected === undefined) return;
    this.#budget.release(this.#collected.length);
    this.#collected = undefined;
  }

  #prefixProblem(): RpcError | undefined {
    if (this.#prefixFlag > 1) return new RpcError(GrpcStatus.INTERNAL, `invalid message compression flag ${this.#prefixFlag}`);
    if (this.#prefixFlag === 1 && this.#charge === undefined)
      return new RpcError(GrpcStatus.INTERNAL, "received a compressed message without grpc-encoding");
    if (this.#prefixLength > this.#messageBytesMax) return tooLarge(this.#prefixLength, this.#messageBytesMax);
    return undefined;
  }

  #collect(source: Buffer, start: number, count: number): RpcError | undefined {
    const needed = this.#collectedBytes + count;
    const held = this.#collected;
    if (held === undefined || held.length < needed) {
      const heldBytes = held === undefined ? 0 : held.length;
      const size = Math.min(this.#prefixLength, Math.max(needed, heldBytes * 2, COLLECTED_BYTES_MIN));
      if (!this.#budget.reserve(size - heldBytes)) {
        return new RpcError(GrpcStatus.RESOURCE_EXHAUSTED, "memory limit for incomplete messages exceeded");
      }
      const grown = new Uint8Array(new ArrayBuffer(size));
      if (held !== undefined) grown.set(held.subarray(0, this.#collectedBytes));
      this.#collected = grown;
    }
    this.#collected!.set(source.subarray(start, start + count), this.#collectedBytes);
    this.#collectedBytes = needed;
    return undefined;
  }

  #emit(bytes: Uint8Array, frameBytes: number): RpcError | typeof STOPPED | undefined {
    this.messagesDone++;
    if (this.#prefixFlag === 1) {
      const inflated = decompress(bytes, this.#messageBytesMax);
      // Charge a failed decompression as a maximum-size message, because it may have taken as long.
      const inflatedBytes = typeof inflated === "string" ? this.#messageBytesMax : inflated.length;
      if (!this.#charge!.chargeInflation(bytes.length, inflatedBytes)) return STOPPED;
      if (inflated === "malformed") return new RpcError(GrpcStatus.INTERNAL, "failed to decompress message");
      if (inflated === "tooLarge") return tooLarge("more", this.#messageBytesMax);
      bytes = inflated;
    }
    return this.#sink.onMessage(bytes, frameBytes) ? undefined : STOPPED;
  }
}

const STOPPED = Symbol("stopped");

function tooLarge(bytes: number | "more", bytesMax: number): RpcError {
  return new RpcError(GrpcStatus.RESOURCE_EXHAUSTED, `grpc: received message larger than max (${bytes} vs. ${bytesMax})`);
}

/** Validates an encoder's result before any of it is sent. Throws TypeError if it is not a Uint8Array. */
export function bytesOf(encoded: unknown): Uint8Array {
  if (!(encoded instanceof Uint8Array)) throw new TypeError("encoder must return a Uint8Array");
  return encoded;
}

/**
 * Sends a message after any that are queued on the stream. `bytes` must not be modified afterwards.
 * `end` marks the last message.
 */
export function writeMessage(stream: Stream, bytes: Uint8Array, end: boolean): void {
  const { length } = bytes;
  if (length + PREFIX_BYTES <= COPIED_BYTES_MAX) {
    const place = stream.room(length + PREFIX_BYTES, end);
    if (place >= 0) {
      const { buffer } = stream.connection.sender.output;
      writePrefix(buffer, place, length);
      if (length <= 32) for (let i = 0; i < length; i++) buffer[place + PREFIX_BYTES + i] = bytes[i]!;
      else buffer.set(bytes, place + PREFIX_BYTES);
      if (end) stream.filledToEnd();
      return;
    }
  }
  const prefix = Buffer.allocUnsafe(PREFIX_BYTES);
  writePrefix(prefix, 0, length);
  stream.write(prefix);
  stream.write(bytes);
  if (end) stream.end();
}

/**
 * Sends a message given as three parts, without ending the stream. A large last part is referenced
 * until it is sent, rather than copied.
 */
export function writeMessageParts(stream: Stream, first: Uint8Array, second: Uint8Array, third: Uint8Array): void {
  const length = first.length + second.length + third.length;
  const isReferenced = third.length >= REFERENCED_BYTES_MIN;
  const place =
    length + PREFIX_BYTES > FRAME_BYTES_DEFAULT ? -1 : stream.room(length + PREFIX_BYTES, false, isReferenced ? third.length : 0);
  if (place < 0) {
    const head = Buffer.allocUnsafe(PREFIX_BYTES + first.length + second.length);
    writePrefix(head, 0, length);
    head.set(first, PREFIX_BYTES);
    head.set(second, PREFIX_BYTES + first.length);
    stream.write(head);
    stream.write(third);
    return;
  }
  const { buffer } = stream.connection.sender.output;
  writePrefix(buffer, place, length);
  let at = place + PREFIX_BYTES;
  for (let i = 0; i < first.length; i++) buffer[at++] = first[i]!;
  for (let i = 0; i < second.length; i++) buffer[at++] = second[i]!;
  if (isReferenced) stream.connection.sender.output.piece(third);
  else buffer.set(third, at);
}

/** Writes the prefix of an uncompressed message at target[at]. */
export function writePrefix(target: Uint8Array, at: number, length: number): void {
  target[at] = 0;
  target[at + 1] = length >>> 24;
  target[at + 2] = length >>> 16;
  target[at + 3] = length >>> 8;
  target[at + 4] = length;
}

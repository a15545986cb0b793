/**
 * gRPC message framing over DATA frames. Each message has a five-byte prefix: a compression flag
 * and the length.
 *
 * A message contained in a single frame is delivered without a copy. Any other is reassembled in a
 * buffer that grows with the bytes actually received, not with the declared length, and is charged
 * to a memory budget.
 */
import { gunzipSync } from "../../host/node-builtins.ts";
import type { Stream } from "../http2/stream.ts";
import { HTTP2_COPIED_PAYLOAD_BYTES_MAX } from "../limits.ts";
import { FRAME_BYTES_DEFAULT } from "../http2/protocol.ts";
import type { ByteBudget } from "../../host/memory/byte-budget.ts";
import { RpcError, GrpcStatus } from "./status.ts";
import { systemErrorCode } from "../../host/best-effort.ts";

/**
 * From this size, a message sent to many clients is referenced rather than copied for each, so that
 * the single copy stays hot in the CPU cache.
 */
const ZERO_COPY_MESSAGE_BYTES_MIN = 3_072;
/**
 * Initial size of the buffer for a message that spans frames. It grows with the bytes received, not
 * with the declared length.
 */
const REASSEMBLY_BUFFER_BYTES_MIN = 4096;
/** The largest length that a message prefix can encode. */
export const GRPC_PREFIX_LENGTH_MAX = 4_294_967_295;

/** Size of the prefix: the compression flag and the message length. */
export const PREFIX_BYTES = 5;

export interface MessageSink {
  /**
   * Receives a message. `frameBytes` is how many of its bytes, including the prefix, were in the
   * current frame. Returning false stops the reader.
   */
  onMessage(bytes: Uint8Array, frameBytes: number): boolean;
}

/** Charges the peer for decompression work. */
export interface InflationMeter {
  /**
   * Called after each decompression attempt, before the sink receives the message. Returning false
   * stops the reader.
   */
  chargeInflation(compressedBytes: number, inflatedBytes: number): boolean;
}

export class MessageReader {
  messagesRead = 0;
  readonly #sink: MessageSink;
  readonly #maxMessageBytes: number;
  readonly #budget: ByteBudget;
  readonly #meter: InflationMeter | undefined;
  /** The part of the prefix received so far, with the flag and the length parsed separately. */
  #prefixBytes = 0;
  #prefixFlag = 0;
  #prefixLength = 0;
  /** The message being reassembled. */
  #partial: Uint8Array | undefined = undefined;
  #partialBytes = 0;

  /** `meter` is given if the peer declared gzip. Without it, a compressed message is an error. */
  constructor(sink: MessageSink, maxMessageBytes: number, budget: ByteBudget, meter: InflationMeter | undefined) {
    this.#sink = sink;
    this.#maxMessageBytes = maxMessageBytes;
    this.#budget = budget;
    this.#meter = meter;
  }

  /** Whether no message is partially received. */
  get isBetweenMessages(): boolean {
    return this.#prefixBytes === 0;
  }

  /** Reads source[start, end). Returns an error if the call must fail, else undefined. */
  push(source: Buffer, start: number, end: number): RpcError | undefined {
    while (start < end) {
      const messageStart = start;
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
      let error = this.#partial === undefined ? this.#checkPrefix() : undefined;
      if (error !== undefined) return error;
      let message: Uint8Array | RpcError | undefined;
      if (this.#partial === undefined && end - start >= length) {
        message = new Uint8Array(source.buffer, source.byteOffset + start, length);
        start += length;
      } else {
        const count = Math.min(end - start, length - this.#partialBytes);
        error = this.#appendPartial(source, start, count);
        if (error !== undefined || this.#partialBytes < length) return error;
        start += count;
        message = this.#partial!.subarray(0, length);
        this.release();
        this.#partialBytes = 0;
      }
      this.#prefixBytes = 0;
      this.messagesRead++;
      if (this.#prefixFlag === 1) {
        message = this.#decompress(message);
        if (!(message instanceof Uint8Array)) return message;
      }
      if (!this.#sink.onMessage(message, start - messageStart)) break;
    }
    return undefined;
  }

  /** Drops the partially reassembled message. */
  release(): void {
    if (this.#partial === undefined) return;
    this.#budget.release(this.#partial.length);
    this.#partial = undefined;
  }

  #checkPrefix(): RpcError | undefined {
    if (this.#prefixFlag > 1) return new RpcError(GrpcStatus.INTERNAL, `invalid message compression flag ${this.#prefixFlag}`);
    if (this.#prefixFlag === 1 && this.#meter === undefined)
      return new RpcError(GrpcStatus.INTERNAL, "received a compressed message without grpc-encoding");
    if (this.#prefixLength > this.#maxMessageBytes) return createTooLargeError(this.#prefixLength, this.#maxMessageBytes);
    return undefined;
  }

  #appendPartial(source: Buffer, start: number, count: number): RpcError | undefined {
    const requiredBytes = this.#partialBytes + count;
    const buffer = this.#partial;
    if (buffer === undefined || buffer.length < requiredBytes) {
      const capacity = buffer === undefined ? 0 : buffer.length;
      const size = Math.min(this.#prefixLength, Math.max(requiredBytes, capacity * 2, REASSEMBLY_BUFFER_BYTES_MIN));
      if (!this.#budget.reserve(size - capacity))
        return new RpcError(GrpcStatus.RESOURCE_EXHAUSTED, "memory limit for incomplete messages exceeded");
      const grown = new Uint8Array(new ArrayBuffer(size));
      if (buffer !== undefined) grown.set(buffer.subarray(0, this.#partialBytes));
      this.#partial = grown;
    }
    this.#partial!.set(source.subarray(start, start + count), this.#partialBytes);
    this.#partialBytes = requiredBytes;
    return undefined;
  }

  /**
   * Returns undefined if the meter stops the reader. It is synchronous, which preserves message order and avoids the thread
   * pool. The size limit applies to the output, so a decompression bomb costs no more than a large message.
   */
  #decompress(bytes: Uint8Array): Uint8Array | RpcError | undefined {
    const maxBytes = this.#maxMessageBytes;
    let result: Uint8Array | RpcError;
    try {
      result = gunzipSync(bytes, { maxOutputLength: Math.max(1, maxBytes) });
    } catch (error) {
      const isTooLarge = systemErrorCode(error) === "ERR_BUFFER_TOO_LARGE";
      result = isTooLarge
        ? createTooLargeError("more", maxBytes)
        : new RpcError(GrpcStatus.INTERNAL, "failed to decompress message");
    }
    // Charge a failed decompression as a maximum-size message, because it may have taken as long.
    return this.#meter!.chargeInflation(bytes.length, result instanceof RpcError ? maxBytes : result.length) ? result : undefined;
  }
}

function createTooLargeError(bytes: number | "more", maxBytes: number): RpcError {
  return new RpcError(GrpcStatus.RESOURCE_EXHAUSTED, `grpc: received message larger than max (${bytes} vs. ${maxBytes})`);
}

/** Validates an encoder's result before any of it is sent. Throws TypeError if it is not a Uint8Array. */
export function checkEncodedMessage(encoded: unknown): Uint8Array {
  if (!(encoded instanceof Uint8Array)) throw new TypeError("encoder must return a Uint8Array");
  return encoded;
}

/**
 * Sends a message after any that are queued on the stream. `bytes` must not be modified afterwards.
 * `end` marks the last message.
 */
export function writeMessage(stream: Stream, bytes: Uint8Array, end: boolean): void {
  const { length } = bytes;
  if (length + PREFIX_BYTES <= HTTP2_COPIED_PAYLOAD_BYTES_MAX) {
    const offset = stream.reserveData(length + PREFIX_BYTES, end);
    if (offset >= 0) {
      const { output } = stream.connection.sender;
      const { buffer } = output;
      writePrefix(buffer, offset, length);
      if (length <= 32) for (let i = 0; i < length; i++) buffer[offset + PREFIX_BYTES + i] = bytes[i]!;
      else buffer.set(bytes, offset + PREFIX_BYTES);
      if (end) stream.commitEnd();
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
  const isReferenced = third.length >= ZERO_COPY_MESSAGE_BYTES_MIN;
  const offset =
    length + PREFIX_BYTES > FRAME_BYTES_DEFAULT
      ? -1
      : stream.reserveData(length + PREFIX_BYTES, false, isReferenced ? third.length : 0);
  if (offset < 0) {
    const head = Buffer.allocUnsafe(PREFIX_BYTES + first.length + second.length);
    writePrefix(head, 0, length);
    head.set(first, PREFIX_BYTES);
    head.set(second, PREFIX_BYTES + first.length);
    stream.write(head);
    stream.write(third);
    return;
  }
  const { output } = stream.connection.sender;
  const { buffer } = output;
  writePrefix(buffer, offset, length);
  let position = offset + PREFIX_BYTES;
  for (let i = 0; i < first.length; i++) buffer[position++] = first[i]!;
  for (let i = 0; i < second.length; i++) buffer[position++] = second[i]!;
  if (isReferenced) output.appendSegment(third);
  else buffer.set(third, position);
}

/** Writes the prefix of an uncompressed message at target[position]. */
export function writePrefix(target: Uint8Array, position: number, length: number): void {
  target[position] = 0;
  target[position + 1] = length >>> 24;
  target[position + 2] = length >>> 16;
  target[position + 3] = length >>> 8;
  target[position + 4] = length;
}

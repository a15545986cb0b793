/**
 * Frames the messages between processes. V8's serializer would be simpler, but a process cannot
 * read what a newer version of Node.js has written with it.
 *
 *   u32 JSON bytes | u32 payload bytes | f64 revision | JSON | payload
 *
 * In the JSON, `{"$":[offset,length]}` stands for bytes of the payload, and `{"$":"Infinity"}` for
 * a number that JSON lacks. The revision is the node's, and 0 in frames sent to it. Without JSON, the payload is a
 * packed message.
 */
import type { FromNode, ToNode } from "../messages.ts";
import { packMessage, unpackMessage } from "../packed-messages.ts";

/** Up to this size, joining frames costs less than a vectored write. */
const JOINED_BYTES_MAX = 64 << 10;
const HEADER_BYTES = 16;

export interface ProcessFrame {
  readonly message: { readonly kind: string };
  readonly revision: number;
}

export function encodeProcessFrame(message: { readonly kind: string }, revision = 0): Uint8Array {
  const packed = packMessage(message as ToNode | FromNode);
  if (packed !== undefined) {
    const frame = Buffer.allocUnsafe(HEADER_BYTES + packed.bytes);
    packed.writeTo(frame, HEADER_BYTES);
    return withHeader(frame, 0, revision);
  }
  const payload: Uint8Array[] = [];
  let payloadBytes = 0;
  const toJson = (value: unknown): unknown => {
    if (typeof value === "number" && !Number.isFinite(value)) return { $: String(value) };
    if (typeof value !== "object" || value === null) return value;
    if (value instanceof Uint8Array) {
      payload.push(value);
      payloadBytes += value.length;
      return { $: [payloadBytes - value.length, value.length] };
    }
    if (Array.isArray(value) || ArrayBuffer.isView(value)) return Array.from(value as ArrayLike<unknown>, toJson);
    const fields: Record<string, unknown> = {};
    for (const field in value) fields[field] = toJson((value as Record<string, unknown>)[field]);
    return fields;
  };
  const json = JSON.stringify(toJson(message));
  const jsonBytes = Buffer.byteLength(json);
  const frame = Buffer.allocUnsafe(HEADER_BYTES + jsonBytes + payloadBytes);
  let offset = HEADER_BYTES + frame.write(json, HEADER_BYTES);
  for (const bytes of payload) {
    frame.set(bytes, offset);
    offset += bytes.length;
  }
  return withHeader(frame, jsonBytes, revision);
}

function withHeader(frame: Buffer, jsonBytes: number, revision: number): Buffer {
  frame.writeUInt32LE(jsonBytes, 0);
  frame.writeUInt32LE(frame.length - HEADER_BYTES - jsonBytes, 4);
  frame.writeDoubleLE(revision, 8);
  return frame;
}

interface FrameSink {
  write(bytes: Uint8Array, onWritten?: () => void): unknown;
  cork(): void;
  uncork(): void;
}

/** Writes one or more frames with one system call. */
export function writeProcessFrames(socket: FrameSink, frames: readonly Uint8Array[], onWritten?: () => void): void {
  if (frames.length === 1) return void socket.write(frames[0]!, onWritten);
  const bytes = frames.reduce((sum, { length }) => sum + length, 0);
  if (bytes <= JOINED_BYTES_MAX) return void socket.write(Buffer.concat(frames, bytes), onWritten);
  socket.cork();
  for (const frame of frames) socket.write(frame, frame === frames.at(-1) ? onWritten : undefined);
  socket.uncork();
}

/** One per socket. */
export class ProcessFrameReader {
  readonly #maxFrameBytes: number;
  #chunks: Buffer[] = [];
  #bufferedBytes = 0;
  #neededBytes = HEADER_BYTES;

  constructor(maxFrameBytes: number) {
    this.#maxFrameBytes = maxFrameBytes;
  }

  /** Returns the frames that this chunk completes. Throws if one is malformed or too large. */
  push(chunk: Buffer): ProcessFrame[] {
    this.#chunks.push(chunk);
    this.#bufferedBytes += chunk.length;
    if (this.#bufferedBytes < this.#neededBytes) return [];
    let bytes = this.#chunks.length === 1 ? chunk : Buffer.concat(this.#chunks);
    const frames: ProcessFrame[] = [];
    for (;;) {
      this.#neededBytes = HEADER_BYTES + (bytes.length < HEADER_BYTES ? 0 : bytes.readUInt32LE(0) + bytes.readUInt32LE(4));
      if (this.#neededBytes > this.#maxFrameBytes) throw new RangeError(`frame exceeds ${this.#maxFrameBytes} bytes`);
      if (bytes.length < this.#neededBytes) break;
      frames.push(decodeFrame(bytes.subarray(0, this.#neededBytes)));
      bytes = bytes.subarray(this.#neededBytes);
    }
    this.#chunks = bytes.length === 0 ? [] : [bytes];
    this.#bufferedBytes = bytes.length;
    return frames;
  }
}

function decodeFrame(frame: Buffer): ProcessFrame {
  const payloadAt = HEADER_BYTES + frame.readUInt32LE(0);
  if (payloadAt === HEADER_BYTES) return { message: unpackMessage(frame.subarray(payloadAt)), revision: frame.readDoubleLE(8) };
  const fromJson = (value: unknown): unknown => {
    if (typeof value !== "object" || value === null) return value;
    const fields = value as Record<string, unknown>;
    const special = fields["$"] as string | readonly [number, number] | undefined;
    if (typeof special === "string") return Number(special);
    // Copy, because receivers keep the bytes, write to them and transfer them.
    if (special !== undefined) return new Uint8Array(frame.subarray(payloadAt + special[0], payloadAt + special[0] + special[1]));
    for (const field in fields) fields[field] = fromJson(fields[field]);
    return fields;
  };
  const message = fromJson(JSON.parse(frame.toString("utf8", HEADER_BYTES, payloadAt))) as ProcessFrame["message"] | null;
  if (typeof message?.kind !== "string") throw new TypeError("frame contains no message");
  return { message, revision: frame.readDoubleLE(8) };
}

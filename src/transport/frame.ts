/**
 * Framing for peer connections. A frame is a twelve-byte header followed by a body:
 *
 *   0  u32  length of the body; like all numbers, little-endian
 *   4  u32  CRC-32 of the body, seeded from length, version and lane so that it also
 *           covers the header
 *   8  u8   version of this layout
 *   9  u8   lane: 0 control, 1 urgent, 2 bulk, 3 snapshot
 *  10  u16  check of length, version and lane only
 *
 * The last field detects a corrupt length before the reader waits for that many bytes. It also
 * detects other protocols, such as an HTTP request line, before any memory is allocated. Bodies are
 * opaque to this file.
 */
import { zlibCrc32 } from "../host/node-builtins.ts";
import type { Lane } from "./transport.ts";
import { wordAt } from "../core/bytes.ts";
import { crc32OfShort } from "../core/checksum.ts";

/** The lanes of a peer connection, plus one for its own control frames. */
export type FrameLane = "control" | Lane;

export const PEER_FRAME_HEADER_BYTES = 12;
export const FRAME_VERSION = 1;
/** Up to this size, a checksum takes less time than a call of native code. */
const SHORT_BYTES_MAX = 128;

const LANES: readonly FrameLane[] = ["control", "urgent", "bulk", "snapshot"];

/** Writes the header of a frame whose body consists of these parts. */
export function writeFrameHeader(target: Uint8Array, offset: number, lane: FrameLane, body: readonly Uint8Array[]): void {
  const laneCode = LANES.indexOf(lane);
  let length = 0;
  for (const part of body) length += part.byteLength;
  const headerHash = mixHeader(length, FRAME_VERSION, laneCode);
  let crc = headerHash;
  for (const part of body) crc = checksum(part, crc);
  putUint32(target, offset, length);
  putUint32(target, offset + 4, crc);
  target[offset + 8] = FRAME_VERSION;
  target[offset + 9] = laneCode;
  target[offset + 10] = headerHash >>> 16;
  target[offset + 11] = headerHash >>> 24;
}

/** Returns a whole frame as a new array. This copies the body, so use it only for small frames. */
export function encodeFrame(lane: FrameLane, body: readonly Uint8Array[]): Uint8Array {
  const frame = new Uint8Array(Buffer.concat([new Uint8Array(PEER_FRAME_HEADER_BYTES), ...body]));
  writeFrameHeader(frame, 0, lane, body);
  return frame;
}

/**
 * Splits a byte stream into frames. A body within one chunk is a view of that chunk. Any other is
 * copied once, into an array allocated when its header arrives. The reader therefore holds at most
 * one body of `maxBodyBytes`, however the stream is chunked.
 */
export class PeerFrameReader {
  /** Maximum accepted body size. May be changed between chunks or from onFrame. */
  maxBodyBytes: number;
  readonly #onFrame: (lane: FrameLane, body: Uint8Array) => void;
  /** A partial header that continues in the next chunk. */
  readonly #header: Uint8Array = new Uint8Array(PEER_FRAME_HEADER_BYTES);
  #headerFilled = 0;
  /** The partially received body. `#body` is undefined between frames. */
  #body: Uint8Array | undefined;
  #bodyFilled = 0;
  #bodyLength = 0;
  #crc = 0;
  #headerHash = 0;
  #lane: FrameLane = "control";
  #stopped = false;

  constructor(maxBodyBytes: number, onFrame: (lane: FrameLane, body: Uint8Array) => void) {
    this.maxBodyBytes = maxBodyBytes;
    this.#onFrame = onFrame;
  }

  /** Stops the reader. No further frames are delivered, even from the current chunk. */
  stop(): void {
    this.#stopped = true;
    this.#body = undefined;
  }

  /**
   * Consumes a chunk and delivers the complete frames. Returns an error message if the stream is
   * corrupt, after which nothing more can be read.
   */
  read(chunk: Uint8Array): string | undefined {
    const end = chunk.byteLength;
    let offset = 0;
    while (offset < end && !this.#stopped) {
      if (this.#body !== undefined) {
        const copied = Math.min(this.#bodyLength - this.#bodyFilled, end - offset);
        this.#body.set(chunk.subarray(offset, offset + copied), this.#bodyFilled);
        this.#bodyFilled += copied;
        offset += copied;
        if (this.#bodyFilled < this.#bodyLength) return undefined;
        const body = this.#body;
        this.#body = undefined;
        if (!this.#deliver(body)) return this.#fail("frame checksum mismatch");
        continue;
      }
      let problem: string | undefined;
      if (this.#headerFilled === 0 && end - offset >= PEER_FRAME_HEADER_BYTES) {
        problem = this.#readHeader(chunk, offset);
        offset += PEER_FRAME_HEADER_BYTES;
      } else {
        const copied = Math.min(PEER_FRAME_HEADER_BYTES - this.#headerFilled, end - offset);
        this.#header.set(chunk.subarray(offset, offset + copied), this.#headerFilled);
        this.#headerFilled += copied;
        offset += copied;
        if (this.#headerFilled < PEER_FRAME_HEADER_BYTES) return undefined;
        this.#headerFilled = 0;
        problem = this.#readHeader(this.#header, 0);
      }
      if (problem !== undefined) return this.#fail(problem);
      if (end - offset >= this.#bodyLength) {
        // Bodies are always plain Uint8Arrays. subarray() would return a Buffer if the chunk is
        // one.
        const body = new Uint8Array(chunk.buffer, chunk.byteOffset + offset, this.#bodyLength);
        offset += this.#bodyLength;
        if (!this.#deliver(body)) return this.#fail("frame checksum mismatch");
      } else {
        this.#body = new Uint8Array(this.#bodyLength);
        this.#bodyFilled = 0;
      }
    }
    return undefined;
  }

  #readHeader(bytes: Uint8Array, offset: number): string | undefined {
    const length = wordAt(bytes, offset);
    const version = bytes[offset + 8] as number;
    const laneCode = bytes[offset + 9] as number;
    const headerHash = mixHeader(length, version, laneCode);
    if (bytes[offset + 10] !== ((headerHash >>> 16) & 0xff) || bytes[offset + 11] !== headerHash >>> 24)
      return "invalid frame header: not the d-engine peer protocol";
    const lane = LANES[laneCode];
    if (version !== FRAME_VERSION) return `unsupported frame version ${version}, expected ${FRAME_VERSION}`;
    if (lane === undefined) return `frame on unknown lane ${laneCode}`;
    if (length === 0) return "empty frame";
    if (length > this.maxBodyBytes) return `frame of ${length} bytes exceeds the limit of ${this.maxBodyBytes}`;
    this.#bodyLength = length;
    this.#lane = lane;
    this.#headerHash = headerHash;
    this.#crc = wordAt(bytes, offset + 4);
    return undefined;
  }

  #deliver(body: Uint8Array): boolean {
    if (checksum(body, this.#headerHash) !== this.#crc) return false;
    this.#onFrame(this.#lane, body);
    return true;
  }

  #fail(problem: string): string {
    this.stop();
    return problem;
  }
}

function checksum(bytes: Uint8Array, crc: number): number {
  return bytes.length <= SHORT_BYTES_MAX ? crc32OfShort(bytes, crc) : zlibCrc32(bytes, crc);
}

/** Mixes the three numbers into 32 bits. Flipping any input bit changes the upper half of the result. */
function mixHeader(length: number, version: number, lane: number): number {
  return (Math.imul(length, 0x9e3779b1) ^ Math.imul(((version << 8) | lane) + 1, 0x85ebca6b)) >>> 0;
}

function putUint32(target: Uint8Array, offset: number, value: number): void {
  target[offset] = value;
  target[offset + 1] = value >>> 8;
  target[offset + 2] = value >>> 16;
  target[offset + 3] = value >>> 24;
}

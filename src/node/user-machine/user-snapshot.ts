/**
 * The snapshot format for custom state machines. A header and a checksum frame the machine's bytes,
 * to detect snapshots that are damaged, truncated or of another kind.
 *
 *   u32 magic "duss" | u32 version 1 | the machine's bytes | u32 CRC of the machine's bytes
 */
import { crc32 } from "../../core/checksum.ts";
import type { SnapshotSource, StateRestoring } from "../context/replicated-state.ts";

export const USER_SNAPSHOT_HEAD_BYTES = 8;
export const USER_SNAPSHOT_FOOT_BYTES = 4;
export const USER_SNAPSHOT_VERSION = 1;
/** "duss" as a little-endian integer. */
const MAGIC = 0x73737564;
/** After this long, read() returns what it has so far, to yield to the node's other work. */
const SLICE_MS_MAX = 2;

/** The machine's iterator, either synchronous or asynchronous. */
interface PieceIterator {
  next(): IteratorResult<Uint8Array, unknown> | Promise<IteratorResult<Uint8Array, unknown>>;
  return?(): unknown;
}

/** Rechunks a machine's snapshot into disk-sized slices, coalescing small chunks and splitting large ones. */
export class UserSnapshotSource implements SnapshotSource {
  readonly #pieces: PieceIterator;
  readonly #now: () => number;
  #first: IteratorResult<Uint8Array, unknown> | Promise<IteratorResult<Uint8Array, unknown>> | undefined;
  /** The remainder of a chunk that did not fit in the last slice. */
  #rest: Uint8Array | undefined;
  #crc = 0;
  #begun = false;
  #exhausted = false;
  #ended = false;

  /** Pulls the first chunk immediately. Propagates the machine's exceptions. */
  constructor(image: Iterable<Uint8Array> | AsyncIterable<Uint8Array>, now: () => number) {
    this.#now = now;
    this.#pieces = iteratorOf(image);
    this.#first = this.#pieces.next();
    // The first read() reports a rejection. Keep it from counting as unhandled until then.
    if (this.#first instanceof Promise) this.#first.catch(() => {});
  }

  async read(bytesMax: number): Promise<Uint8Array | undefined> {
    if (this.#ended) return undefined;
    const slice = new Uint8Array(bytesMax);
    let at = 0;
    if (!this.#begun) {
      this.#begun = true;
      writeHead(slice);
      at = USER_SNAPSHOT_HEAD_BYTES;
    }
    const until = this.#now() + SLICE_MS_MAX;
    while (!this.#exhausted && at < bytesMax) {
      let piece = this.#rest;
      if (piece === undefined) {
        // oxlint-disable-next-line no-await-in-loop -- a piece is asked for when the one before it was read
        piece = await this.#next();
        if (piece === undefined) continue;
      }
      const taken = piece.subarray(0, bytesMax - at);
      slice.set(taken, at);
      at += taken.byteLength;
      this.#rest = taken.byteLength < piece.byteLength ? piece.subarray(taken.byteLength) : undefined;
      this.#crc = crc32(taken, this.#crc);
      if (this.#now() >= until) break;
    }
    if (this.#exhausted && bytesMax - at >= USER_SNAPSHOT_FOOT_BYTES) {
      new DataView(slice.buffer).setUint32(at, this.#crc, true);
      at += USER_SNAPSHOT_FOOT_BYTES;
      this.#ended = true;
    }
    return slice.subarray(0, at);
  }

  /** Returns the next chunk, or undefined at the end. */
  async #next(): Promise<Uint8Array | undefined> {
    const first = this.#first;
    this.#first = undefined;
    const { done, value } = await (first ?? this.#pieces.next());
    if (done === true) {
      this.#exhausted = true;
      return undefined;
    }
    if (!(value instanceof Uint8Array)) throw new TypeError("snapshot() returned a chunk that is not a Uint8Array");
    return value;
  }

  cancel(): void {
    if (this.#exhausted) return;
    this.#ended = this.#exhausted = true;
    try {
      const returned = this.#pieces.return?.();
      if (returned instanceof Promise) returned.catch(() => {}); // The snapshot is no longer needed.
    } catch {
      // The snapshot is no longer needed.
    }
  }
}

function iteratorOf(image: Iterable<Uint8Array> | AsyncIterable<Uint8Array>): PieceIterator {
  // The machine is user code, so its return type cannot be trusted.
  const given = image as Partial<Iterable<Uint8Array> & AsyncIterable<Uint8Array>> | null | undefined;
  const iterator = given?.[Symbol.asyncIterator]?.() ?? given?.[Symbol.iterator]?.();
  if (iterator === undefined) throw new TypeError("snapshot() did not return an iterable");
  return iterator;
}

function writeHead(slice: Uint8Array<ArrayBuffer>): void {
  const view = new DataView(slice.buffer);
  view.setUint32(0, MAGIC, true);
  view.setUint32(4, USER_SNAPSHOT_VERSION, true);
}

/**
 * Extracts the machine's bytes from a snapshot stream, and verifies at the end that the stream is
 * complete.
 */
export class UserSnapshotReader {
  /** The trailing bytes so far, which may turn out to be the checksum. */
  #held: Uint8Array = new Uint8Array(0);
  #headed = false;
  #crc = 0;

  /**
   * Consumes the next bytes of the stream. Returns, as a view or a copy, the payload bytes that
   * cannot be the checksum, or an error message.
   */
  write(bytes: Uint8Array): Uint8Array | string {
    let all = bytes;
    if (this.#held.byteLength > 0) {
      all = new Uint8Array(this.#held.byteLength + bytes.byteLength);
      all.set(this.#held);
      all.set(bytes, this.#held.byteLength);
    }
    if (!this.#headed) {
      if (all.byteLength < USER_SNAPSHOT_HEAD_BYTES) {
        this.#held = new Uint8Array(all);
        return all.subarray(0, 0);
      }
      const view = new DataView(all.buffer, all.byteOffset, all.byteLength);
      if (view.getUint32(0, true) !== MAGIC) return "not a snapshot of a custom state machine";
      const version = view.getUint32(4, true);
      if (version !== USER_SNAPSHOT_VERSION) return `unsupported snapshot version ${version}, expected ${USER_SNAPSHOT_VERSION}`;
      this.#headed = true;
      all = all.subarray(USER_SNAPSHOT_HEAD_BYTES);
    }
    const certain = all.subarray(0, Math.max(0, all.byteLength - USER_SNAPSHOT_FOOT_BYTES));
    this.#held = new Uint8Array(all.subarray(certain.byteLength));
    this.#crc = crc32(certain, this.#crc);
    return certain;
  }

  /** Call after the last write. Returns an error message if the stream is invalid. */
  finish(): string | undefined {
    const held = this.#held;
    if (!this.#headed || held.byteLength < USER_SNAPSHOT_FOOT_BYTES) return "truncated snapshot";
    const stored = new DataView(held.buffer, held.byteOffset, held.byteLength).getUint32(0, true);
    return stored === this.#crc ? undefined : "snapshot checksum mismatch";
  }
}

/**
 * Validates a snapshot stream while it is written to disk. The machine receives the snapshot only
 * after the log references it.
 */
export class UserRestoring implements StateRestoring {
  readonly #reader = new UserSnapshotReader();

  write(bytes: Uint8Array): string | undefined {
    const told = this.#reader.write(bytes);
    return typeof told === "string" ? told : undefined;
  }

  finish(): string | undefined {
    return this.#reader.finish();
  }
}

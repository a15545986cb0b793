/**
 * The snapshot format for custom state machines. A header and a checksum frame the machine's bytes,
 * to detect snapshots that are damaged, truncated or of another kind.
 *
 *   u32 magic "duss" | u32 version 1 | the machine's bytes | u32 CRC of the machine's bytes
 */
import { crc32 } from "../../core/checksum.ts";
import type { SnapshotSource, StateRestorer } from "../context/replicated-state.ts";
import { wordAt } from "../../core/bytes.ts";

/** After this long, reading a snapshot returns what it has so far, to yield to the node's other work. */
const USER_SNAPSHOT_SLICE_MS_MAX = 2;
export const USER_SNAPSHOT_HEADER_BYTES = 8;
export const USER_SNAPSHOT_FOOTER_BYTES = 4;
export const USER_SNAPSHOT_VERSION = 1;
/** "duss" as a little-endian integer. */
const MAGIC = 0x73737564;

/** The machine's iterator, either synchronous or asynchronous. */
type ChunkIterator = Iterator<Uint8Array, unknown> | AsyncIterator<Uint8Array, unknown>;

/** Rechunks a machine's snapshot into disk-sized slices, coalescing small chunks and splitting large ones. */
export class UserSnapshotSource implements SnapshotSource {
  readonly #chunks: ChunkIterator;
  readonly #now: () => number;
  #firstResult: IteratorResult<Uint8Array, unknown> | Promise<IteratorResult<Uint8Array, unknown>> | undefined;
  /** The remainder of a chunk that did not fit in the last slice. */
  #chunkRemainder: Uint8Array | undefined;
  #crc = 0;
  #hasWrittenHeader = false;
  #exhausted = false;
  #ended = false;

  /** Pulls the first chunk immediately. Propagates the machine's exceptions. */
  constructor(snapshot: Iterable<Uint8Array> | AsyncIterable<Uint8Array>, now: () => number) {
    this.#now = now;
    this.#chunks = getIterator(snapshot);
    this.#firstResult = this.#chunks.next();
    // The first read() reports a rejection. Keep it from counting as unhandled until then.
    if (this.#firstResult instanceof Promise) this.#firstResult.catch(() => {});
  }

  async read(maxBytes: number): Promise<Uint8Array | undefined> {
    if (this.#ended) return undefined;
    const slice = new Uint8Array(maxBytes);
    const view = new DataView(slice.buffer);
    let offset = 0;
    if (!this.#hasWrittenHeader) {
      this.#hasWrittenHeader = true;
      view.setUint32(0, MAGIC, true);
      view.setUint32(4, USER_SNAPSHOT_VERSION, true);
      offset = USER_SNAPSHOT_HEADER_BYTES;
    }
    const deadline = this.#now() + USER_SNAPSHOT_SLICE_MS_MAX;
    while (!this.#exhausted && offset < maxBytes) {
      const chunk = this.#chunkRemainder ?? (await this.#nextChunk());
      if (chunk === undefined) continue;
      const copied = chunk.subarray(0, maxBytes - offset);
      slice.set(copied, offset);
      offset += copied.byteLength;
      this.#chunkRemainder = copied.byteLength < chunk.byteLength ? chunk.subarray(copied.byteLength) : undefined;
      this.#crc = crc32(copied, this.#crc);
      if (this.#now() >= deadline) break;
    }
    if (this.#exhausted && maxBytes - offset >= USER_SNAPSHOT_FOOTER_BYTES) {
      view.setUint32(offset, this.#crc, true);
      offset += USER_SNAPSHOT_FOOTER_BYTES;
      this.#ended = true;
    }
    return slice.subarray(0, offset);
  }

  /** Returns the next chunk, or undefined at the end. */
  async #nextChunk(): Promise<Uint8Array | undefined> {
    const first = this.#firstResult;
    this.#firstResult = undefined;
    const { done, value } = await (first ?? this.#chunks.next());
    if (done === true) {
      this.#exhausted = true;
      return undefined;
    }
    if (!(value instanceof Uint8Array)) throw new TypeError("snapshot() returned a chunk that is not a Uint8Array");
    return value;
  }

  cancel(): void {
    if (this.#exhausted) return;
    this.#ended = true;
    this.#exhausted = true;
    try {
      const returned = this.#chunks.return?.();
      if (returned instanceof Promise) returned.catch(() => {}); // The snapshot is no longer needed.
    } catch {
      // The snapshot is no longer needed.
    }
  }
}

function getIterator(snapshot: Iterable<Uint8Array> | AsyncIterable<Uint8Array>): ChunkIterator {
  // The machine is user code, so its return type cannot be trusted.
  const iterable = snapshot as Partial<Iterable<Uint8Array> & AsyncIterable<Uint8Array>> | null | undefined;
  const iterator = iterable?.[Symbol.asyncIterator]?.() ?? iterable?.[Symbol.iterator]?.();
  if (iterator === undefined) throw new TypeError("snapshot() did not return an iterable");
  return iterator;
}

/**
 * Extracts the machine's bytes from a snapshot stream, and verifies at the end that the stream is
 * complete.
 */
export class UserSnapshotReader {
  /** The trailing bytes so far, which may turn out to be the checksum. */
  #tail: Uint8Array = new Uint8Array(0);
  #hasHeader = false;
  #crc = 0;

  /**
   * Consumes the next bytes of the stream. Returns, as a view or a copy, the payload bytes that
   * cannot be the checksum, or an error message.
   */
  write(bytes: Uint8Array): Uint8Array | string {
    let buffered = this.#tail.byteLength > 0 ? Buffer.concat([this.#tail, bytes]) : bytes;
    if (!this.#hasHeader) {
      if (buffered.byteLength < USER_SNAPSHOT_HEADER_BYTES) {
        this.#tail = new Uint8Array(buffered);
        return buffered.subarray(0, 0);
      }
      if (wordAt(buffered, 0) !== MAGIC) return "not a snapshot of a custom state machine";
      const version = wordAt(buffered, 4);
      if (version !== USER_SNAPSHOT_VERSION) return `unsupported snapshot version ${version}, expected ${USER_SNAPSHOT_VERSION}`;
      this.#hasHeader = true;
      buffered = buffered.subarray(USER_SNAPSHOT_HEADER_BYTES);
    }
    const payload = buffered.subarray(0, Math.max(0, buffered.byteLength - USER_SNAPSHOT_FOOTER_BYTES));
    this.#tail = new Uint8Array(buffered.subarray(payload.byteLength));
    this.#crc = crc32(payload, this.#crc);
    return payload;
  }

  /** Call after the last write. Returns an error message if the stream is invalid. */
  finish(): string | undefined {
    if (!this.#hasHeader || this.#tail.byteLength < USER_SNAPSHOT_FOOTER_BYTES) return "truncated snapshot";
    return wordAt(this.#tail, 0) === this.#crc ? undefined : "snapshot checksum mismatch";
  }
}

/**
 * Validates a snapshot stream while it is written to disk. The machine receives the snapshot only
 * after the log references it.
 */
export class UserRestorer implements StateRestorer {
  readonly #reader = new UserSnapshotReader();

  write(bytes: Uint8Array): string | undefined {
    const result = this.#reader.write(bytes);
    return typeof result === "string" ? result : undefined;
  }

  finish(): string | undefined {
    return this.#reader.finish();
  }
}

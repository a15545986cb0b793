/** Loads a snapshot from a file or a stream. A stream is spooled, because bbolt's trees require random access. */
// oxlint-disable-next-line no-restricted-imports -- runs before any node or disk thread exists
import { closeSync, fstatSync, readSync, statSync } from "node:fs";
import { types } from "node:util";
import { join } from "node:path";
import { loadSnapshotFile, type SnapshotFileOptions, type LoadedSnapshotFile } from "./snapshot-reader.ts";
import { randomId } from "../host/random.ts";
import { invalidArgument } from "../errors.ts";
import { Cancellation, type Undo } from "../host/async/cancellation.ts";
import { readBboltMeta, type RandomAccessFile, corruptSnapshotError } from "./bbolt-reader.ts";
import { FILE_DIGEST_BYTES } from "./format.ts";
import { SNAPSHOT_READ_STEP_BYTES, BBOLT_PAGE_BYTES_MAX } from "./limits.ts";
import { openSync, unlinkSync, writeFileSync, createReadStream } from "../host/files/node-files.ts";
import { ByteWriter } from "../core/bytes.ts";

/** A stream of up to this size is read into memory. A longer one is spooled to a temporary file. */
export const SPOOL_MEMORY_BYTES_MAX: number = 32 << 20;

/** A stream of bytes, or the path of a file. */
export type SnapshotInput = AsyncIterable<Uint8Array> | string | URL;

interface SnapshotInputOptions extends SnapshotFileOptions {
  /** An existing directory in which a long stream may be spooled. */
  readonly spoolDirectory: string;
}

/** Rejects with CORRUPT, INCOMPATIBLE, or the error of reading the input. */
export async function loadSnapshotInput(from: SnapshotInput, options: SnapshotInputOptions): Promise<LoadedSnapshotFile> {
  const isPath = typeof from === "string" || from instanceof URL;
  if (isPath && statSync(from).isFile()) {
    const descriptor = openSync(from, "r");
    try {
      return await loadSnapshotFile(new OpenFile(descriptor), options);
    } finally {
      closeSync(descriptor);
    }
  }
  const stream = isPath ? createReadStream(from, { highWaterMark: SNAPSHOT_READ_STEP_BYTES }) : from;
  const source = new ByteSource(stream, options.signal);
  try {
    return await loadSpooled(source, options);
  } finally {
    source.close();
  }
}

export class OpenFile implements RandomAccessFile {
  readonly size: number;
  readonly descriptor: number;
  #buffer = new Uint8Array(0);
  /** The part of the file that the buffer holds. */
  #start = 0;
  #end = 0;
  /** Bytes that were requested since the buffer was filled. */
  #usedBytes = 0;

  constructor(descriptor: number) {
    this.descriptor = descriptor;
    this.size = fstatSync(descriptor).size;
  }

  read(offset: number, length: number): Uint8Array {
    if (offset < this.#start || offset + length > this.#end) this.#fill(offset, length);
    this.#usedBytes += length;
    return this.#buffer.subarray(offset - this.#start, offset - this.#start + length);
  }

  /** Reads ahead, in either direction, by twice what was used of the last read. Scattered pages thus waste little. */
  #fill(offset: number, length: number): void {
    const ahead = Math.max(0, Math.min(2 * this.#usedBytes, SNAPSHOT_READ_STEP_BYTES) - length);
    const isBackward = offset < this.#start;
    const start = isBackward ? Math.max(0, offset - ahead) : offset;
    const end = Math.max(offset + length, isBackward ? 0 : Math.min(this.size, offset + length + ahead));
    if (this.#buffer.length < end - start) this.#buffer = new Uint8Array(end - start);
    this.#start = start;
    this.#usedBytes = 0;
    for (this.#end = start; this.#end < end;) {
      const count = readSync(this.descriptor, this.#buffer, this.#end - start, end - this.#end, this.#end);
      if (count === 0) throw corruptSnapshotError(this.#end, "more data", "end of file");
      this.#end += count;
    }
  }
}

/**
 * Reads at most one byte more than the meta page declares. A long stream is stored in a file that is
 * unlinked at once, so that no copy of the secrets survives a crash.
 */
async function loadSpooled(source: ByteSource, options: SnapshotInputOptions): Promise<LoadedSnapshotFile> {
  const start: Uint8Array = new Uint8Array(await source.read(2 * BBOLT_PAGE_BYTES_MAX));
  const { pageBytes, pageCount } = readBboltMeta(start);
  const maxBytes = Math.max(start.length, pageBytes * pageCount + FILE_DIGEST_BYTES + 1);
  const copy = async (write: (chunk: Uint8Array, offset: number) => void): Promise<number> => {
    let size = 0;
    for (let chunk = start; chunk.length > 0; chunk = await source.read(Math.min(SNAPSHOT_READ_STEP_BYTES, maxBytes - size))) {
      write(chunk, size);
      size += chunk.length;
      await options.pause();
    }
    return size;
  };
  if (maxBytes <= SPOOL_MEMORY_BYTES_MAX) {
    const bytes = new Uint8Array(maxBytes);
    const size = await copy((chunk, offset) => bytes.set(chunk, offset));
    return loadSnapshotFile({ size, read: (offset, length) => bytes.subarray(offset, offset + length) }, options);
  }
  const spoolPath = join(options.spoolDirectory, `.d-engine-restore-${randomId(options.random)}`);
  const descriptor = openSync(spoolPath, "wx+", 0o600);
  try {
    unlinkSync(spoolPath);
    await copy((chunk) => writeFileSync(descriptor, chunk));
    return await loadSnapshotFile(new OpenFile(descriptor), options);
  } finally {
    closeSync(descriptor);
  }
}

/** Joins chunks into one byte sequence. */
class ByteSource {
  readonly #chunks: AsyncIterator<Uint8Array>;
  #chunk: Uint8Array = new Uint8Array(0);
  #isDone = false;
  readonly #cancellation = new Cancellation();
  readonly #unlisten: Undo;

  constructor(from: AsyncIterable<Uint8Array>, signal: AbortSignal | undefined) {
    const chunks = typeof from === "object" && from !== null ? from[Symbol.asyncIterator]?.() : undefined;
    if (chunks === undefined) throw invalidArgument("from", "must be an async iterable of bytes, such as createReadStream(file)");
    this.#chunks = chunks;
    this.#unlisten = this.#cancellation.cancelOnAbort(signal);
  }

  /**
   * Returns the next `bytes` bytes, or fewer at the end of the input. They are valid until the next
   * call.
   */
  async read(bytes: number): Promise<Uint8Array> {
    while (this.#chunk.byteLength === 0 && bytes > 0 && (await this.#fetchChunk()));
    if (this.#chunk.byteLength >= bytes) return this.#take(bytes);
    const joined = new ByteWriter(bytes);
    while (joined.length < bytes && (this.#chunk.byteLength > 0 || (await this.#fetchChunk())))
      joined.raw(this.#take(bytes - joined.length));
    return joined.written();
  }

  #take(maxBytes: number): Uint8Array {
    const part = this.#chunk.subarray(0, maxBytes);
    this.#chunk = this.#chunk.subarray(part.byteLength);
    return part;
  }

  /**
   * Closes the source without reading the rest. Does not wait, because a hung source would hang the
   * caller too.
   */
  close(): void {
    this.#unlisten();
    if (this.#isDone) return;
    Promise.resolve()
      .then(() => this.#chunks.return?.())
      .catch(() => {}); // The caller gets the error that ended the read instead.
  }

  /** Fetches the next chunk. Returns false at the end. */
  async #fetchChunk(): Promise<boolean> {
    if (this.#isDone) return false;
    const { done, value } = await this.#cancellation.race(Promise.resolve(this.#chunks.next()));
    this.#isDone = done === true;
    if (this.#isDone) return false;
    if (!types.isUint8Array(value)) throw invalidArgument("from", "each chunk must be a Uint8Array");
    this.#chunk = value;
    return true;
  }
}

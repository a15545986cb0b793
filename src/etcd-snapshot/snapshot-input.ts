/** Gives random access to a snapshot, which bbolt's trees require, whether it is a file or a stream. */
// oxlint-disable-next-line no-restricted-imports -- runs before any node or disk thread exists
import { closeSync, fstatSync, readSync } from "node:fs";
import { corruptBackupError, type ByteSource } from "../storage/backup/reader.ts";
import { readBboltMeta, type RandomAccessFile } from "./bbolt-reader.ts";
import { FILE_DIGEST_BYTES } from "./format.ts";
import { SNAPSHOT_READ_STEP_BYTES, SPOOL_MEMORY_BYTES_MAX } from "./limits.ts";
import { openSync, unlinkSync, writeFileSync } from "../host/node-files.ts";

export class OpenFile implements RandomAccessFile {
  readonly size: number;
  readonly #descriptor: number;
  #buffer = new Uint8Array(0);
  /** The part of the file that the buffer holds. */
  #start = 0;
  #end = 0;
  /** Bytes that were requested since the buffer was filled. */
  #usedBytes = 0;

  constructor(descriptor: number) {
    this.#descriptor = descriptor;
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
      const count = readSync(this.#descriptor, this.#buffer, this.#end - start, end - this.#end, this.#end);
      if (count === 0) throw corruptBackupError(this.#end, "more data", "end of file");
      this.#end += count;
    }
  }
}

/**
 * Calls `use` with the stream's contents. `start` is what has been read from it already. At most one
 * byte more is read than the meta page declares. A long stream is stored at `spoolPath`, which is
 * unlinked at once, so that no copy of the secrets survives a crash.
 */
export async function withSpooledStream<T>(
  { start, source, spoolPath }: { readonly start: Uint8Array; readonly source: ByteSource; readonly spoolPath: string },
  pause: () => Promise<void>,
  use: (file: RandomAccessFile) => Promise<T>,
): Promise<T> {
  const { pageBytes, pageCount } = readBboltMeta(start);
  const maxBytes = Math.max(start.length, pageBytes * pageCount + FILE_DIGEST_BYTES + 1);
  const copy = async (write: (chunk: Uint8Array, offset: number) => void): Promise<number> => {
    let size = 0;
    for (let chunk = start; chunk.length > 0; chunk = await source.read(Math.min(SNAPSHOT_READ_STEP_BYTES, maxBytes - size))) {
      write(chunk, size);
      size += chunk.length;
      await pause();
    }
    return size;
  };
  if (maxBytes <= SPOOL_MEMORY_BYTES_MAX) {
    const bytes = new Uint8Array(maxBytes);
    const size = await copy((chunk, offset) => bytes.set(chunk, offset));
    return use({ size, read: (offset, length) => bytes.subarray(offset, offset + length) });
  }
  const descriptor = openSync(spoolPath, "wx+", 0o600);
  try {
    unlinkSync(spoolPath);
    await copy((chunk) => writeFileSync(descriptor, chunk));
    return await use(new OpenFile(descriptor));
  } finally {
    closeSync(descriptor);
  }
}

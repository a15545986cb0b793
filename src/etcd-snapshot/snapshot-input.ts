/** Gives random access to a snapshot, which bbolt's trees require, whether it is a file or a stream. */
// oxlint-disable-next-line no-restricted-imports -- runs before any node or disk thread exists
import { closeSync, fstatSync, openSync, readSync, unlinkSync, writeFileSync } from "node:fs";
import { corruptBackupError, type ByteSource } from "../storage/backup/reader.ts";
import { readBboltMeta, type RandomAccessFile } from "./bbolt-reader.ts";
import { FILE_DIGEST_BYTES } from "./format.ts";
import { SNAPSHOT_READ_STEP_BYTES, SPOOL_MEMORY_BYTES_MAX } from "./limits.ts";

export class OpenFile implements RandomAccessFile {
  readonly size: number;
  readonly #descriptor: number;
  #buffer = new Uint8Array(0);

  constructor(descriptor: number) {
    this.#descriptor = descriptor;
    this.size = fstatSync(descriptor).size;
  }

  read(offset: number, length: number): Uint8Array {
    if (this.#buffer.length < length) this.#buffer = new Uint8Array(length);
    for (let filled = 0; filled < length;) {
      const count = readSync(this.#descriptor, this.#buffer, filled, length - filled, offset + filled);
      if (count === 0) throw corruptBackupError(offset + filled, "more data", "end of file");
      filled += count;
    }
    return this.#buffer.subarray(0, length);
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
  const bytesMax = Math.max(start.length, pageBytes * pageCount + FILE_DIGEST_BYTES + 1);
  const copy = async (write: (chunk: Uint8Array, offset: number) => void): Promise<number> => {
    let size = 0;
    for (let chunk = start; chunk.length > 0; chunk = await source.read(Math.min(SNAPSHOT_READ_STEP_BYTES, bytesMax - size))) {
      write(chunk, size);
      size += chunk.length;
      await pause();
    }
    return size;
  };
  if (bytesMax <= SPOOL_MEMORY_BYTES_MAX) {
    const bytes = new Uint8Array(bytesMax);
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

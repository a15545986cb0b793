/**
 * Reads and verifies a backup (backup/format.ts) from chunks of any size. Each slice is verified
 * before it is delivered, but the backup as a whole only at the end, so the caller must not rely on
 * the slices until readBackup() resolves. The input is untrusted, and at most one slice is held in
 * memory.
 */
// oxlint-disable-next-line no-restricted-imports -- a digest, which draws nothing
import { createHash } from "node:crypto";
import { types } from "node:util";
import { decodeJson } from "../../host/text.ts";
import { FEATURE_LEVEL } from "../../core/levels.ts";
import { EngineError, invalidArgument } from "../../errors.ts";
import {
  BACKUP_DESCRIPTION_BYTES_MAX,
  BACKUP_DIGEST_BYTES,
  BACKUP_END_BYTES,
  BACKUP_HEADER_BYTES,
  BACKUP_MAGIC,
  BACKUP_SLICE_BYTES_MAX,
  BACKUP_SLICE_HEADER_BYTES,
  BACKUP_VERSION,
  backupHeaderChecksum,
  backupPaddingBytes,
  backupSliceChecksum,
  readBackupDescription,
  type BackupDescription,
} from "./format.ts";
import { newerFeatureLevel } from "../storage-failure.ts";

/** Receives the parts of a backup as it is read. */
export interface BackupParts {
  begin(description: BackupDescription): void;
  /**
   * `offset` is the position of the slice's bytes in the backup. The next slice is not read until
   * the returned promise resolves.
   */
  slice(bytes: Uint8Array, offset: number): void | Promise<void>;
}

/** Describes a backup that was fully read and verified. */
export interface ReadBackup {
  readonly description: BackupDescription;
  readonly bytes: number;
  /** The trailing SHA-256 digest, in hex. It covers everything before it. */
  readonly digest: string;
}

/** Creates the error for corruption at a byte offset of the backup. */
export function corruptBackup(offset: number, expected: string, found: string): EngineError<"CORRUPT"> {
  return new EngineError("CORRUPT", `backup is corrupt at byte ${offset}: expected ${expected}, found ${found}`, {
    path: "backup",
    offset,
    expected,
    found,
  });
}

/**
 * Reads and verifies a whole backup. Rejects with CORRUPT, or with INCOMPATIBLE if another program
 * or a later version wrote it. Errors from `from` and `parts` propagate, as does a rejection of
 * `stop` while waiting for input.
 */
export async function readBackup(
  from: AsyncIterable<Uint8Array>,
  parts: BackupParts,
  stop?: Promise<never>,
): Promise<ReadBackup> {
  const source = new ByteSource(from, stop);
  try {
    const description = await readHeader(source);
    parts.begin(description);
    await readSlices(source, parts);
    const padding = await source.take(backupPaddingBytes(source.offset));
    if (padding.some((byte) => byte !== 0)) throw corruptBackup(source.offset - padding.byteLength, "zeros", "nonzero padding");
    const digest = source.digest();
    const stored = await source.takeAll(BACKUP_DIGEST_BYTES, "the digest");
    if (!digest.equals(stored)) throw corruptBackup(source.offset - BACKUP_DIGEST_BYTES, "a matching SHA-256 digest", "another");
    if ((await source.take(1)).byteLength > 0) throw corruptBackup(source.offset - 1, "end of file", "trailing bytes");
    return { description, bytes: source.offset, digest: digest.toString("hex") };
  } finally {
    source.close();
  }
}

async function readHeader(source: ByteSource): Promise<BackupDescription> {
  const header = await source.takeAll(BACKUP_HEADER_BYTES, "a header");
  const view = new DataView(header.buffer, header.byteOffset, header.byteLength);
  if (view.getUint32(0, true) !== BACKUP_MAGIC) {
    const next = await source.take(4);
    // An etcd database file has this magic number at byte 16.
    if (next.byteLength === 4 && new DataView(next.buffer, next.byteOffset).getUint32(0, true) === 0xed0cdaed) {
      throw new EngineError("INCOMPATIBLE", "file is an etcd snapshot, not a d-engine backup", {
        what: "backup",
        found: "an etcd snapshot",
        supported: "a d-engine backup",
      });
    }
    throw corruptBackup(0, "the backup magic number", "nonzero padding");
  }
  const bytes = view.getUint32(8, true);
  if (bytes > BACKUP_DESCRIPTION_BYTES_MAX) throw corruptBackup(8, `at most ${BACKUP_DESCRIPTION_BYTES_MAX} bytes`, `${bytes}`);
  const json = await source.takeAll(bytes, "a description");
  if (view.getUint32(12, true) !== backupHeaderChecksum(header, json)) throw corruptBackup(0, "a header", "a checksum mismatch");
  const version = view.getUint32(4, true);
  if (version !== BACKUP_VERSION) {
    throw new EngineError(
      "INCOMPATIBLE",
      `unsupported backup format version ${version}; this release reads version ${BACKUP_VERSION}`,
      {
        what: "backup",
        found: String(version),
        supported: String(BACKUP_VERSION),
      },
    );
  }
  const description = readBackupDescription(decodeJson(json));
  if (description === undefined) throw corruptBackup(BACKUP_HEADER_BYTES, "a description", "malformed data");
  const { featureLevel, writtenBy } = description;
  if (featureLevel > FEATURE_LEVEL) throw newerFeatureLevel("the backup", { found: featureLevel, writtenBy });
  return description;
}

async function readSlices(source: ByteSource, parts: BackupParts): Promise<void> {
  let streamBytes = 0;
  for (let number = 0; ; number++) {
    const at = source.offset;
    const header = await source.takeAll(BACKUP_SLICE_HEADER_BYTES, `slice ${number}`);
    const view = new DataView(header.buffer, header.byteOffset, header.byteLength);
    const bytes = view.getUint32(0, true);
    const crc = view.getUint32(4, true);
    if (bytes > BACKUP_SLICE_BYTES_MAX)
      throw corruptBackup(at, `a slice of at most ${BACKUP_SLICE_BYTES_MAX} bytes`, `${bytes} bytes`);
    const isEnd = bytes === 0;
    const slice = await source.takeAll(isEnd ? BACKUP_END_BYTES - BACKUP_SLICE_HEADER_BYTES : bytes, `slice ${number}`);
    if (crc !== backupSliceChecksum(number, slice)) throw corruptBackup(at, `slice ${number}`, "a checksum mismatch");
    if (isEnd) {
      const said = new DataView(slice.buffer, slice.byteOffset, slice.byteLength).getFloat64(0, true);
      if (said !== streamBytes) throw corruptBackup(at, `an end marker for ${streamBytes} bytes`, `one for ${said} bytes`);
      return;
    }
    streamBytes += bytes;
    await parts.slice(slice, at + BACKUP_SLICE_HEADER_BYTES);
  }
}

/** Joins chunks into one byte sequence, and hashes the bytes as they are consumed. */
class ByteSource {
  /** The offset of the next byte in the backup. */
  offset = 0;
  readonly #pieces: AsyncIterator<Uint8Array>;
  readonly #digest = createHash("sha256");
  #isDigested = false;
  #piece: Uint8Array = new Uint8Array(0);
  #isOver = false;
  readonly #stop: Promise<never> | undefined;

  constructor(from: AsyncIterable<Uint8Array>, stop: Promise<never> | undefined) {
    this.#pieces = iteratorOf(from);
    this.#stop = stop;
  }

  /**
   * Returns the next `bytes` bytes, or fewer at the end of the input. They are valid until the next
   * call.
   */
  async take(bytes: number): Promise<Uint8Array> {
    while (this.#piece.byteLength === 0 && bytes > 0 && (await this.#next()));
    let taken = this.#piece.subarray(0, bytes);
    this.#piece = this.#piece.subarray(taken.byteLength);
    if (taken.byteLength < bytes) {
      const gathered = new Uint8Array(bytes);
      gathered.set(taken);
      let filled = taken.byteLength;
      while (filled < bytes && (this.#piece.byteLength > 0 || (await this.#next()))) {
        const part = this.#piece.subarray(0, bytes - filled);
        gathered.set(part, filled);
        filled += part.byteLength;
        this.#piece = this.#piece.subarray(part.byteLength);
      }
      taken = gathered.subarray(0, filled);
    }
    this.offset += taken.byteLength;
    if (!this.#isDigested) this.#digest.update(taken);
    return taken;
  }

  /** Returns exactly `bytes` bytes. Throws CORRUPT if the input is truncated. */
  async takeAll(bytes: number, what: string): Promise<Uint8Array> {
    const taken = await this.take(bytes);
    if (taken.byteLength < bytes) throw corruptBackup(this.offset, what, "end of file");
    return taken;
  }

  /** Returns the digest of everything consumed so far. May be called only once. */
  digest(): Buffer {
    this.#isDigested = true;
    return this.#digest.digest();
  }

  /**
   * Closes the source without reading the rest. Does not wait, because a hung source would hang the
   * caller too.
   */
  close(): void {
    if (this.#isOver) return;
    this.#isOver = true;
    Promise.resolve()
      .then(() => this.#pieces.return?.())
      .catch(() => {}); // The caller gets the error that ended the read instead.
  }

  /** Fetches the next chunk. Returns false at the end. */
  async #next(): Promise<boolean> {
    if (this.#isOver) return false;
    const { done, value } = await (this.#stop === undefined
      ? this.#pieces.next()
      : Promise.race([this.#pieces.next(), this.#stop]));
    if (done === true) {
      this.#isOver = true;
      return false;
    }
    if (!types.isUint8Array(value)) throw invalidArgument("from", "each chunk must be a Uint8Array");
    this.#piece = value;
    return true;
  }
}

function iteratorOf(from: AsyncIterable<Uint8Array>): AsyncIterator<Uint8Array> {
  const pieces = typeof from === "object" && from !== null ? from[Symbol.asyncIterator]?.() : undefined;
  if (pieces === undefined) throw invalidArgument("from", "must be an async iterable of bytes, such as createReadStream(file)");
  return pieces;
}

/**
 * Reads and verifies a backup (backup/format.ts) from chunks of any size. Each slice is verified
 * before it is delivered, but the backup as a whole only at the end, so the caller must not rely on
 * the slices until readBackup() resolves. The input is untrusted, and at most one slice is held in
 * memory.
 */
// oxlint-disable-next-line no-restricted-imports -- used only for hashing, which is deterministic
import { createHash, type Hash } from "node:crypto";
import { types } from "node:util";
import { Interruption } from "../../host/interruption.ts";
import { decodeJson } from "../../host/text.ts";
import { FEATURE_LEVEL } from "../../core/feature-levels.ts";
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
import { newerFeatureLevelError } from "../storage-errors.ts";

/** Receives the parts of a backup as it is read. */
export interface BackupVisitor {
  begin(description: BackupDescription): void;
  /**
   * `offset` is the position of the slice's bytes in the backup. The next slice is not read until
   * the returned promise resolves.
   */
  slice(bytes: Uint8Array, offset: number): void | Promise<void>;
}

/** Describes a backup that was fully read and verified. */
export interface VerifiedBackup {
  readonly description: BackupDescription;
  readonly bytes: number;
  /** The trailing SHA-256 digest, in hex. It covers everything before it. */
  readonly digest: string;
}

/** Creates the error for corruption at a byte offset of the backup. */
export function corruptBackupError(offset: number, expected: string, found: string): EngineError<"CORRUPT"> {
  return new EngineError("CORRUPT", `backup is corrupt at byte ${offset}: expected ${expected}, found ${found}`, {
    path: "backup",
    offset,
    expected,
    found,
  });
}

/**
 * Reads and verifies a whole backup. Rejects with CORRUPT, or with INCOMPATIBLE if
 * a later version wrote it. Errors from `from` and `visitor` propagate, as does a rejection of
 * `stop` while waiting for input.
 */
export async function readBackup(
  from: AsyncIterable<Uint8Array>,
  visitor: BackupVisitor,
  stop?: Promise<never>,
): Promise<VerifiedBackup> {
  const source = new ByteSource(from, stop);
  try {
    const description = await readHeader(source);
    visitor.begin(description);
    await readSlices(source, visitor);
    const padding = await source.read(backupPaddingBytes(source.offset));
    if (padding.some((byte) => byte !== 0))
      throw corruptBackupError(source.offset - padding.byteLength, "zeros", "nonzero padding");
    const digest = source.digest();
    const storedDigest = await source.readExactly(BACKUP_DIGEST_BYTES, "the digest");
    if (!digest.equals(storedDigest))
      throw corruptBackupError(source.offset - BACKUP_DIGEST_BYTES, "a matching SHA-256 digest", "another");
    if ((await source.read(1)).byteLength > 0) throw corruptBackupError(source.offset - 1, "end of file", "trailing bytes");
    return { description, bytes: source.offset, digest: digest.toString("hex") };
  } finally {
    source.close();
  }
}

async function readHeader(source: ByteSource): Promise<BackupDescription> {
  const header = await source.readExactly(BACKUP_HEADER_BYTES, "a header");
  const view = new DataView(header.buffer, header.byteOffset, header.byteLength);
  if (view.getUint32(0, true) !== BACKUP_MAGIC) throw corruptBackupError(0, "the backup magic number", "other bytes");
  const bytes = view.getUint32(8, true);
  if (bytes > BACKUP_DESCRIPTION_BYTES_MAX)
    throw corruptBackupError(8, `at most ${BACKUP_DESCRIPTION_BYTES_MAX} bytes`, `${bytes}`);
  const json = await source.readExactly(bytes, "a description");
  if (view.getUint32(12, true) !== backupHeaderChecksum(header, json))
    throw corruptBackupError(0, "a header", "a checksum mismatch");
  const version = view.getUint32(4, true);
  if (version !== BACKUP_VERSION) {
    throw new EngineError(
      "INCOMPATIBLE",
      `unsupported backup format version ${version}; this release reads version ${BACKUP_VERSION}`,
      {
        resource: "backup",
        found: String(version),
        supported: String(BACKUP_VERSION),
      },
    );
  }
  const description = readBackupDescription(decodeJson(json));
  if (description === undefined) throw corruptBackupError(BACKUP_HEADER_BYTES, "a description", "malformed data");
  const { featureLevel, writtenBy } = description;
  if (featureLevel > FEATURE_LEVEL) throw newerFeatureLevelError("the backup", { found: featureLevel, writtenBy });
  return description;
}

async function readSlices(source: ByteSource, visitor: BackupVisitor): Promise<void> {
  let streamBytes = 0;
  for (let sliceNumber = 0; ; sliceNumber++) {
    const offset = source.offset;
    const header = await source.readExactly(BACKUP_SLICE_HEADER_BYTES, `slice ${sliceNumber}`);
    const view = new DataView(header.buffer, header.byteOffset, header.byteLength);
    const bytes = view.getUint32(0, true);
    const crc = view.getUint32(4, true);
    if (bytes > BACKUP_SLICE_BYTES_MAX)
      throw corruptBackupError(offset, `a slice of at most ${BACKUP_SLICE_BYTES_MAX} bytes`, `${bytes} bytes`);
    const isEnd = bytes === 0;
    const slice = await source.readExactly(isEnd ? BACKUP_END_BYTES - BACKUP_SLICE_HEADER_BYTES : bytes, `slice ${sliceNumber}`);
    if (crc !== backupSliceChecksum(sliceNumber, slice))
      throw corruptBackupError(offset, `slice ${sliceNumber}`, "a checksum mismatch");
    if (isEnd) {
      const declaredBytes = new DataView(slice.buffer, slice.byteOffset, slice.byteLength).getFloat64(0, true);
      if (declaredBytes !== streamBytes)
        throw corruptBackupError(offset, `an end marker for ${streamBytes} bytes`, `one for ${declaredBytes} bytes`);
      return;
    }
    streamBytes += bytes;
    await visitor.slice(slice, offset + BACKUP_SLICE_HEADER_BYTES);
  }
}

/** Joins chunks into one byte sequence, and hashes the bytes as they are consumed. */
export class ByteSource {
  /** The offset of the next byte in the backup. */
  offset = 0;
  readonly #chunks: AsyncIterator<Uint8Array>;
  readonly #digest: Hash = createHash("sha256");
  #isDigested: boolean;
  #chunk: Uint8Array = new Uint8Array(0);
  #isDone = false;
  readonly #interruption = new Interruption();

  constructor(from: AsyncIterable<Uint8Array>, stop: Promise<never> | undefined, isHashed = true) {
    this.#isDigested = !isHashed;
    this.#chunks = toIterator(from);
    stop?.catch((error: unknown) => this.#interruption.interrupt(error));
  }

  /**
   * Returns the next `bytes` bytes, or fewer at the end of the input. They are valid until the next
   * call.
   */
  async read(bytes: number): Promise<Uint8Array> {
    while (this.#chunk.byteLength === 0 && bytes > 0 && (await this.#fetchChunk()));
    let result = this.#chunk.subarray(0, bytes);
    this.#chunk = this.#chunk.subarray(result.byteLength);
    if (result.byteLength < bytes) {
      const buffer = new Uint8Array(bytes);
      buffer.set(result);
      let filled = result.byteLength;
      while (filled < bytes && (this.#chunk.byteLength > 0 || (await this.#fetchChunk()))) {
        const part = this.#chunk.subarray(0, bytes - filled);
        buffer.set(part, filled);
        filled += part.byteLength;
        this.#chunk = this.#chunk.subarray(part.byteLength);
      }
      result = buffer.subarray(0, filled);
    }
    this.offset += result.byteLength;
    if (!this.#isDigested) this.#digest.update(result);
    return result;
  }

  /** Returns exactly `bytes` bytes. Throws CORRUPT if the input is truncated. */
  async readExactly(bytes: number, expected: string): Promise<Uint8Array> {
    const result = await this.read(bytes);
    if (result.byteLength < bytes) throw corruptBackupError(this.offset, expected, "end of file");
    return result;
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
    if (this.#isDone) return;
    this.#isDone = true;
    Promise.resolve()
      .then(() => this.#chunks.return?.())
      .catch(() => {}); // The caller gets the error that ended the read instead.
  }

  /** Fetches the next chunk. Returns false at the end. */
  async #fetchChunk(): Promise<boolean> {
    if (this.#isDone) return false;
    const { done, value } = await this.#interruption.wait(this.#chunks.next());
    if (done === true) {
      this.#isDone = true;
      return false;
    }
    if (!types.isUint8Array(value)) throw invalidArgument("from", "each chunk must be a Uint8Array");
    this.#chunk = value;
    return true;
  }
}

function toIterator(from: AsyncIterable<Uint8Array>): AsyncIterator<Uint8Array> {
  const chunks = typeof from === "object" && from !== null ? from[Symbol.asyncIterator]?.() : undefined;
  if (chunks === undefined) throw invalidArgument("from", "must be an async iterable of bytes, such as createReadStream(file)");
  return chunks;
}

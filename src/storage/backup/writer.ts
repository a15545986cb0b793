/**
 * Writes a backup (backup/format.ts) from the slices of a stream: the header, the slices and the
 * end marker. Retains only the running digest.
 */
// oxlint-disable-next-line no-restricted-imports -- used only for hashing, which is deterministic
import type { Hash } from "node:crypto";
import { createHash } from "../../host/node-builtins.ts";
import { encodeJson } from "../../host/text.ts";
import { assert } from "../../core/assert.ts";
import {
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
  type BackupDescription,
} from "./format.ts";

/**
 * Call begin() once, then slice() for each slice, then end() once. Each call returns the next part
 * of the backup, in a buffer of its own.
 */
export class BackupWriter {
  readonly #digest: Hash = createHash("sha256");
  #bytes = 0;
  #streamBytes = 0;
  #sliceCount = 0;

  /** Bytes written so far. */
  get bytes(): number {
    return this.#bytes;
  }

  begin(description: BackupDescription): Uint8Array<ArrayBuffer> {
    const json = encodeJson(description);
    const header = new Uint8Array(BACKUP_HEADER_BYTES + json.byteLength);
    const view = new DataView(header.buffer);
    view.setUint32(0, BACKUP_MAGIC, true);
    view.setUint32(4, BACKUP_VERSION, true);
    view.setUint32(8, json.byteLength, true);
    view.setUint32(12, backupHeaderChecksum(header, json), true);
    header.set(json, BACKUP_HEADER_BYTES);
    return this.#addToDigest(header);
  }

  /** Returns the slice with its header. A slice holds 1 byte to 256 KiB. */
  slice(bytes: Uint8Array): Uint8Array<ArrayBuffer> {
    assert(
      bytes.byteLength > 0 && bytes.byteLength <= BACKUP_SLICE_BYTES_MAX,
      "a backup slice is non-empty and within the size limit",
    );
    const slice = new Uint8Array(BACKUP_SLICE_HEADER_BYTES + bytes.byteLength);
    const view = new DataView(slice.buffer);
    view.setUint32(0, bytes.byteLength, true);
    view.setUint32(4, backupSliceChecksum(this.#sliceCount++, bytes), true);
    slice.set(bytes, BACKUP_SLICE_HEADER_BYTES);
    this.#streamBytes += bytes.byteLength;
    return this.#addToDigest(slice);
  }

  /** Returns the end marker, the padding and the digest. */
  end(): Uint8Array<ArrayBuffer> {
    const paddedBytes = BACKUP_END_BYTES + backupPaddingBytes(this.#bytes + BACKUP_END_BYTES);
    const end = new Uint8Array(paddedBytes + BACKUP_DIGEST_BYTES);
    const view = new DataView(end.buffer);
    view.setFloat64(8, this.#streamBytes, true);
    view.setUint32(4, backupSliceChecksum(this.#sliceCount, end.subarray(8, BACKUP_END_BYTES)), true);
    this.#addToDigest(end.subarray(0, paddedBytes));
    end.set(this.#digest.digest(), paddedBytes);
    this.#bytes += BACKUP_DIGEST_BYTES;
    return end;
  }

  #addToDigest(bytes: Uint8Array<ArrayBuffer>): Uint8Array<ArrayBuffer> {
    this.#digest.update(bytes);
    this.#bytes += bytes.byteLength;
    return bytes;
  }
}

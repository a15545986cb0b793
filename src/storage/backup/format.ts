/**
 * The backup format: the whole state at one revision as a single byte stream, for a file, a pipe or
 * the network. The slices carry the portable state stream (core/kv/snapshots/format.ts), which is
 * opaque here. This layer adds checksums and a digest, so that a reader can verify that the backup
 * is complete. Numbers are little-endian.
 *
 *   header   u32 magic "dbak" | u32 version | u32 length | u32 CRC | the description as JSON
 *   slice    u32 length, 1 to 262,144 | u32 CRC of the slice's number and its bytes | the bytes
 *   end      u32 0 | u32 CRC, as if it were the next slice | f64 length of the stream
 *   padding  zeros up to a multiple of 512 bytes
 *   digest   SHA-256 of everything before it
 *
 * A backup's size is therefore 32 more than a multiple of 512, as etcd's tools expect of a
 * snapshot.
 */
import { zlibCrc32 } from "../../host/node-builtins.ts";
import { isCount } from "../../core/count.ts";
import { isFeatureLevel } from "../../core/raft/configuration-codec.ts";

/** Backup metadata. */
export interface BackupDescription {
  readonly clusterId: string;
  readonly revision: number;
  /** The backup has no events at or below this revision. */
  readonly compactRevision: number;
  /** The index of the last log entry that the backup includes. */
  readonly index: number;
  /** The lease clock at that entry, in milliseconds. */
  readonly clockMs: number;
  /** The feature level required to read the backup (core/feature-levels.ts). */
  readonly featureLevel: number;
  /** The d-engine version that wrote the backup. */
  readonly writtenBy: string;
}

/** The text "dbak" as a little-endian number. */
export const BACKUP_MAGIC = 0x6b_61_62_64;
export const BACKUP_VERSION = 1;
export const BACKUP_HEADER_BYTES = 16;
export const BACKUP_DESCRIPTION_BYTES_MAX = 65_536;
export const BACKUP_SLICE_HEADER_BYTES = 8;
export const BACKUP_SLICE_BYTES_MAX: number = 256 << 10;
export const BACKUP_END_BYTES = 16;
export const BACKUP_BLOCK_BYTES = 512;
export const BACKUP_DIGEST_BYTES = 32;

/** Returns the CRC of the header's first 12 bytes and the description. */
export function backupHeaderChecksum(start: Uint8Array, description: Uint8Array): number {
  return zlibCrc32(description, zlibCrc32(start.subarray(0, 12)));
}

/**
 * Returns the CRC of a slice. For the end marker, `bytes` are its last eight bytes. The CRC covers
 * the slice number, so that missing or reordered slices are detected.
 */
export function backupSliceChecksum(sliceNumber: number, bytes: Uint8Array): number {
  const salt = new Uint8Array(4);
  new DataView(salt.buffer).setUint32(0, sliceNumber, true);
  return zlibCrc32(bytes, zlibCrc32(salt));
}

/** Returns the size of the padding after `bytesBefore` bytes. */
export function backupPaddingBytes(bytesBefore: number): number {
  return (BACKUP_BLOCK_BYTES - (bytesBefore % BACKUP_BLOCK_BYTES)) % BACKUP_BLOCK_BYTES;
}

/** Returns undefined if the value is not a description. */
export function readBackupDescription(value: unknown): BackupDescription | undefined {
  if (typeof value !== "object" || value === null) return undefined;
  const { clusterId, revision, compactRevision, index, clockMs, featureLevel, writtenBy } = value as Partial<BackupDescription>;
  if (typeof clusterId !== "string" || !/^[0-9a-f]{16}$/.test(clusterId)) return undefined;
  if (!isCount(revision) || revision < 1 || !isCount(compactRevision) || compactRevision > revision) return undefined;
  if (!isCount(index) || index < 1) return undefined;
  if (typeof clockMs !== "number" || !(clockMs >= 0 && clockMs <= Number.MAX_SAFE_INTEGER)) return undefined;
  if (!isFeatureLevel(featureLevel) || typeof writtenBy !== "string") return undefined;
  return { clusterId, revision, compactRevision, index, clockMs, featureLevel, writtenBy };
}

/** Returns whether a backup that starts with these bytes has this format rather than etcd's. */
export function isStreamFormat(start: Uint8Array): boolean {
  return start.length >= 4 && new DataView(start.buffer, start.byteOffset).getUint32(0, true) === BACKUP_MAGIC;
}

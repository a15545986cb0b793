/** Connects an uploader to a real bucket, on whichever thread runs the backup. */
import { createNodeRandom } from "../../host/node-random.ts";
import { ObjectCodec } from "../object-codec.ts";
import type { BackupPolicy } from "../options.ts";
import { Uploader, type UploaderOptions } from "./uploader.ts";
import { usableMemory } from "../../host/memory/node-memory.ts";
import { BACKUP_CATCH_UP_READ_BYTES, BACKUP_PART_BYTES } from "../limits.ts";
import type { Bucket } from "../buckets/bucket.ts";

/** Parts are smaller in a small container, because a base and an increment each hold up to four copies of one. */
const BACKUP_PART_MEMORY_DIVISOR = 128;
/** So are reads of the log. Each is copied on several threads, and `malloc` keeps many times its size for each of them. */
const BACKUP_READ_MEMORY_DIVISOR = 512;
/**
 * @message the backup's server does not implement conditional writes
 * Restores still work, but `discovery` needs another server (docs/discovery.md).
 */
const UNCONDITIONAL_WARNING =
  "the backup's server does not implement conditional writes, so a repeated upload may overwrite its object. " +
  "Restores do not depend on them, but discovery cannot use this server";

export interface UploadTarget {
  readonly bucket: Bucket;
  readonly encryptionKey: string | undefined;
  readonly policy: BackupPolicy;
}

export function createUploader(
  { bucket, encryptionKey, policy }: UploadTarget,
  { calls, clock, log }: Pick<UploaderOptions, "calls" | "clock" | "log">,
): Uploader {
  // Only this level becomes a process warning in an application without a logger.
  bucket.onUnconditionalWrite?.(() => log({ level: "error", message: UNCONDITIONAL_WARNING, fields: { url: bucket.url } }));
  const partBytes = Math.min(BACKUP_PART_BYTES, usableMemory() / BACKUP_PART_MEMORY_DIVISOR);
  const catchUpReadBytes = Math.min(BACKUP_CATCH_UP_READ_BYTES, Math.floor(usableMemory() / BACKUP_READ_MEMORY_DIVISOR));
  const codec = new ObjectCodec(encryptionKey);
  return new Uploader({ calls, partBytes, catchUpReadBytes, bucket, codec, policy, clock, random: createNodeRandom(), log });
}

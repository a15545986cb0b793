/** Loads a backup from a file or a stream, in etcd's format or in the stream format (storage/backup/format.ts). */
// oxlint-disable-next-line no-restricted-imports -- runs before any node or disk thread exists
import { closeSync, statSync } from "node:fs";
import { join } from "node:path";
import { BBOLT_PAGE_BYTES_MAX, SNAPSHOT_READ_STEP_BYTES } from "../etcd-snapshot/limits.ts";
import { OpenFile, withSpooledStream } from "../etcd-snapshot/snapshot-input.ts";
import { loadEtcdSnapshot, type LoadedEtcdSnapshot } from "../etcd-snapshot/snapshot-reader.ts";
import { randomId } from "../host/random.ts";
import { loadBackup, type LoadBackupOptions } from "../node/membership/restored-member.ts";
import { isStreamFormat } from "../storage/backup/format.ts";
import { ByteSource } from "../storage/backup/reader.ts";
import { openSync, createReadStream } from "../host/node-files.ts";

/** A stream of bytes, or the path of a file. */
export type BackupInput = AsyncIterable<Uint8Array> | string | URL;

interface BackupInputOptions extends LoadBackupOptions {
  readonly skipHashCheck: boolean;
  /** An existing directory in which a long stream may be spooled. */
  readonly spoolDirectory: string;
}

/** Rejects with CORRUPT, INCOMPATIBLE, or the error of reading the input. */
export async function loadBackupInput(from: BackupInput, options: BackupInputOptions): Promise<LoadedEtcdSnapshot> {
  if (typeof from !== "string" && !(from instanceof URL)) return loadStream(from, options);
  if (statSync(from).isFile()) {
    const descriptor = openSync(from, "r");
    try {
      const file = new OpenFile(descriptor);
      if (!isStreamFormat(file.read(0, Math.min(4, file.size)))) return await loadEtcdSnapshot(file, options);
    } finally {
      closeSync(descriptor);
    }
  }
  return loadStream(createReadStream(from, { highWaterMark: SNAPSHOT_READ_STEP_BYTES }), options);
}

async function loadStream(from: AsyncIterable<Uint8Array>, options: BackupInputOptions): Promise<LoadedEtcdSnapshot> {
  const source = new ByteSource(from, options.stop, false);
  try {
    const start = new Uint8Array(await source.read(2 * BBOLT_PAGE_BYTES_MAX));
    if (!isStreamFormat(start)) {
      const spoolPath = join(options.spoolDirectory, `.d-engine-restore-${randomId(options.random)}`);
      return await withSpooledStream(
        { start, source, spoolPath },
        () => options.pause(),
        (file) => loadEtcdSnapshot(file, options),
      );
    }
    const chunks = async function* (): AsyncGenerator<Uint8Array> {
      for (let chunk: Uint8Array = start; chunk.length > 0; chunk = await source.read(SNAPSHOT_READ_STEP_BYTES)) yield chunk;
    };
    const backup = await loadBackup(chunks(), options);
    return { ...backup, fileDigest: backup.digest, isFromEtcd: false, bumpedBy: 0, warnings: [] };
  } finally {
    source.close();
  }
}

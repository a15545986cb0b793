/** Creates a directory's disk server on real files, in either the disk thread or the caller's. */
import { FileError, type FileSystem } from "../../host/files/file-system.ts";
import { createNodeRandom } from "../../host/node-random.ts";
import { lockDataDirectory, type DataDirectoryLock } from "../data-directory-lock.ts";
import { loadRecordStoreOpener } from "../records/store-manager.ts";
import type { ModuleRef } from "../records/record-store.ts";
import { diskError } from "../storage-errors.ts";
import type { DiskProgress } from "./disk-protocol.ts";
import { DiskServer } from "./disk-server.ts";

export interface DiskOptions {
  readonly directory: string;
  /** Skips all syncs. Acknowledged writes may then be lost if the machine goes down. */
  readonly unsafeNoFsync: boolean;
  /** How long to wait for another process to release the directory, in milliseconds. Default 0. */
  readonly waitForDirMs?: number | undefined;
  readonly segmentBytes?: number | undefined;
  /** A custom record store, loaded in the thread that performs the file I/O. Default: the built-in store. */
  readonly store?: (ModuleRef & { readonly module: string }) | undefined;
}

/**
 * Locks the directory, creating it if needed. Rejects with IN_USE, NO_SPACE, DISK_FAILED or
 * INVALID_ARGUMENT. `isLocked` means that the caller has already locked the directory.
 */
export async function openDiskServer(
  options: DiskOptions & { readonly isLocked?: boolean | undefined },
  fileSystem: FileSystem,
  onProgress: (progress: DiskProgress) => void,
): Promise<{ readonly server: DiskServer; readonly lock: DataDirectoryLock }> {
  const { directory, segmentBytes } = options;
  const random = createNodeRandom();
  let lock: DataDirectoryLock = { release: () => {} };
  try {
    fileSystem.makeDirectory(directory);
    if (options.isLocked !== true) lock = await lockDataDirectory(directory, random, options.waitForDirMs);
    const openStore = await (options.store && loadRecordStoreOpener(options.store));
    const now = (): number => performance.now();
    return { server: new DiskServer(fileSystem, directory, { random, segmentBytes, now, openStore, onProgress }), lock };
  } catch (error) {
    lock.release();
    throw FileError.is(error) ? diskError(error, 0) : error;
  }
}

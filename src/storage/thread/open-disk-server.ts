/** Makes the disk server of a directory on real files, for the disk thread and for the caller's. */
import { FileError, type FileSystem } from "../../host/file-system.ts";
import { createNodeRandom } from "../../host/node-random.ts";
import { lockDataDirectory, type DataDirectoryLock } from "../data-directory-lock.ts";
import { recordStoreOpener } from "../records/disk-stores.ts";
import type { ModuleRef } from "../records/record-store.ts";
import { diskError } from "../storage-failure.ts";
import type { DiskProgress } from "./disk-protocol.ts";
import { createDiskServer, type DiskServer } from "./disk-server.ts";

export interface DiskOptions {
  readonly directory: string;
  /**
   * Leaves out every sync, if it is true. Then acknowledged writes may be lost when the machine
   * stops.
   */
  readonly unsafeNoFsync: boolean;
  /** How long to wait for another process that has the directory, in milliseconds. Default 0. */
  readonly waitForDirMs?: number | undefined;
  readonly segmentBytes?: number | undefined;
  /**
   * A user's own record store. It is loaded in the thread that makes the file calls. Default: the
   * store of this package.
   */
  readonly store?: (ModuleRef & { readonly module: string }) | undefined;
}

/**
 * Locks the directory, and makes it if there is none. Rejects with IN_USE, NO_SPACE, DISK_FAILED or
 * INVALID_ARGUMENT. `isLocked` says that the caller has locked the directory itself.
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
    const openStore = await recordStoreOpener(options.store);
    const now = (): number => performance.now();
    return {
      server: createDiskServer({ fileSystem, directory, options: { random, segmentBytes, now, openStore, onProgress } }),
      lock,
    };
  } catch (error) {
    lock.release();
    throw FileError.is(error) ? diskError(error, 0) : error;
  }
}

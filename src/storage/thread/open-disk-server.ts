/** Creates a directory's disk server on real files, in either the disk thread or the caller's. */
import { FileError, type FileSystem } from "../../host/files/file-system.ts";
import { createNodeRandom } from "../../host/node-random.ts";
import { lockDataDirectory, type DataDirectoryLock } from "../data-directory-lock.ts";
import { chooseBackends, type BackendOptions } from "../backends/node-backends.ts";
import { diskError } from "../storage-errors.ts";
import type { DiskProgress } from "./disk-protocol.ts";
import { DiskServer } from "./disk-server.ts";

export interface DiskOptions extends BackendOptions {
  /** How long to wait for another process to release the directory, in milliseconds. Default 0. */
  readonly waitForDirMs?: number | undefined;
  readonly segmentBytes?: number | undefined;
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
    const backends = await chooseBackends(options);
    const pause = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));
    const now = (): number => performance.now();
    return { server: new DiskServer(fileSystem, directory, { random, segmentBytes, now, backends, pause, onProgress }), lock };
  } catch (error) {
    lock.release();
    throw FileError.is(error) ? diskError(error, 0) : error;
  }
}

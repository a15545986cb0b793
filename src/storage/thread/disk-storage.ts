/** Opens a member's storage on real files. The directory is locked and the log recovered. */
import type { FileSystem } from "../../host/file-system.ts";
import type { DiskProgress } from "./disk-protocol.ts";
import { openDiskThread, openInlineDisk } from "./disk-thread.ts";
import { openStorage } from "./disk-client.ts";
import type { ModuleRef } from "../records/record-store.ts";
import type { Storage } from "../storage.ts";
import { createNodeFileSystem } from "../../host/node-file-system.ts";
import { createNodeClock } from "../../host/node-clock.ts";

export interface DiskStorageOptions {
  readonly directory: string;
  /**
   * Leaves out every sync, if it is true. Then acknowledged writes may be lost when the machine
   * stops.
   */
  readonly unsafeNoFsync: boolean;
  /**
   * How long to wait for another process that has the directory, in milliseconds. After that
   * opening rejects with IN_USE. Default 0.
   */
  readonly waitForDirMs?: number | undefined;
  /**
   * With "worker" a thread of its own makes the file calls, except those of appendAtOnce(). With
   * "inline" the caller's thread makes them all, so that each sync blocks it.
   */
  readonly thread: "worker" | "inline";
  /** The place of the disk thread's module. Bundled programs need it. */
  readonly workerUrl?: URL | string | undefined;
  /** The length of the log's segments. Default 64 MiB. */
  readonly segmentBytes?: number | undefined;
  /** A user's own record store. Default: the store of this package. */
  readonly store?: (ModuleRef & { readonly module: string }) | undefined;
  /** The file system to use. Only for "inline". */
  readonly fileSystem?: FileSystem | undefined;
  /**
   * When the storage opens, it reads this many bytes of the last entries into memory. Default 64
   * MiB.
   */
  readonly tailBytesMax?: number | undefined;
  /** Skips recovery, which has failed with CORRUPT. See Storage.setAside(). */
  readonly isCorrupt?: boolean | undefined;
  readonly onProgress?: ((progress: DiskProgress) => void) | undefined;
}

/**
 * Rejects with IN_USE, CORRUPT, INCOMPATIBLE, NO_SPACE, DISK_FAILED or INVALID_ARGUMENT. Then
 * nothing stays open or locked.
 */
export async function openDiskStorage(options: DiskStorageOptions): Promise<Storage> {
  const port = options.thread === "worker" ? await openDiskThread(options) : await openInlineDisk(options);
  const fileSystem = options.fileSystem ?? createNodeFileSystem({ sync: !options.unsafeNoFsync });
  const tailHost = { fileSystem, now: createNodeClock().now };
  const { tailBytesMax, isCorrupt, onProgress } = options;
  return openStorage({ port, tailHost, tailBytesMax, isCorrupt, onProgress });
}

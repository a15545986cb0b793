/** Opens a member's storage on real files: locks the directory and recovers the log. */
import type { FileSystem } from "../../host/files/file-system.ts";
import type { DiskPort, DiskProgress } from "./disk-protocol.ts";
import { openDiskThread, openInlineDisk } from "./disk-thread.ts";
import { openStorage } from "./disk-client.ts";
import type { BackendOptions } from "../backends/node-backends.ts";
import type { Storage } from "../storage.ts";
import { createNodeFileSystem } from "../../host/files/node-file-system.ts";
import { createNodeClock } from "../../host/time/node-clock.ts";
import { rejectUnknownOptions } from "../../errors.ts";

const KNOWN_OPTIONS: ReadonlySet<string> = new Set([
  "directory",
  "unsafeNoFsync",
  "waitForDirMs",
  "thread",
  "workerUrl",
  "segmentBytes",
  "store",
  "keepsBackend",
  "fileSystem",
  "maxTailBytes",
  "isCorrupt",
  "onProgress",
]);

export interface DiskStorageOptions extends BackendOptions {
  /**
   * How long to wait for another process to release the directory before rejecting with IN_USE, in
   * milliseconds. Default 0.
   */
  readonly waitForDirMs?: number | undefined;
  /**
   * With "worker", a dedicated thread performs all file I/O except that of appendInline(). With
   * "inline", the caller's thread performs all of it and blocks on each sync.
   */
  readonly thread: "worker" | "inline";
  /** Location of the disk thread's module. Required for bundled applications. */
  readonly workerUrl?: URL | string | undefined;
  /** Largest size of a log segment. Default 64 MiB. Under light load, segments are at most 8 MiB. */
  readonly segmentBytes?: number | undefined;
  /** The file system to use. Only for "inline". */
  readonly fileSystem?: FileSystem | undefined;
  /** Bytes of trailing log entries to load into memory on open. Default 64 MiB. */
  readonly maxTailBytes?: number | undefined;
  /** Skips recovery, which has failed with CORRUPT. See Storage.archiveCorrupt(). */
  readonly isCorrupt?: boolean | undefined;
  readonly onProgress?: ((progress: DiskProgress) => void) | undefined;
}

/**
 * Rejects with IN_USE, CORRUPT, INCOMPATIBLE, NO_SPACE, DISK_FAILED or INVALID_ARGUMENT, leaving
 * nothing open or locked.
 */
export async function openDiskStorage(options: DiskStorageOptions): Promise<Storage> {
  rejectUnknownOptions(options, KNOWN_OPTIONS, "options");
  const port = options.thread === "worker" ? await openDiskThread(options) : await openInlineDisk(options);
  return openStorageOn(port, options);
}

/** Recovers the log of a disk that is already running. Rejects like openDiskStorage(). */
export function openStorageOn(port: DiskPort, options: Omit<DiskStorageOptions, "thread">): Promise<Storage> {
  const fileSystem = options.fileSystem ?? createNodeFileSystem({ sync: !options.unsafeNoFsync });
  const inlineHost = { fileSystem, now: createNodeClock().now };
  const { maxTailBytes, isCorrupt, onProgress } = options;
  return openStorage({ port, inlineHost, maxTailBytes, isCorrupt, onProgress });
}

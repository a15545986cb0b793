/** The real FileSystem, built on synchronous `node:fs` calls, which bypass libuv's thread pool. */
import {
  closeSync,
  existsSync,
  fdatasyncSync,
  ftruncateSync,
  fstatSync,
  fsyncSync,
  readSync,
  readdirSync,
  statSync,
  writeSync,
} from "node:fs";
import { dirname, resolve } from "node:path";
import { FileError, type FileHandle, type FileSystem } from "./file-system.ts";
import { sleep } from "./node-busy-files.ts";
import { openSync, renameSync, rmSync, unlinkSync } from "./node-files.ts";
import { systemErrorCode, ignoreSystemError } from "../best-effort.ts";
import { FILE_FLAGS, mkdirForOwner, openForOwner } from "./node-file-owner.ts";
import { DESCRIPTOR_RETRY_MS } from "../limits.ts";

export interface NodeFileSystemOptions {
  /**
   * If false, nothing is synced and acknowledged writes may be lost if the machine crashes.
   * Default: true.
   */
  readonly sync?: boolean;
  /**
   * How long to retry an operation, in milliseconds, while the process or system is out of file
   * descriptors. Blocks the calling thread. Default: 0.
   */
  readonly descriptorWaitMs?: number;
}

export function createNodeFileSystem({ sync = true, descriptorWaitMs = 0 }: NodeFileSystemOptions = {}): FileSystem {
  /** Like withFileError(), but retries while no file descriptor is available. */
  function withDescriptor<T>(operation: string, path: string, run: () => T): T {
    for (let waitedMs = 0; ; waitedMs += DESCRIPTOR_RETRY_MS) {
      try {
        return run();
      } catch (error) {
        const errno = systemErrorCode(error);
        if ((errno !== "EMFILE" && errno !== "ENFILE") || waitedMs >= descriptorWaitMs) throw fileError(operation, path, error);
        sleep(DESCRIPTOR_RETRY_MS);
      }
    }
  }

  function syncDirectory(path: string): void {
    // Windows cannot open a directory, and NTFS journals directory entries automatically.
    if (!sync || process.platform === "win32") return;
    const descriptor = withDescriptor("syncDirectory", path, () => openSync(path, "r"));
    try {
      withFileError("syncDirectory", path, () => fsyncSync(descriptor));
    } finally {
      withFileError("syncDirectory", path, () => closeSync(descriptor));
    }
  }

  return {
    open: (path, mode) => {
      const descriptor = withDescriptor("open", path, () =>
        mode === "read" ? openSync(path, "r") : openForOwner(path, FILE_FLAGS[mode]),
      );
      return new NodeFileHandle(path, descriptor, sync);
    },
    list: (directory) => withDescriptor("list", directory, () => readdirSync(directory)).sort(),
    exists: (path) => existsSync(path),
    makeDirectory: (path) => {
      const created = withFileError("makeDirectory", path, () => createDirectories(resolve(path)));
      // The new directory's entry in its parent must be durable too.
      for (const directory of created) syncDirectory(dirname(directory));
    },
    rename: (from, to) => withFileError("rename", from, () => renameSync(from, to)),
    remove: (path) => withFileError("remove", path, () => ignoreSystemError("ENOENT", () => unlinkSync(path))),
    removeDirectory: (path) => withDescriptor("removeDirectory", path, () => rmSync(path, { recursive: true, force: true })),
    syncDirectory,
    identify: (path) => {
      const { ino, birthtimeNs, ctimeNs } = withFileError("stat", path, () => statSync(path, { bigint: true }));
      return { inode: String(ino), bornAt: String(birthtimeNs), changedAt: String(ctimeNs) };
    },
  };
}

class NodeFileHandle implements FileHandle {
  readonly path: string;
  readonly #descriptor: number;
  readonly #sync: boolean;
  #isOpen = true;

  constructor(path: string, descriptor: number, sync: boolean) {
    this.path = path;
    this.#descriptor = descriptor;
    this.#sync = sync;
  }

  size(): number {
    return withFileError("size", this.path, () => fstatSync(this.#descriptor).size);
  }

  read(into: Uint8Array, position: number): number {
    let bytesRead = 0;
    try {
      while (bytesRead < into.byteLength) {
        const count = readSync(this.#descriptor, into, bytesRead, into.byteLength - bytesRead, position + bytesRead);
        if (count === 0) break;
        bytesRead += count;
      }
    } catch (error) {
      throw fileError("read", this.path, error);
    }
    return bytesRead;
  }

  write(bytes: Uint8Array, position: number): void {
    try {
      for (let done = 0; done < bytes.byteLength;)
        done += writeSync(this.#descriptor, bytes, done, bytes.byteLength - done, position + done);
    } catch (error) {
      throw fileError("write", this.path, error);
    }
  }

  truncate(bytes: number): void {
    withFileError("truncate", this.path, () => ftruncateSync(this.#descriptor, bytes));
  }

  dataSync(): void {
    if (this.#sync) withFileError("dataSync", this.path, () => fdatasyncSync(this.#descriptor));
  }

  close(): void {
    if (!this.#isOpen) return;
    this.#isOpen = false;
    withFileError("close", this.path, () => closeSync(this.#descriptor));
  }
}

/** Returns the directories that were missing, deepest first. Creates them one at a time, so that each gets the right owner. */
function createDirectories(target: string): readonly string[] {
  const missing: string[] = [];
  for (let ancestor = target; !existsSync(ancestor); ancestor = dirname(ancestor)) {
    missing.push(ancestor);
    // On Windows even the root can be missing.
    if (dirname(ancestor) === ancestor) break;
  }
  for (const directory of missing.toReversed()) createDirectory(directory);
  if (missing.length === 0) createDirectory(target);
  return missing;
}

/** Creates one directory, tolerating a race with another process that creates it. */
function createDirectory(directory: string): void {
  try {
    mkdirForOwner(directory);
  } catch (error) {
    if (systemErrorCode(error) !== "EEXIST" || statSync(directory, { throwIfNoEntry: false })?.isDirectory() !== true)
      throw error;
  }
}

function fileError(operation: string, path: string, cause: unknown): FileError {
  return new FileError({ operation, path, errno: systemErrorCode(cause) ?? "UNKNOWN", cause });
}

function withFileError<T>(operation: string, path: string, run: () => T): T {
  try {
    return run();
  } catch (error) {
    throw fileError(operation, path, error);
  }
}

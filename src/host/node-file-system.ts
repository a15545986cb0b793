/** The real FileSystem, built on synchronous `node:fs` calls, which bypass libuv's thread pool. */
import {
  closeSync,
  existsSync,
  fdatasyncSync,
  ftruncateSync,
  fstatSync,
  fsyncSync,
  mkdirSync,
  readSync,
  readdirSync,
  statSync,
  writeSync,
} from "node:fs";
import { dirname, resolve } from "node:path";
import { FileError, type FileHandle, type FileSystem } from "./file-system.ts";
import { sleep } from "./node-busy-files.ts";
import { openSync, renameSync, rmSync, unlinkSync } from "./node-files.ts";
import { systemErrorCode, ignoreSystemError } from "./best-effort.ts";

/**
 * Delay between retries of a file operation while file descriptors are exhausted. Whatever
 * exhausted them usually releases some soon.
 */
const DESCRIPTOR_RETRY_MS = 20;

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

export function createNodeFileSystem(options: NodeFileSystemOptions = {}): FileSystem {
  return new NodeFileSystem(options.sync ?? true, options.descriptorWaitMs ?? 0);
}

const FLAGS = { create: "wx+", write: "r+", read: "r" } as const;

class NodeFileSystem implements FileSystem {
  readonly #sync: boolean;
  readonly #descriptorWaitMs: number;

  constructor(sync: boolean, descriptorWaitMs: number) {
    this.#sync = sync;
    this.#descriptorWaitMs = descriptorWaitMs;
  }

  /** Like withFileError(), but retries while no file descriptor is available. */
  #withDescriptor<T>(operation: string, path: string, run: () => T): T {
    for (let waitedMs = 0; ; waitedMs += DESCRIPTOR_RETRY_MS) {
      try {
        return run();
      } catch (error) {
        const errno = systemErrorCode(error);
        if ((errno !== "EMFILE" && errno !== "ENFILE") || waitedMs >= this.#descriptorWaitMs)
          throw fileError(operation, path, error);
        sleep(DESCRIPTOR_RETRY_MS);
      }
    }
  }

  open(path: string, mode: "create" | "write" | "read"): FileHandle {
    const descriptor = this.#withDescriptor("open", path, () => openSync(path, FLAGS[mode], 0o600));
    return new NodeFileHandle(path, descriptor, this.#sync);
  }

  list(directory: string): readonly string[] {
    return this.#withDescriptor("list", directory, () => readdirSync(directory)).sort();
  }

  exists(path: string): boolean {
    return existsSync(path);
  }

  makeDirectory(path: string): void {
    const missing: string[] = [];
    try {
      // Create the directories one at a time, because Node.js's `recursive` option never returns
      // for some paths on some systems.
      const target = resolve(path);
      for (let ancestor = target; !existsSync(ancestor); ancestor = dirname(ancestor)) {
        missing.push(ancestor);
        // On Windows even the root can be missing.
        if (dirname(ancestor) === ancestor) break;
      }
      for (const directory of missing.toReversed()) createDirectory(directory);
      if (missing.length === 0) createDirectory(target);
    } catch (error) {
      throw fileError("makeDirectory", path, error);
    }
    // The new directory's entry in its parent must be durable too.
    for (const created of missing) this.syncDirectory(dirname(created));
  }

  rename(from: string, to: string): void {
    withFileError("rename", from, () => renameSync(from, to));
  }

  remove(path: string): void {
    withFileError("remove", path, () => ignoreSystemError("ENOENT", () => unlinkSync(path)));
  }

  removeDirectory(path: string): void {
    this.#withDescriptor("removeDirectory", path, () => rmSync(path, { recursive: true, force: true }));
  }

  syncDirectory(path: string): void {
    // Windows cannot open a directory, and NTFS journals directory entries automatically.
    if (!this.#sync || process.platform === "win32") return;
    const descriptor = this.#withDescriptor("syncDirectory", path, () => openSync(path, "r"));
    try {
      withFileError("syncDirectory", path, () => fsyncSync(descriptor));
    } finally {
      withFileError("syncDirectory", path, () => closeSync(descriptor));
    }
  }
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

/** Creates one directory, tolerating a race with another process that creates it. */
function createDirectory(directory: string): void {
  try {
    mkdirSync(directory, { mode: 0o700 });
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

/**
 * The synchronous file operations that storage is built on.
 *
 * The real implementation wraps `node:fs`. It is called from the disk thread, and from the node's
 * thread in a single-member cluster. Other threads call it only at their caller's request. The
 * simulator's implementation models sectors, unsynced writes and faults. Every method throws
 * FileError on failure. Operations are retried only while file descriptors are exhausted
 * (NodeFileSystemOptions) or another program holds the file (node-busy-files.ts).
 */
export interface FileSystem {
  /**
   * Opens a file. "create" fails if the file exists. "write" opens an existing file for reading
   * and writing, and "read" for reading only.
   */
  open(path: string, mode: "create" | "write" | "read"): FileHandle;
  /** Returns the names in the directory, sorted. */
  list(directory: string): readonly string[];
  exists(path: string): boolean;
  /** Creates the directory and any missing parents. */
  makeDirectory(path: string): void;
  /** Renames a file, replacing `to` if it exists. Durable after syncDirectory() on its directory. */
  rename(from: string, to: string): void;
  /** Removes a file if it exists. Durable after syncDirectory() on its directory. */
  remove(path: string): void;
  /** Recursively removes a directory if it exists. Durable after syncDirectory() on its parent. */
  removeDirectory(path: string): void;
  syncDirectory(path: string): void;
  /** Absent if nothing distinguishes a file from its copy. */
  identify?: ((path: string) => FileIdentity) | undefined;
}

/** The inode number, the birth time and the time of the last change of status, for comparing only. */
export type FileIdentity = Readonly<Record<"inode" | "bornAt" | "changedAt", string>>;

export interface FileHandle {
  readonly path: string;
  size(): number;
  /** Reads into `into` from `position` and returns the byte count, which is short only at end of file. */
  read(into: Uint8Array, position: number): number;
  /** Writes all of `bytes` at `position`, or throws. Not durable until dataSync(). */
  write(bytes: Uint8Array, position: number): void;
  /**
   * Truncates the file to `bytes` bytes, which must not exceed its size. A crash before dataSync()
   * may undo the truncation.
   */
  truncate(bytes: number): void;
  /**
   * Makes written data durable (fdatasync). After a failure, the state of unsynced data is unknown
   * and the call must not be retried on this handle.
   */
  dataSync(): void;
  close(): void;
}

const BRAND = Symbol.for("d-engine.FileError");

/** A failed file operation, with the OS error code. */
export class FileError extends Error {
  readonly operation: string;
  readonly path: string;
  /** The error code, such as "ENOSPC" or "EIO". */
  readonly errno: string;
  /** A backend's own message, if the code alone does not explain the failure. */
  readonly reason: string | undefined;

  constructor(failure: Pick<FileError, "operation" | "path" | "errno"> & { readonly reason?: string; readonly cause?: unknown }) {
    super(`${failure.operation} ${failure.path}: ${failure.errno}`, { cause: failure.cause });
    this.reason = failure.reason;
    this.name = "FileError";
    this.operation = failure.operation;
    this.path = failure.path;
    this.errno = failure.errno;
    Object.defineProperty(this, BRAND, { value: true });
  }

  /**
   * Returns whether an error is a FileError, even from another copy of the package. A custom record
   * store loads one copy and the disk thread has another.
   */
  static is(error: unknown): error is FileError {
    return typeof error === "object" && error !== null && BRAND in error;
  }
}

/** Opens a file for the duration of `use`. */
export function withOpenFile<T>(
  fileSystem: FileSystem,
  path: string,
  mode: Parameters<FileSystem["open"]>[1],
  use: (file: FileHandle) => T,
): T {
  const file = fileSystem.open(path, mode);
  try {
    return use(file);
  } finally {
    file.close();
  }
}

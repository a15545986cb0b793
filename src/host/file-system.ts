/**
 * The synchronous file calls that storage is built on.
 *
 * The real implementation wraps `node:fs`. The disk thread calls it, and so does the node's thread
 * of a member that is alone. Other threads do only if their caller has asked for that. The
 * simulator's implementation knows sectors, unsynced writes and faults. Every method throws a
 * FileError. No operation is repeated, except while too many files are open
 * (NodeFileSystemOptions).
 */
export interface FileSystem {
  /**
   * Opens a file. "create" fails if the file exists. "write" opens an existing file for reading
   * and writing, and "read" for reading only.
   */
  open(path: string, mode: "create" | "write" | "read"): FileHandle;
  /** Returns the sorted names in the directory. */
  list(directory: string): readonly string[];
  exists(path: string): boolean;
  /** Makes the directory and all missing directories above it. */
  makeDirectory(path: string): void;
  /**
   * Renames a file and replaces `to` if it exists. The change is durable once syncDirectory() of
   * the directory has returned.
   */
  rename(from: string, to: string): void;
  /**
   * Removes a file. A missing file is not an error. The change is durable once syncDirectory() of
   * the directory has returned.
   */
  remove(path: string): void;
  /**
   * Removes a directory and everything in it. A missing directory is not an error. The change is
   * durable once syncDirectory() of the directory above has returned.
   */
  removeDirectory(path: string): void;
  syncDirectory(path: string): void;
}

/** An open file. */
export interface FileHandle {
  readonly path: string;
  size(): number;
  /**
   * Fills `into` with the bytes from `position`. Returns how many bytes there were, which are
   * fewer only at the end of the file.
   */
  read(into: Uint8Array, position: number): number;
  /** Writes all of `bytes` at `position`, or throws. They are durable only after dataSync(). */
  write(bytes: Uint8Array, position: number): void;
  /**
   * Shortens the file to its first `bytes` bytes. The file must have that many. Until dataSync(),
   * a crash may bring back the rest.
   */
  truncate(bytes: number): void;
  /**
   * Makes written bytes durable (fdatasync). If it fails, nothing is known about the bytes that
   * were not synced, and it must not be called again on this handle.
   */
  dataSync(): void;
  close(): void;
}

const BRAND = Symbol.for("d-engine.FileError");

/** Reports a failed file call, with the error code of the operating system. */
export class FileError extends Error {
  readonly operation: string;
  readonly path: string;
  /** The error code, such as "ENOSPC" or "EIO". */
  readonly errno: string;

  constructor(failure: { readonly operation: string; readonly path: string; readonly errno: string; readonly cause?: unknown }) {
    super(`${failure.operation} ${failure.path}: ${failure.errno}`, { cause: failure.cause });
    this.name = "FileError";
    this.operation = failure.operation;
    this.path = failure.path;
    this.errno = failure.errno;
    Object.defineProperty(this, BRAND, { value: true });
  }

  /**
   * Tells whether an error is a FileError. This also works if it comes from another copy of the
   * package: a user's own record store loads one copy, and the disk thread has another.
   */
  static is(error: unknown): error is FileError {
    return typeof error === "object" && error !== null && BRAND in error;
  }
}

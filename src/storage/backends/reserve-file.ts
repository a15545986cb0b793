/**
 * A file of zeros that holds disk space for a backend's log. Unlike the built-in log's spare, the backend cannot write into it,
 * so the file is truncated when the disk fills up, and another program may take that space first.
 */
import { withOpenFile, type FileSystem } from "../../host/files/file-system.ts";
import { WAL_SLICE_BYTES } from "../limits.ts";
import { unlessNoSpace } from "../storage-errors.ts";

export const RESERVE_NAME = "reserve";
/** It holds the largest group commit, besides what a database has yet to move from its journal to its main file. */
const RESERVE_BYTES = 8 * 1024 * 1024;
/** The reserve is released in this many steps, so that the node sees it shrink, and stops accepting writes in time. */
const RESERVE_STEPS = 8;

export class ReserveFile {
  bytes = 0;
  readonly #fileSystem: FileSystem;
  readonly #path: string;
  readonly #targetBytes: number;

  /** The reserve is no larger than a segment of the built-in log could be. */
  constructor({ fileSystem, directory, segmentBytes }: { fileSystem: FileSystem; directory: string; segmentBytes: number }) {
    this.#fileSystem = fileSystem;
    this.#path = `${directory}/${RESERVE_NAME}`;
    this.#targetBytes = Math.min(RESERVE_BYTES, segmentBytes);
    if (fileSystem.exists(this.#path)) this.bytes = withOpenFile(fileSystem, this.#path, "read", (file) => file.size());
  }

  get isComplete(): boolean {
    return this.bytes >= this.#targetBytes;
  }

  /** Whether a release would leave some of the reserve. */
  get hasStepToSpare(): boolean {
    return this.bytes > this.#stepBytes;
  }

  get #stepBytes(): number {
    return Math.ceil(this.#targetBytes / RESERVE_STEPS);
  }

  /** Adds one slice, and returns whether there was space for it. */
  grow(): boolean {
    const mode = this.#fileSystem.exists(this.#path) ? "write" : "create";
    const hasGrown = unlessNoSpace(() =>
      withOpenFile(this.#fileSystem, this.#path, mode, (file) => {
        const size = file.size();
        try {
          file.write(new Uint8Array(Math.min(WAL_SLICE_BYTES, Math.max(0, this.#targetBytes - size))), size);
          // Some file systems allocate the space only now.
          file.dataSync();
        } finally {
          this.bytes = file.size();
        }
        return true;
      }),
    );
    return hasGrown === true;
  }

  /** Frees one step of the reserve, and returns false if there was none. */
  release(): boolean {
    if (this.bytes === 0) return false;
    const bytes = Math.max(0, this.bytes - this.#stepBytes);
    const isTruncated = (): true =>
      withOpenFile(this.#fileSystem, this.#path, "write", (file) => {
        file.truncate(bytes);
        file.dataSync();
        return true;
      });
    // On some file systems, even truncating a file needs free space.
    this.bytes = unlessNoSpace(isTruncated) === true ? bytes : 0;
    if (this.bytes === 0) this.#fileSystem.remove(this.#path);
    return true;
  }
}

/**
 * Reads groups of the log while the log is in use. Callers often ask for slices that are smaller
 * than a group. So the last group is kept in memory, and each group is read from the disk only
 * once. The same memory is used for the next group, which saves work for the garbage collector.
 */
import type { FileSystem } from "../../host/file-system.ts";
import { GROUP_HEADER_BYTES, readGroupHeader, verifyGroup } from "./log-format.ts";
import { describeBytes, type Segment } from "./segment.ts";
import { corrupt } from "../storage-failure.ts";

/**
 * This much memory is kept from one group to the next. The disk joins appends to groups of about
 * this length.
 */
const READ_BUFFER_BYTES_MAX = 4 * 1024 * 1024;

export class GroupReader {
  readonly #fileSystem: FileSystem;
  readonly #header = new Uint8Array(GROUP_HEADER_BYTES);
  #buffer = new Uint8Array(0);
  /** The length of the group in the buffer. It is 0 if there is none. */
  #bytes = 0;
  #nonce = 0;
  #segment = 0;
  #offset = 0;

  constructor(fileSystem: FileSystem) {
    this.#fileSystem = fileSystem;
  }

  /**
   * Returns the group at `offset`, with its header. It is a view that is valid until the next call.
   * Throws CORRUPT if there is no valid group.
   */
  read(segment: Segment, offset: number): Uint8Array {
    // The group in memory is still correct, because no place of a segment is written twice.
    const isKept =
      this.#bytes > 0 && this.#segment === segment.number && this.#nonce === segment.nonce && this.#offset === offset;
    if (isKept) return this.#buffer.subarray(0, this.#bytes);
    this.#bytes = 0;
    const file = segment.file ?? this.#fileSystem.open(segment.path, "read");
    try {
      file.read(this.#header, offset);
      const header = readGroupHeader(this.#header);
      const bad = (): Error =>
        corrupt({ path: segment.path, offset, expected: "the group written here", found: describeBytes(this.#header) });
      const length = GROUP_HEADER_BYTES + (header?.recordBytes ?? 0);
      if (header === undefined || offset + length > segment.usedBytes) throw bad();
      const group = this.#room(length);
      file.read(group, offset);
      if (!verifyGroup({ segment: segment.number, nonce: segment.nonce, offset }, group)) throw bad();
      this.#bytes = length;
      this.#segment = segment.number;
      this.#nonce = segment.nonce;
      this.#offset = offset;
      return group;
    } finally {
      if (segment.file === undefined) file.close();
    }
  }

  #room(bytes: number): Uint8Array {
    const isTooLarge = this.#buffer.byteLength > READ_BUFFER_BYTES_MAX && bytes <= READ_BUFFER_BYTES_MAX;
    if (bytes > this.#buffer.byteLength || isTooLarge) this.#buffer = new Uint8Array(bytes);
    return this.#buffer.subarray(0, bytes);
  }
}

/**
 * Reads groups from a live log. Callers often request slices smaller than a group, so the last
 * group is cached to read each from disk only once. Its memory is reused for the next group, which
 * reduces GC pressure.
 */
import type { FileSystem } from "../../host/files/file-system.ts";
import {
  GROUP_HEADER_BYTES,
  GroupBuffer,
  LOG_FORMAT_VERSION,
  decodeGroup,
  readGroupHeader,
  storedBytes,
  verifyGroup,
} from "./log-format.ts";
import { describeBytes, type Segment } from "./segment.ts";
import { corruptFileError } from "../storage-errors.ts";

export class GroupReader {
  readonly #fileSystem: FileSystem;
  readonly #header = new Uint8Array(GROUP_HEADER_BYTES);
  readonly #storedBuffer = new GroupBuffer();
  readonly #decodedBuffer = new GroupBuffer();
  #cached: { readonly segment: Segment; readonly offset: number; readonly group: Uint8Array } | undefined;

  constructor(fileSystem: FileSystem) {
    this.#fileSystem = fileSystem;
  }

  /**
   * Returns the group at `offset`, including its header, as a view that is valid until the next
   * call. Throws CORRUPT if there is no valid group.
   */
  read(segment: Segment, offset: number): Uint8Array {
    // The cached group is still valid, because no offset in a segment is written twice.
    if (this.#cached?.segment === segment && this.#cached.offset === offset) return this.#cached.group;
    this.#cached = undefined;
    const file = segment.file ?? this.#fileSystem.open(segment.path, "read");
    try {
      file.read(this.#header, offset);
      const header = readGroupHeader(this.#header);
      const corruptError = (): Error => corruptFileError(segment.path, offset, "a valid group", describeBytes(this.#header));
      const length = storedBytes(LOG_FORMAT_VERSION, GROUP_HEADER_BYTES + (header?.recordBytes ?? 0));
      if (header?.version !== LOG_FORMAT_VERSION || offset + length > segment.usedBytes) throw corruptError();
      const stored = this.#storedBuffer.acquire(length);
      file.read(stored, offset);
      const group = decodeGroup(header, stored, this.#decodedBuffer);
      if (!verifyGroup({ segment: segment.number, nonce: segment.nonce, offset }, group)) throw corruptError();
      this.#cached = { segment, offset, group };
      return group;
    } finally {
      if (segment.file === undefined) file.close();
    }
  }
}

/**
 * A log segment: naming the file, and reading its head and other groups. A segment gets its name
 * only after its head is synced, so an invalid head means corruption rather than power loss.
 */
import { decodeJson } from "../../host/text.ts";
import { FileError, withOpenFile, type FileHandle, type FileSystem } from "../../host/files/file-system.ts";
import * as format from "./log-format.ts";
import { readSegmentHead, type SegmentHead } from "./log-state.ts";
import { corruptFileError, formatVersionError, unlessNoSpace } from "../storage-errors.ts";
import { wordAt } from "../../core/bytes.ts";

/** Size of the chunks in which a segment is scanned, so that small groups do not each cost a system call. */
const SEGMENT_READ_BUFFER_BYTES = 1024 * 1024;

/** What the segments of the log and of a record store have in common. */
export interface SegmentFile {
  readonly number: number;
  readonly path: string;
  readonly nonce: number;
  /** Offset of the first data group. */
  readonly headBytes: number;
  /** Offset at which the next group will start: the end of the log's last group, or of a store's last complete batch. */
  usedBytes: number;
  /** The file size, including anything after that. */
  fileBytes: number;
  /** Open for writing in the last segment, and for reading in a store's other segments. May be closed. */
  file: FileHandle | undefined;
}

export interface Segment extends SegmentFile {
  readonly head: SegmentHead;
  /**
   * False if this segment or a later one has an entry at or below `head.lastIndex`, in which case
   * the log cannot start with this segment.
   */
  mayBeFirst: boolean;
}

/** A segment of which only the head has been read. */
export interface SegmentStart<Head> {
  readonly head: Head;
  /** The number of the group that holds the head. */
  readonly groupNumber: number;
  readonly segment: SegmentFile;
}

/**
 * Truncates the file after its last valid group, dropping only zeros or an obsolete group. A power
 * loss may undo this, which is harmless.
 */
export function truncateSegment(fileSystem: FileSystem, segment: Segment): void {
  withOpenFile(fileSystem, segment.path, "write", (file) =>
    // On some file systems, even truncating a file needs free space.
    unlessNoSpace(() => {
      // The file may be larger than `fileBytes` after a write failed on a full disk.
      if (file.size() > segment.usedBytes) file.truncate(segment.usedBytes);
      segment.fileBytes = file.size();
    }),
  );
}

/**
 * Overwrites a part of a file with itself, so that the next sync writes it to the disk even if a failed
 * one has marked its pages clean. A power loss cannot damage it, because sectors are written atomically.
 */
export function rewriteRange(file: FileHandle, start: number, end: number): void {
  const buffer = new Uint8Array(Math.min(end - start, SEGMENT_READ_BUFFER_BYTES));
  for (let position = start; position < end; position += buffer.byteLength) {
    const bytes = file.read(buffer.subarray(0, end - position), position);
    file.write(buffer.subarray(0, bytes), position);
  }
}

const SEGMENT_NAME = /^(\d{12})\.log$/;

export function segmentPath(directory: string, number: number): string {
  return `${directory}/${String(number).padStart(12, "0")}.log`;
}

/** Returns undefined if the file is not a segment. */
export function parseSegmentNumber(name: string): number | undefined {
  const match = SEGMENT_NAME.exec(name);
  return match === null ? undefined : Number(match[1]);
}

/** The buffer through which segments are read. Readers may share it if they do not use it concurrently. */
export class ReadWindow {
  buffer: Uint8Array = new Uint8Array(0);
  readonly decoded: format.GroupBuffer = new format.GroupBuffer();
  filledBy: SegmentReader | undefined;
}

export class SegmentReader {
  readonly path: string;
  readonly number: number;
  readonly fileBytes: number;
  /** Set by readHead(). */
  nonce = 0;
  /** The format version of this kind of segment. */
  version: number = format.LOG_FORMAT_VERSION;
  readonly #file: FileHandle;
  /** Reused for each part of the file, to reduce GC pressure. */
  readonly #sharedWindow: ReadWindow;
  #window: Uint8Array = new Uint8Array(0);
  #windowOffset = 0;

  constructor(fileSystem: FileSystem, path: string, number: number, window: ReadWindow = new ReadWindow()) {
    this.path = path;
    this.number = number;
    this.#sharedWindow = window;
    this.#file = fileSystem.open(path, "read");
    this.fileBytes = this.#file.size();
  }

  close(): void {
    this.#file.close();
  }

  /**
   * Returns a view of the file, which is shorter at the end of the file. It is valid until the next
   * call to a reader with the same buffer.
   */
  view(offset: number, bytes: number): Uint8Array {
    const length = Math.max(0, Math.min(bytes, this.fileBytes - offset));
    const sharedWindow = this.#sharedWindow;
    const isOutside = offset < this.#windowOffset || offset + length > this.#windowOffset + this.#window.byteLength;
    if (isOutside || sharedWindow.filledBy !== this) {
      const size = Math.min(Math.max(length, SEGMENT_READ_BUFFER_BYTES), this.fileBytes - offset);
      if (size > sharedWindow.buffer.byteLength) sharedWindow.buffer = new Uint8Array(size);
      sharedWindow.filledBy = this;
      const window = sharedWindow.buffer.subarray(0, Math.max(0, size));
      const bytesRead = window.byteLength === 0 ? 0 : this.#file.read(window, offset);
      this.#window = window.subarray(0, bytesRead);
      this.#windowOffset = offset;
    }
    const from = offset - this.#windowOffset;
    return this.#window.subarray(from, from + length);
  }

  /**
   * Returns a view of the group at `offset`, including its header, or undefined if there is no
   * valid group. `end` is the offset of the next group. Throws INCOMPATIBLE for another format.
   */
  readGroup(
    offset: number,
  ): { readonly header: format.GroupHeader; readonly bytes: Uint8Array; readonly end: number } | undefined {
    const header = format.readGroupHeader(this.view(offset, format.GROUP_HEADER_BYTES));
    if (header === undefined || (offset > 0 && header.nonce !== this.nonce)) return undefined;
    const length = format.storedBytes(header.version, format.GROUP_HEADER_BYTES + header.recordBytes);
    if (offset + length > this.fileBytes) return undefined;
    const stored = this.view(offset, length);
    if (stored.byteLength < length) return undefined;
    const bytes = format.decodeGroup(header, stored, this.#sharedWindow.decoded);
    if (!format.verifyGroup({ segment: this.number, nonce: header.nonce, offset }, bytes)) return undefined;
    if (header.version !== this.version) throw formatVersionError(this.path, { found: header.version, supported: this.version });
    return { header, bytes, end: offset + format.roundUpToSector(length) };
  }

  /** Returns the error for an offset at which the expected group is missing. */
  corruptError(offset: number, expected: string): Error {
    return corruptFileError(this.path, offset, expected, describeBytes(this.view(offset, format.GROUP_HEADER_BYTES)));
  }

  readLogHead(): SegmentStart<SegmentHead> {
    return this.readHead(format.RECORD_HEAD, readSegmentHead);
  }

  /**
   * Reads the head, a single record of the given kind. Its nonce is needed to read the other
   * groups. Throws CORRUPT if the head is invalid.
   */
  readHead<Head extends { readonly segment: number }>(
    kind: number,
    read: (value: object | undefined) => Head | undefined,
  ): SegmentStart<Head> {
    const group = this.readGroup(0);
    const isHead = group?.header.kind === "head" && wordAt(group.bytes, format.GROUP_HEADER_BYTES + 4) === kind;
    const head = isHead
      ? read(decodeJson(group.bytes.subarray(format.GROUP_HEADER_BYTES + format.LOG_RECORD_HEADER_BYTES)))
      : undefined;
    if (group === undefined || head?.segment !== this.number) throw this.corruptError(0, `head of segment ${this.number}`);
    this.nonce = group.header.nonce;
    const { number, path, nonce, fileBytes } = this;
    const segment = { number, path, nonce, headBytes: group.end, usedBytes: group.end, fileBytes, file: undefined };
    return { head, groupNumber: group.header.number, segment };
  }

  /**
   * Examines what follows the last valid group, which has `number` and ends at `offset`. Returns the
   * length of the torn write there, 0 if there is none, or undefined if synced data is damaged.
   */
  tornBytes(offset: number, number: number): number | undefined {
    const { nonce } = this;
    // If all of the group's sectors were written, it is not torn: it may have been acknowledged and then corrupted.
    for (let position = offset; ; position += format.SECTOR_BYTES) {
      const state = format.sectorState({ nonce, offset: position }, this.view(position, format.SECTOR_BYTES));
      if (state === "unwritten") break;
      if (state !== "written") return undefined;
    }
    let end = offset;
    for (let position = offset; position < this.fileBytes; position += SEGMENT_READ_BUFFER_BYTES) {
      const bytes = format.stampedBytes(nonce, this.view(position, SEGMENT_READ_BUFFER_BYTES));
      if (bytes > 0) end = position + bytes;
    }
    return end > offset && this.#hasGroupAfter(offset, number) ? undefined : end - offset;
  }

  /**
   * Returns whether a valid group numbered above `number` exists at or after `offset`. Tries every
   * sector, because an invalid group's length cannot be trusted. Only headers with the right nonce
   * are verified, and callers never see the nonce, so stored values cannot make this slow.
   */
  #hasGroupAfter(offset: number, number: number): boolean {
    for (let position = offset; position + format.GROUP_HEADER_BYTES <= this.fileBytes; position += format.SECTOR_BYTES) {
      const firstByte = this.#sharedWindow.filledBy === this ? this.#window[position - this.#windowOffset] : undefined;
      // Most of these sectors hold zeros, and no header begins with a zero.
      if (firstByte === 0) continue;
      const header = format.readGroupHeader(this.view(position, format.GROUP_HEADER_BYTES));
      if (header === undefined || header.nonce !== this.nonce || header.number <= number) continue;
      if (this.readGroup(position) !== undefined) return true;
    }
    return false;
  }
}

/** Describes what was found instead of a group, for a CORRUPT error message. */
export function describeBytes(bytes: Uint8Array): string {
  if (bytes.byteLength < format.GROUP_HEADER_BYTES) return "end of file";
  const header = format.readGroupHeader(bytes);
  if (header !== undefined) return `a checksum or sequence mismatch (group ${header.number}, ${header.recordBytes} bytes)`;
  return bytes.every((byte) => byte === 0) ? "zeros" : "no group header";
}

/**
 * Marks the segments at which the log can no longer start, because an entry after their head
 * replaced one before it.
 */
export function markReplacedSegments(segments: readonly Segment[], firstIndex: number): void {
  for (const segment of segments) if (segment.head.lastIndex >= firstIndex) segment.mayBeFirst = false;
}

/**
 * Throws if the file has been unlinked, for example because the whole directory was deleted.
 * Nothing written to such a file could be read back.
 *
 * This looks up the name rather than calling stat. Since Linux 6.13, reading a file's timestamps
 * makes the next write record fine-grained ones. The sync then waits for the journal, which adds a
 * fifth to a single client's durable write latency.
 */
export function checkFileExists(fileSystem: FileSystem, path: string): void {
  if (!fileSystem.exists(path)) throw new FileError({ operation: "write", path, errno: "ENOENT" });
}

/**
 * The write-ahead log (WAL). A member persists its votes and entries here before it responds (Raft
 * 5). The log consists of groups of records in segment files, with one sync per group. A group is
 * written only after the previous group's sync has succeeded, so only the last group can be torn by
 * a crash. wal-recovery.ts reads the log at startup.
 *
 * Except as described below, the log must not be used after a failed call. A failed sync is never retried, because it leaves
 * the disk's contents unknown.
 *
 * A full disk is not immediately fatal, because the log always keeps a zero-filled spare segment.
 * On the first ENOSPC the log becomes `full`, and the group that did not fit is written to the
 * spare. More groups can follow while `reserveBytes` remain; the caller decides which writes are
 * important enough. If a group does not fit there either, the call throws ENOSPC. Unless that came
 * from a sync, the same call may be repeated, but no other may write in between: the part that did fit
 * is a torn write, which only the same bytes may overwrite.
 *
 * restoreReserve() tries to reserve a new spare, and clears `full` when it succeeds.
 * releaseReserveAndRoll() releases a quarter of the reserved space, so that the record store can be
 * written and old segments then removed.
 *
 * If another program holds a spare or an old segment, the log does without that file and tries again
 * in the background. It waits only for the new file of a segment, or on a full disk.
 *
 * Segments and spares are sized to the load. The size doubles, up to `segmentBytes`, as the state,
 * the log and its groups grow, and halves at each roll once a smaller size suffices.
 */
import type { Vote } from "../../core/raft/ready.ts";
import { FileError, type FileHandle } from "../../host/files/file-system.ts";
import { assert } from "../../core/assert.ts";
import type { DiskLog, EntryRange } from "./disk-log.ts";
import { checkLogRange } from "./log-bounds.ts";
import { saveShutdownRecord } from "./shutdown-record.ts";
import { LogEndWriter, removeLogEnd } from "./log-end.ts";
import { GroupIndex } from "./group-index.ts";
import { GroupReader } from "./group-reader.ts";
import * as format from "./log-format.ts";
import { LogState, type LogBase, type SegmentHead } from "./log-state.ts";
import { HEAD_TEMP_NAME, createSegment, type NewSegment, type SegmentLogOptions } from "./segment-creation.ts";
import type { InlineGrant, InlineReport } from "./inline-appender.ts";
import { checkFileExists, truncateSegment, markReplacedSegments, type Segment } from "./segment.ts";
import { corruptFileError, isNoSpace, unlessNoSpace } from "../storage-errors.ts";
import { WAL_SLICE_BYTES, SEGMENT_BYTES_MIN } from "../limits.ts";
import { VERSION } from "../../version.ts";
import { unlessBusy } from "../../host/files/node-busy-files.ts";

/**
 * Size of a log segment and of the spare under light load, and thus the usual reserve for a full
 * disk. It holds two of the largest group commits.
 */
export const SEGMENT_BYTES_LIGHT_LOAD: number = 8 * 1024 * 1024;
/** Minimum segment size, as a multiple of the largest recent group, so that the reserve covers the writes in flight. */
const SEGMENT_GROUPS_MIN = 16;
/** Segments grow once the log is this many times their size, which keeps the number of files small. */
const SEGMENTS_BEFORE_GROWTH = 4;
/** Size of the spare in an empty data directory. It fits the largest value that the engine accepts by default. */
export const SPARE_BYTES_MIN: number = 2 * 1024 * 1024;
/**
 * Size of the spare as a multiple of the stored data, capped at SEGMENT_BYTES_LIGHT_LOAD. The spare
 * reaches that cap after the first MiB of data.
 */
const SPARE_BYTES_PER_STORED_BYTE = 8;
/**
 * The active segment is zero-filled up to this many bytes past its last group, so that appends
 * write to allocated space. If the directory holds less data than this, its data size is used
 * instead.
 */
const WAL_ZERO_AHEAD_BYTES = 2 * 1024 * 1024;
/** Zero-filling becomes urgent when less than this is left past the last group. A quarter of WAL_ZERO_AHEAD_BYTES. */
const WAL_ZERO_AHEAD_URGENT_BYTES = 512 * 1024;
/**
 * Fraction of its reserved space that the log keeps on a full disk. The rest is released so that
 * the record store can be written and old segments removed.
 */
const WAL_RESERVE_RETAINED_FRACTION = 0.75;
const ZEROS = new Uint8Array(WAL_SLICE_BYTES);

/**
 * File name of the next segment, which is zero-filled while its predecessor is active. On a full
 * disk, the log continues in this file.
 */
export const SPARE_NAME = "spare";
/**
 * File name of the spare after that: a recycled segment. Its space is already allocated, so it
 * needs no zero-filling.
 */
export const SPARE_NEXT_NAME = "spare-next";

export class SegmentLog implements DiskLog {
  readonly #options: SegmentLogOptions;
  #state: LogState;
  readonly #index: GroupIndex;
  readonly #segments: Segment[];
  /** Discarded segments whose files remain, oldest first. */
  readonly #obsolete: Segment[] = [];
  readonly #groupReader: GroupReader;
  readonly #logEnd: LogEndWriter;
  /** Scratch buffer in which read() collects entries, and into which inline-appended groups are read. */
  #scratch = new Uint8Array(0);
  readonly #buffer = new format.GroupBuffer();
  /** The number of the last group. It never decreases, even across restarts. */
  #groupNumber: number;
  /** The last segment's file is written up to this offset, with groups or zeros. */
  #zeroedTo: number;
  #spareBytes: number;
  #spareFile: FileHandle | undefined;
  #nextSpareBytes = 0;
  /** The size of the next segment, and thus of a complete spare. */
  #segmentBytes = 0;
  /** The largest group in the active segment. */
  #maxGroupBytes = 0;
  /**
   * Whether the disk is full. If so, only restoreReserve() writes zeros, and the log continues for as
   * long as it can.
   */
  #full: boolean;
  /** Whether releaseReserveAndRoll() has freed space since the log became full. */
  #hasReleasedSpace = false;
  /** Whether the disk was full at recovery. The reserve is then intact, so completing it does not show that there is space. */
  #needsProbe: boolean;
  syncMs = 0;
  /** Number of groups synced, and their total sync time. */
  syncs = 0;
  syncTotalMs = 0;

  /** Takes the result of recovery or create(). The last segment must be open for writing. */
  constructor(
    options: SegmentLogOptions,
    initial: {
      readonly state: LogState;
      readonly index: GroupIndex;
      readonly segments: Segment[];
      readonly groupNumber: number;
      readonly spareBytes: number;
      readonly full?: boolean;
    },
  ) {
    this.#options = options;
    this.#groupReader = new GroupReader(options.fileSystem);
    this.#logEnd = new LogEndWriter(options, VERSION);
    this.#state = initial.state;
    this.#index = initial.index;
    this.#segments = initial.segments;
    this.#groupNumber = initial.groupNumber;
    this.#spareBytes = initial.spareBytes;
    this.#full = initial.full ?? false;
    this.#needsProbe = this.#full;
    this.#zeroedTo = this.#activeSegment.fileBytes;
    this.#resizeSegments(0);
  }

  /** Creates a log that has only a base. */
  static create(options: SegmentLogOptions, base: LogBase, spareBytes: number): SegmentLog {
    const head = firstHead(1, base, { term: 0, votedFor: undefined });
    removeLogEnd(options);
    const segments = [createSegment(options, { head, groupNumber: 1 })];
    return new SegmentLog(options, { state: new LogState(head), index: new GroupIndex(), segments, groupNumber: 1, spareBytes });
  }

  get state(): LogState {
    return this.#state;
  }

  get #activeSegment(): Segment {
    return this.#segments[this.#segments.length - 1]!;
  }

  /** Whether the disk ran out of space and restoreReserve() has not yet reserved a new spare. */
  get full(): boolean {
    return this.#full;
  }

  /** Bytes that the log can still write on a full disk: the rest of the active segment plus the spares. */
  get reserveBytes(): number {
    const { fileBytes, usedBytes } = this.#activeSegment;
    return Math.max(0, fileBytes - usedBytes) + this.#spareBytes + this.#nextSpareBytes;
  }

  /** Total size of the log's files. */
  get diskBytes(): number {
    let bytes = this.#spareBytes + this.#nextSpareBytes;
    for (const segment of this.#segments) bytes += segment.fileBytes;
    for (const segment of this.#obsolete) bytes += segment.fileBytes;
    return bytes;
  }

  /** Total size of the log's groups. */
  get usedBytes(): number {
    let bytes = 0;
    for (const segment of this.#segments) bytes += segment.usedBytes;
    return bytes;
  }

  /** The offset at which the active segment is full. A larger file left over from heavier load is used in full. */
  get #activeEnd(): number {
    return Math.max(this.#segmentBytes, Math.min(this.#activeSegment.fileBytes, this.#options.segmentBytes));
  }

  /** Size of the log's groups and the state together. */
  get #storedBytes(): number {
    return this.usedBytes + this.#options.stateBytes();
  }

  /**
   * Sizes segments for the current load, with a minimum of `minBytes`. Sizes are powers of two, so
   * that files can be recycled.
   */
  #resizeSegments(minBytes: number): void {
    const neededBytes = Math.max(
      minBytes,
      SEGMENT_BYTES_LIGHT_LOAD,
      // The node checkpoints a larger state less often, and only one segment is recycled per checkpoint, so segments grow with
      // the state.
      this.#options.stateBytes(),
      this.usedBytes / SEGMENTS_BEFORE_GROWTH,
      this.#maxGroupBytes * SEGMENT_GROUPS_MIN,
    );
    this.#segmentBytes = Math.min(this.#options.segmentBytes, 2 ** Math.ceil(Math.log2(neededBytes)));
  }

  /**
   * Size of the log after the base, measured from the start of the group that contains the first
   * entry after it.
   */
  get bytesAfterBase(): number {
    const { lastIncludedIndex } = this.#state.base.meta;
    if (lastIncludedIndex >= this.#state.lastIndex) return 0;
    const item = this.#index.find(lastIncludedIndex + 1);
    if (item < 0) return 0;
    const location = this.#index.locationOf(item);
    let bytes = -location.offset;
    for (const segment of this.#segments) if (segment.number >= location.segment) bytes += segment.usedBytes;
    return bytes;
  }

  /**
   * Writes and syncs one group. All parts become durable together, in order. Each part starts with
   * GROUP_HEADER_BYTES of unused space, followed by its records.
   */
  append(parts: readonly Uint8Array[]): void {
    const joined = parts.map((part, index) => (index === 0 ? part : part.subarray(format.GROUP_HEADER_BYTES)));
    this.#writeGroup(joined);
  }

  /**
   * Adopts the groups that the node's thread appended inline (inline-appender.ts), and returns the space
   * in which it may continue. Grants none on a full disk.
   */
  grantInlineAppend({ bytes, failure }: InlineReport): InlineGrant | undefined {
    if (bytes > 0) this.#adopt(bytes);
    if (failure !== undefined) this.#switchToSpare(new FileError(failure));
    if (this.#full) return undefined;
    const { path, number: segment, nonce, usedBytes: offset } = this.#activeSegment;
    const end = Math.min(this.#zeroedTo, this.#activeEnd);
    return { path, segment, nonce, offset, end, groupNumber: this.#groupNumber };
  }

  #adopt(bytes: number): void {
    const current = this.#activeSegment;
    const groups = this.#getScratch(bytes);
    current.file!.read(groups, current.usedBytes);
    for (let cursor = 0; cursor < bytes;) {
      const offset = current.usedBytes;
      const header = format.readGroupHeader(groups.subarray(cursor));
      const length = format.roundUpToSector(
        format.storedBytes(format.LOG_FORMAT_VERSION, format.GROUP_HEADER_BYTES + (header?.recordBytes ?? 0)),
      );
      const isNext = header?.number === this.#groupNumber + 1 && cursor + length <= bytes;
      const group = isNext ? format.decodeGroup(header, groups.subarray(cursor), this.#buffer) : undefined;
      if (group === undefined || !format.verifyGroup({ segment: current.number, nonce: current.nonce, offset }, group))
        throw corruptFileError(current.path, offset, "a valid inline-appended group", "invalid bytes");
      this.#groupNumber++;
      this.#fold(group, format.GROUP_HEADER_BYTES, current, offset);
      cursor += length;
      current.usedBytes += length;
    }
  }

  /** Returns memory that is valid until the next call. */
  #getScratch(bytes: number): Uint8Array {
    if (this.#scratch.byteLength < bytes) this.#scratch = new Uint8Array(Math.max(bytes, WAL_SLICE_BYTES));
    return this.#scratch.subarray(0, bytes);
  }

  /**
   * Records the state from which recovery starts. The log must contain that state's last index,
   * with the same term.
   */
  setBase(base: LogBase): void {
    this.#state.checkBase(base);
    this.#writeGroup([format.createJsonGroup(format.RECORD_BASE, base)]);
  }

  /**
   * Drops the whole log and restarts it at `base`. The new segment's head declares no predecessor,
   * so the old segments become obsolete as soon as the new file is renamed.
   */
  reset(base: LogBase): void {
    const head = firstHead(this.#activeSegment.number + 1, base, this.#state.vote);
    this.#roll(head);
    this.#logEnd.write(this.#groupNumber);
    this.#state = new LogState(head);
    this.#index.clear();
    this.#removeSegments(this.#segments.length - 1);
  }

  /** Returns at least one entry, encoded and concatenated. */
  read(range: EntryRange): Uint8Array {
    checkLogRange(this.#state, range.from, range.through);
    const limit = Math.min(range.maxBytes, WAL_SLICE_BYTES);
    const slice = this.#getScratch(WAL_SLICE_BYTES);
    let bytes = 0;
    let nextIndex = range.from;
    for (let item = this.#index.find(range.from); item >= 0 && item < this.#index.count; item++) {
      // Skip entries that a later group has replaced.
      const through =
        item + 1 < this.#index.count ? Math.min(range.through, this.#index.firstIndexOf(item + 1) - 1) : range.through;
      const location = this.#index.locationOf(item);
      const segment = this.#segments.find(({ number }) => number === location.segment);
      assert(segment !== undefined, "every indexed segment exists");
      const group = this.#groupReader.read(segment, location.offset);
      for (const record of findEntryRecords(group, { from: nextIndex, through })) {
        if (bytes + record.byteLength > limit) return bytes === 0 ? record.slice() : slice.slice(0, bytes);
        slice.set(record, bytes);
        bytes += record.byteLength;
        nextIndex++;
      }
      if (nextIndex > range.through) break;
      if (nextIndex <= through) throw corruptFileError(segment.path, location.offset, `entry ${nextIndex}`, "a group without it");
    }
    return slice.slice(0, bytes);
  }

  /** Removes the oldest segments whose entries are all at or below both `through` and the base. */
  discard(through: number): void {
    const limit = Math.min(through, this.#state.base.meta.lastIncludedIndex);
    let keepFrom = 0;
    for (let index = 1; index < this.#segments.length; index++) {
      const segment = this.#segments[index]!;
      if (segment.mayBeFirst && segment.head.lastIndex <= limit) keepFrom = index;
    }
    if (keepFrom === 0) return;
    this.#state.discardBefore(this.#segments[keepFrom]!.head.lastIndex + 1);
    this.#removeSegments(keepFrom);
    this.#index.dropSegmentsBefore(this.#segments[0]!.number);
  }

  /**
   * Performs one slice of background work and returns whether more remains. Zero-fills ahead of the
   * last group, then the spare, which is complete by the time the active segment is half full. With
   * `onlyUrgent`, writes only the zeros that the log needs soon.
   */
  runBackgroundSlice(onlyUrgent: boolean): boolean {
    if (!onlyUrgent) checkFileExists(this.#options.fileSystem, this.#activeSegment.path);
    if (!onlyUrgent) this.#removeObsolete();
    return !this.#full && unlessBusy(() => this.#zeroFill(onlyUrgent)) === true;
  }

  /**
   * On a full disk, tries to write one more slice of zeros. Returns true if there was space and the
   * caller should call again immediately.
   */
  restoreReserve(): boolean {
    if (!this.#full) return false;
    this.#full = false;
    if (!this.#zeroFill(false)) {
      this.#full ||= this.#needsProbe && !this.#probe();
      if (!this.#full) {
        this.#hasReleasedSpace = false;
        this.#needsProbe = false;
      }
      return false;
    }
    this.#full = true;
    return true;
  }

  /** Returns whether the disk has space for a slice besides the reserve. */
  #probe(): boolean {
    const { fileSystem, directory } = this.#options;
    const path = `${directory}/${HEAD_TEMP_NAME}`;
    const bytes = Math.min(WAL_SLICE_BYTES, this.#segmentBytes);
    let file: FileHandle | undefined;
    try {
      fileSystem.remove(path);
      file = fileSystem.open(path, "create");
      return writeZeros(file, 0, bytes) === bytes;
    } catch (error) {
      if (!isNoSpace(error)) throw error;
      return false;
    } finally {
      file?.close();
      fileSystem.remove(path);
    }
  }

  markFull(): void {
    this.#full = true;
  }

  /**
   * On a full disk, releases a quarter of the log's reserved space so that the record store can be
   * written. The log then rolls to a new segment, so that the earlier ones can be removed once the
   * store covers them. If the log is still full at the next call, it only rolls.
   */
  releaseReserveAndRoll(): void {
    if (!this.#full) return;
    const { usedBytes, headBytes } = this.#activeSegment;
    if (!this.#hasReleasedSpace) this.releaseReserve();
    this.#hasReleasedSpace = true;
    // With no spare or only a small one, the log needs the rest of the active segment. Earlier
    // segments can already be removed.
    if (this.#spareBytes > this.reserveBytes * (1 - WAL_RESERVE_RETAINED_FRACTION) && usedBytes > headBytes) this.#roll();
  }

  /**
   * Releases a quarter of the log's reserved space to a full disk. restoreReserve() can reserve it again.
   * Returns whether anything was freed.
   */
  releaseReserve(): boolean {
    const previousReserveBytes = this.reserveBytes;
    this.#full = true;
    // On some file systems, even truncating a file needs free space.
    unlessNoSpace(() => this.#shrinkReserve());
    return this.reserveBytes < previousReserveBytes;
  }

  #shrinkReserve(): void {
    const { directory, fileSystem } = this.#options;
    const current = this.#activeSegment;
    const bytes = format.roundDownToSector(this.#spareBytes * WAL_RESERVE_RETAINED_FRACTION);
    if (bytes >= SEGMENT_BYTES_MIN) {
      this.#spareFile ??= fileSystem.open(`${directory}/${SPARE_NAME}`, "write");
      this.#spareFile.truncate(bytes);
      this.#spareBytes = bytes;
      this.#spareFile.dataSync();
      return;
    }
    const end =
      current.usedBytes + format.roundDownToSector((this.#zeroedTo - current.usedBytes) * WAL_RESERVE_RETAINED_FRACTION);
    if (end >= this.#zeroedTo || current.fileBytes > this.#zeroedTo) return;
    current.file!.truncate(end);
    current.fileBytes = end;
    this.#zeroedTo = end;
    current.file!.dataSync();
  }

  #zeroFill(onlyUrgent: boolean): boolean {
    try {
      return this.#zeroAhead(onlyUrgent) || this.#zeroSpare(onlyUrgent);
    } catch (error) {
      if (!isNoSpace(error)) throw error;
      this.#full = true;
      return false;
    }
  }

  #zeroAhead(onlyUrgent: boolean): boolean {
    const end = this.#activeEnd;
    const current = this.#activeSegment;
    const aheadBytes = onlyUrgent ? WAL_ZERO_AHEAD_URGENT_BYTES : WAL_ZERO_AHEAD_BYTES;
    if (this.#zeroedTo >= Math.min(end, current.usedBytes + aheadBytes)) return false;
    if (this.#zeroedTo >= current.usedBytes + Math.max(WAL_SLICE_BYTES / 2, this.#storedBytes)) return false;
    // Write a whole slice at a time, or many small groups would each cause a sync of zeros.
    this.#zeroedTo += writeZeros(current.file!, this.#zeroedTo, end);
    current.fileBytes = Math.max(current.fileBytes, this.#zeroedTo);
    return true;
  }

  #zeroSpare(onlyUrgent: boolean): boolean {
    const { fileSystem, directory } = this.#options;
    const segmentBytes = this.#segmentBytes;
    const { usedBytes } = this.#activeSegment;
    const targetBytes = Math.min(segmentBytes, onlyUrgent ? usedBytes : Math.max(usedBytes * 2, this.#minSpareBytes));
    if (this.#spareBytes >= targetBytes) return false;
    const path = `${directory}/${SPARE_NAME}`;
    if (this.#spareFile === undefined) {
      if (this.#spareBytes === 0) {
        fileSystem.remove(path);
        this.#spareFile = fileSystem.open(path, "create");
        fileSystem.syncDirectory(directory);
      } else this.#spareFile = fileSystem.open(path, "write");
    }
    this.#spareBytes += writeZeros(this.#spareFile, this.#spareBytes, segmentBytes);
    if (this.#spareBytes === segmentBytes) this.#closeSpare();
    return true;
  }

  get #minSpareBytes(): number {
    return Math.max(SPARE_BYTES_MIN, Math.min(SEGMENT_BYTES_LIGHT_LOAD, this.#storedBytes * SPARE_BYTES_PER_STORED_BYTE));
  }

  #closeSpare(): void {
    this.#spareFile?.close();
    this.#spareFile = undefined;
  }

  close(): void {
    for (const segment of this.#segments) segment.file?.close();
    this.#spareFile?.close();
    this.#logEnd.close();
  }

  recordShutdown(): void {
    saveShutdownRecord(this.#options.fileSystem, this.#options.directory, this.#groupNumber);
  }

  #writeGroup(parts: readonly Uint8Array[]): void {
    let bytes = 0;
    for (const part of parts) bytes += part.byteLength;
    const current = this.#activeSegment;
    const isEmptySegment = current.usedBytes === current.headBytes;
    // A group larger than a segment gets its own segment.
    const end = current.usedBytes + format.storedBytes(format.LOG_FORMAT_VERSION, bytes);
    if (end > this.#activeEnd && !isEmptySegment) this.#roll();
    if (bytes > this.#maxGroupBytes) {
      this.#maxGroupBytes = bytes;
      this.#resizeSegments(this.#segmentBytes);
    }
    try {
      this.#writeInto(this.#activeSegment, parts);
    } catch (error) {
      this.#switchToSpare(error);
      this.#writeInto(this.#activeSegment, parts);
    }
    this.#logEnd.write(this.#groupNumber);
  }

  /** Continues in the spare after a group hit ENOSPC. Rethrows any other error. */
  #switchToSpare(error: unknown): void {
    if (!isNoSpace(error) || this.#spareBytes === 0) throw error;
    // The torn group stays in the old segment. Recovery ignores it, because the next head reuses
    // its number.
    this.#full = true;
    this.#roll();
  }

  #writeInto(current: Segment, parts: readonly Uint8Array[]): void {
    const offset = current.usedBytes;
    const number = this.#groupNumber + 1;
    const position = { segment: current.number, nonce: current.nonce, offset };
    const stored = format.encodeGroup(
      { position, kind: "data", number, version: format.LOG_FORMAT_VERSION },
      parts,
      this.#buffer,
    );
    const file = current.file!;
    file.write(stored, offset);
    const startedAt = this.#options.now();
    file.dataSync();
    this.syncMs = this.#options.now() - startedAt;
    this.syncs++;
    this.syncTotalMs += this.syncMs;
    checkFileExists(this.#options.fileSystem, current.path);
    this.#groupNumber = number;
    current.usedBytes = offset + format.roundUpToSector(stored.byteLength);
    current.fileBytes = Math.max(current.fileBytes, offset + stored.byteLength);
    this.#zeroedTo = Math.max(this.#zeroedTo, current.usedBytes);
    for (let index = 0; index < parts.length; index++)
      this.#fold(parts[index]!, index === 0 ? format.GROUP_HEADER_BYTES : 0, current, offset);
  }

  #fold(part: Uint8Array, start: number, segment: Segment, offset: number): void {
    const firstIndex = this.#state.fold(part, start);
    assert(typeof firstIndex === "number", `appended records continue the log: ${firstIndex}`);
    if (firstIndex === Infinity) return;
    markReplacedSegments(this.#segments, firstIndex);
    // This part and the previous one may belong to the same group. One index item then covers both, unless this part starts at or
    // below the previous part's first index.
    const last = this.#index.count - 1;
    if (last >= 0 && firstIndex > this.#index.firstIndexOf(last)) {
      const location = this.#index.locationOf(last);
      if (location.segment === segment.number && location.offset === offset) return;
    }
    this.#index.push(firstIndex, { segment: segment.number, offset });
  }

  #roll(head: SegmentHead = this.#state.nextHead(this.#activeSegment.number)): void {
    const previous = this.#activeSegment;
    const groupNumber = this.#groupNumber + 1;
    const segment = this.#createSegment({ head, groupNumber });
    this.#groupNumber = groupNumber;
    this.#segments.push(segment);
    this.#zeroedTo = segment.fileBytes;
    this.#resizeSegments(this.#segmentBytes / 2);
    this.#maxGroupBytes = 0;
    previous.file?.close();
    previous.file = undefined;
    // The log cannot use the rest of the old segment, so return it to the file system.
    if (this.#full) truncateSegment(this.#options.fileSystem, previous);
  }

  /** Uses the spare if it is complete, or if there is no space for another segment. */
  #createSegment(spec: NewSegment<SegmentHead>, isSpareBusy = false): Segment {
    const { directory, fileSystem } = this.#options;
    if ((isSpareBusy || this.#spareBytes < this.#segmentBytes) && !(this.#full && this.#spareBytes > 0)) {
      try {
        return createSegment(this.#options, spec);
      } catch (error) {
        if (!isNoSpace(error) || this.#spareBytes === 0) throw error;
        this.#full = true;
      }
    }
    this.#closeSpare();
    const fromSpare = (): Segment => createSegment(this.#options, { ...spec, from: `${directory}/${SPARE_NAME}` });
    const segment = this.#full ? fromSpare() : unlessBusy(fromSpare);
    if (segment === undefined) return this.#createSegment(spec, true);
    const promoteNext = (): number => {
      if (this.#nextSpareBytes > 0) fileSystem.rename(`${directory}/${SPARE_NEXT_NAME}`, `${directory}/${SPARE_NAME}`);
      return this.#nextSpareBytes;
    };
    this.#spareBytes = this.#full ? promoteNext() : (unlessBusy(promoteNext) ?? 0);
    this.#nextSpareBytes -= this.#spareBytes;
    return segment;
  }

  #removeSegments(count: number): void {
    for (const segment of this.#segments.splice(0, count)) {
      segment.file?.close();
      this.#obsolete.push(segment);
    }
    this.#removeObsolete();
  }

  #removeObsolete(): void {
    const { fileSystem, directory } = this.#options;
    unlessBusy(() => {
      for (; this.#obsolete.length > 0; this.#obsolete.shift()) {
        const segment = this.#obsolete[0]!;
        // On a full disk, free the space instead of recycling the file.
        const isReusable = segment.fileBytes === this.#segmentBytes;
        if (!this.#full && this.#nextSpareBytes === 0 && isReusable) {
          fileSystem.rename(segment.path, `${directory}/${SPARE_NEXT_NAME}`);
          this.#nextSpareBytes = segment.fileBytes;
        } else fileSystem.remove(segment.path);
        // Segments are removed oldest first and each removal is synced, so a crash leaves no gap
        // among the remaining ones.
        fileSystem.syncDirectory(directory);
      }
    });
  }
}

/**
 * Returns a group's entry records from `from` to `through`. If an index has several records, the
 * last one wins.
 */
function findEntryRecords(group: Uint8Array, range: { readonly from: number; readonly through: number }): Uint8Array[] {
  const view = new DataView(group.buffer, group.byteOffset, group.byteLength);
  const records: Uint8Array[] = [];
  for (let offset = format.GROUP_HEADER_BYTES; offset + format.LOG_RECORD_HEADER_BYTES <= group.byteLength;) {
    const start = offset + format.LOG_RECORD_HEADER_BYTES;
    const end = start + view.getUint32(offset, true);
    if (view.getUint32(offset + 4, true) === format.RECORD_ENTRY) {
      const index = view.getFloat64(start + 8, true);
      // An entry replaces the one with its index and all after it.
      if (index - range.from < records.length) records.length = Math.max(0, index - range.from);
      if (index >= range.from && index <= range.through && index - range.from === records.length)
        records.push(group.subarray(start, end));
    }
    offset = end;
  }
  return records;
}

/**
 * Writes a slice of zeros, or less if it reaches `end` or the disk fills up. Returns the number of
 * bytes written. Throws ENOSPC only if there is no space at all.
 */
function writeZeros(file: FileHandle, position: number, end: number): number {
  let bytes = Math.min(WAL_SLICE_BYTES, end - position);
  try {
    file.write(ZEROS.subarray(0, bytes), position);
  } catch (error) {
    if (!isNoSpace(error)) throw error;
    bytes = Math.min(bytes, format.roundDownToSector(file.size() - position));
    if (bytes <= 0) throw error;
  }
  file.dataSync();
  return bytes;
}

/** Returns the head of a segment at which the log starts. */
function firstHead(segment: number, base: LogBase, { term, votedFor }: Vote): SegmentHead {
  const { lastIncludedIndex: lastIndex, lastIncludedTerm: lastTerm } = base.meta;
  return { segment, previous: 0, lastIndex, lastTerm, vote: { term, votedFor: votedFor ?? null }, base };
}

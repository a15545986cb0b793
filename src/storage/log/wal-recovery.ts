/**
 * Recovers the log at startup: distinguishes a torn write from corruption, repairs the tail, and
 * copies the last segment to a new one.
 *
 * A group is written only after the previous one has been synced, so only the last group can be
 * torn. An invalid group is discarded only if all of the following hold:
 *
 *   * At least one of its sectors was never written (log-format.ts), so its sync cannot have
 *     returned.
 *   * No valid group with a higher number follows it.
 *   * The log does not end before the group that the last clean shutdown or `synced` recorded.
 *
 * Otherwise it may hold acknowledged entries or a vote, and recovery throws CORRUPT. See Alagappan
 * et al., "Protocol-Aware Recovery for Consensus-Based Storage" (FAST 2018), section 3.3.
 *
 * The groups of the last segment are copied to a new segment and synced before the node uses them,
 * to prevent the following:
 *
 *   1. A writes group 7, and its fdatasync fails. Linux marks the pages clean, and A stops.
 *   2. A restarts, reads group 7 from the page cache, and acknowledges its entries.
 *   3. Power is lost. Group 7 never reached the disk, so the acknowledged entries are lost.
 *
 * If the segment is large, only the last group is copied. The earlier groups are durable, because
 * the last one was written only after their syncs. On a full disk, the last group is rewritten in
 * place, so that opening needs no space and uses up none of the reserve.
 */
import { type Entry, decodeEntry } from "../../core/raft/entry.ts";
import { withOpenFile, type FileHandle, type FileSystem } from "../../host/files/file-system.ts";
import type { LogRecovery } from "./disk-log.ts";
import { GroupIndex } from "./group-index.ts";
import {
  GROUP_HEADER_BYTES,
  GroupBuffer,
  LOG_FORMAT_VERSION,
  encodeGroup,
  roundDownToSector,
  type GroupPosition,
} from "./log-format.ts";
import { loadLogEnd } from "./log-end.ts";
import { LogState, type RecordObserver, type SegmentHead } from "./log-state.ts";
import { createSegment, type SegmentLogOptions } from "./segment-creation.ts";
import { WAL_SLICE_BYTES } from "../limits.ts";
import { SPARE_NAME, SPARE_NEXT_NAME, SegmentLog } from "./segment-log.ts";
import {
  ReadWindow,
  SegmentReader,
  rewriteRange,
  truncateSegment,
  markReplacedSegments,
  parseSegmentNumber,
  segmentPath,
  type Segment,
} from "./segment.ts";
import { loadShutdownRecord, saveShutdownRecord } from "./shutdown-record.ts";
import { corruptFileError, checkFeatureLevel, unlessNoSpace } from "../storage-errors.ts";

/** A last segment up to this size is copied whole, so that frequent restarts do not leave many small files. */
const WAL_RECOVERY_COPY_BYTES_MAX = 1 << 20;

/** A segment whose head has been read, and the number of that group. */
interface ChainSegment {
  readonly segment: Segment;
  readonly groupNumber: number;
}

/**
 * Reads the log, and opens it for writing. Throws CORRUPT with file and offset, INCOMPATIBLE for an
 * unsupported format, or a FileError.
 */
export function recoverLog(options: SegmentLogOptions, maxTailBytes: number): LogRecovery {
  const { fileSystem, directory } = options;
  const numbers = fileSystem.list(directory).flatMap((name) => parseSegmentNumber(name) ?? []);
  if (numbers.length === 0) {
    if (loadShutdownRecord(fileSystem, directory) > 0)
      throw corruptFileError(directory, 0, "the log of the last clean shutdown", "no segments");
    return { log: undefined, spareBytes: reusableSpareBytes(options), tailFrom: 0, configurationEntries: [] };
  }

  const { chain, superseded } = findChain(options, numbers);
  const last = chain[chain.length - 1]!;

  const state = new LogState(chain[0]!.segment.head);
  const index = new GroupIndex();
  const segments: Segment[] = [];
  const entries = new EntryCollector(maxTailBytes);
  const window = new ReadWindow();
  // An entry from a newer version may look corrupt, so check this before throwing CORRUPT.
  const checkLevel = (): void => {
    // The level never decreases, so the base has the lowest one of the entries that would be replayed.
    const { configuration } = state.base.meta;
    for (const level of [state.featureLevel, configuration.featureLevel])
      checkFeatureLevel(`the log in ${directory}`, level, last.segment.head.writtenBy);
  };
  const totalBytes = chain.reduce((sum, link) => sum + link.segment.fileBytes, 0);
  let scannedBytes = 0;
  let groupNumber = chain[0]!.groupNumber - 1;
  let lastGroup: CopiedGroups | undefined;
  let tornBytes = 0;
  for (const [position, link] of chain.entries()) {
    const isLast = link === last;
    const nextHeadGroupNumber = chain[position + 1]?.groupNumber ?? Number.POSITIVE_INFINITY;
    const { segment } = link;
    checkHead(fileSystem, link, segments.at(-1), state, groupNumber);
    state.base = segment.head.base;
    segments.push(segment);
    groupNumber = link.groupNumber;
    const reader = new SegmentReader(fileSystem, segment.path, segment.number, window);
    try {
      reader.readLogHead();
      // A group that hit ENOSPC was rewritten after the next head. That head reuses the group's
      // number, so its remains in this segment are ignored.
      while (groupNumber + 1 < nextHeadGroupNumber) {
        const offset = segment.usedBytes;
        const group = reader.readGroup(offset);
        if (group === undefined || group.header.kind !== "data" || group.header.number !== groupNumber + 1) break;
        const { bytes } = group;
        const { firstIndex } = state;
        const head = isLast ? state.nextHead(segment.number) : undefined;
        const firstAppendedIndex = state.fold(bytes, GROUP_HEADER_BYTES, entries);
        if (state.firstIndex !== firstIndex) index.clear();
        if (typeof firstAppendedIndex === "string" || entries.malformed) {
          checkLevel();
          const problem = typeof firstAppendedIndex === "string" ? firstAppendedIndex : "a malformed entry";
          throw corruptFileError(segment.path, offset, `group ${groupNumber + 1}`, problem);
        }
        if (firstAppendedIndex !== Infinity) {
          markReplacedSegments(segments, firstAppendedIndex);
          index.push(firstAppendedIndex, { segment: segment.number, offset });
        }
        if (head !== undefined)
          lastGroup = { offset, head, groupNumber: groupNumber + 1, mayBeFirst: head.lastIndex < firstAppendedIndex };
        groupNumber++;
        segment.usedBytes = group.end;
        options.onProgress?.(scannedBytes + segment.usedBytes, totalBytes);
      }
      if (isLast) tornBytes = checkTail(options, reader, segment, groupNumber);
    } finally {
      reader.close();
    }
    scannedBytes += segment.fileBytes;
    options.onProgress?.(scannedBytes, totalBytes);
  }
  if (state.base.meta.lastIncludedIndex < state.firstIndex - 1)
    throw corruptFileError(segmentPath(directory, chain[0]!.segment.head.previous), 0, "a log segment", "no file");
  checkLevel();

  // Nothing has been modified up to this point. Superseded segments, left behind if the node
  // stopped before removing them, go first because they may be using all the space. The sync
  // ensures that the segment replacing them is durable.
  if (superseded.length > 0) fileSystem.syncDirectory(directory);
  for (const number of superseded) fileSystem.remove(segmentPath(directory, number));
  const old = last.segment;
  if (tornBytes > 0) options.onDiscarded?.({ kind: "log", path: old.path, offset: old.usedBytes, bytes: tornBytes });
  let spareBytes = reusableSpareBytes(options);
  const { copy, full, isSpareRemoved } = rewriteTail(options, last, lastGroup, tornBytes, window);
  if (isSpareRemoved) spareBytes = 0;
  if (copy !== undefined) {
    const { segment, copied } = copy;
    index.move({ segment: old.number, offset: copied.offset }, { segment: segment.number, offset: segment.headBytes });
    if (copied.offset > old.headBytes) {
      // The new head takes the last group's number, so the copy of that group gets the next one.
      groupNumber++;
      old.usedBytes = copied.offset;
      truncateSegment(fileSystem, old);
      // Record the copy's number. The new head alone would satisfy the old shutdown record, so the copy could be truncated
      // unnoticed.
      unlessNoSpace(() => saveShutdownRecord(fileSystem, directory, groupNumber));
    } else {
      segments.pop();
      // Without a spare, recycle the old segment as one, so that a log on a full disk keeps its
      // space.
      if (spareBytes === 0 && old.fileBytes <= options.segmentBytes) {
        fileSystem.rename(old.path, `${directory}/${SPARE_NAME}`);
        spareBytes = roundDownToSector(old.fileBytes);
      } else fileSystem.remove(old.path);
    }
    segments.push(segment);
  }
  fileSystem.syncDirectory(directory);

  const log = new SegmentLog(options, { state, index, segments, groupNumber, spareBytes, full });
  // On a full disk, reserve the freed space before another process can take it.
  while (log.restoreReserve());
  return {
    log,
    spareBytes,
    tailFrom: Math.max(entries.tailFrom, state.firstIndex),
    configurationEntries: entries.configurations.filter((entry) => entry.index > state.base.meta.lastIncludedIndex),
  };
}

/**
 * Returns the size of the torn write after the last valid group, or 0. Throws CORRUPT if synced
 * data is damaged or missing.
 */
function checkTail(options: SegmentLogOptions, reader: SegmentReader, { usedBytes, head }: Segment, groupNumber: number): number {
  const tornBytes = reader.tornBytes(usedBytes, groupNumber);
  const closedAt = loadShutdownRecord(options.fileSystem, options.directory);
  // The log's name is its writer's version, because 1.0.0-rc.5 leaves that file in place when it starts another log.
  const syncedAt = loadLogEnd(options, head.writtenBy ?? "");
  if (tornBytes !== undefined && groupNumber >= Math.max(closedAt, syncedAt)) return tornBytes;
  let reason = "";
  if (groupNumber < closedAt) reason = ` (the last clean shutdown was after group ${closedAt})`;
  else if (groupNumber < syncedAt) reason = ` (the log was synced through group ${syncedAt})`;
  throw reader.corruptError(usedBytes, `group ${groupNumber + 1}${reason}`);
}

/**
 * Returns the size of the existing spare, or 0. The log fills an incomplete one later. Old groups
 * in it are harmless, because a group is valid only at its own position.
 */
function reusableSpareBytes(options: SegmentLogOptions): number {
  const { fileSystem, directory, segmentBytes } = options;
  const path = `${directory}/${SPARE_NAME}`;
  // One spare is enough when a log is opened.
  fileSystem.remove(`${directory}/${SPARE_NEXT_NAME}`);
  if (!fileSystem.exists(path)) return 0;
  const bytes = withOpenFile(fileSystem, path, "read", (file) => file.size());
  if (bytes > 0 && bytes <= segmentBytes) return roundDownToSector(bytes);
  fileSystem.remove(path);
  return 0;
}

/**
 * Returns the log's segments, oldest first, by following each segment's reference to its
 * predecessor from the newest one.
 */
function findChain(options: SegmentLogOptions, numbers: readonly number[]): { chain: ChainSegment[]; superseded: number[] } {
  const chain: ChainSegment[] = [];
  let number = numbers[numbers.length - 1]!;
  for (;;) {
    const reader = new SegmentReader(options.fileSystem, segmentPath(options.directory, number), number);
    try {
      const { head, groupNumber, segment } = reader.readLogHead();
      chain.unshift({ segment: { ...segment, head, mayBeFirst: true }, groupNumber });
    } finally {
      reader.close();
    }
    const { previous } = chain[0]!.segment.head;
    if (previous === 0) break;
    if (previous >= number || (!numbers.includes(previous) && numbers.some((other) => other < previous)))
      throw corruptFileError(segmentPath(options.directory, previous), 0, `segment ${previous}`, "no file");
    if (!numbers.includes(previous)) break;
    number = previous;
  }
  const chained = new Set(chain.map(({ segment }) => segment.number));
  return { chain, superseded: numbers.filter((other) => !chained.has(other)) };
}

/**
 * Throws CORRUPT if a segment does not continue where its predecessor ended, which means that
 * groups are missing.
 */
function checkHead(
  fileSystem: FileSystem,
  link: ChainSegment,
  previous: Segment | undefined,
  state: LogState,
  lastGroup: number,
): void {
  const { head, path } = link.segment;
  if (link.groupNumber === lastGroup + 1 && head.lastIndex === state.lastIndex && head.lastTerm === state.lastTerm) return;
  const expected = `group ${lastGroup + 1}`;
  if (previous === undefined || link.groupNumber <= lastGroup)
    throw corruptFileError(path, 0, expected, `group ${link.groupNumber}`);
  const reader = new SegmentReader(fileSystem, previous.path, previous.number);
  const error = reader.corruptError(previous.usedBytes, expected);
  reader.close();
  throw error;
}

/** What to copy to a new segment: the last segment's groups from `offset` onward. */
interface CopiedGroups {
  readonly offset: number;
  /** The head of the new segment, and its group number. */
  readonly head: SegmentHead;
  readonly groupNumber: number;
  readonly mayBeFirst: boolean;
}

type TailCopy = { readonly segment: Segment; readonly copied: CopiedGroups };

/**
 * Copies the last segment to a new one, or only its last group if it is large. If the disk has no
 * space for that, there is no `copy`, and the log continues in the old segment. If even overwriting
 * needs space, as on a copy-on-write file system, all of the log's reserved space is freed for the copy.
 */
function rewriteTail(
  options: SegmentLogOptions,
  { segment: old, groupNumber }: ChainSegment,
  lastGroup: CopiedGroups | undefined,
  tornBytes: number,
  window: ReadWindow,
): { readonly copy?: TailCopy; readonly full: boolean; readonly isSpareRemoved?: true } {
  const { fileSystem, directory } = options;
  const { headBytes: offset, mayBeFirst } = old;
  const allGroups: CopiedGroups = { offset, head: { ...old.head, segment: old.number + 1 }, groupNumber, mayBeFirst };
  const minimal = lastGroup === undefined || lastGroup.offset === offset ? allGroups : lastGroup;
  const create = (copied: CopiedGroups): TailCopy => {
    const fill = (file: FileHandle, destination: GroupPosition): number =>
      copyGroups(new SegmentReader(fileSystem, old.path, old.number, window), copied, old.usedBytes, file, destination);
    const segment = createSegment(options, { head: copied.head, groupNumber: copied.groupNumber, fill });
    segment.mayBeFirst = copied.mayBeFirst;
    return { segment, copied };
  };
  const preferred = old.usedBytes > WAL_RECOVERY_COPY_BYTES_MAX ? minimal : allGroups;
  const copy = unlessNoSpace(() => {
    // The previous run may have written the retained segment with `unsafeNoFsync`.
    if (preferred !== allGroups) withOpenFile(fileSystem, old.path, "write", (file) => file.dataSync());
    return create(preferred);
  });
  if (copy !== undefined) return { copy, full: false };
  old.file = unlessNoSpace(() => rewriteInPlace(fileSystem, old, minimal.offset, tornBytes));
  if (old.file !== undefined) return { full: true };
  fileSystem.remove(`${directory}/${SPARE_NAME}`);
  truncateSegment(fileSystem, old);
  return { copy: create(minimal), full: true, isSpareRemoved: true };
}

/**
 * Makes the groups from `offset` durable, and returns the file. The torn write is erased, because its
 * sectors have this segment's stamps, and would make the next torn write look like corruption.
 */
function rewriteInPlace(fileSystem: FileSystem, old: Segment, offset: number, tornBytes: number): FileHandle {
  const file = fileSystem.open(old.path, "write");
  try {
    rewriteRange(file, offset, old.usedBytes);
    const zeros = new Uint8Array(Math.min(tornBytes, WAL_SLICE_BYTES));
    for (let erased = 0; erased < tornBytes; erased += zeros.byteLength)
      file.write(zeros.subarray(0, tornBytes - erased), old.usedBytes + erased);
    file.dataSync();
    return file;
  } catch (error) {
    file.close();
    throw error;
  }
}

/** Copies the groups before `end`, resealing them for their new position, and closes the reader. Returns where the copies end. */
function copyGroups(
  reader: SegmentReader,
  copied: CopiedGroups,
  end: number,
  file: FileHandle,
  destination: GroupPosition,
): number {
  let number = copied.groupNumber;
  let position = destination.offset;
  let staged = new Uint8Array(WAL_SLICE_BYTES);
  let stagedBytes = 0;
  const buffer = new GroupBuffer();
  const flush = (): void => {
    if (stagedBytes > 0) file.write(staged.subarray(0, stagedBytes), position);
    position += stagedBytes;
    stagedBytes = 0;
  };
  try {
    reader.readLogHead();
    for (let offset = copied.offset; offset < end;) {
      const group = reader.readGroup(offset);
      // This group was valid a moment ago.
      if (group === undefined) throw corruptFileError(reader.path, offset, "the previously read group", "another");
      const length = group.end - offset;
      if (stagedBytes + length > staged.byteLength) flush();
      if (length > staged.byteLength) staged = new Uint8Array(length);
      const groupPosition = { segment: destination.segment, nonce: destination.nonce, offset: position + stagedBytes };
      const stored = encodeGroup(
        { position: groupPosition, kind: "data", number: ++number, version: LOG_FORMAT_VERSION },
        [group.bytes],
        buffer,
      );
      staged.set(stored, stagedBytes);
      staged.fill(0, stagedBytes + stored.byteLength, stagedBytes + length);
      stagedBytes += length;
      offset += length;
    }
    flush();
  } finally {
    reader.close();
  }
  return position;
}

/**
 * Finds the log suffix that fits in `maxBytes`, and collects every configuration entry that was not
 * replaced.
 */
export class EntryCollector implements RecordObserver {
  readonly configurations: Entry[] = [];
  malformed = false;
  readonly #maxBytes: number;
  /** Sizes of the trailing entries. Only those from `#start` onward are valid. */
  #sizes: number[] = [];
  #start = 0;
  #bytes = 0;
  #lastIndex = 0;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  /** First index of the suffix, or the index after the log if the suffix is empty. */
  get tailFrom(): number {
    return this.#lastIndex + 1 - (this.#sizes.length - this.#start);
  }

  onEntry(record: { readonly index: number; readonly bytes: Uint8Array; readonly offset: number; readonly end: number }): void {
    const entry = decodeEntry(record.bytes, record.offset);
    if (entry === undefined || entry.record.byteLength !== record.end - record.offset) {
      this.malformed = true;
      return;
    }
    while (this.#sizes.length > this.#start && this.#lastIndex >= entry.index) {
      this.#bytes -= this.#sizes.pop()!;
      this.#lastIndex--;
    }
    while (this.configurations.length > 0 && this.configurations[this.configurations.length - 1]!.index >= entry.index)
      this.configurations.pop();
    // Copy the record, because its buffer is reused for the next part of the file.
    if (entry.kind === "configuration") this.configurations.push({ ...entry, record: entry.record.slice() });
    this.#lastIndex = entry.index;
    this.#sizes.push(entry.record.byteLength);
    this.#bytes += entry.record.byteLength;
    // Raft needs the last entry, however large it is.
    while (this.#bytes > this.#maxBytes && this.#sizes.length - this.#start > 1) this.#bytes -= this.#sizes[this.#start++]!;
    if (this.#start > 4096 && this.#start * 2 > this.#sizes.length) {
      this.#sizes = this.#sizes.slice(this.#start);
      this.#start = 0;
    }
  }
}

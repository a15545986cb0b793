/**
 * Recovers a store on open, and distinguishes corruption from writes lost in a crash.
 *
 * Each segment's head records the valid length of the previous segment. That part was synced before
 * the head was written, so a damaged group in it means that the file changed on disk, and the store
 * is CORRUPT.
 *
 * Groups in the last segment are written without waiting for a sync, so a power loss may have
 * dropped any of them. However, each group records how far the segment was synced when it was
 * written, which classifies a damaged group:
 *
 *   - If a later group shows that it was synced, its data has changed on disk. The store is CORRUPT
 *     and is not opened.
 *   - Otherwise it was lost in the power failure, and is dropped along with everything after it.
 *
 * The final sync is not recorded in any group, so the caller must record it elsewhere and check the
 * recovered state against it.
 *
 * Groups after the last known sync may come from the page cache without ever having reached the
 * disk, for example after a failed sync. They are therefore rewritten to a new segment, in which
 * the store continues. On a full disk, they are rewritten in place.
 */
import { GROUP_HEADER_BYTES, SECTOR_BYTES, roundUpToSector, sealGroup } from "../log/log-format.ts";
import { ReadWindow, rewriteRange, type SegmentReader } from "../log/segment.ts";
import { corruptFileError, isNoSpace } from "../storage-errors.ts";
import { takeIndexHint, type IndexedSegments } from "./index-hint.ts";
import { PendingBatch } from "./pending-batch.ts";
import { OFFSET_SPAN, RecordIndex } from "./record-index.ts";
import { SegmentStore } from "./segment-store.ts";
import { PART_LAST, readPart, readRecords, writePart, type Part } from "./store-format.ts";
import {
  createStoreSegment,
  listStoreSegments,
  openStoreSegment,
  storeSegmentPath,
  type OpenedStoreSegment,
  type StoreSegment,
} from "./segment-store-file.ts";
import { withOpenFile } from "../../host/files/file-system.ts";
import type { SegmentOptions } from "../log/segment-creation.ts";

/** The valid part of the last segment. */
interface Tail {
  /** The end of the last complete batch. */
  readonly usedBytes: number;
  /** The end of the last complete batch that is known to be synced. */
  readonly durableBytes: number;
  readonly groupNumber: number;
}

/**
 * Opens a store. Throws CORRUPT with the file and the offset, INCOMPATIBLE for a newer format, or a
 * FileError.
 */
export function openSegmentStore(options: SegmentOptions): SegmentStore {
  const { directory, fileSystem } = options;
  const numbers = fileSystem.exists(directory) ? listStoreSegments(options) : [];
  const first = numbers[0];
  if (first === undefined) throw corruptFileError(storeSegmentPath(directory, 1), 0, "a store segment", "no file");
  const opened: OpenedStoreSegment[] = [];
  const window = new ReadWindow();
  try {
    for (const [i, number] of numbers.entries()) {
      if (number !== first + i)
        throw corruptFileError(storeSegmentPath(directory, first + i), 0, `segment ${first + i}`, "no file");
      opened.push(openStoreSegment(options, number, window));
    }
    prepareActiveSegment(options, opened, window);
    const totalBytes = opened.reduce((sum, { reader }) => sum + reader.fileBytes, 0);
    const scan = new SegmentScan(takeIndexHint(options, opened));
    let scannedBytes = 0;
    for (const [i, segment] of opened.entries()) {
      // Cap the progress at the total. Group sizes are rounded up to a sector, but a file may end right after its last group.
      const onProgress = (bytes: number): void => options.onProgress?.(Math.min(scannedBytes + bytes, totalBytes), totalBytes);
      if (i === scan.segments.length) scan.read(segment, opened[i + 1]?.head.previousBytes, onProgress);
      scannedBytes += segment.reader.fileBytes;
    }
    if (scan.index.count !== scan.records) {
      const { path } = opened[0]!.reader;
      throw corruptFileError(path, 0, `${scan.records} records in total`, `${scan.index.count}`);
    }
    const active = scan.segments.at(-1)!;
    active.file = fileSystem.open(active.path, "write");
    return new SegmentStore(options, scan);
  } finally {
    for (const { reader } of opened) reader.close();
  }
}

/** Makes the last of `opened` a durable segment in which the store can continue. */
function prepareActiveSegment(options: SegmentOptions, opened: OpenedStoreSegment[], window: ReadWindow): void {
  const last = opened[opened.length - 1]!;
  const { reader, segment } = last;
  // The process that created the last segment may have ended before its name was durable.
  options.fileSystem.syncDirectory(options.directory);
  // The last segment has only a head, which was synced before the rename, so it can be used as is.
  if (reader.fileBytes <= segment.headBytes) return;
  const tail = readTail(last);
  try {
    createContinuationSegment(options, reader, tail);
    opened.push(openStoreSegment(options, reader.number + 1, window));
  } catch (error) {
    if (!isNoSpace(error) || options.fileSystem.exists(storeSegmentPath(options.directory, reader.number + 1))) throw error;
    rewriteInPlace(options, reader, tail);
    opened[opened.length - 1] = openStoreSegment(options, reader.number, window);
    reader.close();
  }
  const bytes = reader.fileBytes - tail.usedBytes;
  if (bytes > 0) options.onDiscarded?.({ kind: "store", path: reader.path, offset: tail.usedBytes, bytes });
}

/** Makes the complete batches durable and drops the rest, without allocating space. */
function rewriteInPlace({ fileSystem }: SegmentOptions, { path, fileBytes }: SegmentReader, tail: Tail): void {
  withOpenFile(fileSystem, path, "write", (file) => {
    if (fileBytes > tail.usedBytes) file.truncate(tail.usedBytes);
    rewriteRange(file, tail.durableBytes, tail.usedBytes);
    file.dataSync();
  });
}

/** Creates the next segment, with a copy of the groups that may not be durable. */
function createContinuationSegment(options: SegmentOptions, reader: SegmentReader, tail: Tail): void {
  const number = reader.number + 1;
  const segment = createStoreSegment(options, {
    slot: 0,
    groupNumber: tail.groupNumber + 1,
    head: { store: 1, segment: number, previousBytes: tail.durableBytes },
    fill: (file, position) => {
      let writeOffset = position.offset;
      for (let offset = tail.durableBytes, groupNumber = tail.groupNumber + 2; offset < tail.usedBytes; groupNumber++) {
        const part = readPartAt(reader, offset);
        // These bytes were valid a moment ago, when readTail() read them.
        if (part === undefined) throw corruptFileError(reader.path, offset, "the previously read group", "another");
        const bytes = part.bytes.slice();
        writePart(bytes, { ...part, durableBytes: 0 });
        sealGroup({ position: { ...position, offset: writeOffset }, kind: "data", number: groupNumber }, bytes);
        file.write(bytes, writeOffset);
        writeOffset += roundUpToSector(bytes.byteLength);
        offset += roundUpToSector(bytes.byteLength);
      }
      return writeOffset;
    },
  });
  segment.file?.close();
}

function readTail({ reader, segment: { headBytes }, groupNumber }: OpenedStoreSegment): Tail {
  /** End offsets of batches, starting with the last complete one that is known to be synced. */
  const batchEnds: number[] = [headBytes];
  let number = groupNumber;
  let syncedBytes = headBytes;
  let offset = headBytes;
  for (let part; (part = readPartAt(reader, offset, number + 1)) !== undefined; number++) {
    offset += roundUpToSector(part.bytes.byteLength);
    syncedBytes = Math.max(syncedBytes, part.durableBytes);
    if ((part.flags & PART_LAST) !== 0) batchEnds.push(offset);
    while (batchEnds.length > 1 && batchEnds[1]! <= syncedBytes) batchEnds.shift();
  }
  if (wasSynced(reader, offset)) throw reader.corruptError(offset, `group ${number + 1}`);
  return { usedBytes: batchEnds[batchEnds.length - 1]!, durableBytes: batchEnds[0]!, groupNumber: number };
}

/**
 * Returns whether a valid group after `offset` shows that the segment was synced beyond `offset`.
 * Tries every sector, since a group may start at any of them.
 */
function wasSynced(reader: SegmentReader, offset: number): boolean {
  for (let position = offset; position + GROUP_HEADER_BYTES <= reader.fileBytes; position += SECTOR_BYTES)
    if ((readPartAt(reader, position)?.durableBytes ?? 0) > offset) return true;
  return false;
}

/** Returns undefined unless there is a valid part at `offset`, with this group number if one is given. */
function readPartAt(reader: SegmentReader, offset: number, number?: number): (Part & { readonly bytes: Uint8Array }) | undefined {
  const group = reader.readGroup(offset);
  if (group === undefined || (number !== undefined && (group.header.kind !== "data" || group.header.number !== number)))
    return undefined;
  const part = readPart(group.bytes);
  return part && { ...part, bytes: group.bytes };
}

/** Builds the index and the segment list as the segments are read in order. */
class SegmentScan implements IndexedSegments {
  readonly index: RecordIndex;
  readonly segments: StoreSegment[];
  groupNumber: number;
  /** The record count according to the last complete batch. */
  records: number;

  /** Continues after the segments of a hint. */
  constructor(hint: IndexedSegments = { index: new RecordIndex(), segments: [], groupNumber: 0 }) {
    this.index = hint.index;
    this.segments = hint.segments;
    this.groupNumber = hint.groupNumber;
    this.records = hint.index.count;
  }

  /** `recordedBytes` is the valid length according to the next segment, if there is one. */
  read(source: OpenedStoreSegment, recordedBytes: number | undefined, onProgress: (bytes: number) => void): void {
    const { reader } = source;
    if (source.groupNumber <= this.groupNumber) {
      const expected = `group ${this.groupNumber + 1} or later`;
      throw corruptFileError(reader.path, 0, expected, `group ${source.groupNumber}`);
    }
    this.groupNumber = source.groupNumber;
    const { path, headBytes, fileBytes } = source.segment;
    const slot = this.segments.length;
    const segment: StoreSegment = { ...source.segment, slot, liveBytes: 0, liveRecords: 0 };
    this.segments.push(segment);
    // The last segment is valid in full: it was just written or truncated, or has only a head.
    const validBytes = recordedBytes ?? fileBytes;
    const pending = new PendingBatch();
    let offset = headBytes;
    while (offset < validBytes) {
      const part = readPartAt(reader, offset, this.groupNumber + 1);
      if (part === undefined) throw reader.corruptError(offset, `group ${this.groupNumber + 1}`);
      const { bytes } = part;
      const position = slot * OFFSET_SPAN + offset;
      const problem = readRecords(bytes, {
        put: (keyOffset, keyBytes, start, end) => pending.put(bytes, keyOffset, keyBytes, position + start, end - start),
        delete: (keyOffset, keyBytes) => pending.delete(bytes, keyOffset, keyBytes),
      });
      if (problem !== undefined) throw corruptFileError(path, offset, `group ${this.groupNumber + 1}`, problem);
      this.groupNumber++;
      offset += roundUpToSector(bytes.byteLength);
      onProgress(offset);
      if ((part.flags & PART_LAST) !== 0) {
        pending.apply(this.index, this.segments);
        this.records = part.records;
        segment.usedBytes = offset;
      }
    }
    if (recordedBytes !== undefined && segment.usedBytes !== validBytes)
      throw corruptFileError(path, segment.usedBytes, "the end of a batch", "an incomplete batch");
  }
}

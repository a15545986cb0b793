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
 * No group records the final sync. The caller must track elsewhere what it has synced, and compare.
 *
 * Groups after the last known sync may come from the page cache without ever having reached the
 * disk, for example after a failed sync. They are therefore rewritten to a new segment, in which
 * the store continues.
 */
import { GROUP_HEADER_BYTES, SECTOR_BYTES, roundUpToSector, sealGroup } from "../log/log-format.ts";
import { ReadWindow, describeBytes, groupNumberText, type SegmentReader } from "../log/segment.ts";
import { corrupt } from "../storage-failure.ts";
import { PendingBatch } from "./pending-batch.ts";
import { OFFSET_SPAN, RecordIndex } from "./record-index.ts";
import { SegmentStore } from "./segment-store.ts";
import { PART_LAST, readPart, readRecords, writePart } from "./store-format.ts";
import {
  createStoreSegment,
  listStoreSegments,
  openStoreSegment,
  storeSegmentPath,
  type OpenedStoreSegment,
  type SegmentStoreOptions,
  type StoreSegment,
} from "./segment-store-file.ts";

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
export function openSegmentStore(
  options: SegmentStoreOptions,
  onProgress?: (bytes: number, bytesMax: number) => void,
): SegmentStore {
  const { directory, fileSystem } = options;
  const numbers = fileSystem.exists(directory) ? listStoreSegments(options) : [];
  const first = numbers[0];
  if (first === undefined) {
    throw corrupt({ path: storeSegmentPath(directory, 1), offset: 0, expected: "a store segment", found: "no file" });
  }
  const opened: OpenedStoreSegment[] = [];
  const window = new ReadWindow();
  try {
    for (const [at, number] of numbers.entries()) {
      if (number !== first + at) {
        throw corrupt({
          path: storeSegmentPath(directory, first + at),
          offset: 0,
          expected: `segment ${first + at}`,
          found: "no file",
        });
      }
      opened.push(openStoreSegment(options, number, window));
    }
    const file = continued(options, opened, window);
    const total = opened.reduce((sum, { reader }) => sum + reader.fileBytes, 0);
    const scan = new SegmentScan();
    let done = 0;
    for (const [at, one] of opened.entries()) {
      // The file may end with its last group, while a group's size is rounded up to a sector, so
      // this can exceed the total.
      scan.read(one, {
        ends: opened[at + 1]?.head.previousBytes,
        onProgress: (bytes) => onProgress?.(Math.min(done + bytes, total), total),
      });
      done += one.reader.fileBytes;
    }
    if (scan.index.count !== scan.records) {
      const { path } = opened[0]!.reader;
      throw corrupt({ path, offset: 0, expected: `${scan.records} records in total`, found: `${scan.index.count}` });
    }
    scan.segments[scan.segments.length - 1]!.file = fileSystem.open(file, "write");
    return new SegmentStore(options, scan);
  } finally {
    for (const { reader } of opened) reader.close();
  }
}

/**
 * Creates the segment in which the store continues, adds it to `opened`, and returns its path.
 * Groups of the last segment that may not be durable are copied into it.
 */
function continued(options: SegmentStoreOptions, opened: OpenedStoreSegment[], window: ReadWindow): string {
  const last = opened[opened.length - 1]!;
  const { reader, headBytes } = last;
  // The last segment has only a head, which was synced before the rename, so it can be used as is.
  if (reader.fileBytes <= headBytes) return reader.path;
  const tail = readTail(last);
  const number = reader.number + 1;
  const made = createStoreSegment(options, {
    slot: 0,
    groupNumber: tail.groupNumber + 1,
    head: { store: 1, segment: number, previousBytes: tail.durableBytes },
    fill: (file, place) => {
      let to = place.offset;
      for (let offset = tail.durableBytes, copied = 0; offset < tail.usedBytes;) {
        const group = reader.group(offset);
        const part = group === undefined ? undefined : readPart(group.bytes);
        // These bytes were valid a moment ago, when readTail() read them.
        if (part === undefined)
          throw corrupt({ path: reader.path, offset, expected: "the previously read group", found: "another" });
        const bytes = group!.bytes.slice();
        writePart(bytes, { ...part, durableBytes: 0 });
        copied++;
        sealGroup({ place: { ...place, offset: to }, kind: "data", number: tail.groupNumber + 1 + copied }, bytes);
        file.write(bytes, to);
        to += roundUpToSector(bytes.byteLength);
        offset += roundUpToSector(bytes.byteLength);
      }
      return to;
    },
  });
  made.file?.close();
  const bytes = reader.fileBytes - tail.usedBytes;
  if (bytes > 0) options.onDiscarded?.({ of: "store", path: reader.path, offset: tail.usedBytes, bytes });
  opened.push(openStoreSegment(options, number, window));
  return made.path;
}

function readTail({ reader, headBytes, groupNumber }: OpenedStoreSegment): Tail {
  /** End offsets of batches, starting with the last complete one that is known to be synced. */
  const ends: number[] = [headBytes];
  let number = groupNumber;
  let known = headBytes;
  let offset = headBytes;
  for (;;) {
    const group = reader.group(offset);
    const part = group?.header.kind === "data" && group.header.number === number + 1 ? readPart(group.bytes) : undefined;
    if (group === undefined || part === undefined) break;
    number++;
    offset += roundUpToSector(group.bytes.byteLength);
    known = Math.max(known, part.durableBytes);
    if ((part.flags & PART_LAST) !== 0) ends.push(offset);
    while (ends.length > 1 && ends[1]! <= known) ends.shift();
  }
  if (wasSynced(reader, offset)) {
    const found = describeBytes(reader.view(offset, GROUP_HEADER_BYTES));
    throw corrupt({ path: reader.path, offset, expected: groupNumberText(number + 1), found });
  }
  return { usedBytes: ends[ends.length - 1]!, durableBytes: ends[0]!, groupNumber: number };
}

/**
 * Returns whether a valid group after `offset` shows that the segment was synced beyond `offset`.
 * Tries every sector, since a group may start at any of them.
 */
function wasSynced(reader: SegmentReader, offset: number): boolean {
  for (let at = offset; at + GROUP_HEADER_BYTES <= reader.fileBytes; at += SECTOR_BYTES) {
    const group = reader.group(at);
    const part = group === undefined ? undefined : readPart(group.bytes);
    if (part !== undefined && part.durableBytes > offset) return true;
  }
  return false;
}

/** Builds the index and the segment list as the segments are read in order. */
class SegmentScan {
  readonly index = new RecordIndex();
  readonly segments: StoreSegment[] = [];
  groupNumber = 0;
  /** The record count according to the last complete batch. */
  records = 0;

  read(
    from: OpenedStoreSegment,
    about: { readonly ends: number | undefined; readonly onProgress: (bytes: number) => void },
  ): void {
    const { reader, headBytes } = from;
    if (from.groupNumber <= this.groupNumber) {
      const expected = `${groupNumberText(this.groupNumber + 1)} or later`;
      throw corrupt({ path: reader.path, offset: 0, expected, found: groupNumberText(from.groupNumber) });
    }
    this.groupNumber = from.groupNumber;
    const { number, path, nonce, fileBytes } = reader;
    const slot = this.segments.length;
    const segment: StoreSegment = {
      number,
      path,
      nonce,
      slot,
      headBytes,
      usedBytes: headBytes,
      fileBytes,
      liveBytes: 0,
      liveRecords: 0,
      file: undefined,
    };
    this.segments.push(segment);
    // The last segment is valid in full: it was either just written or has only a head.
    const ends = about.ends ?? fileBytes;
    const pending = new PendingBatch();
    let offset = headBytes;
    while (offset < ends) {
      const group = reader.group(offset);
      const part =
        group?.header.kind === "data" && group.header.number === this.groupNumber + 1 ? readPart(group.bytes) : undefined;
      const place = slot * OFFSET_SPAN + offset;
      const problem =
        part === undefined
          ? describeBytes(reader.view(offset, GROUP_HEADER_BYTES))
          : readRecords(group!.bytes, {
              put: (keyAt, keyBytes, at, end) => pending.put(group!.bytes, keyAt, keyBytes, place + at, end - at),
              delete: (keyAt, keyBytes) => pending.delete(group!.bytes, keyAt, keyBytes),
            });
      if (problem !== undefined) {
        throw corrupt({ path, offset, expected: groupNumberText(this.groupNumber + 1), found: problem });
      }
      this.groupNumber++;
      offset += roundUpToSector(group!.bytes.byteLength);
      about.onProgress(offset);
      if ((part!.flags & PART_LAST) !== 0) {
        this.#apply(pending, segment);
        this.records = part!.records;
        segment.usedBytes = offset;
      }
    }
    if (about.ends !== undefined && segment.usedBytes !== ends) {
      throw corrupt({ path, offset: segment.usedBytes, expected: "the end of a batch", found: "an incomplete batch" });
    }
  }

  #apply(pending: PendingBatch, segment: StoreSegment): void {
    pending.apply(this.index, {
      onLive: (bytes) => {
        segment.liveBytes += bytes;
        segment.liveRecords++;
      },
      onDead: (entry) => {
        const owner = this.segments[Math.floor(entry.place / OFFSET_SPAN)]!;
        owner.liveBytes -= entry.bytes;
        owner.liveRecords--;
      },
    });
  }
}

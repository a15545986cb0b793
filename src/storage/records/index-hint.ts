/**
 * A copy of a store's index, which a clean close writes so that the next open need not scan the segments. Bitcask calls it a
 * hint file. It is only an optimization: one that is unreadable or damaged, or that describes other segments, is ignored. The
 * records are still verified when they are read.
 *
 * The file has the form of a segment (store-format.ts):
 *
 *   head     JSON, see HintHead
 *   groups   entries: u8 length of the key | key | f64 position | u32 size of the record
 */
import { ByteWriter } from "../../core/bytes.ts";
import { EngineError } from "../../errors.ts";
import type { FileSystem } from "../../host/files/file-system.ts";
import { BATCH_PART_BYTES_MAX } from "../limits.ts";
import { GROUP_HEADER_BYTES, roundUpToSector, sealGroup, STORE_FORMAT_VERSION } from "../log/log-format.ts";
import { createSegmentFile, type NewSegment, type SegmentOptions } from "../log/segment-creation.ts";
import { SegmentReader } from "../log/segment.ts";
import { ignoreFileError } from "../storage-errors.ts";
import { countLive } from "./pending-batch.ts";
import { OFFSET_SPAN, RecordIndex } from "./record-index.ts";
import type { OpenedStoreSegment, StoreSegment } from "./segment-store-file.ts";
import { RECORD_HINT_HEAD } from "./store-format.ts";

export const HINT_NAME = "index.hint";
/** Fewer segments take only a few milliseconds to scan. */
const HINT_SEGMENTS_MIN = 4;
/** Such records fill the slabs of a table well, so their size predicts the memory that loading them takes. */
const SMALL_RECORD_BYTES_MAX = 16 << 10;
/** The size of an entry after its key. */
const ENTRY_BYTES = 12;

/** A store's index, as of the end of the last of its segments. */
export interface IndexedSegments {
  readonly index: RecordIndex;
  readonly segments: StoreSegment[];
  readonly groupNumber: number;
}

interface HintHead {
  readonly segment: 0;
  /** Oldest first. The slot in a position is an index into this. */
  readonly segments: readonly Pick<StoreSegment, "number" | "nonce" | "usedBytes">[];
  readonly groupNumber: number;
  readonly records: number;
  /** The total size of the records of up to SMALL_RECORD_BYTES_MAX. */
  readonly smallRecordBytes?: number;
}

/** The segments must be synced. Writes nothing if the store is small, or if that fails. */
export function writeIndexHint(options: SegmentOptions, store: IndexedSegments): void {
  const { index, segments, groupNumber } = store;
  if (segments.length < HINT_SEGMENTS_MIN) return;
  const described = segments.map(({ number, nonce, usedBytes }) => ({ number, nonce, usedBytes }));
  let smallRecordBytes = 0;
  index.forEach((_key, { bytes }) => void (smallRecordBytes += bytes <= SMALL_RECORD_BYTES_MAX ? bytes : 0));
  const head: HintHead = { segment: 0, segments: described, groupNumber, records: index.count, smallRecordBytes };
  const format = { path: `${options.directory}/${HINT_NAME}`, kind: RECORD_HINT_HEAD, version: STORE_FORMAT_VERSION };
  ignoreFileError(() => createSegmentFile(options, { head, groupNumber: 1, fill: entryWriter(store) }, format).file?.close());
}

function entryWriter({ index, segments }: IndexedSegments): NonNullable<NewSegment<HintHead>["fill"]> {
  const newSlots = new Map(segments.map(({ slot }, at) => [slot, at]));
  return (file, { segment, nonce, offset: start }) => {
    const group = new ByteWriter(2 * BATCH_PART_BYTES_MAX);
    group.length = GROUP_HEADER_BYTES;
    let offset = start;
    const flush = (): void => {
      sealGroup({ position: { segment, nonce, offset }, kind: "data", number: offset }, group.written());
      file.write(group.written(), offset);
      offset += roundUpToSector(group.length);
      group.length = GROUP_HEADER_BYTES;
    };
    index.forEach((key, { position, bytes }) => {
      group.u8(key.length);
      group.raw(key);
      group.f64(newSlots.get(Math.floor(position / OFFSET_SPAN))! * OFFSET_SPAN + (position % OFFSET_SPAN));
      group.u32(bytes);
      if (group.length >= BATCH_PART_BYTES_MAX) flush();
    });
    flush();
    return offset;
  };
}

/**
 * Returns the index of the first of the `opened` segments, or undefined if there is no hint for them. Removes the file, because
 * it would soon be stale, and takes space.
 */
export function takeIndexHint(options: SegmentOptions, opened: readonly OpenedStoreSegment[]): IndexedSegments | undefined {
  const { fileSystem, directory } = options;
  const path = `${directory}/${HINT_NAME}`;
  if (ignoreFileError(() => fileSystem.exists(path)) !== true) return undefined;
  const hint = tryReading(fileSystem, path, (reader) => readHint(reader, opened));
  // A hint that stays is harmless, like one that an older version has left in place.
  ignoreFileError(() => fileSystem.remove(path));
  return hint;
}

/** Returns the size of the small records of a store that is not open, or 0 if it has no hint. */
export function peekSmallRecordBytes(fileSystem: FileSystem, directory: string): number {
  return tryReading(fileSystem, `${directory}/${HINT_NAME}`, (reader) => readHead(reader).head.smallRecordBytes) ?? 0;
}

function tryReading<T>(fileSystem: FileSystem, path: string, read: (reader: SegmentReader) => T): T | undefined {
  return ignoreFileError(() => {
    if (!fileSystem.exists(path)) return undefined;
    const reader = new SegmentReader(fileSystem, path, 0);
    reader.version = STORE_FORMAT_VERSION;
    try {
      return read(reader);
    } catch (error) {
      if (EngineError.is(error, "CORRUPT") || EngineError.is(error, "INCOMPATIBLE")) return undefined;
      throw error;
    } finally {
      reader.close();
    }
  });
}

const readHead = (reader: SegmentReader) => reader.readHead(RECORD_HINT_HEAD, (value) => value as HintHead | undefined);

function readHint(reader: SegmentReader, opened: readonly OpenedStoreSegment[]): IndexedSegments | undefined {
  const { head, segment: file } = readHead(reader);
  const segments: StoreSegment[] = [];
  for (const [slot, { number, nonce, usedBytes }] of head.segments.entries()) {
    const segment = opened[slot]?.segment;
    if (segment?.number !== number || segment.nonce !== nonce) return undefined;
    const fileEnd = roundUpToSector(segment.fileBytes);
    if (usedBytes > fileEnd || usedBytes !== (opened[slot + 1]?.head.previousBytes ?? fileEnd)) return undefined;
    segments.push({ ...segment, usedBytes, slot, liveBytes: 0, liveRecords: 0 });
  }
  const index = new RecordIndex();
  for (let group = reader.readGroup(file.headBytes); group !== undefined; group = reader.readGroup(group.end)) {
    const { bytes } = group;
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
    for (let at = GROUP_HEADER_BYTES; at < bytes.length;) {
      const keyBytes = bytes[at]!;
      const keyEnd = at + 1 + keyBytes;
      const entry = { position: view.getFloat64(keyEnd, true), bytes: view.getUint32(keyEnd + 8, true) };
      index.put(bytes, at + 1, keyBytes, entry.position, entry.bytes);
      countLive(segments, entry, 1);
      at = keyEnd + ENTRY_BYTES;
    }
  }
  return index.count === head.records ? { index, segments, groupNumber: head.groupNumber } : undefined;
}

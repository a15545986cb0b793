/**
 * A store's segment file: its name, head and creation. The file is first written and synced under a
 * temporary name, so a file with a segment's name always has a valid head, even after a power loss.
 */
import type { FileHandle, FileSystem } from "../../host/file-system.ts";
import type { Random } from "../../host/random.ts";
import { STORE_FORMAT_VERSION } from "../log/log-format.ts";
import { HEAD_TEMP_NAME, createSegmentFile, type NewSegment } from "../log/segment-creation.ts";
import { SegmentReader, type ReadWindow } from "../log/segment.ts";
import type { DiscardedTail } from "../storage-errors.ts";
import { RECORD_STORE_HEAD } from "./store-format.ts";

export interface SegmentStoreOptions {
  readonly fileSystem: FileSystem;
  readonly directory: string;
  /** Largest size at which the next batch starts a new segment. */
  readonly segmentBytes: number;
  readonly random: Random;
  onDiscarded?(tail: DiscardedTail): void;
}

export interface StoreHead {
  readonly store: 1;
  readonly segment: number;
  /**
   * The valid length of the previous segment, or 0 if there is none. Anything beyond it was never
   * part of a complete batch.
   */
  readonly previousBytes: number;
}

export interface StoreSegment {
  readonly number: number;
  readonly path: string;
  readonly nonce: number;
  /** Identifies this segment in index positions. Reused after the segment is removed. */
  readonly slot: number;
  readonly headBytes: number;
  /** The end of the last complete batch. */
  usedBytes: number;
  /** The file size, including anything after the last complete batch. */
  fileBytes: number;
  /** Total size of this segment's records that the index points to. */
  liveBytes: number;
  liveRecords: number;
  /** Open for writing in the last segment, and for reading in the others. May be closed. */
  file: FileHandle | undefined;
}

const SEGMENT_NAME = /^(\d{12})\.records$/;

export function storeSegmentPath(directory: string, number: number): string {
  return `${directory}/${String(number).padStart(12, "0")}.records`;
}

/**
 * Returns the segment numbers in the directory, in ascending order. Removes a temporary file left
 * by a crash.
 */
export function listStoreSegments(options: SegmentStoreOptions): number[] {
  const { fileSystem, directory } = options;
  const numbers: number[] = [];
  for (const name of fileSystem.list(directory)) {
    const match = SEGMENT_NAME.exec(name);
    if (match !== null) numbers.push(Number(match[1]));
    else if (name === HEAD_TEMP_NAME) fileSystem.remove(`${directory}/${name}`);
  }
  return numbers.sort((a, b) => a - b);
}

/** Creates a segment, open for writing. `slot` identifies it in index positions. */
export function createStoreSegment(
  options: SegmentStoreOptions,
  { slot, ...spec }: Omit<NewSegment<StoreHead>, "from"> & { readonly slot: number },
): StoreSegment {
  const path = storeSegmentPath(options.directory, spec.head.segment);
  const file = createSegmentFile(options, spec, { path, kind: RECORD_STORE_HEAD, version: STORE_FORMAT_VERSION });
  return { ...file, slot, liveBytes: 0, liveRecords: 0 };
}

/** Opens a segment for reading, without verifying its head. */
export function openStoreReader(options: SegmentStoreOptions, number: number, window?: ReadWindow): SegmentReader {
  const reader = new SegmentReader(options.fileSystem, storeSegmentPath(options.directory, number), number, window);
  reader.version = STORE_FORMAT_VERSION;
  return reader;
}

export interface OpenedStoreSegment {
  readonly reader: SegmentReader;
  readonly head: StoreHead;
  readonly headBytes: number;
  /** The number of the group that holds the head. */
  readonly groupNumber: number;
}

/**
 * Opens a segment for reading and verifies its head. Throws CORRUPT, INCOMPATIBLE or a FileError.
 */
export function openStoreSegment(options: SegmentStoreOptions, number: number, window?: ReadWindow): OpenedStoreSegment {
  const reader = openStoreReader(options, number, window);
  try {
    const { head, bytes, number: groupNumber } = reader.readHead(RECORD_STORE_HEAD, parseStoreHead);
    return { reader, head, headBytes: bytes, groupNumber };
  } catch (error) {
    reader.close();
    throw error;
  }
}

function parseStoreHead(value: object | undefined): StoreHead | undefined {
  const head = value as Partial<StoreHead> | undefined;
  if (head?.store !== 1 || !Number.isSafeInteger(head.segment) || !Number.isSafeInteger(head.previousBytes)) return undefined;
  return head as StoreHead;
}

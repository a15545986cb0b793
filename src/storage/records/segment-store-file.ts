/**
 * A store's segment file: its name, head and creation. The file is first written and synced under a
 * temporary name, so a file with a segment's name always has a valid head, even after a power loss.
 */
import { STORE_FORMAT_VERSION } from "../log/log-format.ts";
import { HEAD_TEMP_NAME, createSegmentFile, type NewSegment, type SegmentOptions } from "../log/segment-creation.ts";
import { SegmentReader, type ReadWindow, type SegmentFile, type SegmentStart } from "../log/segment.ts";
import { RECORD_STORE_HEAD } from "./store-format.ts";

export interface StoreHead {
  readonly store: 1;
  readonly segment: number;
  /**
   * The valid length of the previous segment, or 0 if there is none. Anything beyond it was never
   * part of a complete batch.
   */
  readonly previousBytes: number;
}

export interface StoreSegment extends SegmentFile {
  /** Identifies this segment in index positions. Reused after the segment is removed. */
  readonly slot: number;
  /** Total size of this segment's records that the index points to. */
  liveBytes: number;
  liveRecords: number;
}

const SEGMENT_NAME = /^(\d{12})\.records$/;

export function storeSegmentPath(directory: string, number: number): string {
  return `${directory}/${String(number).padStart(12, "0")}.records`;
}

/**
 * Returns the segment numbers in the directory, in ascending order. Removes a temporary file left
 * by a crash.
 */
export function listStoreSegments(options: SegmentOptions): number[] {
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
  options: SegmentOptions,
  { slot, ...spec }: Omit<NewSegment<StoreHead>, "from"> & { readonly slot: number },
): StoreSegment {
  const path = storeSegmentPath(options.directory, spec.head.segment);
  const file = createSegmentFile(options, spec, { path, kind: RECORD_STORE_HEAD, version: STORE_FORMAT_VERSION });
  return { ...file, slot, liveBytes: 0, liveRecords: 0 };
}

/** Opens a segment for reading, without verifying its head. */
export function openStoreReader(options: SegmentOptions, number: number, window?: ReadWindow): SegmentReader {
  const reader = new SegmentReader(options.fileSystem, storeSegmentPath(options.directory, number), number, window);
  reader.version = STORE_FORMAT_VERSION;
  return reader;
}

export interface OpenedStoreSegment extends SegmentStart<StoreHead> {
  readonly reader: SegmentReader;
}

/**
 * Opens a segment for reading and verifies its head. Throws CORRUPT, INCOMPATIBLE or a FileError.
 */
export function openStoreSegment(options: SegmentOptions, number: number, window?: ReadWindow): OpenedStoreSegment {
  const reader = openStoreReader(options, number, window);
  try {
    return { ...reader.readHead(RECORD_STORE_HEAD, parseStoreHead), reader };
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

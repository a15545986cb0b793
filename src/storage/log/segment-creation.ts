/**
 * Creates segments for the log and for record stores. The head is written and synced under a
 * temporary name before the file is renamed, so a file with a segment's name always has a complete
 * head, even after a power loss.
 */
import type { FileHandle, FileSystem } from "../../host/files/file-system.ts";
import type { Random } from "../../host/random.ts";
import { GroupBuffer, LOG_FORMAT_VERSION, RECORD_HEAD, encodeGroup, createJsonGroup, roundUpToSector } from "./log-format.ts";
import type { SegmentHead } from "./log-state.ts";
import { segmentPath, type Segment, type SegmentFile } from "./segment.ts";
import { isNoSpace, type DiscardedTail } from "../storage-errors.ts";
import { VERSION } from "../../version.ts";

export interface SegmentOptions {
  readonly fileSystem: FileSystem;
  readonly directory: string;
  /** Largest size at which the next write starts a new segment. */
  readonly segmentBytes: number;
  readonly random: Random;
  /** Returns false while no append can wait behind a store's sync, because the directory has no log yet. */
  hasLog?(): boolean;
  /** Reports how much recovery has read. */
  onProgress?(bytes: number, maxBytes: number): void;
  onDiscarded?(tail: DiscardedTail): void;
}

export interface SegmentLogOptions extends SegmentOptions {
  /** Returns the size of the live records in the member's store. */
  stateBytes(): number;
  /** Returns monotonic milliseconds, for measuring disk latency. */
  now(): number;
}

/** A file's temporary name until its head is synced. */
export const HEAD_TEMP_NAME = "head.tmp";

/** The contents of a new segment file. */
export interface NewSegment<Head extends { readonly segment: number }> {
  readonly head: Head;
  readonly groupNumber: number;
  /** The path of an existing file to reuse for the segment. If undefined, a new file is created. */
  readonly from?: string | undefined;
  /** Writes more groups after the head, before the rename. Returns their end offset. */
  fill?(file: FileHandle, position: { readonly segment: number; readonly nonce: number; readonly offset: number }): number;
}

/** Creates a log segment and returns it, renamed and open for writing. */
export function createSegment(options: SegmentLogOptions, spec: NewSegment<SegmentHead>): Segment {
  const { head } = spec;
  const path = segmentPath(options.directory, head.segment);
  const file = createSegmentFile(
    options,
    { ...spec, head: { ...head, writtenBy: VERSION } },
    { path, kind: RECORD_HEAD, version: LOG_FORMAT_VERSION },
  );
  return { ...file, head, mayBeFirst: true };
}

/** Creates a segment file whose head is a record of the given kind. */
export function createSegmentFile<Head extends { readonly segment: number }>(
  options: SegmentOptions,
  spec: NewSegment<Head>,
  { path, kind, version }: { readonly path: string; readonly kind: number; readonly version: number },
): SegmentFile {
  const { fileSystem, directory } = options;
  const number = spec.head.segment;
  const temporary = spec.from ?? `${directory}/${HEAD_TEMP_NAME}`;
  if (spec.from === undefined) fileSystem.remove(temporary);
  const file = fileSystem.open(temporary, spec.from === undefined ? "create" : "write");
  try {
    const nonce = options.random.uint32();
    const position = { segment: number, nonce, offset: 0 };
    const group = encodeGroup(
      { position, kind: "head", number: spec.groupNumber, version },
      [createJsonGroup(kind, spec.head)],
      new GroupBuffer(),
    );
    file.write(group, 0);
    const headBytes = roundUpToSector(group.byteLength);
    const usedBytes = spec.fill?.(file, { segment: number, nonce, offset: headBytes }) ?? headBytes;
    file.dataSync();
    const fileBytes = Math.max(usedBytes, file.size());
    fileSystem.rename(temporary, path);
    fileSystem.syncDirectory(directory);
    return { number, path, nonce, headBytes, usedBytes, fileBytes, file };
  } catch (error) {
    file.close();
    // On a full disk, the next attempt needs the space that this one took.
    if (spec.from === undefined && isNoSpace(error)) fileSystem.remove(temporary);
    throw error;
  }
}

/**
 * Turns a hot copy of a data directory, which tar or rsync made while the member was running, into a directory that opens. Such a
 * copy has each file as of another moment, so its log may end before its store, or start after it.
 *
 * Both consist of checksummed groups that are only ever appended, so the valid prefix of each is a state that the member really
 * had. The log is kept if it continues the store. Otherwise the store alone is the state.
 *
 * This discards whatever is invalid, and cannot tell that from damage. Only an operator may ask for it.
 */
import { EngineError } from "../errors.ts";
import { withOpenFile } from "../host/files/file-system.ts";
import type { SnapshotMeta } from "../core/raft/message.ts";
import { removeLogEnd } from "./log/log-end.ts";
import { STORE_NAME, type LogState } from "./log/log-state.ts";
import type { SegmentLogOptions } from "./log/segment-creation.ts";
import { SegmentLog } from "./log/segment-log.ts";
import { parseSegmentNumber, SegmentReader, segmentPath } from "./log/segment.ts";
import { SHUTDOWN_FILE } from "./log/shutdown-record.ts";
import { recoverLog } from "./log/wal-recovery.ts";
import { HINT_NAME } from "./records/index-hint.ts";
import { listStoreSegments, openStoreSegment, storeSegmentPath } from "./records/segment-store-file.ts";
import { openSegmentStore } from "./records/segment-store-recovery.ts";
import { readStoreHeader, STORE_HEADER_KEY } from "./records/store-manager.ts";
import { corruptDataError } from "./storage-errors.ts";

interface TrimmedStore {
  readonly store: string;
  readonly meta: SnapshotMeta;
}

/** Modifies the directory, which must be in the built-in backend. Throws CORRUPT if it has no complete state, or a FileError. */
export function trimHotCopy(options: SegmentLogOptions): void {
  const { fileSystem, directory } = options;
  const stores = fileSystem
    .list(directory)
    .filter((name) => STORE_NAME.test(name))
    .flatMap((name) => trimStore(options, name) ?? []);
  const [newest] = stores.toSorted((a, b) => b.meta.lastIncludedIndex - a.meta.lastIncludedIndex);
  const log = trimLog(options);
  if (log !== undefined && log.lastIndex >= (newest?.meta.lastIncludedIndex ?? 0) && hasItsStore(log, stores)) return;
  if (newest === undefined) {
    const message =
      "the copy holds no complete state, because the member removed files before they were copied. " +
      "Use another copy, and back up with a file system snapshot or the continuous backup from now on";
    throw corruptDataError(message, directory, "a complete record store", "none");
  }
  for (const number of listLogSegments(options)) fileSystem.remove(segmentPath(directory, number));
  fileSystem.remove(`${directory}/${SHUTDOWN_FILE.name}`);
  SegmentLog.create(options, newest, 0).close();
}

/** Returns whether the state from which the log continues is there. */
function hasItsStore({ base, firstIndex, terms }: LogState, stores: readonly TrimmedStore[]): boolean {
  if (base.store === null) return true;
  const meta = stores.find(({ store }) => store === base.store)?.meta;
  if (meta === undefined || meta.lastIncludedIndex < Math.max(base.meta.lastIncludedIndex, firstIndex - 1)) return false;
  return terms.at(meta.lastIncludedIndex) === meta.lastIncludedTerm;
}

/** Keeps the longest prefix of the log that recovers. */
function trimLog(options: SegmentLogOptions): LogState | undefined {
  const { fileSystem, directory } = options;
  fileSystem.remove(`${directory}/${SHUTDOWN_FILE.name}`);
  removeLogEnd(options);
  for (const number of listLogSegments(options)) {
    const path = segmentPath(directory, number);
    const reader = new SegmentReader(fileSystem, path, number);
    const validBytes = unlessCorrupt(() => findValidEnd(reader, reader.readLogHead().segment.headBytes));
    reader.close();
    // The log reuses its oldest files, so this one may have become another segment while it was copied.
    if (validBytes === undefined) fileSystem.remove(path);
    else truncate(options, path, validBytes);
  }
  for (const number of listLogSegments(options).toReversed()) {
    const log = unlessCorrupt(() => recoverLog(options, 0).log);
    if (log instanceof SegmentLog) {
      log.close();
      return log.state;
    }
    fileSystem.remove(segmentPath(directory, number));
  }
  return undefined;
}

/**
 * Keeps the newest run of segments that holds a complete state. Every batch records the store's number of records, so recovery
 * rejects a run that lacks a record of an earlier segment.
 */
function trimStore(parent: SegmentLogOptions, store: string): TrimmedStore | undefined {
  const { fileSystem } = parent;
  const source = { ...parent, directory: `${parent.directory}/${store}.source` };
  const options = { ...parent, directory: `${parent.directory}/${store}` };
  fileSystem.remove(`${options.directory}/${HINT_NAME}`);
  fileSystem.rename(options.directory, source.directory);
  let meta: SnapshotMeta | undefined;
  for (const run of findRuns(source).toReversed()) {
    fileSystem.makeDirectory(options.directory);
    for (const number of run)
      fileSystem.rename(storeSegmentPath(source.directory, number), storeSegmentPath(options.directory, number));
    const opened = unlessCorrupt(() => openSegmentStore(options));
    meta = readStoreHeader(opened?.get(STORE_HEADER_KEY))?.meta;
    opened?.closeUnclean();
    if (meta !== undefined) break;
    fileSystem.removeDirectory(options.directory);
  }
  fileSystem.removeDirectory(source.directory);
  return meta && { store, meta };
}

/** Truncates each segment after its valid groups, and returns the runs in which each segment has all that the next one needs. */
function findRuns(options: SegmentLogOptions): number[][] {
  const runs: number[][] = [];
  let previous: { readonly number: number; readonly validBytes: number } | undefined;
  for (const number of listStoreSegments(options)) {
    const opened = unlessCorrupt(() => openStoreSegment(options, number));
    if (opened === undefined) continue;
    const validBytes = findValidEnd(opened.reader, opened.segment.headBytes);
    opened.reader.close();
    truncate(options, opened.segment.path, validBytes);
    if (previous?.number === number - 1 && previous.validBytes >= opened.head.previousBytes) runs.at(-1)!.push(number);
    else runs.push([number]);
    previous = { number, validBytes };
  }
  return runs;
}

function findValidEnd(reader: SegmentReader, start: number): number {
  let end = start;
  for (let group; (group = reader.readGroup(end)) !== undefined;) end = group.end;
  return end;
}

function truncate({ fileSystem }: SegmentLogOptions, path: string, bytes: number): void {
  withOpenFile(fileSystem, path, "write", (file) => file.truncate(Math.min(bytes, file.size())));
}

function listLogSegments({ fileSystem, directory }: SegmentLogOptions): number[] {
  return fileSystem.list(directory).flatMap((name) => parseSegmentNumber(name) ?? []);
}

function unlessCorrupt<T>(operation: () => T): T | undefined {
  try {
    return operation();
  } catch (error) {
    if (!EngineError.is(error, "CORRUPT")) throw error;
    return undefined;
  }
}

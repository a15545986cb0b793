/**
 * A member's log and stores in one backend. This file is the only place that knows which of a directory's files belong to which
 * backend, apart from member-replacement.ts, which moves them all.
 */
import { assert } from "../../core/assert.ts";
import { andThen, type Eventually } from "../eventually.ts";
import type { DiskLog, LogRecovery } from "../log/disk-log.ts";
import { STORE_NAME, type LogBase } from "../log/log-state.ts";
import { SPARE_NAME, SPARE_NEXT_NAME, SegmentLog } from "../log/segment-log.ts";
import { parseSegmentNumber } from "../log/segment.ts";
import { SHUTDOWN_FILE } from "../log/shutdown-record.ts";
import { recoverLog } from "../log/wal-recovery.ts";
import { StoreManager } from "../records/store-manager.ts";
import { LOG_STORE_NAME, type BackendRecord } from "./backend-file.ts";
import type { StorageBackend } from "./storage-backend.ts";
import { recoverRecordLog } from "./record-log-recovery.ts";
import { RecordLog, type RecordLogOptions } from "./record-log.ts";
import { RESERVE_NAME } from "./reserve-file.ts";

/** Temporary files that were never renamed. */
const TEMPORARY_FILE = /^(?:head|identity|shutdown|backend|origin)\.tmp$/;
const BUILT_IN_LOG_FILES: ReadonlySet<string> = new Set([SPARE_NAME, SPARE_NEXT_NAME, SHUTDOWN_FILE.name]);

export interface MemberData extends LogRecovery {
  readonly backend: StorageBackend;
  /** None is open yet. */
  readonly stores: StoreManager;
}

/** Recovers the log that `record` describes, or the built-in one. Fails with CORRUPT, INCOMPATIBLE or a FileError. */
export function recoverData(
  options: RecordLogOptions,
  { backend, record }: { readonly backend: StorageBackend; readonly record: BackendRecord | undefined },
  maxTailBytes: number,
): Eventually<MemberData> {
  const { open } = backend;
  assert((open === undefined) === (record === undefined), "only the built-in backend has no record");
  const recovery =
    record === undefined ? recoverLog(options, maxTailBytes) : recoverRecordLog(options, { record, open: open! }, maxTailBytes);
  return andThen(recovery, (recovered) => ({ ...recovered, backend, stores: new StoreManager({ ...options, openStore: open }) }));
}

/** Returns the data of a member that has no log yet. */
export function emptyData(options: RecordLogOptions, backend: StorageBackend): MemberData {
  const stores = new StoreManager({ ...options, openStore: backend.open });
  return { backend, stores, log: undefined, spareBytes: 0, tailFrom: 0, configurationEntries: [] };
}

/** Creates a log that has only a base. See recordOf(). */
export function createLog(options: RecordLogOptions, { backend, spareBytes }: MemberData, base: LogBase): Eventually<DiskLog> {
  return backend.open === undefined ? SegmentLog.create(options, base, spareBytes) : RecordLog.create(options, backend, base);
}

/** Returns what the backend file must say for this log to be the directory's, which is nothing for the built-in one. */
export function recordOf(log: DiskLog): BackendRecord | undefined {
  return log instanceof RecordLog ? log.record : undefined;
}

/**
 * Removes what an interrupted or finished move has left: the files of every log but the recorded one, and the stores of the other
 * kind of backend. With `store`, it removes every other store too.
 */
export function removeUnusedFiles(
  { fileSystem, directory }: RecordLogOptions,
  record: BackendRecord | undefined,
  store?: string | null,
): void {
  const isBuiltIn = record === undefined;
  const isUnusedStore = (name: string): boolean =>
    STORE_NAME.test(name) && (store === undefined ? name.startsWith("store-") !== isBuiltIn : name !== store);
  const isUnusedFile = (name: string): boolean =>
    isBuiltIn ? name === RESERVE_NAME : parseSegmentNumber(name) !== undefined || BUILT_IN_LOG_FILES.has(name);
  const names = fileSystem.list(directory);
  const directories = names.filter((name) => isUnusedStore(name) || (LOG_STORE_NAME.test(name) && name !== record?.log));
  const files = names.filter((name) => isUnusedFile(name) || TEMPORARY_FILE.test(name));
  // A process that was killed may have changed the backend file without syncing that.
  if (directories.length + files.length > 0) fileSystem.syncDirectory(directory);
  for (const name of directories) fileSystem.removeDirectory(`${directory}/${name}`);
  for (const name of files) fileSystem.remove(`${directory}/${name}`);
  fileSystem.syncDirectory(directory);
}

/** Closes the log and the stores. Both are closed even if one of them rejects. */
export async function closeData({ log, stores }: Pick<MemberData, "log" | "stores">): Promise<void> {
  const results = await Promise.allSettled([(async () => await stores.close(true))(), (async () => await log?.close())()]);
  for (const result of results) if (result.status === "rejected") throw result.reason;
}

/**
 * Reads and verifies a backend's log at startup. The backend has already dropped a torn batch, so any gap or invalid record is
 * corruption, and so is a log that ends before its last recorded write.
 */
import { isCount } from "../../core/count.ts";
import { decodeJson } from "../../host/text.ts";
import type { LogRecovery } from "../log/disk-log.ts";
import { loadLogEnd } from "../log/log-end.ts";
import { LogState, readBase } from "../log/log-state.ts";
import { EntryCollector } from "../log/wal-recovery.ts";
import { numberKey, readNumberKey } from "../records/record-index.ts";
import { checkFeatureLevel, corruptDataError, formatVersionError, isNoSpace } from "../storage-errors.ts";
import type { BackendRecord } from "./backend-file.ts";
import { unavailableBackendError } from "./storage-backend.ts";
import type { StoreOpener } from "../records/record-store.ts";
import { CheckedStore, closeOnError, isChecksumMismatch } from "../records/checked-store.ts";
import {
  ENTRY_TAG,
  HEAD_KEY,
  RECORD_LOG_VERSION,
  RecordLog,
  TIP_BYTES,
  TIP_KEY,
  VOTE_KEY,
  entryKey,
  missingEntryError,
  type RecordLogContents,
  type RecordLogHead,
  type RecordLogOptions,
  type StaleRange,
} from "./record-log.ts";
import { ReserveFile } from "./reserve-file.ts";

/** Rejects with CORRUPT, INCOMPATIBLE or a FileError, and then leaves nothing open. */
export async function recoverRecordLog(
  options: RecordLogOptions,
  { record, open }: { readonly record: BackendRecord; readonly open: StoreOpener },
  maxTailBytes: number,
): Promise<LogRecovery> {
  const reserve = new ReserveFile(options);
  const reservedBytes = reserve.bytes;
  const store = await openWithReserve(reserve, () =>
    CheckedStore.open(options.fileSystem, `${options.directory}/${record.log}`, open),
  );
  return await closeOnError(store, async () => {
    const { head, sequence, lastIndex } = await readEnds(options, store, record);
    const collector = new EntryCollector(maxTailBytes);
    const contents = await readEntries(options, store, { head, lastIndex }, collector);
    // After a kill, the last batch may be only in the page cache, and the node is about to acknowledge it.
    await store.sync();
    const full = reserve.bytes < reservedBytes;
    const log = new RecordLog(options, { ...contents, store, reserve, record: { ...record, sequence }, full });
    while (log.restoreReserve());
    return {
      log,
      spareBytes: 0,
      tailFrom: Math.max(collector.tailFrom, head.firstIndex),
      configurationEntries: collector.configurations.filter(({ index }) => index > head.base.meta.lastIncludedIndex),
    };
  });
}

/** Most databases write as they open. */
async function openWithReserve(reserve: ReserveFile, open: () => Promise<CheckedStore>): Promise<CheckedStore> {
  for (;;) {
    try {
      return await open();
    } catch (error) {
      if (!isNoSpace(error) || !reserve.release()) throw error;
    }
  }
}

async function readEnds(
  options: RecordLogOptions,
  store: CheckedStore,
  record: BackendRecord,
): Promise<{ readonly head: RecordLogHead; readonly sequence: number; readonly lastIndex: number }> {
  // An edited module is likelier than a store that has lost or changed everything without an error.
  if (record.setting !== "sqlite" && !(await recognizesLog(store))) {
    const problem =
      `${record.setting.module} finds no log in ${store.path}. If the module has changed how it stores data, ` +
      "restore its earlier version, and give the new one another file and another `name`";
    throw unavailableBackendError(options.directory, record.name, problem);
  }
  const headBytes = await store.get(HEAD_KEY);
  const tip = await store.get(TIP_KEY);
  const head = (headBytes && decodeJson(headBytes)) as RecordLogHead | undefined;
  if (head !== undefined && head.version !== RECORD_LOG_VERSION)
    throw formatVersionError(store.path, { found: head.version, supported: RECORD_LOG_VERSION });
  if (head === undefined || readBase(head.base) === undefined || !isCount(head.firstIndex) || !isCount(head.previousTerm))
    throw corruptLogError(store, "no valid head");
  if (tip?.length !== TIP_BYTES) throw corruptLogError(store, "no valid tip");
  const view = new DataView(tip.buffer);
  const [sequence, lastIndex] = [view.getFloat64(0, true), view.getFloat64(8, true)];
  if (sequence < record.sequence)
    throw corruptLogError(store, `only ${sequence} of the ${record.sequence} writes before the last clean shutdown`);
  const synced = loadLogEnd(options, record.log);
  if (sequence < synced) throw corruptLogError(store, `only ${sequence} of ${synced} synced writes`);
  const baseIndex = head.base.meta.lastIncludedIndex;
  if (baseIndex < head.firstIndex - 1 || baseIndex > lastIndex) throw corruptLogError(store, "a base outside the log");
  return { head, sequence, lastIndex };
}

/** Returns whether the store returns any of the records that every log has, as it was written. */
async function recognizesLog(store: CheckedStore): Promise<boolean> {
  for (const key of [HEAD_KEY, TIP_KEY, VOTE_KEY]) {
    try {
      if ((await store.get(key)) !== undefined) return true;
    } catch (error) {
      if (!isChecksumMismatch(error)) throw error;
    }
  }
  return false;
}

async function readEntries(
  options: RecordLogOptions,
  store: CheckedStore,
  { head, lastIndex }: { readonly head: RecordLogHead; readonly lastIndex: number },
  collector: EntryCollector,
): Promise<Pick<RecordLogContents, "state" | "offsets" | "stale" | "highestIndex">> {
  const { firstIndex, previousTerm, base } = head;
  const start = { ...base, meta: { ...base.meta, lastIncludedIndex: firstIndex - 1, lastIncludedTerm: previousTerm } };
  const state = LogState.startingAt(start, { term: 0, votedFor: undefined });
  const checkLevel = (): void => checkFeatureLevel(`the log in ${store.path}`, state.featureLevel, head.writtenBy);
  const fold = (record: Uint8Array): void => {
    const problem = state.fold(record, 0, collector);
    if (typeof problem === "number" && !collector.malformed) return;
    // An entry from a newer version may look corrupt.
    checkLevel();
    throw corruptLogError(store, typeof problem === "string" ? problem : "a malformed entry");
  };
  const offsets = [0];
  const stale: StaleRange[] = [];
  let highestIndex = 0;
  for await (const page of store.entries({ start: entryKey(0), end: numberKey(ENTRY_TAG + 1, 0, 0) })) {
    for (const [key, record] of page) {
      const index = readNumberKey(key)?.high ?? 0;
      if (index <= highestIndex) throw corruptLogError(store, `entry ${index} after entry ${highestIndex}`);
      if (index < firstIndex && stale.at(-1)?.through === index - 1) stale.at(-1)!.through = index;
      else if (index < firstIndex) stale.push({ from: index, through: index });
      else if (index <= lastIndex) {
        if (index !== state.lastIndex + 1) throw missingEntryError(store.path, state.lastIndex + 1);
        fold(record);
        offsets.push(offsets.at(-1)! + record.length);
      }
      highestIndex = index;
    }
    options.onProgress?.(offsets.at(-1)!, Math.max(offsets.at(-1)! + 1, store.bytes.used));
  }
  if (state.lastIndex !== lastIndex) throw missingEntryError(store.path, state.lastIndex + 1);
  const vote = await store.get(VOTE_KEY);
  if (vote === undefined) throw corruptLogError(store, "no vote");
  fold(vote);
  checkLevel();
  state.base = base;
  return { state, offsets, stale, highestIndex };
}

function corruptLogError({ path }: CheckedStore, found: string): Error {
  return corruptDataError(`${path} does not contain a valid log: found ${found}`, path, "a valid log", found);
}

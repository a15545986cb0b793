/**
 * Opens a data directory in the backend that it records, and moves it if another one is configured. Nodes and offline tools all
 * come through here, so none of them knows the backend.
 */
import { EngineError, messageOf } from "../../errors.ts";
import { FileError } from "../../host/files/file-system.ts";
import { andThen, type Eventually } from "../eventually.ts";
import { diskError, unlessNoSpace } from "../storage-errors.ts";
import { loadBackendRecord, saveBackendRecord, type BackendRecord } from "./backend-file.ts";
import { moveData } from "./backend-move.ts";
import { BUILT_IN_BACKEND, isSameBackend, optionsOf, unavailableBackendError, type StorageBackend } from "./storage-backend.ts";
import type { BackendSetting } from "../storage.ts";
import { closeOnError } from "../records/checked-store.ts";
import { closeData, emptyData, recordOf, recoverData, removeUnusedFiles, type MemberData } from "./member-data.ts";
import { hasRc4ModuleStore, withRc4ModuleStore } from "./rc4-module-store.ts";
import type { RecordLogOptions } from "./record-log.ts";

export interface BackendChoice {
  /** Undefined keeps the directory's backend. A new directory then gets the built-in one. */
  readonly configured: StorageBackend | undefined;
  /** Whether existing data stays where it is, even if another backend is configured. */
  readonly keepsBackend?: boolean | undefined;
  /** Loads a backend that a directory records. `isConfigured` means that the caller has named this module too. */
  load(setting: BackendSetting, isConfigured: boolean): Promise<StorageBackend>;
}

export interface MoveProgress {
  readonly from: string;
  readonly to: string;
  /** It starts at 0, and is 1 only once the move is complete. */
  readonly fraction: number;
}

export interface OpenDataOptions extends RecordLogOptions {
  /** Without it, only the built-in backend is available. */
  readonly backends: BackendChoice | undefined;
  onMoveProgress(progress: MoveProgress): void;
}

/** Fails with CORRUPT, INCOMPATIBLE, NO_SPACE, DISK_FAILED or a FileError. It is synchronous for the built-in backend. */
export function openData(options: OpenDataOptions, maxTailBytes: number): Eventually<MemberData> {
  const record = loadBackendRecord(options.fileSystem, options.directory);
  const { configured, keepsBackend = false } = options.backends ?? {};
  const recovered = record === undefined ? openBuiltIn(options, maxTailBytes) : openRecorded(options, record, maxTailBytes);
  return andThen(recovered, (data) => {
    if (hasRc4ModuleStore(data)) return migrate(options, data, configured, maxTailBytes);
    if (configured === undefined || isSameBackend(data.backend, configured)) return data;
    if (data.log === undefined) return emptyData(options, configured);
    return keepsBackend ? data : move(options, { ...data, log: data.log }, configured, maxTailBytes);
  });
}

function openBuiltIn(options: OpenDataOptions, maxTailBytes: number): Eventually<MemberData> {
  const recovered = recoverData(options, { backend: BUILT_IN_BACKEND, record: undefined }, maxTailBytes);
  return andThen(recovered, (data) => removeUnusedStores(options, data));
}

async function openRecorded(options: OpenDataOptions, recorded: BackendRecord, maxTailBytes: number): Promise<MemberData> {
  const { fileSystem, directory } = options;
  const backend = await loadRecorded(options, recorded);
  const record = { ...recorded, setting: backend.setting as BackendRecord["setting"] };
  // The backend may need their space to open.
  if (fileSystem.exists(`${directory}/${record.log}`)) removeUnusedFiles(options, record);
  const data = await recoverData(options, { backend, record }, maxTailBytes);
  return await closeOnError(data.log!, async () => {
    // The module has moved, and offline tools need its new location.
    if (JSON.stringify(record) !== JSON.stringify(recorded))
      unlessNoSpace(() => saveBackendRecord(fileSystem, directory, record));
    return removeUnusedStores(options, data);
  });
}

async function loadRecorded({ backends, directory }: OpenDataOptions, { name, setting }: BackendRecord): Promise<StorageBackend> {
  if (backends === undefined) throw unavailableBackendError(directory, name, "only the built-in one is available here");
  const configured = backends.configured?.setting;
  // A module with the recorded name reads the data wherever its file is now, but needs the options that wrote it.
  const isRelocated = typeof configured === "object" && backends.configured!.name === name;
  const wanted = isRelocated ? { module: configured.module, options: optionsOf(setting) } : setting;
  try {
    const backend = await backends.load(wanted, isRelocated);
    // A module may gain a name, but another name means another format.
    if (backend.name !== name && typeof setting === "object" && setting.module !== name)
      throw new Error(`${setting.module} no longer exports that name`);
    return { ...backend, name };
  } catch (error) {
    const reason = EngineError.is(error, "INVALID_ARGUMENT") ? error.details.reason : messageOf(error);
    const advice = `. Make that module available. If it has moved, make it the record store, and let it export name = "${name}"`;
    throw unavailableBackendError(directory, name, setting === "sqlite" ? reason : reason + advice);
  }
}

function removeUnusedStores(options: OpenDataOptions, data: MemberData): MemberData {
  const { log } = data;
  if (log === undefined) return data;
  const { store } = log.state.base;
  // If the log's store is missing, another store may be the only copy of the data.
  if (store === null || options.fileSystem.exists(`${options.directory}/${store}`))
    removeUnusedFiles(options, recordOf(log), store);
  return data;
}

async function migrate(
  options: OpenDataOptions,
  data: MemberData,
  module: StorageBackend | undefined,
  maxTailBytes: number,
): Promise<MemberData> {
  const source = await closeOnError({ close: () => closeData(data) }, async () =>
    withRc4ModuleStore(options, { ...data, log: data.log! }, module),
  );
  return await move(options, source, module!, maxTailBytes);
}

async function move(
  options: OpenDataOptions,
  source: Parameters<typeof moveData>[1]["source"],
  target: StorageBackend,
  maxTailBytes: number,
): Promise<MemberData> {
  const names = { from: source.backend.name, to: target.name };
  let reportedPercent = 0;
  const onProgress = (fraction: number): void => {
    const percent = Math.min(99, Math.floor(fraction * 100));
    if (percent > reportedPercent) options.onMoveProgress({ ...names, fraction: (reportedPercent = percent) / 100 });
  };
  options.onMoveProgress({ ...names, fraction: 0 });
  const record = await moveData(options, { source, target, onProgress }).catch((error: unknown) => {
    throw FileError.is(error) ? failedMoveError(diskError(error, source.log.diskBytes), names) : error;
  });
  options.onMoveProgress({ ...names, fraction: 1 });
  return record === undefined ? await openBuiltIn(options, maxTailBytes) : await openRecorded(options, record, maxTailBytes);
}

function failedMoveError(error: EngineError, { from, to }: Pick<MoveProgress, "from" | "to">): EngineError {
  const remedy = error.code === "NO_SPACE" ? "Free enough space for a second copy" : "Fix the cause";
  const message =
    `failed to move the data from record store ${from} to ${to}: ${error.message}. ` +
    `The data is intact. ${remedy} and start again, or go back to ${from}`;
  return new EngineError(error.code, message, error.details, { cause: error });
}

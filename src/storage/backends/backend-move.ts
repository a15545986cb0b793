/**
 * Moves a member's log and state to another backend, before its node starts. The identity file stays as it is.
 *
 *   1. The state and the log are copied to new files beside the old ones, and synced.
 *   2. The copy is closed, opened again, and compared with the original. This catches a backend that does not keep its data.
 *   3. The backend file is replaced, or removed for the built-in backend.
 *   4. The old files are removed, when the directory is opened in the new backend.
 *
 * The backend file alone decides which files count. A crash before step 3 therefore leaves the old data, and a crash after it the
 * new. Nothing is written to either copy in between, so both have every vote and entry.
 */
import { decodeEntries } from "../../core/raft/entry.ts";
import { EMPTY_BYTES } from "../../core/bytes.ts";
import { EngineError } from "../../errors.ts";
import { FileError } from "../../host/files/file-system.ts";
import { zlibCrc32 } from "../../host/node-builtins.ts";
import { WAL_SLICE_BYTES } from "../limits.ts";
import { AppendBatcher } from "../log/append-batcher.ts";
import type { DiskLog } from "../log/disk-log.ts";
import { readRecords } from "../records/store-format.ts";
import type { StoreManager } from "../records/store-manager.ts";
import { corruptFileError, ignoreFileError } from "../storage-errors.ts";
import type { LogWrite } from "../storage.ts";
import { BACKEND_FILE, saveBackendRecord, type BackendRecord } from "./backend-file.ts";
import type { StorageBackend } from "./storage-backend.ts";
import { closeOnError } from "../records/checked-store.ts";
import { closeData, createLog, emptyData, recordOf, recoverData, removeUnusedFiles, type MemberData } from "./member-data.ts";
import type { RecordLogOptions } from "./record-log.ts";

/** The keys of a state start with a letter. */
const ALL_KEYS = { start: EMPTY_BYTES, end: Uint8Array.of(0xff) };

export interface Move {
  /** It is closed afterward, whatever the outcome. */
  readonly source: MemberData & { readonly log: DiskLog };
  readonly target: StorageBackend;
  /** Receives values from 0 to 1. */
  onProgress(fraction: number): void;
}

/** Returns the new content of the backend file. If it rejects, the directory has its old data, or a verified copy. */
export async function moveData(options: RecordLogOptions, move: Move): Promise<BackendRecord | undefined> {
  const { fileSystem, directory } = options;
  const { source } = move;
  let record: BackendRecord | undefined;
  try {
    record = await closeOnError({ close: () => closeData(source) }, () => new DataCopier(options, move).copyAndVerify());
    await closeData(source);
  } catch (error) {
    // A partial copy may be what has filled the disk.
    ignoreFileError(() => removeUnusedFiles(options, recordOf(source.log), source.log.state.base.store));
    throw error;
  }
  if (record !== undefined) saveBackendRecord(fileSystem, directory, record);
  else {
    fileSystem.remove(`${directory}/${BACKEND_FILE.name}`);
    fileSystem.syncDirectory(directory);
  }
  return record;
}

class DataCopier {
  readonly #options: RecordLogOptions;
  readonly #move: Move;
  #readBytes = 0;
  #totalBytes = 0;

  constructor(options: RecordLogOptions, move: Move) {
    // The copy's recovery is part of the move's progress.
    this.#options = { ...options, onProgress: () => {} };
    this.#move = move;
  }

  async copyAndVerify(): Promise<BackendRecord | undefined> {
    const { source, target } = this.#move;
    const { store } = source.log.state.base;
    if (store !== null && (await source.stores.handle({ kind: "openStore", store })) === undefined)
      throw corruptFileError(store, 0, "a store header", "none");
    this.#totalBytes = 2 * (source.stores.liveBytes + source.log.usedBytes);
    const oldNames = new Set(this.#options.fileSystem.list(this.#options.directory));
    const { record, digest } = await this.#copy().catch((error: unknown) => {
      throw this.#isCorruptCopy(error, oldNames) ? this.#badCopyError(String(error)) : error;
    });
    const found = await this.#readBack(record).catch((error: unknown) => {
      // CORRUPT would blame the member's data, and get the member replaced.
      throw FileError.is(error) ? error : this.#badCopyError(String(error));
    });
    if (found !== digest) throw this.#badCopyError(`${target.name} returned other data than it was given`);
    return record;
  }

  async #copy(): Promise<{ readonly record: BackendRecord | undefined; readonly digest: string }> {
    const { source, target } = this.#move;
    const { base, vote, firstIndex, terms } = source.log.state;
    const empty = emptyData(this.#options, target);
    const { stores } = empty;
    let log: DiskLog | undefined;
    const digest = await closeOnError({ close: () => closeData({ log, stores }) }, async () => {
      const store = base.store === null ? null : ((await stores.handle({ kind: "createStore" })) as string);
      const stateCrc = await this.#readState(source.stores, base.store, (part) =>
        stores.handle({ kind: "writeStore", store: store!, part, first: true, last: true }),
      );
      if (store !== null) await stores.handle({ kind: "syncStore", store });
      // A log takes no entries below its base, so the real base comes last. Followers and backups may still need those entries.
      const start = { ...base.meta, lastIncludedIndex: firstIndex - 1, lastIncludedTerm: terms.at(firstIndex - 1) };
      const copy = (log = await createLog(this.#options, empty, { meta: start, store }));
      const batcher = new AppendBatcher();
      await append(copy, batcher, { vote, entries: [] });
      const logDigest = await this.#readLog(source.log, (bytes) =>
        append(copy, batcher, { vote: undefined, entries: decodeEntries(bytes) }),
      );
      await copy.setBase({ meta: base.meta, store });
      return `${stateCrc} ${logDigest}`;
    });
    await closeData({ log, stores });
    return { record: recordOf(log!), digest };
  }

  async #readBack(record: BackendRecord | undefined): Promise<string> {
    const copy = await recoverData(this.#options, { backend: this.#move.target, record }, 0);
    const digest = await closeOnError({ close: () => closeData(copy) }, async () => {
      const { store } = copy.log!.state.base;
      if (store !== null) await copy.stores.handle({ kind: "openStore", store });
      return `${await this.#readState(copy.stores, store)} ${await this.#readLog(copy.log!)}`;
    });
    await closeData(copy);
    return digest;
  }

  /** Returns a checksum of the records. */
  async #readState(stores: StoreManager, store: string | null, onPart?: (part: Uint8Array) => unknown): Promise<number> {
    if (store === null) return 0;
    const cursor = (await stores.handle({ kind: "openCursor", store, ...ALL_KEYS })) as number;
    let crc = 0;
    for (;;) {
      const part = (await stores.handle({ kind: "readStore", store, cursor, maxBytes: WAL_SLICE_BYTES })) as
        | Uint8Array
        | undefined;
      if (part === undefined) return crc;
      readRecords(part, {
        put: (keyOffset, _keyBytes, _offset, end) => (crc = zlibCrc32(part.subarray(keyOffset - 1, end), crc)),
      });
      await onPart?.(part);
      await this.#advance(part.length);
    }
  }

  /** Returns a summary of everything that Raft needs of the log. */
  async #readLog(log: DiskLog, onEntries?: (bytes: Uint8Array) => Promise<void>): Promise<string> {
    const { firstIndex, lastIndex, vote, base, terms } = log.state;
    let crc = 0;
    for (let from = firstIndex; from <= lastIndex;) {
      const bytes = await log.read({ from, through: lastIndex, maxBytes: WAL_SLICE_BYTES });
      crc = zlibCrc32(bytes, crc);
      from += decodeEntries(bytes).length;
      await onEntries?.(bytes);
      await this.#advance(bytes.length);
    }
    return JSON.stringify([crc, firstIndex, lastIndex, terms.at(firstIndex - 1), vote.term, vote.votedFor, base.meta]);
  }

  async #advance(bytes: number): Promise<void> {
    this.#readBytes += bytes;
    // A backend's own sizes are approximate.
    this.#move.onProgress(Math.min(1, this.#readBytes / (this.#totalBytes || 1)));
    await this.#options.pause();
  }

  /** Returns whether an error reports damage in the files that the move has created, rather than in the member's data. */
  #isCorruptCopy(error: unknown, oldNames: ReadonlySet<string>): boolean {
    if (!EngineError.is(error, "CORRUPT")) return false;
    const { fileSystem, directory } = this.#options;
    const newNames = fileSystem.list(directory).filter((name) => !oldNames.has(name));
    return newNames.some((name) => error.details.path.startsWith(`${directory}/${name}`));
  }

  #badCopyError(reason: string): FileError {
    return new FileError({ operation: "verify the copy in", path: this.#options.directory, errno: "EIO", reason });
  }
}

async function append(log: DiskLog, batcher: AppendBatcher, write: LogWrite): Promise<void> {
  batcher.add(write, { resolve: () => {}, reject: () => {} });
  for (let batch = batcher.nextBatch(); batch !== undefined; batch = batcher.nextBatch()) {
    await log.append([batch.buffer.subarray(0, batch.usedBytes)]);
    batcher.recycle(batch);
  }
}

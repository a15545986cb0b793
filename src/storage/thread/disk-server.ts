/**
 * Handles a member's disk requests: performs the file I/O and returns the reply. It is unaware of
 * threads, queues and time. disk-queue.ts does the scheduling, and the simulator runs the same
 * code. After a fatal error, every request fails with that error.
 *
 * A log write for which even the reserve has no space is not an error. It has no reply, and blocks
 * the log until the queue repeats it with success.
 */
import { decodeEntries } from "../../core/raft/entry.ts";
import { EngineError, invalidArgument, toWire, type WireError, asEngineError } from "../../errors.ts";
import { FileError, type FileSystem } from "../../host/files/file-system.ts";
import type { Random } from "../../host/random.ts";
import { InvariantError } from "../../core/assert.ts";
import type {
  AppendRequest,
  DiskGauges,
  DiskProgress,
  DiskReply,
  DiskRequest,
  DiskValue,
  LogWrites,
  RecoveredLogWire,
  RecoveredWire,
} from "./disk-protocol.ts";
import { identityFileBytes, loadIdentity, saveIdentity } from "../identity-file.ts";
import { isCopiedDirectory, recordOrigin } from "../origin-file.ts";
import { saveBackendRecord } from "../backends/backend-file.ts";
import { BUILT_IN_BACKEND } from "../backends/storage-backend.ts";
import { STORE_WRITE_OPERATION } from "../records/checked-store.ts";
import { createLog, emptyData, recordOf, type MemberData } from "../backends/member-data.ts";
import { openData, type BackendChoice, type OpenDataOptions } from "../backends/open-data.ts";
import { andThen, orElse, type Eventually } from "../eventually.ts";
import type { DiskLog } from "../log/disk-log.ts";
import type { LogBase } from "../log/log-state.ts";
import { SEGMENT_BYTES_MIN, WAL_SLICE_BYTES, WAL_SEGMENT_BYTES_DEFAULT } from "../limits.ts";
import { archiveCorruptMember } from "../member-replacement.ts";
import { diskError, isNoSpace, ignoreFileError, unlessNoSpace, type DiscardedTail } from "../storage-errors.ts";
import type { StoreManager } from "../records/store-manager.ts";
import { retryWhileBusy, withPatience } from "../../host/files/node-busy-files.ts";

/** Bytes read between progress reports while a directory is opened. Each report wakes the node's thread. */
const RECOVERY_PROGRESS_BYTES = 4 << 20;

export interface DiskServerOptions {
  /** Generates segment nonces and file names. They are not secret, but must be unpredictable to callers. */
  readonly random: Random;
  /** Largest size of a log segment. Default 64 MiB, minimum 4 KiB. */
  readonly segmentBytes?: number | undefined;
  /** Returns monotonic milliseconds, for measuring sync latency. If absent, all durations are 0. */
  now?(): number;
  /** Without it, only the built-in backend is available. */
  readonly backends?: BackendChoice | undefined;
  /** Lets the event loop run during a backend's long work. */
  pause?(): Promise<void>;
  /** Called while the directory is being opened, at most once per slice of the log. */
  onProgress?(progress: DiskProgress): void;
}

/** A failure of one of these leaves at most a torn write. After any other, the disk's contents are unknown. */
const ALLOCATING_OPERATIONS: ReadonlySet<string> = new Set(["create", "open", "write", STORE_WRITE_OPERATION]);

export class DiskServer {
  readonly #fileSystem: FileSystem;
  readonly #directory: string;
  readonly #options: DiskServerOptions;
  readonly #logOptions: OpenDataOptions;
  /** What was found on opening. A log that is created later is only in `#log`. */
  #data: MemberData;
  #commits = 0;
  #commitMs = 0;
  #log: DiskLog | undefined;
  #identityBytes = 0;
  /** The newest identity, if the disk had no space for it. */
  #unsavedIdentity: Uint8Array | undefined;
  #isLogBlocked = false;
  #opened = false;
  #hasRecordedOrigin = false;
  /** The directory holds corrupt files, which must not be modified until they are archived. */
  #isCorrupt = false;
  readonly #discarded: DiscardedTail[] = [];
  /** The progress that was last reported. */
  #reportedBytes = 0;
  #closed = false;
  /** The fatal error, if there was one. */
  failure: WireError | undefined;
  /** Handles appends for about this long, while other work waits for a file that another program holds. */
  serveLog: ((ms: number) => void) | undefined;

  constructor(fileSystem: FileSystem, directory: string, options: DiskServerOptions) {
    this.#fileSystem = fileSystem;
    this.#directory = directory;
    this.#options = options;
    const segmentBytes = Math.max(SEGMENT_BYTES_MIN, options.segmentBytes ?? WAL_SEGMENT_BYTES_DEFAULT);
    this.#logOptions = {
      fileSystem,
      directory,
      segmentBytes,
      random: options.random,
      now: options.now ?? ((): number => 0),
      stateBytes: () => this.#stores.liveBytes,
      hasLog: () => this.#log !== undefined,
      onProgress: (bytes, maxBytes) => this.#reportProgress(bytes, maxBytes),
      onDiscarded: (tail) => this.#discarded.push(tail),
      backends: options.backends,
      pause: options.pause ?? (async (): Promise<void> => {}),
      onMoveProgress: (move) => options.onProgress?.({ bytes: 0, maxBytes: 0, move }),
    };
    this.#data = emptyData(this.#logOptions, BUILT_IN_BACKEND);
  }

  get #stores(): StoreManager {
    return this.#data.stores;
  }

  /**
   * Handles one request other than an append. Returns a promise only for a backend other than the built-in one. That promise
   * never rejects. One log request and one other request may be in flight at a time.
   */
  handle(request: Exclude<DiskRequest, AppendRequest>): DiskReply | Promise<DiskReply> {
    const { id } = request;
    if (request.kind === "close") {
      const closing = this.#close();
      if (closing === undefined) return { id };
      return closing.then(
        () => ({ id }),
        (error: unknown) => this.#toErrorReply(id, asReportable(error)),
      );
    }
    if (this.failure !== undefined) return { id, error: this.failure, fatal: true };
    try {
      const value = request.kind === "writeStore" ? this.#commit(request) : this.#execute(request);
      if (!(value instanceof Promise)) return this.#toReply(id, value);
      return value.then(
        (settled) => this.#toReply(id, settled),
        (error: unknown) => this.#toErrorReply(id, asReportable(error), request),
      );
    } catch (error) {
      return this.#toErrorReply(id, error, request);
    }
  }

  /**
   * Writes a new base, or several appends as one group with one sync (group commit). They succeed or
   * fail together. Returns undefined if there is no space. The same call must then be repeated before
   * any other log request.
   */
  handleLogWrites(requests: LogWrites): Eventually<DiskReply[] | undefined> {
    if (this.failure !== undefined) return requests.map(({ id }) => ({ id, error: this.failure!, fatal: true }));
    try {
      const written =
        requests[0]!.kind === "activateStore"
          ? this.#execute(requests[0])
          : this.#requireLog().append((requests as readonly AppendRequest[]).map((request) => request.records));
      if (!(written instanceof Promise)) return this.#onWritten(requests);
      return written.then(
        () => this.#onWritten(requests),
        (error: unknown) => this.#onWriteFailed(requests, asReportable(error)),
      );
    } catch (error) {
      return this.#onWriteFailed(requests, error);
    }
  }

  #onWritten(requests: LogWrites): DiskReply[] {
    this.#isLogBlocked = false;
    const gauges = this.gauges;
    return requests.map(({ id }) => ({ id, gauges }));
  }

  #onWriteFailed(requests: LogWrites, error: unknown): DiskReply[] | undefined {
    this.#isLogBlocked = this.#log !== undefined && isNoSpace(error) && ALLOCATING_OPERATIONS.has(error.operation);
    if (!this.#isLogBlocked) return requests.map(({ id }) => this.#toErrorReply(id, error));
    this.#requireLog().markFull();
    return undefined;
  }

  /**
   * Performs one slice of background work and returns whether more may remain. Called when no
   * request is queued and, with `onlyUrgent`, between requests under sustained load. This work
   * speeds up later writes and detects a full disk early.
   */
  runBackgroundSlice(onlyUrgent: boolean): boolean {
    if (this.failure !== undefined || this.#log === undefined || this.#closed) return false;
    try {
      const hasMore = this.#log.runBackgroundSlice(onlyUrgent);
      return this.#besideLog(() => this.#stores.runBackgroundSlice(onlyUrgent)) || hasMore;
    } catch (error) {
      this.#toErrorReply(0, error);
      return false;
    }
  }

  #execute(request: Exclude<DiskRequest, { kind: "append" | "close" }>): Eventually<DiskValue> {
    if (this.#isCorrupt && request.kind !== "archiveCorrupt") throw invalidArgument(request.kind, "data directory is corrupt");
    switch (request.kind) {
      case "open":
        return request.isCorrupt === true ? this.#openCorrupt() : this.#open(request.maxTailBytes);
      case "archiveCorrupt": {
        if (!this.#isCorrupt) throw invalidArgument("archiveCorrupt", "data directory is in use");
        const archive = `${this.#directory}/${request.name}`;
        archiveCorruptMember(this.#fileSystem, { directory: this.#directory, archive, identity: request.identity });
        this.#isCorrupt = false;
        return andThen(this.#open(0), () => undefined);
      }
      case "tail":
        return this.#requireLog().grantInlineAppend?.(request);
      case "bootstrap":
      case "activateStore":
        return andThen(this.#writeBase(request), () => undefined);
      case "read":
        // Each attempt starts over, because appends in between may replace entries.
        return this.#besideLog(() => retryWhileBusy(() => this.#requireLog().read(request)));
      case "discard":
        return andThen(this.#requireLog().discard(request.through), () => {
          if (this.full) this.#stores.reclaim();
          return undefined;
        });
      case "saveIdentity":
        this.#saveIdentity(request.bytes);
        return undefined;
      case "recordOrigin":
        this.#hasRecordedOrigin = true;
        unlessNoSpace(() => this.#besideLog(() => recordOrigin(this.#logOptions, this.#options.random)));
        return undefined;
      case "restoreReserve":
        return this.#restoreReserve() ? 1 : 0;
      case "releaseReserveAndRoll":
        if (!this.#isLogBlocked) this.#log?.releaseReserveAndRoll();
        return undefined;
      case "releaseHalfOfReserve":
        this.#releaseHalfOfReserve(this.#requireLog());
        return undefined;
      case "openStore":
        return this.#openStore(request);
      default:
        return this.#besideLog(() => this.#stores.handle(request));
    }
  }

  #writeBase(request: DiskRequest & { readonly kind: "bootstrap" | "activateStore" }): Eventually<void> {
    const log = this.#log;
    const base = { meta: request.meta, store: request.kind === "bootstrap" ? null : request.store };
    if (log === undefined) return this.#createLog(base);
    if (request.kind === "bootstrap" ? log.state.isFresh : request.resetLog) return this.#resetLog(log, base);
    if (request.kind === "activateStore") return log.setBase(base);
    throw invalidArgument("bootstrap", "log already contains a vote, entries or a snapshot");
  }

  /**
   * On a full disk, the new log takes its space from the reserve of the old one, which could not be used while this write waits.
   * What the old log frees is reserved again at once, before another program can take it.
   */
  #resetLog(log: DiskLog, base: LogBase): Eventually<void> {
    const onReset = (): void => {
      while (log.restoreReserve());
    };
    return orElse(
      () => andThen(log.reset(base), onReset),
      (error) => {
        if (!isNoSpace(error) || !ALLOCATING_OPERATIONS.has(error.operation) || !log.releaseReserve()) throw error;
        return this.#resetLog(log, base);
      },
    );
  }

  #createLog(base: LogBase): Eventually<void> {
    return andThen(createLog(this.#logOptions, this.#data, base), (log) => {
      // close() must close the log even if the backend file cannot be written.
      this.#data = { ...this.#data, log };
      const record = recordOf(log);
      if (record !== undefined) saveBackendRecord(this.#fileSystem, this.#directory, record);
      this.#log = log;
    });
  }

  /** On a full disk, takes the space from the log's reserve. If there is none left, throws ENOSPC and tries again later. */
  #saveIdentity(bytes: Uint8Array): void {
    this.#unsavedIdentity = bytes;
    for (;;) {
      try {
        this.#besideLog(() => saveIdentity(this.#fileSystem, this.#directory, bytes));
        break;
      } catch (error) {
        if (!isNoSpace(error) || this.#isLogBlocked || this.#log?.releaseReserve() !== true) throw error;
      }
    }
    this.#unsavedIdentity = undefined;
    this.#identityBytes = identityFileBytes(bytes);
  }

  #releaseHalfOfReserve(log: DiskLog): void {
    if (!log.full || this.#isLogBlocked) return;
    const retainedBytes = log.reserveBytes / 2;
    while (log.reserveBytes > retainedBytes && log.releaseReserve());
  }

  /** Free space goes to the writes that wait for it, and only then to the reserve. */
  #restoreReserve(): boolean {
    const identity = this.#unsavedIdentity;
    if (identity !== undefined) unlessNoSpace(() => this.#saveIdentity(identity));
    return this.#unsavedIdentity === undefined && !this.#isLogBlocked && this.#log?.restoreReserve() === true;
  }

  /** Runs work that does not modify the log, so appends may continue while it waits for a file. */
  #besideLog<T>(work: () => T): T {
    return withPatience({ meanwhile: this.serveLog }, work);
  }

  /**
   * Opens the store that the log references, which may rewrite the store's tail. On a full disk,
   * the log releases some of its reserved space for this and reserves what is left again afterward.
   */
  #openStore(request: DiskRequest & { readonly kind: "openStore" }): Eventually<DiskValue> {
    const onOpened = (value: DiskValue): DiskValue => {
      while (this.#log?.restoreReserve() === true);
      return value;
    };
    return orElse(
      () => andThen(this.#stores.handle(request), onOpened),
      (error) => {
        if (!isNoSpace(error) || this.#log?.releaseReserve() !== true) throw error;
        return this.#openStore(request);
      },
    );
  }

  #openCorrupt(): RecoveredWire {
    this.#isCorrupt = true;
    const { name: backend, setting } = this.#options.backends?.configured ?? BUILT_IN_BACKEND;
    try {
      return { identity: loadIdentity(this.#fileSystem, this.#directory), log: undefined, backend, setting };
    } catch (error) {
      if (!EngineError.is(error, "CORRUPT")) throw error;
      return { identity: undefined, log: undefined, backend, setting };
    }
  }

  #open(maxTailBytes: number): Eventually<RecoveredWire> {
    if (this.#opened) throw invalidArgument("open", "storage is already open");
    this.#opened = true;
    this.#fileSystem.makeDirectory(this.#directory);
    const identity = loadIdentity(this.#fileSystem, this.#directory);
    this.#identityBytes = identityFileBytes(identity);
    const expectedBytes = this.#stores.peekExpectedBytes();
    if (expectedBytes > 0) this.#options.onProgress?.({ bytes: 0, maxBytes: expectedBytes, expectedBytes });
    return andThen(openData(this.#logOptions, maxTailBytes), (data) => {
      this.#data = data;
      this.#log = data.log;
      const { name: backend, setting } = data.backend;
      return andThen(describeLog(data), (log) => ({
        identity,
        log,
        isCopy: isCopiedDirectory(this.#logOptions),
        backend,
        setting,
      }));
    });
  }

  #requireLog(): DiskLog {
    if (this.#log === undefined) throw invalidArgument("log", "has no base yet");
    return this.#log;
  }

  /** Whether the disk is full and the log is using its reserved space. */
  get full(): boolean {
    return this.#log?.full === true;
  }

  /** Writes one part of a batch to the store, and times it. */
  #commit(request: DiskRequest & { readonly kind: "writeStore" }): Eventually<DiskValue> {
    const startedAt = this.#logOptions.now();
    return andThen(this.#execute(request), (value) => {
      this.#commitMs += this.#logOptions.now() - startedAt;
      if (request.last) this.#commits++;
      return value;
    });
  }

  get gauges(): DiskGauges {
    const log = this.#log;
    const stateBytes = this.#identityBytes + this.#stores.diskBytes;
    const times = { syncs: log?.syncs ?? 0, syncMs: log?.syncTotalMs ?? 0, commits: this.#commits, commitMs: this.#commitMs };
    const logBytes = log?.bytesAfterBase ?? 0;
    return {
      firstIndex: log?.state.firstIndex ?? 0,
      logBytes,
      oldLogBytes: (log?.usedBytes ?? 0) - logBytes,
      diskBytes: (log?.diskBytes ?? 0) + stateBytes,
      syncMs: log?.syncMs ?? 0,
      times,
      full: this.full,
      reserveBytes: log === undefined || this.#isLogBlocked ? 0 : log.reserveBytes,
    };
  }

  #toReply(id: number, value: DiskValue): DiskReply {
    const reply = { id, value, gauges: this.gauges };
    return this.#discarded.length === 0 ? reply : { ...reply, discarded: this.#discarded.splice(0) };
  }

  #toErrorReply(id: number, error: unknown, request?: DiskRequest): DiskReply {
    const isFileError = FileError.is(error);
    // Other errors are simulated crashes or unexpected bugs, and are not reported to the caller.
    if (!isFileError && !EngineError.is(error) && !(error instanceof InvariantError)) throw error;
    const wire = toWire(isFileError ? diskError(error, this.gauges.diskBytes) : asEngineError(error));
    // If a store batch does not fit on the disk, only the batch is aborted and the log continues.
    if (wire.code === "INVALID_ARGUMENT" || (isNoSpace(error) && request !== undefined && this.#isRecoverable(request, error)))
      return { id, error: wire, gauges: this.gauges };
    this.failure ??= wire;
    return { id, error: this.failure, fatal: true };
  }

  /**
   * Returns whether the error fails only the request rather than the storage. A failed sync is
   * always fatal, except for a file on which nothing depends yet: a store that the log does not
   * reference, or a new identity.
   */
  #isRecoverable(request: DiskRequest, { operation }: FileError): boolean {
    if (request.kind === "createStore") return true;
    if (request.kind === "saveIdentity") return this.#log !== undefined;
    if (request.kind !== "writeStore" && request.kind !== "syncStore") return false;
    return request.store !== this.#log?.state.base.store || (request.kind === "writeStore" && operation !== "dataSync");
  }

  #close(): void | Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    const isClean = this.failure === undefined;
    // Everything acknowledged is already synced, so errors here are harmless.
    const attempt = (close: () => Eventually<void>): Eventually<void> => ignoreFileError(close)?.catch(() => {});
    const storesClosed = attempt(() => this.#stores.close(isClean));
    const logClosed = andThen(storesClosed, () => attempt(() => this.#data.log?.close()));
    return andThen(logClosed, () => {
      if (isClean) ignoreFileError(() => this.#log?.recordShutdown());
      if (isClean && this.#hasRecordedOrigin) ignoreFileError(() => recordOrigin(this.#logOptions, this.#options.random));
    });
  }

  #reportProgress(bytes: number, maxBytes: number): void {
    if (bytes - this.#reportedBytes < RECOVERY_PROGRESS_BYTES && bytes < maxBytes) return;
    this.#reportedBytes = bytes < maxBytes ? bytes : 0;
    this.#options.onProgress?.({ bytes, maxBytes });
  }
}

/** An unexpected rejection must fail the storage, and not the process. */
function asReportable(error: unknown): unknown {
  return FileError.is(error) ? error : asEngineError(error);
}

function describeLog({ log, tailFrom, configurationEntries }: MemberData): Eventually<RecoveredLogWire | undefined> {
  if (log === undefined) return undefined;
  const { vote, base, firstIndex, lastIndex, terms } = log.state;
  return andThen(readTail(log, tailFrom, []), (tail) => ({
    vote,
    base: base.meta,
    store: base.store,
    firstIndex,
    lastIndex,
    terms: terms.runs,
    configurationEntries: configurationEntries.map((entry) => entry.record),
    tail,
  }));
}

/**
 * Adds the trailing entries to `tail` in several buffers, so that retaining a few entries later pins only
 * their buffers.
 */
function readTail(log: DiskLog, from: number, tail: Uint8Array[]): Eventually<Uint8Array[]> {
  const { lastIndex } = log.state;
  if (from > lastIndex) return tail;
  return andThen(log.read({ from, through: lastIndex, maxBytes: WAL_SLICE_BYTES }), (entries) => {
    tail.push(entries);
    return readTail(log, from + decodeEntries(entries).length, tail);
  });
}

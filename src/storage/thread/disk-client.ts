/**
 * A node's Storage, implemented as a client of the disk server. It sends requests through a
 * DiskPort, matches responses to them, batches appends and tracks the log's contents. It has no
 * thread, and performs inline appends through an injected file system and clock, so the simulator
 * runs it unchanged.
 */
import { encodeJson } from "../../host/text.ts";
import { type Entry, decodeEntries } from "../../core/raft/entry.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import { EngineError, fromWire, invalidArgument, overLimitError } from "../../errors.ts";
import { assert } from "../../core/assert.ts";
import { AppendBatcher, logWriteBytes, type AppendBatch } from "../log/append-batcher.ts";
import { APPENDS_IN_FLIGHT_MAX, IDENTITY_BYTES_MAX, SNAPSHOT_SLICE_BYTES } from "../limits.ts";
import { LatencyHistogram } from "../../core/latency-histogram.ts";
import type * as protocol from "./disk-protocol.ts";
import { checkLogRange, LogBounds } from "../log/log-bounds.ts";
import { readStoreHeader, STORE_HEADER_KEY } from "../records/store-manager.ts";
import { PartWriter } from "../records/store-format.ts";
import { corruptFileError, type DiscardedTail } from "../storage-errors.ts";
import type { LogWrite, Recovered, StateStore, Storage, StoreHeader, StoreRange, StoreWrite } from "../storage.ts";
import { TermRuns } from "../log/term-runs.ts";
import { InlineAppender, type InlineGrant, type InlineAppendHost, type InlineReport } from "../log/inline-appender.ts";

/** Maximum size of one log write. Half of the largest group, which must fit in memory. */
const LOG_WRITE_BYTES_MAX = 512 * 1024 * 1024;
/** The default of `maxBatchedBytes`, so that a slow disk cannot exhaust memory. */
const LOG_UNSYNCED_BYTES_MAX = 256 * 1024 * 1024;
/** Default bytes of trailing log entries loaded into memory on open. Earlier entries are read from disk on demand. */
const LOG_RECOVERED_TAIL_BYTES_MAX = 64 * 1024 * 1024;

export interface OpenStorageOptions {
  readonly port: protocol.DiskPort;
  /** Skips recovery, which has failed with CORRUPT. See Storage.archiveCorrupt(). */
  readonly isCorrupt?: boolean | undefined;
  /** Bytes of trailing log entries to load into memory on open. Default 64 MiB. */
  readonly maxTailBytes?: number | undefined;
  /**
   * Limit on the bytes batched while appends are in flight. Beyond it, append() rejects with
   * OVERLOADED. Default 256 MiB.
   */
  readonly maxBatchedBytes?: number;
  /** The file system and clock for appendInline(), which always returns false without them. */
  readonly inlineHost?: InlineAppendHost | undefined;
  readonly onProgress?: ((progress: protocol.DiskProgress) => void) | undefined;
}

/**
 * Opens the storage behind the port. On failure, closes the port and rejects with CORRUPT,
 * INCOMPATIBLE, NO_SPACE or DISK_FAILED.
 */
export async function openStorage(options: OpenStorageOptions): Promise<Storage> {
  const storage = new DiskClient(options);
  try {
    await storage.open(options.maxTailBytes ?? LOG_RECOVERED_TAIL_BYTES_MAX, options.isCorrupt);
  } catch (error) {
    await storage.close();
    throw error;
  }
  return storage;
}

class DiskClient implements Storage {
  readonly failed: Promise<EngineError>;
  readonly #port: protocol.DiskPort;
  readonly #onProgress: ((progress: protocol.DiskProgress) => void) | undefined;
  readonly #maxBatchedBytes: number;
  readonly #batcher = new AppendBatcher();
  readonly #pending = new Map<number, { resolve(value: protocol.DiskValue): void; reject(error: Error): void }>();
  readonly #appendsInFlight = new Map<number, AppendBatch>();
  #inlineAppender: InlineAppender | undefined;
  /** Set if appendInline() had no space granted, so that the next append requests a grant. */
  #wantsGrant = false;
  /** Syncs performed by this thread, which the disk's gauges do not include. */
  readonly #inlineSyncs = { count: 0, ms: 0 };
  syncMs = 0;
  #settleFailed!: (error: EngineError) => void;
  #nextId = 1;
  #terminalError: EngineError | undefined;
  #closing: Promise<void> | undefined;
  backend: Storage["backend"];
  recovered: Recovered = { identity: undefined, log: undefined };
  readonly #discarded: DiscardedTail[] = [];
  readonly #log = new LogBounds();
  store: StoreClient | undefined;
  /**
   * Number of log resets in flight. Until a reset completes, the disk still reports the old log's
   * first index.
   */
  #resetsInFlight = 0;
  #gauges: protocol.DiskGauges = {
    firstIndex: 0,
    logBytes: 0,
    oldLogBytes: 0,
    diskBytes: 0,
    syncMs: 0,
    times: { syncs: 0, syncMs: 0, commits: 0, commitMs: 0 },
    full: false,
    reserveBytes: 0,
  };
  readonly times: { readonly sync: LatencyHistogram; readonly commit: LatencyHistogram } = {
    sync: new LatencyHistogram(),
    commit: new LatencyHistogram(),
  };
  #onFullChange: () => void = () => {};

  constructor(options: OpenStorageOptions) {
    this.#port = options.port;
    this.#onProgress = options.onProgress;
    this.#maxBatchedBytes = options.maxBatchedBytes ?? LOG_UNSYNCED_BYTES_MAX;
    this.#inlineAppender =
      options.inlineHost &&
      new InlineAppender(options.inlineHost, (report, onResponse) => this.#sendInlineReport(report, onResponse));
    this.failed = new Promise((resolve) => (this.#settleFailed = resolve));
    this.#port.onReply((reply) => this.#onReply(reply));
  }

  async open(maxTailBytes: number, isCorrupt: boolean | undefined): Promise<void> {
    const recovered = (await this.request({ kind: "open", maxTailBytes, isCorrupt })) as protocol.RecoveredWire;
    const { identity, log, backend: name, setting } = recovered;
    this.backend = { name, setting };
    // Only the built-in log has files that this thread can append to.
    if (setting !== "segments") this.#inlineAppender = undefined;
    if (log === undefined) {
      this.recovered = { identity, log: undefined };
      return;
    }
    const { store: file, ...fields } = log;
    const store = file === null ? undefined : await this.#openStore(file, log);
    const base = store?.header.meta ?? log.base;
    const configurationEntries = log.configurationEntries
      .flatMap(decodeEntries)
      .filter(({ index }) => index > base.lastIncludedIndex);
    const recoveredLog = { ...fields, base, configurationEntries, tail: log.tail.flatMap(decodeEntries) };
    this.recovered = { identity, log: recoveredLog, isCopy: recovered.isCopy, discarded: this.#discarded };
    this.#log.base = base;
    this.store = store;
    this.#log.firstIndex = log.firstIndex;
    this.#log.lastIndex = log.lastIndex;
    this.#log.terms = new TermRuns(log.terms);
  }

  /** Opens the store that the log references, and checks its header against the log. */
  async #openStore(file: string, log: protocol.RecoveredLogWire): Promise<StoreClient & { readonly header: StoreHeader }> {
    const header = readStoreHeader((await this.request({ kind: "openStore", store: file })) as Uint8Array | undefined);
    if (header === undefined) throw corruptFileError(file, 0, "a store header", "none");
    const { lastIncludedIndex: index, lastIncludedTerm: term } = header.meta;
    const termInLog = new TermRuns(log.terms).at(index);
    // A store ahead of the log might hold entries that were never committed. A store older than the
    // log's base has lost synced data.
    if (index < log.base.lastIncludedIndex || index < log.firstIndex - 1 || index > log.lastIndex || termInLog !== term) {
      const expected = `the state at a log entry from ${log.base.lastIncludedIndex} to ${log.lastIndex}`;
      throw corruptFileError(file, 0, expected, `the state at entry ${index} of term ${term}`);
    }
    // A log can be bootstrapped again with a different configuration, which is then recorded only
    // in the log. A store that has advanced past the log's base has the current configuration in its own header.
    const meta = index === log.base.lastIncludedIndex ? log.base : header.meta;
    return Object.assign(new StoreClient(file, this), { header: { ...header, meta } });
  }

  get hasFallbackLock(): boolean {
    return this.#port.hasFallbackLock === true;
  }

  get firstIndex(): number {
    return this.#log.firstIndex;
  }

  get lastIndex(): number {
    return this.#log.lastIndex;
  }

  get logBytes(): number {
    return this.#gauges.logBytes + (this.#inlineAppender?.unacknowledgedBytes ?? 0);
  }

  get oldLogBytes(): number {
    return this.#gauges.oldLogBytes;
  }

  get diskBytes(): number {
    return this.#gauges.diskBytes;
  }

  get full(): boolean {
    return this.#gauges.full;
  }

  get reserveBytes(): number {
    return this.#gauges.reserveBytes;
  }

  onFullChange(listener: () => void): void {
    this.#onFullChange = listener;
  }

  async restoreReserve(): Promise<boolean> {
    return (await this.request({ kind: "restoreReserve" })) === 1;
  }

  async releaseReserveAndRoll(): Promise<void> {
    await this.request({ kind: "releaseReserveAndRoll" });
  }

  async releaseHalfOfReserve(): Promise<void> {
    await this.request({ kind: "releaseHalfOfReserve" });
  }

  appendInline(entries: readonly Entry[]): boolean {
    const inline = this.#inlineAppender;
    const write = { vote: undefined, entries };
    if (inline === undefined || this.#terminalError !== undefined || this.#gauges.full || entries.length === 0) return false;
    const bytes = logWriteBytes(write);
    if (!inline.isEligible(bytes) || this.#log.checkWrite(write) !== undefined) return false;
    if (!inline.write(entries, bytes)) {
      this.#wantsGrant = true;
      return false;
    }
    this.#log.recordWrite(write);
    this.syncMs = inline.lastLatencyMs;
    this.#inlineSyncs.count++;
    this.#inlineSyncs.ms += inline.lastLatencyMs;
    this.times.sync.add(inline.lastLatencyMs);
    return true;
  }

  #sendInlineReport(report: InlineReport, onResponse: (grant: InlineGrant | undefined) => void): void {
    if (this.#terminalError !== undefined) return;
    const id = this.#nextId++;
    // The request fails only if the storage does, which `failed` reports.
    this.#pending.set(id, { resolve: (grant) => onResponse(grant as InlineGrant | undefined), reject: () => {} });
    this.#port.post({ id, kind: "tail", bytes: report.bytes, failure: report.failure });
  }

  /** Sends any request other than an inline-append report. */
  #post(request: protocol.DiskRequest): void {
    this.#inlineAppender?.release();
    this.#port.post(request);
  }

  append(write: LogWrite): Promise<void> {
    const wantsGrant = this.#wantsGrant && this.#appendsInFlight.size === 0 && this.#pending.size === 0;
    this.#wantsGrant = false;
    if (this.#terminalError !== undefined) return Promise.reject(this.#terminalError);
    const error = this.#log.checkWrite(write);
    if (error !== undefined) return Promise.reject(error);
    const bytes = logWriteBytes(write);
    if (bytes > LOG_WRITE_BYTES_MAX)
      return Promise.reject(invalidArgument("write", `${bytes} bytes exceeds the limit of ${LOG_WRITE_BYTES_MAX}`));
    if (this.#batcher.bytes > this.#maxBatchedBytes) {
      const message = "too many bytes waiting to be written to disk";
      return Promise.reject(overLimitError(message, "unsyncedBytes", this.#maxBatchedBytes, Math.ceil(this.syncMs) + 1));
    }
    if (write.vote === undefined && write.entries.length === 0) return this.#whenDurable();
    this.#log.recordWrite(write);
    const done = new Promise<void>((resolve, reject) => this.#batcher.add(write, { resolve, reject }));
    if (this.#appendsInFlight.size < APPENDS_IN_FLIGHT_MAX) this.#postAppend();
    if (wantsGrant) this.#inlineAppender!.requestGrant();
    return done;
  }

  async read(range: { readonly from: number; readonly through: number; readonly maxBytes: number }): Promise<readonly Entry[]> {
    const { from, through, maxBytes } = range;
    if (this.#terminalError !== undefined) throw this.#terminalError;
    checkLogRange(this.#log, from, through);
    await this.#whenDurable();
    const entries: Entry[] = [];
    let remainingBytes = maxBytes;
    for (let nextIndex = from; nextIndex <= through;) {
      const bytes = (await this.request({ kind: "read", from: nextIndex, through, maxBytes: remainingBytes })) as Uint8Array;
      for (const entry of decodeEntries(bytes)) {
        remainingBytes -= entry.record.byteLength;
        if (remainingBytes < 0 && entries.length > 0) return entries;
        entries.push(entry);
        nextIndex++;
      }
      if (remainingBytes <= 0) break;
    }
    return entries;
  }

  async discard(through: number): Promise<void> {
    if (this.#log.base === undefined || through < this.#log.firstIndex) return;
    await this.request({ kind: "discard", through });
  }

  async createStore(): Promise<StateStore> {
    return new StoreClient((await this.request({ kind: "createStore" })) as string, this);
  }

  async activateStore(store: StoreClient, resetLog: boolean): Promise<void> {
    const { meta } = store.header!;
    await this.request({ kind: "syncStore", store: store.file });
    await this.#writeBase(meta, store.file, { resetLog });
    const previous = this.store;
    this.store = store;
    if (previous !== undefined && previous !== store) void this.removeStore(previous.file);
  }

  /** Never rejects. If the request fails, the storage has failed, and `failed` reports it. */
  async removeStore(store: string): Promise<void> {
    if (this.#terminalError === undefined) await this.request({ kind: "removeStore", store }).catch(() => {});
  }

  async bootstrap(meta: SnapshotMeta): Promise<void> {
    const base = this.#log.base;
    const store = this.store;
    if (base !== undefined && this.#log.lastIndex !== base.lastIncludedIndex)
      throw invalidArgument("bootstrap", "log already contains entries");
    if (base !== undefined && store !== undefined) {
      const { lastIncludedIndex: index, lastIncludedTerm: term } = base;
      if (index !== meta.lastIncludedIndex || term !== meta.lastIncludedTerm)
        throw invalidArgument("bootstrap", `log already has a state at entry ${index} and must start from it`);
      await this.#writeBase(meta, store.file, { resetLog: true });
      store.header = { ...store.header!, meta };
      return;
    }
    const done = this.request({ kind: "bootstrap", meta });
    this.#log.reset(meta);
    await done;
  }

  async saveIdentity(bytes: Uint8Array): Promise<void> {
    if (bytes.byteLength > IDENTITY_BYTES_MAX) throw invalidArgument("identity", `must be at most ${IDENTITY_BYTES_MAX} bytes`);
    await this.request({ kind: "saveIdentity", bytes: bytes.slice() });
  }

  async recordOrigin(): Promise<void> {
    await this.request({ kind: "recordOrigin" });
  }

  async archiveCorrupt(name: string, identity: Uint8Array): Promise<void> {
    await this.request({ kind: "archiveCorrupt", name, identity: identity.slice() });
  }

  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    if (this.#terminalError === undefined) {
      this.#inlineAppender?.release();
      this.#terminalError = new EngineError("CLOSED", "storage is closed", {});
      while (!this.#batcher.isEmpty) this.#postAppend();
      this.#port.post({ id: this.#nextId++, kind: "close" });
    }
    try {
      await this.#port.close();
    } finally {
      this.#rejectAll(new EngineError("CLOSED", "storage was closed before the disk responded", {}, { mayHaveApplied: true }));
    }
  }

  /** Resolves when all writes so far are durable. */
  #whenDurable(): Promise<void> {
    return new Promise((resolve, reject) => {
      const waiter = { resolve, reject };
      if (this.#batcher.attachToLast(waiter)) return;
      // The last append sent is also the last to complete.
      let last: AppendBatch | undefined;
      for (const batch of this.#appendsInFlight.values()) last = batch;
      if (last === undefined) resolve();
      else last.waiters.push(waiter);
    });
  }

  /** Writes the log record that says where recovery starts. */
  async #writeBase(meta: SnapshotMeta, store: string, { resetLog }: { readonly resetLog: boolean }): Promise<void> {
    if (!resetLog) this.#log.setBase(meta);
    // The disk handles log requests in order, so earlier appends precede this record and later ones
    // follow the new base.
    while (!this.#batcher.isEmpty) this.#postAppend();
    const written = this.request({ kind: "activateStore", meta, store, resetLog });
    if (resetLog) {
      this.#resetsInFlight++;
      this.#log.reset(meta);
    }
    await written;
    if (resetLog) this.#resetsInFlight--;
  }

  #postAppend(): void {
    const batch = this.#batcher.nextBatch();
    if (batch === undefined) return;
    const id = this.#nextId++;
    this.#appendsInFlight.set(id, batch);
    this.#post({ id, kind: "append", records: batch.buffer.subarray(0, batch.usedBytes) });
  }

  request(body: protocol.DiskRequestBody): Promise<protocol.DiskValue> {
    if (this.#terminalError !== undefined) return Promise.reject(this.#terminalError);
    return new Promise((resolve, reject) => {
      const id = this.#nextId++;
      this.#pending.set(id, { resolve, reject });
      this.#post({ ...body, id });
    });
  }

  #onReply(reply: protocol.DiskReply): void {
    if (reply.progress !== undefined) this.#onProgress?.(reply.progress);
    if (reply.discarded !== undefined) this.#discarded.push(...reply.discarded);
    if (reply.fatal === true) return this.#fail(fromWire(reply.error!));
    if (reply.gauges !== undefined) {
      const { full, times } = this.#gauges;
      this.#gauges = reply.gauges;
      const { syncs, syncMs, commits, commitMs } = reply.gauges.times;
      if (syncs !== times.syncs) {
        this.syncMs = reply.gauges.syncMs;
        this.#inlineAppender?.onSync(this.syncMs);
        this.times.sync.observeTotals(syncs + this.#inlineSyncs.count, syncMs + this.#inlineSyncs.ms);
      }
      this.times.commit.observeTotals(commits, commitMs);
      if (full !== reply.gauges.full) this.#onFullChange();
      if (this.#resetsInFlight === 0 && reply.gauges.firstIndex > this.#log.firstIndex)
        this.#log.discardBefore(reply.gauges.firstIndex);
    }
    const batch = this.#appendsInFlight.get(reply.id);
    if (batch !== undefined) {
      this.#appendsInFlight.delete(reply.id);
      this.#batcher.recycle(batch);
      if (this.#appendsInFlight.size < APPENDS_IN_FLIGHT_MAX) this.#postAppend();
      const error = reply.error === undefined ? undefined : fromWire(reply.error);
      for (const waiter of batch.waiters) {
        if (error === undefined) waiter.resolve();
        else waiter.reject(error);
      }
      return;
    }
    const pending = this.#pending.get(reply.id);
    if (pending === undefined) return;
    this.#pending.delete(reply.id);
    if (reply.error === undefined) pending.resolve(reply.value);
    else pending.reject(fromWire(reply.error));
  }

  #fail(error: EngineError): void {
    // A failure during close is still reported to waiters.
    if (this.#terminalError === undefined || this.#closing !== undefined) {
      this.#terminalError = error;
      this.#settleFailed(error);
    }
    this.#inlineAppender?.release();
    this.#rejectAll(error);
  }

  #rejectAll(error: Error): void {
    const pending = [...this.#pending.values()];
    const appends = [...this.#appendsInFlight.values()];
    this.#pending.clear();
    this.#appendsInFlight.clear();
    for (let batch = this.#batcher.nextBatch(); batch !== undefined; batch = this.#batcher.nextBatch()) appends.push(batch);
    for (const request of pending) request.reject(error);
    for (const batch of appends) for (const waiter of batch.waiters) waiter.reject(error);
  }
}

/**
 * A store behind a port. The disk responds in order, so a batch is complete once its last part is
 * acknowledged.
 */
class StoreClient implements StateStore {
  readonly file: string;
  header: StoreHeader | undefined;
  readonly #storage: DiskClient;
  #isFinished = false;
  #isInBatch = false;

  constructor(file: string, storage: DiskClient) {
    this.file = file;
    this.#storage = storage;
  }

  async write(part: Uint8Array, { last, header, isInsertOnly }: StoreWrite): Promise<void> {
    assert(header === undefined || last, "only the last part of a batch has a header");
    await this.#write(part, last && header === undefined, isInsertOnly);
    if (header === undefined) return;
    // The header is the batch's last part, so the two take effect atomically.
    const headerPart = new PartWriter();
    headerPart.put(STORE_HEADER_KEY, encodeJson(header));
    await this.#write(headerPart.take(), true);
    this.header = header;
  }

  async #write(part: Uint8Array, last: boolean, isInsertOnly = false): Promise<void> {
    const first = !this.#isInBatch;
    // A failed part aborts the whole batch.
    this.#isInBatch = false;
    await this.#storage.request({ kind: "writeStore", store: this.file, part, first, last, isInsertOnly });
    this.#isInBatch = !last;
  }

  async activate({ resetLog }: { readonly resetLog: boolean }): Promise<void> {
    assert(this.header !== undefined, "an activated store has a header");
    this.#isFinished = true;
    try {
      await this.#storage.activateStore(this, resetLog);
    } catch (error) {
      this.#isFinished = false;
      throw error;
    }
  }

  read(range: StoreRange): ReturnType<StateStore["read"]> {
    const { file } = this;
    let cursor: number | undefined;
    let prefetched: Promise<Uint8Array | undefined> | undefined;
    let into: Uint8Array | undefined;
    const readPage = async (): Promise<Uint8Array | undefined> => {
      const request = { kind: "readStore", store: file, cursor: cursor!, maxBytes: SNAPSHOT_SLICE_BYTES, into } as const;
      into = undefined;
      return (await this.#storage.request(request)) as Uint8Array | undefined;
    };
    return async (recycled) => {
      into = recycled ?? into;
      cursor ??= (await this.#storage.request({ kind: "openCursor", store: file, ...range })) as number;
      const next = prefetched ?? readPage();
      // Prefetch the next page while the caller handles this one.
      prefetched = next.then((part) => (part === undefined ? undefined : readPage()));
      prefetched.catch(() => {}); // The next call reports the error.
      return next;
    };
  }

  async abandon(): Promise<void> {
    if (this.#isFinished || this.#storage.store === this) return;
    this.#isFinished = true;
    await this.#storage.removeStore(this.file);
  }
}

/**
 * A node's Storage, implemented as a client of the disk server. It sends requests through a
 * DiskPort, matches responses to them, batches appends and tracks the log's contents. It has no
 * thread, and performs inline appends through an injected file system and clock, so the simulator
 * runs it unchanged.
 */
import { decodeJson, encodeJson } from "../../host/text.ts";
import { type Entry, decodeEntry } from "../../core/raft/entry.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import type { RecoveredLog } from "../../core/raft/ready.ts";
import { EngineError, fromWire, invalidArgument } from "../../errors.ts";
import { assert } from "../../core/assert.ts";
import { AppendGatherer, recordBytes, type Gathered, APPENDS_IN_FLIGHT_DEFAULT } from "../log/append-gatherer.ts";
import { CallTimer } from "../../core/time-histogram.ts";
import type { DiskGauges, DiskPort, DiskProgress, DiskReply, DiskRequest, DiskValue, RecoveredWire } from "./disk-protocol.ts";
import { IDENTITY_BYTES_MAX } from "../identity-file.ts";
import { SNAPSHOT_SLICE_BYTES } from "../image.ts";
import { checkLogWrite, noteTerms } from "../log/log-checks.ts";
import { STORE_HEADER_KEY, noStoreHeader } from "../records/disk-stores.ts";
import { PartWriter } from "../records/store-format.ts";
import { isSnapshotMeta } from "../log/log-state.ts";
import { corrupt, type DiscardedTail } from "../storage-failure.ts";
import type { LogWrite, Recovered, StateStore, Storage, StoreHeader } from "../storage.ts";
import { TermRuns } from "../log/term-runs.ts";
import { LentTail, type LogTail, type TailHost, type TailReport } from "../log/lent-tail.ts";

export interface OpenStorageOptions {
  readonly port: DiskPort;
  /** Skips recovery, which has failed with CORRUPT. See Storage.setAside(). */
  readonly isCorrupt?: boolean | undefined;
  /** Bytes of trailing log entries to load into memory on open. Default 64 MiB. */
  readonly tailBytesMax?: number | undefined;
  /**
   * Maximum number of appends in flight. The disk merges those that are queued. Default 2, so that
   * the disk never idles waiting for the next one.
   */
  readonly appendsInFlightMax?: number;
  /**
   * Limit on the bytes batched while appends are in flight. Beyond it, append() rejects with
   * OVERLOADED. Default 256 MiB.
   */
  readonly gatheredBytesMax?: number;
  /** The file system and clock for appendAtOnce(), which always returns false without them. */
  readonly tailHost?: TailHost | undefined;
  readonly onProgress?: ((progress: DiskProgress) => void) | undefined;
}

/** Maximum size of one write. */
const WRITE_BYTES_MAX = 512 * 1024 * 1024;
const GATHERED_BYTES_MAX = 256 * 1024 * 1024;
const TAIL_BYTES_MAX = 64 * 1024 * 1024;

/**
 * Opens the storage behind the port. On failure, closes the port and rejects with CORRUPT,
 * INCOMPATIBLE, NO_SPACE or DISK_FAILED.
 */
export async function openStorage(options: OpenStorageOptions): Promise<Storage> {
  const storage = new PortStorage(options);
  try {
    await storage.open(options.tailBytesMax ?? TAIL_BYTES_MAX, options.isCorrupt);
  } catch (error) {
    await storage.close();
    throw error;
  }
  return storage;
}

interface Pending {
  readonly resolve: (value: DiskValue) => void;
  readonly reject: (error: Error) => void;
}

type RequestBody = DiskRequest extends infer R ? (R extends { id: number } ? Omit<R, "id"> : never) : never;

class PortStorage implements Storage {
  readonly failed: Promise<EngineError>;
  readonly #port: DiskPort;
  readonly #onProgress: ((progress: DiskProgress) => void) | undefined;
  readonly #appendsInFlightMax: number;
  readonly #gatheredBytesMax: number;
  readonly #gatherer = new AppendGatherer();
  readonly #pending = new Map<number, Pending>();
  readonly #appends = new Map<number, Gathered>();
  readonly #tail: LentTail | undefined;
  /** appendAtOnce() had no space, so the append that follows requests some. */
  #wantsTail = false;
  /** Syncs performed by this thread, which the disk's gauges do not include. */
  readonly #ownSyncs = { count: 0, ms: 0 };
  syncMs = 0;
  #settleFailed!: (error: EngineError) => void;
  #nextId = 1;
  #ended: EngineError | undefined;
  #closing: Promise<void> | undefined;
  #recovered: Recovered = { identity: undefined, log: undefined };
  readonly #discarded: DiscardedTail[] = [];
  #base: SnapshotMeta | undefined;
  #store: PortStore | undefined;
  #firstIndex = 0;
  #lastIndex = 0;
  #terms = new TermRuns([]);
  /**
   * Number of log resets in flight. Until a reset completes, the disk still reports the old log's
   * first index.
   */
  #resets = 0;
  #gauges: DiskGauges = {
    firstIndex: 0,
    logBytes: 0,
    oldLogBytes: 0,
    diskBytes: 0,
    syncMs: 0,
    times: { syncs: 0, syncMs: 0, commits: 0, commitMs: 0 },
    full: false,
    reserveBytes: 0,
  };
  readonly times: { readonly sync: CallTimer; readonly commit: CallTimer } = { sync: new CallTimer(), commit: new CallTimer() };
  #onFullChange: () => void = () => {};

  constructor(options: OpenStorageOptions) {
    this.#port = options.port;
    this.#onProgress = options.onProgress;
    this.#appendsInFlightMax = options.appendsInFlightMax ?? APPENDS_IN_FLIGHT_DEFAULT;
    this.#gatheredBytesMax = options.gatheredBytesMax ?? GATHERED_BYTES_MAX;
    this.#tail = options.tailHost && new LentTail(options.tailHost, (report, onAnswer) => this.#report(report, onAnswer));
    this.failed = new Promise((resolve) => (this.#settleFailed = resolve));
    this.#port.onReply((reply) => this.#onReply(reply));
  }

  async open(tailBytesMax: number, isCorrupt: boolean | undefined): Promise<void> {
    const recovered = (await this.#request({ kind: "open", tailBytesMax, isCorrupt })) as RecoveredWire;
    const { identity, log } = recovered;
    if (log === undefined) {
      this.#recovered = { identity, log: undefined };
      return;
    }
    const store = log.store === null ? undefined : await this.#openStore(log.store, log);
    const base = store?.header.meta ?? log.base;
    const recoveredLog: RecoveredLog = {
      vote: log.vote,
      base,
      firstIndex: log.firstIndex,
      lastIndex: log.lastIndex,
      terms: log.terms,
      configurationEntries: log.configurationEntries.flatMap(decodeEntries).filter(({ index }) => index > base.lastIncludedIndex),
      tail: log.tail.flatMap(decodeEntries),
    };
    this.#recovered = { identity, log: recoveredLog, discarded: this.#discarded };
    this.#base = base;
    this.#store = store;
    this.#firstIndex = log.firstIndex;
    this.#lastIndex = log.lastIndex;
    this.#terms = new TermRuns(log.terms);
  }

  /** Opens the store that the log references, and checks its header against the log. */
  async #openStore(file: string, log: NonNullable<RecoveredWire["log"]>): Promise<PortStore & { readonly header: StoreHeader }> {
    const header = readStoreHeader((await this.#request({ kind: "openStore", store: file })) as Uint8Array | undefined);
    if (header === undefined) throw noStoreHeader(file);
    const { lastIncludedIndex: index, lastIncludedTerm: term } = header.meta;
    const termInLog = new TermRuns(log.terms).at(index);
    // A store ahead of the log might hold entries that were never committed. A store older than the
    // log's base has lost synced data.
    if (index < log.base.lastIncludedIndex || index < log.firstIndex - 1 || index > log.lastIndex || termInLog !== term) {
      const expected = `the state at a log entry from ${log.base.lastIncludedIndex} to ${log.lastIndex}`;
      throw corrupt({ path: file, offset: 0, expected, found: `the state at entry ${index} of term ${term}` });
    }
    // A log can be bootstrapped again with a different configuration, which is then recorded only
    // in the log. A store that has advanced since has its own.
    const meta = index === log.base.lastIncludedIndex ? log.base : header.meta;
    return Object.assign(this.#portStore(file), { header: { ...header, meta } });
  }

  get recovered(): Recovered {
    return this.#recovered;
  }

  get firstIndex(): number {
    return this.#firstIndex;
  }

  get lastIndex(): number {
    return this.#lastIndex;
  }

  get logBytes(): number {
    return this.#gauges.logBytes + (this.#tail?.unknownBytes ?? 0);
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

  async makeRoom(): Promise<boolean> {
    return (await this.#request({ kind: "makeRoom" })) === 1;
  }

  async giveRoom(): Promise<void> {
    await this.#request({ kind: "giveRoom" });
  }

  appendAtOnce(entries: readonly Entry[]): boolean {
    const tail = this.#tail;
    const write = { vote: undefined, entries };
    if (tail === undefined || this.#ended !== undefined || this.#gauges.full || entries.length === 0) return false;
    const bytes = recordBytes(write);
    if (!tail.suits(bytes) || this.#check(write) !== undefined) return false;
    if (!tail.write(entries, bytes)) {
      this.#wantsTail = true;
      return false;
    }
    this.#note(write);
    this.syncMs = tail.lastMs;
    this.#ownSyncs.count++;
    this.#ownSyncs.ms += tail.lastMs;
    this.times.sync.add(tail.lastMs);
    return true;
  }

  #report(report: TailReport, onAnswer: (tail: LogTail | undefined) => void): void {
    if (this.#ended !== undefined) return;
    const id = this.#nextId++;
    // The request fails only if the storage does, which `failed` reports.
    this.#pending.set(id, { resolve: (tail) => onAnswer(tail as LogTail | undefined), reject: () => {} });
    this.#port.post({ id, kind: "tail", bytes: report.bytes, failure: report.failure });
  }

  /** Sends any request other than an inline-append report. */
  #post(request: DiskRequest): void {
    this.#tail?.end();
    this.#port.post(request);
  }

  #check(write: LogWrite): EngineError | undefined {
    const log = this.#base === undefined ? undefined : { base: this.#base, lastIndex: this.#lastIndex, terms: this.#terms };
    return checkLogWrite(log, write);
  }

  #note(write: LogWrite): void {
    const last = write.entries.at(-1);
    if (last === undefined) return;
    this.#lastIndex = last.index;
    noteTerms(this.#terms, write);
  }

  append(write: LogWrite): Promise<void> {
    const wantsTail = this.#wantsTail && this.#appends.size === 0 && this.#pending.size === 0;
    this.#wantsTail = false;
    if (this.#ended !== undefined) return Promise.reject(this.#ended);
    const wrong = this.#check(write);
    if (wrong !== undefined) return Promise.reject(wrong);
    const bytes = recordBytes(write);
    if (bytes > WRITE_BYTES_MAX)
      return Promise.reject(invalidArgument("write", `${bytes} bytes exceeds the limit of ${WRITE_BYTES_MAX}`));
    if (this.#gatherer.bytes > this.#gatheredBytesMax) {
      const details = { limit: "unsyncedBytes", max: this.#gatheredBytesMax, retryAfterMs: Math.ceil(this.syncMs) + 1 };
      return Promise.reject(new EngineError("OVERLOADED", "too many bytes waiting to be written to disk", details));
    }
    if (write.vote === undefined && write.entries.length === 0) return this.#settled();
    this.#note(write);
    const done = new Promise<void>((resolve, reject) => this.#gatherer.add(write, { resolve, reject }));
    if (this.#appends.size < this.#appendsInFlightMax) this.#postAppend();
    if (wantsTail) this.#tail!.borrow();
    return done;
  }

  async read(range: { readonly from: number; readonly through: number; readonly bytesMax: number }): Promise<readonly Entry[]> {
    const { from, through, bytesMax } = range;
    if (this.#ended !== undefined) throw this.#ended;
    const isRange = Number.isSafeInteger(from) && Number.isSafeInteger(through) && from >= this.#firstIndex && from <= through;
    if (this.#base === undefined || !isRange || through > this.#lastIndex) {
      throw invalidArgument(
        "range",
        `entries ${from} to ${through} are outside the log (${this.#firstIndex} to ${this.#lastIndex})`,
      );
    }
    await this.#settled();
    const entries: Entry[] = [];
    let left = bytesMax;
    for (let next = from; next <= through;) {
      const bytes = (await this.#request({ kind: "read", from: next, through, bytesMax: left })) as Uint8Array;
      for (const entry of decodeEntries(bytes)) {
        left -= entry.record.byteLength;
        if (left < 0 && entries.length > 0) return entries;
        entries.push(entry);
        next++;
      }
      if (left <= 0) break;
    }
    return entries;
  }

  async discard(through: number): Promise<void> {
    if (this.#base === undefined || through < this.#firstIndex) return;
    await this.#request({ kind: "discard", through });
  }

  get store(): StateStore | undefined {
    return this.#store;
  }

  async createStore(): Promise<StateStore> {
    return this.#portStore((await this.#request({ kind: "createStore" })) as string);
  }

  #portStore(file: string): PortStore {
    return new PortStore(file, {
      request: (body) => this.#request(body),
      name: (store, resetLog) => this.#nameStore(store, resetLog),
      isNamed: (store) => this.#store === store,
      remove: (store) => this.#removeStore(store.file),
    });
  }

  async #nameStore(store: PortStore, resetLog: boolean): Promise<void> {
    const { meta } = store.header!;
    const { lastIncludedIndex: index, lastIncludedTerm: term } = meta;
    await this.#request({ kind: "syncStore", store: store.file });
    const isInside = this.#base !== undefined && index >= this.#base.lastIncludedIndex && index <= this.#lastIndex;
    if (!resetLog && !(isInside && this.#terms.at(index) === term))
      throw invalidArgument("resetLog", `log does not contain entry ${index}, or already has a newer base`);
    await this.#name({ meta, store: store.file, resetLog });
    const before = this.#store;
    this.#store = store;
    if (before !== undefined && before !== store) void this.#removeStore(before.file);
  }

  /** Never rejects. If the request fails, the storage has failed, and `failed` reports it. */
  async #removeStore(store: string): Promise<void> {
    if (this.#ended === undefined) await this.#request({ kind: "removeStore", store }).catch(() => {});
  }

  async found(meta: SnapshotMeta): Promise<void> {
    const base = this.#base;
    const store = this.#store;
    if (base !== undefined && this.#lastIndex !== base.lastIncludedIndex)
      throw invalidArgument("found", "log already contains entries");
    if (base !== undefined && store !== undefined) {
      const { lastIncludedIndex: index, lastIncludedTerm: term } = base;
      if (index !== meta.lastIncludedIndex || term !== meta.lastIncludedTerm)
        throw invalidArgument("found", `log already has a state at entry ${index} and must start from it`);
      await this.#name({ meta, store: store.file, resetLog: true });
      store.header = { ...store.header!, meta };
      return;
    }
    const done = this.#request({ kind: "found", meta });
    this.#begin(meta);
    await done;
  }

  async saveIdentity(bytes: Uint8Array): Promise<void> {
    if (bytes.byteLength > IDENTITY_BYTES_MAX) throw invalidArgument("identity", `must be at most ${IDENTITY_BYTES_MAX} bytes`);
    await this.#request({ kind: "saveIdentity", bytes: bytes.slice() });
  }

  async setAside(name: string, identity: Uint8Array): Promise<void> {
    await this.#request({ kind: "setAside", name, identity: identity.slice() });
  }

  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    if (this.#ended === undefined) {
      this.#tail?.end();
      this.#ended = new EngineError("CLOSED", "storage is closed", {});
      while (!this.#gatherer.isEmpty) this.#postAppend();
      this.#port.post({ id: this.#nextId++, kind: "close" });
    }
    try {
      await this.#port.close();
    } finally {
      this.#rejectAll(new EngineError("CLOSED", "storage was closed before the disk responded", {}, { mayHaveApplied: true }));
    }
  }

  /** Resolves when all writes so far are durable. */
  #settled(): Promise<void> {
    return new Promise((resolve, reject) => {
      const waiter = { resolve, reject };
      if (this.#gatherer.joinLast(waiter)) return;
      // The last append sent is also the last to complete.
      let last: Gathered | undefined;
      for (const gathered of this.#appends.values()) last = gathered;
      if (last === undefined) resolve();
      else last.waiters.push(waiter);
    });
  }

  /** Writes the log record that says where recovery starts. */
  async #name({
    meta,
    store,
    resetLog,
  }: {
    readonly meta: SnapshotMeta;
    readonly store: string;
    readonly resetLog: boolean;
  }): Promise<void> {
    // The disk handles log requests in order, so earlier appends precede this record and later ones
    // follow the new base.
    while (!this.#gatherer.isEmpty) this.#postAppend();
    const named = this.#request({ kind: "nameStore", meta, store, resetLog });
    if (resetLog) {
      this.#resets++;
      this.#begin(meta);
    } else this.#base = meta;
    await named;
    if (resetLog) this.#resets--;
  }

  #begin(base: SnapshotMeta): void {
    this.#base = base;
    this.#firstIndex = base.lastIncludedIndex + 1;
    this.#lastIndex = base.lastIncludedIndex;
    this.#terms = new TermRuns([{ index: base.lastIncludedIndex, term: base.lastIncludedTerm }]);
  }

  #postAppend(): void {
    const gathered = this.#gatherer.take();
    if (gathered === undefined) return;
    const id = this.#nextId++;
    this.#appends.set(id, gathered);
    this.#post({ id, kind: "append", records: gathered.buffer.subarray(0, gathered.used) });
  }

  #request(body: RequestBody): Promise<DiskValue> {
    if (this.#ended !== undefined) return Promise.reject(this.#ended);
    return new Promise((resolve, reject) => {
      const id = this.#nextId++;
      this.#pending.set(id, { resolve, reject });
      this.#post({ ...body, id } as DiskRequest);
    });
  }

  #onReply(reply: DiskReply): void {
    if (reply.progress !== undefined) this.#onProgress?.(reply.progress);
    if (reply.discarded !== undefined) this.#discarded.push(...reply.discarded);
    if (reply.fatal === true) {
      this.#fail(fromWire(reply.error!));
      return;
    }
    if (reply.gauges !== undefined) {
      const { full, times } = this.#gauges;
      this.#gauges = reply.gauges;
      const { syncs, syncMs, commits, commitMs } = reply.gauges.times;
      if (syncs !== times.syncs) {
        this.syncMs = reply.gauges.syncMs;
        this.#tail?.onSync(this.syncMs);
        this.times.sync.tell(syncs + this.#ownSyncs.count, syncMs + this.#ownSyncs.ms);
      }
      this.times.commit.tell(commits, commitMs);
      if (full !== reply.gauges.full) this.#onFullChange();
      if (this.#resets === 0 && reply.gauges.firstIndex > this.#firstIndex) {
        this.#firstIndex = reply.gauges.firstIndex;
        this.#terms.discardBefore(this.#firstIndex);
      }
    }
    const gathered = this.#appends.get(reply.id);
    if (gathered !== undefined) {
      this.#appends.delete(reply.id);
      this.#gatherer.giveBack(gathered);
      if (this.#appends.size < this.#appendsInFlightMax) this.#postAppend();
      const error = reply.error === undefined ? undefined : fromWire(reply.error);
      for (const waiter of gathered.waiters) {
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
    if (this.#ended === undefined || this.#closing !== undefined) {
      this.#ended = error;
      this.#settleFailed(error);
    }
    this.#tail?.end();
    this.#rejectAll(error);
  }

  #rejectAll(error: Error): void {
    const pending = [...this.#pending.values()];
    const appends = [...this.#appends.values()];
    this.#pending.clear();
    this.#appends.clear();
    for (let gathered = this.#gatherer.take(); gathered !== undefined; gathered = this.#gatherer.take()) appends.push(gathered);
    for (const one of pending) one.reject(error);
    for (const gathered of appends) for (const waiter of gathered.waiters) waiter.reject(error);
  }
}

/** The storage methods that a store needs. */
interface StoreOwner {
  request(body: RequestBody): Promise<DiskValue>;
  name(store: PortStore, resetLog: boolean): Promise<void>;
  isNamed(store: PortStore): boolean;
  remove(store: PortStore): Promise<void>;
}

/**
 * A store behind a port. The disk responds in order, so a batch is complete once its last part is
 * acknowledged.
 */
class PortStore implements StateStore {
  readonly file: string;
  header: StoreHeader | undefined;
  readonly #storage: StoreOwner;
  #isOver = false;
  #isInBatch = false;

  constructor(file: string, storage: StoreOwner) {
    this.file = file;
    this.#storage = storage;
  }

  async write(part: Uint8Array, { last, header }: { readonly last: boolean; readonly header?: StoreHeader }): Promise<void> {
    assert(header === undefined || last, "only the last part of a batch has a header");
    await this.#write(part, last && header === undefined);
    if (header === undefined) return;
    // The header is the batch's last part, so the two take effect atomically.
    const end = new PartWriter();
    end.put(STORE_HEADER_KEY, encodeJson(header));
    await this.#write(end.take(), true);
    this.header = header;
  }

  async #write(part: Uint8Array, last: boolean): Promise<void> {
    const first = !this.#isInBatch;
    // A failed part aborts the whole batch.
    this.#isInBatch = false;
    await this.#storage.request({ kind: "writeStore", store: this.file, part, first, last });
    this.#isInBatch = !last;
  }

  async name({ resetLog }: { readonly resetLog: boolean }): Promise<void> {
    assert(this.header !== undefined, "an activated store has a header");
    this.#isOver = true;
    try {
      await this.#storage.name(this, resetLog);
    } catch (error) {
      this.#isOver = false;
      throw error;
    }
  }

  read(range: { readonly start: Uint8Array; readonly end: Uint8Array }): (done?: Uint8Array) => Promise<Uint8Array | undefined> {
    const { file } = this;
    let reading: number | undefined;
    let ahead: Promise<Uint8Array | undefined> | undefined;
    let into: Uint8Array | undefined;
    const page = async (): Promise<Uint8Array | undefined> => {
      const request = { kind: "readStore", store: file, reading: reading!, bytesMax: SNAPSHOT_SLICE_BYTES, into } as const;
      into = undefined;
      return (await this.#storage.request(request)) as Uint8Array | undefined;
    };
    return async (done) => {
      into = done ?? into;
      reading ??= (await this.#storage.request({ kind: "beginReading", store: file, ...range })) as number;
      const next = ahead ?? page();
      // Prefetch the next page while the caller handles this one.
      ahead = next.then((found) => (found === undefined ? undefined : page()));
      ahead.catch(() => {}); // The next call reports the error.
      return next;
    };
  }

  async abandon(): Promise<void> {
    if (this.#isOver || this.#storage.isNamed(this)) return;
    this.#isOver = true;
    await this.#storage.remove(this);
  }
}

function readStoreHeader(bytes: Uint8Array | undefined): StoreHeader | undefined {
  const header = bytes === undefined ? undefined : (decodeJson(bytes) as Partial<StoreHeader> | undefined);
  if (header === undefined || !isSnapshotMeta(header.meta) || !Number.isSafeInteger(header.pageBytes)) return undefined;
  return header as StoreHeader;
}

function decodeEntries(bytes: Uint8Array): Entry[] {
  const entries: Entry[] = [];
  for (let at = 0; at < bytes.byteLength;) {
    const entry = decodeEntry(bytes, at);
    if (entry === undefined)
      throw new EngineError("INTERNAL", "the disk thread returned a malformed entry", {
        invariant: "verified entries decode",
      });
    entries.push(entry);
    at += entry.record.byteLength;
  }
  return entries;
}

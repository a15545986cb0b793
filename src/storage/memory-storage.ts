/**
 * In-memory member storage, for tests and for nodes that can afford to lose their data. The log and
 * snapshots are lost on close.
 */
import type { Entry } from "../core/raft/entry.ts";
import type { SnapshotMeta } from "../core/raft/message.ts";
import { EngineError, invalidArgument } from "../errors.ts";
import { checkLogWrite, recordTerms } from "./log/write-validation.ts";
import type { LogWrite, Recovered, StateStore, Storage, StoreHeader } from "./storage.ts";
import { TermRuns } from "./log/term-runs.ts";

export function createMemoryStorage(): Storage {
  return new MemoryStorage();
}

class MemoryStorage implements Storage {
  readonly recovered: Recovered = { identity: undefined, log: undefined };
  readonly failed: Promise<EngineError> = new Promise(() => {});
  readonly syncMs = 0;
  readonly full = false;
  readonly reserveBytes: number = Number.POSITIVE_INFINITY;
  #entries: Entry[] = [];
  #terms = new TermRuns([]);
  #base: SnapshotMeta | undefined;
  store: MemoryStore | undefined;
  #firstIndex = 0;
  #logBytes = 0;
  #closed = false;

  get firstIndex(): number {
    return this.#firstIndex;
  }

  get lastIndex(): number {
    return this.#base === undefined ? 0 : this.#firstIndex + this.#entries.length - 1;
  }

  /** Size in bytes of the entries after the base. */
  get logBytes(): number {
    return this.#logBytes;
  }

  /** Recomputed on each call, because the node reads it only after advancing the base. */
  get oldLogBytes(): number {
    return this.#entries.reduce((bytes, { record }) => bytes + record.byteLength, 0) - this.#logBytes;
  }

  get diskBytes(): number {
    return 0;
  }

  async append(write: LogWrite): Promise<void> {
    this.#checkOpen();
    const log = this.#base === undefined ? undefined : { base: this.#base, lastIndex: this.lastIndex, terms: this.#terms };
    const error = checkLogWrite(log, write);
    if (error !== undefined) throw error;
    const first = write.entries[0];
    if (first === undefined) return;
    for (let i = first.index - this.#firstIndex; i < this.#entries.length; i++)
      this.#logBytes -= this.#entries[i]!.record.byteLength;
    this.#entries.length = first.index - this.#firstIndex;
    recordTerms(this.#terms, write);
    for (const entry of write.entries) {
      this.#entries.push(entry);
      this.#logBytes += entry.record.byteLength;
    }
  }

  async read(range: { readonly from: number; readonly through: number; readonly maxBytes: number }): Promise<readonly Entry[]> {
    this.#checkOpen();
    const { from, through, maxBytes } = range;
    if (this.#base === undefined || !(from >= this.#firstIndex && from <= through && through <= this.lastIndex)) {
      throw invalidArgument(
        "range",
        `entries ${from} to ${through} are outside the log (${this.#firstIndex} to ${this.lastIndex})`,
      );
    }
    const entries: Entry[] = [];
    let bytes = 0;
    for (let index = from; index <= through; index++) {
      const entry = this.#entries[index - this.#firstIndex]!;
      bytes += entry.record.byteLength;
      if (entries.length > 0 && bytes > maxBytes) break;
      entries.push(entry);
    }
    return entries;
  }

  async discard(through: number): Promise<void> {
    this.#checkOpen();
    if (this.#base === undefined) return;
    const limit = Math.min(through, this.#base.lastIncludedIndex);
    if (limit < this.#firstIndex) return;
    this.#entries.splice(0, limit + 1 - this.#firstIndex);
    this.#firstIndex = limit + 1;
    this.#terms.discardBefore(this.#firstIndex);
  }

  async createStore(): Promise<StateStore> {
    this.#checkOpen();
    return new MemoryStore((store, resetLog) => this.#activate(store, resetLog));
  }

  async bootstrap(meta: SnapshotMeta): Promise<void> {
    this.#checkOpen();
    if (this.#base !== undefined && (this.lastIndex !== this.#base.lastIncludedIndex || this.store !== undefined))
      throw invalidArgument("bootstrap", "log already contains entries or a snapshot");
    this.#resetLog(meta);
  }

  async saveIdentity(_bytes: Uint8Array): Promise<void> {
    this.#checkOpen();
  }

  async close(): Promise<void> {
    this.#closed = true;
    this.#entries = [];
    this.store = undefined;
  }

  onFullChange(_listener: () => void): void {
    // Memory is never full.
  }

  async restoreReserve(): Promise<boolean> {
    return false;
  }

  async releaseReserveAndRoll(): Promise<void> {
    // Memory is never full.
  }

  #checkOpen(): void {
    if (this.#closed) throw new EngineError("CLOSED", "storage is closed", {});
  }

  #resetLog(base: SnapshotMeta): void {
    this.#base = base;
    this.#entries = [];
    this.#logBytes = 0;
    this.#firstIndex = base.lastIncludedIndex + 1;
    this.#terms = new TermRuns([{ index: base.lastIncludedIndex, term: base.lastIncludedTerm }]);
  }

  #activate(store: MemoryStore, resetLog: boolean): void {
    this.#checkOpen();
    const { meta } = store.header!;
    const { lastIncludedIndex } = meta;
    if (resetLog) this.#resetLog(meta);
    else {
      const isInLog =
        this.#base !== undefined && lastIncludedIndex >= this.#base.lastIncludedIndex && lastIncludedIndex <= this.lastIndex;
      if (!isInLog || this.#terms.at(lastIncludedIndex) !== meta.lastIncludedTerm) {
        throw invalidArgument("resetLog", `log does not contain entry ${lastIncludedIndex}, or already has a newer base`);
      }
      this.#base = meta;
      this.#logBytes = 0;
      for (let i = lastIncludedIndex + 1 - this.#firstIndex; i < this.#entries.length; i++) {
        this.#logBytes += this.#entries[i]!.record.byteLength;
      }
    }
    this.store = store;
  }
}

/**
 * An in-memory store, for snapshots only. A snapshot is written once and in order, so read()
 * returns the parts as they were written.
 */
class MemoryStore implements StateStore {
  readonly file = "memory";
  header: StoreHeader | undefined;
  readonly #onActivate: (store: MemoryStore, resetLog: boolean) => void;
  #parts: Uint8Array[] = [];

  constructor(onActivate: (store: MemoryStore, resetLog: boolean) => void) {
    this.#onActivate = onActivate;
  }

  async write(part: Uint8Array, { header }: { readonly last: boolean; readonly header?: StoreHeader }): Promise<void> {
    this.#parts.push(part.slice());
    this.header = header;
  }

  async activate({ resetLog }: { readonly resetLog: boolean }): Promise<void> {
    this.#onActivate(this, resetLog);
  }

  read(): () => Promise<Uint8Array | undefined> {
    const parts = this.#parts.values();
    return async () => parts.next().value;
  }

  async abandon(): Promise<void> {
    // The store is no longer referenced, so it is garbage collected.
  }
}

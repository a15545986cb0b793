/**
 * In-memory member storage, for tests and for nodes that can afford to lose their data. The log and
 * snapshots are lost on close.
 */
import type { Entry } from "../core/raft/entry.ts";
import type { SnapshotMeta } from "../core/raft/message.ts";
import { EngineError, invalidArgument } from "../errors.ts";
import { checkLogRange, LogBounds } from "./log/log-bounds.ts";
import type { LogWrite, Recovered, StateStore, Storage, StoreHeader } from "./storage.ts";

export function createMemoryStorage(): Storage {
  return new MemoryStorage();
}

class MemoryStorage implements Storage {
  readonly recovered: Recovered = { identity: undefined, log: undefined };
  readonly failed: Promise<EngineError> = new Promise(() => {});
  readonly syncMs = 0;
  readonly diskBytes = 0;
  readonly full = false;
  readonly reserveBytes: number = Number.POSITIVE_INFINITY;
  #entries: Entry[] = [];
  readonly #log = new LogBounds();
  store: MemoryStore | undefined;
  logBytes = 0;
  #closed = false;

  get firstIndex(): number {
    return this.#log.firstIndex;
  }

  get lastIndex(): number {
    return this.#log.lastIndex;
  }

  /** Recomputed on each call, because the node reads it only after advancing the base. */
  get oldLogBytes(): number {
    return this.#bytesFrom(this.#log.firstIndex) - this.logBytes;
  }

  async append(write: LogWrite): Promise<void> {
    this.#checkOpen();
    const error = this.#log.checkWrite(write);
    if (error !== undefined) throw error;
    const first = write.entries[0];
    if (first === undefined) return;
    this.logBytes -= this.#bytesFrom(first.index);
    this.#entries.length = first.index - this.#log.firstIndex;
    this.#log.recordWrite(write);
    for (const entry of write.entries) {
      this.#entries.push(entry);
      this.logBytes += entry.record.byteLength;
    }
  }

  async read(range: { readonly from: number; readonly through: number; readonly maxBytes: number }): Promise<readonly Entry[]> {
    this.#checkOpen();
    const { from, through, maxBytes } = range;
    checkLogRange(this.#log, from, through);
    const entries: Entry[] = [];
    let bytes = 0;
    for (let index = from; index <= through; index++) {
      const entry = this.#entries[index - this.#log.firstIndex]!;
      bytes += entry.record.byteLength;
      if (entries.length > 0 && bytes > maxBytes) break;
      entries.push(entry);
    }
    return entries;
  }

  async discard(through: number): Promise<void> {
    this.#checkOpen();
    if (this.#log.base === undefined) return;
    const limit = Math.min(through, this.#log.base.lastIncludedIndex);
    if (limit < this.#log.firstIndex) return;
    this.#entries.splice(0, limit + 1 - this.#log.firstIndex);
    this.#log.discardBefore(limit + 1);
  }

  async createStore(): Promise<StateStore> {
    this.#checkOpen();
    return new MemoryStore((store, resetLog) => this.#activate(store, resetLog));
  }

  async bootstrap(meta: SnapshotMeta): Promise<void> {
    this.#checkOpen();
    if (this.#log.base !== undefined && (this.lastIndex !== this.#log.base.lastIncludedIndex || this.store !== undefined))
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

  onFullChange(): void {}

  async restoreReserve(): Promise<boolean> {
    return false;
  }

  async releaseReserveAndRoll(): Promise<void> {}

  async releaseHalfOfReserve(): Promise<void> {}

  #checkOpen(): void {
    if (this.#closed) throw new EngineError("CLOSED", "storage is closed", {});
  }

  #bytesFrom(index: number): number {
    let bytes = 0;
    for (let i = index - this.#log.firstIndex; i < this.#entries.length; i++) bytes += this.#entries[i]!.record.byteLength;
    return bytes;
  }

  #resetLog(base: SnapshotMeta): void {
    this.#log.reset(base);
    this.#entries = [];
    this.logBytes = 0;
  }

  #activate(store: MemoryStore, resetLog: boolean): void {
    this.#checkOpen();
    const { meta } = store.header!;
    if (resetLog) this.#resetLog(meta);
    else this.#log.setBase(meta);
    this.logBytes = this.#bytesFrom(meta.lastIncludedIndex + 1);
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

  /** The store is no longer referenced, so it is garbage collected. */
  async abandon(): Promise<void> {}
}

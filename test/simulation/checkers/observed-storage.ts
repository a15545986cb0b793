/**
 * Wraps a member's storage with a passive observer, which is notified of every write and every
 * acknowledgment from the disk as it happens.
 */
import type { SnapshotMeta } from "../../../src/core/raft/message.ts";
import type { EngineError } from "../../../src/errors.ts";
import type { LogWrite, Recovered, StateStore, Storage } from "../../../src/storage/storage.ts";
import type { Entry } from "../../../src/core/raft/entry.ts";

export interface StorageObserver {
  onWrite(write: LogWrite): void;
  onPersisted(write: LogWrite): void;
  /** The identity is durable. */
  onIdentity(bytes: Uint8Array): void;
  onBootstrapped(meta: SnapshotMeta): void;
  onSnapshotStart(meta: SnapshotMeta, resetLog: boolean): void;
  onSnapshotDone(meta: SnapshotMeta, resetLog: boolean): void;
  /** A batch is about to advance the record store to the state after this entry. */
  onStored(meta: SnapshotMeta): void;
}

export class ObservedStorage implements Storage {
  readonly #storage: Storage;
  readonly #observer: StorageObserver;

  constructor(storage: Storage, observer: StorageObserver) {
    this.#storage = storage;
    this.#observer = observer;
  }

  get recovered(): Recovered {
    return this.#storage.recovered;
  }

  get firstIndex(): number {
    return this.#storage.firstIndex;
  }

  get lastIndex(): number {
    return this.#storage.lastIndex;
  }

  get logBytes(): number {
    return this.#storage.logBytes;
  }

  get oldLogBytes(): number {
    return this.#storage.oldLogBytes;
  }

  get diskBytes(): number {
    return this.#storage.diskBytes;
  }

  get syncMs(): number {
    return this.#storage.syncMs;
  }

  get full(): boolean {
    return this.#storage.full;
  }

  get reserveBytes(): number {
    return this.#storage.reserveBytes;
  }

  onFullChange(listener: () => void): void {
    this.#storage.onFullChange(listener);
  }

  restoreReserve(): Promise<boolean> {
    return this.#storage.restoreReserve();
  }

  releaseReserveAndRoll(): Promise<void> {
    return this.#storage.releaseReserveAndRoll();
  }

  releaseHalfOfReserve(): Promise<void> {
    return this.#storage.releaseHalfOfReserve();
  }

  get failed(): Promise<EngineError> {
    return this.#storage.failed;
  }

  async append(write: LogWrite): Promise<void> {
    // The caller may change its array later, but never the entries.
    const copy: LogWrite = { vote: write.vote, entries: [...write.entries] };
    this.#observer.onWrite(copy);
    await this.#storage.append(write);
    this.#observer.onPersisted(copy);
  }

  appendInline(entries: readonly Entry[]): boolean {
    if (this.#storage.appendInline?.(entries) !== true) return false;
    const copy: LogWrite = { vote: undefined, entries: [...entries] };
    this.#observer.onWrite(copy);
    this.#observer.onPersisted(copy);
    return true;
  }

  read(range: { readonly from: number; readonly through: number; readonly maxBytes: number }): Promise<readonly Entry[]> {
    return this.#storage.read(range);
  }

  discard(through: number): Promise<void> {
    return this.#storage.discard(through);
  }

  get store(): StateStore | undefined {
    const { store } = this.#storage;
    return store === undefined ? undefined : this.#observeStore(store);
  }

  async createStore(): Promise<StateStore> {
    return this.#observeStore(await this.#storage.createStore());
  }

  #observeStore(store: StateStore): StateStore {
    const observer = this.#observer;
    let isActive = store === this.#storage.store;
    return {
      activate: async (options) => {
        isActive = true;
        const { meta } = store.header!;
        observer.onSnapshotStart(meta, options.resetLog);
        await store.activate(options);
        observer.onSnapshotDone(meta, options.resetLog);
      },
      write: (part, batch) => {
        // A store that will replace the log may be ahead of it.
        if (batch.header !== undefined && isActive) observer.onStored(batch.header.meta);
        return store.write(part, batch);
      },
      read: (range) => store.read(range),
      abandon: () => store.abandon(),
      get header() {
        return store.header;
      },
      get file() {
        return store.file;
      },
    };
  }

  async bootstrap(meta: SnapshotMeta): Promise<void> {
    await this.#storage.bootstrap(meta);
    this.#observer.onBootstrapped(meta);
  }

  async saveIdentity(bytes: Uint8Array): Promise<void> {
    await this.#storage.saveIdentity(bytes);
    this.#observer.onIdentity(bytes);
  }

  async archiveCorrupt(name: string, identity: Uint8Array): Promise<void> {
    await this.#storage.archiveCorrupt!(name, identity);
    this.#observer.onIdentity(identity);
  }

  close(): Promise<void> {
    return this.#storage.close();
  }
}

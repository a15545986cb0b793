/**
 * Writes a state to a new record store while it is being received. The store gets its header once the state is complete and
 * verified, and takes over when the log references it. After an earlier crash, the node starts from the old state and removes
 * the new store.
 */
import { assert } from "../../core/assert.ts";
import { EMPTY_BYTES } from "../../core/bytes.ts";
import { TAG_BASE } from "../../core/kv/snapshots/format.ts";
import type { RecordRef, Table } from "../../core/kv/table/table.ts";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import { NewStore } from "../../storage/new-store.ts";
import type { Storage } from "../../storage/storage.ts";
import type { MachineRestorer } from "./node-machine.ts";
import type { SnapshotSink } from "./snapshot-transfer.ts";
import { putVersion, StoreWriter } from "./store-writer.ts";
import { pinPosition, type StoreProgress } from "./stored-state.ts";
import { SubRevisions } from "./sub-revisions.ts";
import { putEncoded } from "./unversioned-batch.ts";

export interface StoreSinkOptions {
  readonly storage: Storage;
  readonly meta: SnapshotMeta;
  /** Must not have consumed anything yet. */
  readonly restorer: MachineRestorer;
  /** Resolves when no batch is being written to the current store. */
  settled(): Promise<void>;
}

export class StoreSink implements SnapshotSink {
  readonly #options: StoreSinkOptions;
  readonly #restorer: MachineRestorer;
  readonly #subRevisions = new SubRevisions();
  readonly #store: NewStore;
  #writer: StoreWriter | undefined;
  /** The revision of the last event, or 0 within the base, and the last record's position. */
  #revision = 0;
  #subRevision = 0;

  constructor(options: StoreSinkOptions) {
    this.#options = options;
    this.#store = new NewStore(options.storage);
    this.#restorer = options.restorer;
    this.#restorer.listen({
      onVersion: (tag, table, ref) => this.#putVersion(tag, table, ref),
      onUnversioned: (bytes, sequence) => putEncoded(this.#store.parts, bytes, sequence),
    });
  }

  /** What the new store holds. Undefined before prepare(). */
  get stored(): StoreProgress | undefined {
    return this.#writer?.stored;
  }

  #putVersion(tag: number, table: Table, ref: RecordRef): void {
    // The base is in key order, so its records are numbered throughout, which makes each unique within its revision.
    const revision = tag === TAG_BASE ? 0 : table.revision(ref);
    this.#subRevision = revision === this.#revision ? this.#subRevision + 1 : 0;
    this.#revision = revision;
    putVersion(this.#store.parts, table, ref, this.#subRevision);
    if (this.#subRevision !== 0) this.#subRevisions.set(ref, this.#subRevision);
  }

  /** Writes the records that the restorer has taken from the chunk. */
  write(): Promise<void> {
    return this.#store.flush();
  }

  async prepare(pause: () => Promise<void>): Promise<void> {
    const store = await this.#store.settle();
    const { storage, meta } = this.#options;
    const { kv } = this.#restorer.machine;
    this.#writer = new StoreWriter({
      storage,
      kv,
      // The store has all records, but not yet the preamble and the header.
      stored: { store, subRevisions: this.#subRevisions, preamble: EMPTY_BYTES, ...pinPosition(kv), appliedIndex: 0 },
      minLogBytes: Number.POSITIVE_INFINITY,
      meta: () => meta,
      isPersisted: () => true,
      onCheckpoint: () => Promise.resolve(),
      pause,
      onDone: () => {},
      onFailed: () => {},
    });
    await this.#writer.writeBatch();
    await this.#options.settled();
  }

  async commit(options: { readonly resetLog: boolean }): Promise<void> {
    assert(this.stored !== undefined, "prepare() must precede commit()");
    await this.stored.store.activate(options);
  }

  abandon(): Promise<void> {
    this.#writer?.stop();
    return this.#store.abandon();
  }
}

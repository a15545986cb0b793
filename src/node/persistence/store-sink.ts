/**
 * Writes a received state to a new record store once it is complete and verified. The new store
 * takes over when the log references it. After an earlier crash, the node starts from the old state
 * and removes the new store.
 */
import type { SnapshotMeta } from "../../core/raft/message.ts";
import type { StateStore, Storage } from "../../storage/storage.ts";
import { assert } from "../../core/assert.ts";
import { MachineRestorer } from "./node-machine.ts";
import type { SnapshotSink } from "./snapshot-transfer.ts";
import type { StateRestorer } from "../context/replicated-state.ts";
import { StoreWriter } from "./store-writer.ts";
import type { StoreProgress } from "./stored-state.ts";

export interface StoreSinkOptions {
  readonly storage: Storage;
  readonly meta: SnapshotMeta;
  /** Resolves when no batch is being written to the current store. */
  settled(): Promise<void>;
  pause(): Promise<void>;
}

export class StoreSink implements SnapshotSink<StateRestorer> {
  readonly #options: StoreSinkOptions;
  #writer: StoreWriter | undefined;
  #store: StateStore | undefined;
  #isFinished = false;

  constructor(options: StoreSinkOptions) {
    this.#options = options;
  }

  /** What the new store holds. Undefined before prepare(). */
  get stored(): StoreProgress | undefined {
    return this.#writer?.stored;
  }

  /** Discards the stream, since prepare() writes the state that was built from it. */
  write(): Promise<void> {
    return this.#isFinished ? Promise.reject(new Error("the snapshot was aborted")) : Promise.resolve();
  }

  async prepare(restorer: StateRestorer, onProgress: () => void): Promise<void> {
    assert(restorer instanceof MachineRestorer, "a record store can hold only key-value data");
    const { storage, meta, pause } = this.#options;
    this.#writer = new StoreWriter({
      storage,
      kv: restorer.machine.kv,
      stored: undefined,
      minLogBytes: Number.POSITIVE_INFINITY,
      meta: () => meta,
      isPersisted: () => true,
      onCheckpoint: () => Promise.resolve(),
      pause: () => {
        onProgress();
        return pause();
      },
      onDone: () => {},
      onFailed: () => {},
    });
    const store = await this.#writer.writeAll();
    this.#store = store;
    if (this.#isFinished) await store.abandon();
    await this.#options.settled();
  }

  async commit(options: { readonly resetLog: boolean }): Promise<void> {
    assert(this.#store !== undefined, "prepare() must precede commit()");
    await this.#store.activate(options);
    this.#isFinished = true;
  }

  async abandon(): Promise<void> {
    if (this.#isFinished) return;
    this.#isFinished = true;
    this.#writer?.stop();
    await this.#store?.abandon();
  }
}

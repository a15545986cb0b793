/** Gives a backend's store the methods of SegmentStore. It collects the parts of a batch, which the backend receives whole. */
import { assert } from "../../core/assert.ts";
import type { RecordRange } from "./record-store.ts";
import { BatchReader, PartWriter } from "./store-format.ts";
import type { CheckedStore } from "./checked-store.ts";

export class BackendStateStore {
  /** Whether a batch has been partly written. */
  isInBatch = false;
  readonly #store: CheckedStore;
  #batch = new BatchReader();

  constructor(store: CheckedStore) {
    this.#store = store;
  }

  get bytes(): CheckedStore["bytes"] {
    return this.#store.bytes;
  }

  abort(): void {
    this.isInBatch = false;
    this.#batch = new BatchReader();
  }

  async write(part: Uint8Array, last: boolean): Promise<void> {
    const batch = this.#batch;
    const problem = batch.add(part);
    assert(problem === undefined, "batch parts are well-formed");
    this.isInBatch = !last;
    if (!last) return;
    this.#batch = new BatchReader();
    await this.#store.write(batch);
  }

  sync(): Promise<void> {
    return this.#store.sync();
  }

  get(key: Uint8Array): Promise<Uint8Array | undefined> {
    return this.#store.get(key);
  }

  /** Returns parts of the usual size, whatever the size of the backend's pages. */
  openCursor({ start, end }: Required<RecordRange>): { read(): Promise<Uint8Array | undefined>; close(): Promise<unknown> } {
    const parts = this.#readParts({ start, end });
    return { read: async () => (await parts.next()).value, close: () => parts.return(undefined) };
  }

  close(): Promise<void> {
    return this.#store.close();
  }

  closeUnclean(): Promise<void> {
    return this.close();
  }

  /** Yields copies, which are transferred to another thread. */
  async *#readParts(range: RecordRange): AsyncGenerator<Uint8Array, undefined> {
    const writer = new PartWriter();
    let isEmpty = true;
    for await (const page of this.#store.entries(range)) {
      for (const [key, value] of page) {
        if (writer.isFull) yield writer.take().slice();
        writer.put(key, value);
        isEmpty = false;
      }
    }
    if (!isEmpty) yield writer.take().slice();
  }
}

/** An in-memory record store, for tests. Its records are lost on close. */
import { mapKey, compareBytes, contains } from "../../core/bytes.ts";
import { invalidArgument } from "../../errors.ts";
import { checkBatch, checkKey } from "./record-validation.ts";
import type { RecordBatch, RecordRange, RecordStore } from "./record-store.ts";

/** Number of records that the in-memory store's entries() yields at a time. */
const MEMORY_STORE_PAGE_RECORDS = 256;

/** Opens an empty store that loses its records when it is closed. It is for tests of code that wraps a store. */
export async function openMemoryRecordStore(): Promise<RecordStore> {
  return new MemoryRecordStore();
}

class MemoryRecordStore implements RecordStore {
  /** Map keys use one character per byte. */
  readonly #records = new Map<string, readonly [Uint8Array, Uint8Array]>();
  #bytes = 0;
  #closed = false;

  async get(key: Uint8Array): Promise<Uint8Array | undefined> {
    this.#checkOpen();
    checkKey(key);
    return this.#records.get(mapKey(key))?.[1].slice();
  }

  entries(range: RecordRange): AsyncIterable<readonly (readonly [key: Uint8Array, value: Uint8Array])[]> {
    this.#checkOpen();
    const { start, end } = range;
    const matches = [...this.#records.values()].filter(([key]) => contains({ start, end }, key));
    matches.sort(([a], [b]) => compareBytes(a, b));
    return (async function* () {
      for (let i = 0; i < matches.length; i += MEMORY_STORE_PAGE_RECORDS) {
        yield matches.slice(i, i + MEMORY_STORE_PAGE_RECORDS).map(([key, value]) => [key.slice(), value.slice()] as const);
      }
    })();
  }

  async write(batch: RecordBatch): Promise<void> {
    this.#checkOpen();
    checkBatch(batch);
    for (const key of batch.deletes) this.#delete(key);
    for (const [key, value] of batch.puts) {
      this.#delete(key);
      this.#records.set(mapKey(key), [key.slice(), value.slice()]);
      this.#bytes += key.byteLength + value.byteLength;
    }
  }

  async sync(): Promise<void> {
    this.#checkOpen();
  }

  bytes(): { readonly used: number; readonly free: number } {
    return { used: this.#bytes, free: 0 };
  }

  async close(): Promise<void> {
    this.#closed = true;
    this.#records.clear();
  }

  #delete(key: Uint8Array): void {
    const previous = this.#records.get(mapKey(key));
    if (previous === undefined) return;
    this.#records.delete(mapKey(key));
    this.#bytes -= previous[0].byteLength + previous[1].byteLength;
  }

  #checkOpen(): void {
    if (this.#closed) throw invalidArgument("store", "already closed");
  }
}

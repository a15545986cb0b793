/** A string-keyed map that evicts its oldest entries when its keys exceed a memory limit. */

/** Estimated per-entry overhead, excluding the key's characters. */
const ENTRY_OVERHEAD_BYTES = 256;

export class BoundedMap<V> {
  readonly #entries = new Map<string, V>();
  readonly #maxBytes: number;
  #bytes = 0;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  get(key: string): V | undefined {
    return this.#entries.get(key);
  }

  /** Inserts or replaces the entry, making it the newest. */
  set(key: string, value: V): void {
    this.delete(key);
    this.#entries.set(key, value);
    this.#bytes += key.length + ENTRY_OVERHEAD_BYTES;
    while (this.#bytes > this.#maxBytes) this.delete(this.#entries.keys().next().value!);
  }

  delete(key: string): void {
    if (this.#entries.delete(key)) this.#bytes -= key.length + ENTRY_OVERHEAD_BYTES;
  }
}

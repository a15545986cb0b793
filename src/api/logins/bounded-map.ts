/** A map with keys of text that forgets its oldest entries when its keys need too much memory. */

/** An entry needs this many bytes besides the characters of its key. It is an estimate. */
const ENTRY_BYTES = 256;

export class BoundedMap<V> {
  readonly #entries = new Map<string, V>();
  readonly #bytesMax: number;
  #bytes = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  get(key: string): V | undefined {
    return this.#entries.get(key);
  }

  /** Makes the entry the newest one. */
  set(key: string, value: V): void {
    this.delete(key);
    this.#entries.set(key, value);
    this.#bytes += key.length + ENTRY_BYTES;
    while (this.#bytes > this.#bytesMax) this.delete(this.#entries.keys().next().value!);
  }

  delete(key: string): void {
    if (this.#entries.delete(key)) this.#bytes -= key.length + ENTRY_BYTES;
  }
}

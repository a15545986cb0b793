/** A set for the many that have a single item, which takes a fifth of the memory of a `Set` until a second one is added. */
export class CompactSet<T extends object> {
  #only: T | undefined = undefined;
  #all: Set<T> | undefined = undefined;

  get size(): number {
    return this.#all?.size ?? (this.#only === undefined ? 0 : 1);
  }

  /** The item must be new. */
  add(item: T): void {
    if (this.#all !== undefined) this.#all.add(item);
    else if (this.#only === undefined) this.#only = item;
    else {
      this.#all = new Set([this.#only, item]);
      this.#only = undefined;
    }
  }

  delete(item: T): void {
    if (this.#only === item) this.#only = undefined;
    else this.#all?.delete(item);
  }

  /** Returns the items in insertion order. A loop may delete items, but need not visit those that it adds. */
  values(): Iterable<T> {
    return this.#all ?? (this.#only === undefined ? [] : [this.#only]);
  }
}

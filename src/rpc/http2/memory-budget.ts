/**
 * Limits the memory held on behalf of peers: per connection and, through a parent budget, across
 * all connections.
 */
export class MemoryBudget {
  readonly bytesMax: number;
  readonly #parent: MemoryBudget | undefined;
  #bytes = 0;

  constructor(bytesMax: number, parent?: MemoryBudget) {
    this.bytesMax = bytesMax;
    this.#parent = parent;
  }

  /** Bytes currently reserved. */
  get bytes(): number {
    return this.#bytes;
  }

  /** Reserves bytes. Returns false, reserving nothing, if there are not enough. */
  take(bytes: number): boolean {
    if (this.#bytes + bytes > this.bytesMax) return false;
    if (this.#parent !== undefined && !this.#parent.take(bytes)) return false;
    this.#bytes += bytes;
    return true;
  }

  /** Reserves bytes even beyond the limit. For memory that is already allocated and will be released soon. */
  takeAnyway(bytes: number): void {
    this.#bytes += bytes;
    this.#parent?.takeAnyway(bytes);
  }

  give(bytes: number): void {
    this.#bytes -= bytes;
    this.#parent?.give(bytes);
  }
}

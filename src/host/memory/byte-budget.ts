import { assert } from "../../core/assert.ts";

/**
 * Accounts for memory against a limit. A reservation also counts against the parent, if there is
 * one, which gives a limit per connection and another across all connections. What happens when a
 * reservation fails (rejection, backpressure or eviction) is up to the caller.
 */
export class ByteBudget {
  readonly maxBytes: number;
  readonly #parent: ByteBudget | undefined;
  #bytes = 0;

  constructor(maxBytes: number, parent?: ByteBudget) {
    this.maxBytes = maxBytes;
    this.#parent = parent;
  }

  /** Bytes currently reserved. */
  get bytes(): number {
    return this.#bytes;
  }

  /** Bytes left in this budget, regardless of its parent. Negative while forced reservations exceed the limit. */
  get freeBytes(): number {
    return this.maxBytes - this.#bytes;
  }

  /** Reserves bytes. Returns false, reserving nothing, if there are not enough. */
  reserve(bytes: number): boolean {
    if (this.#bytes + bytes > this.maxBytes) return false;
    if (this.#parent !== undefined && !this.#parent.reserve(bytes)) return false;
    this.#bytes += bytes;
    return true;
  }

  /** Like reserve(), but for at most half of the free bytes, so that large reservations cannot starve small ones. */
  reserveFairly(bytes: number): boolean {
    return bytes <= this.freeBytes / 2 && this.reserve(bytes);
  }

  /** Reserves bytes even beyond the limit, for memory that is already allocated. */
  forceReserve(bytes: number): void {
    this.#bytes += bytes;
    this.#parent?.forceReserve(bytes);
  }

  /** Throws InvariantError, releasing nothing, if fewer bytes are reserved. */
  release(bytes: number): void {
    assert(bytes >= 0 && bytes <= this.#bytes, "a budget releases only bytes that are reserved");
    this.#bytes -= bytes;
    this.#parent?.release(bytes);
  }
}

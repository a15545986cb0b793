/**
 * Limits the memory that one server thread uses for HTTP/1.1 request bodies. node:http has no such
 * limit, and a client may never send the last byte. The first bytes of each body have a separate
 * budget, so an attacker who sends large bodies slowly cannot starve small ones.
 */

/** Size of a body's prefix, which is budgeted separately. */
const BEGINNING_BYTES = 16_384;

/** Accounts for the bodies of requests that have not been responded to yet. */
export class BodyBudget {
  /** Maximum size of one body. */
  readonly bodyBytesMax: number;
  readonly #bytesMax: number;
  /** Total bytes in all prefixes, and in the remainders of all bodies. */
  #beginnings = 0;
  #rest = 0;

  /**
   * `bytesMax` applies separately to all prefixes and to all remainders. It is raised to at least
   * `bodyBytesMax`.
   */
  constructor(bodyBytesMax: number, bytesMax: number) {
    this.bodyBytesMax = bodyBytesMax;
    this.#bytesMax = Math.max(bytesMax, bodyBytesMax);
  }

  /**
   * Reserves memory for a body that grows from `before` to `after` bytes. Returns false, reserving
   * nothing, if the budget is exhausted.
   */
  grow(before: number, after: number): boolean {
    const beginnings = this.#beginnings + beginningOf(after) - beginningOf(before);
    const rest = this.#rest + restOf(after) - restOf(before);
    if (beginnings > this.#bytesMax || rest > this.#bytesMax) return false;
    this.#beginnings = beginnings;
    this.#rest = rest;
    return true;
  }

  /** Releases the reservation for a body of this size. */
  giveBack(bytes: number): void {
    this.#beginnings -= beginningOf(bytes);
    this.#rest -= restOf(bytes);
  }
}

const beginningOf = (bytes: number): number => Math.min(bytes, BEGINNING_BYTES);
const restOf = (bytes: number): number => bytes - beginningOf(bytes);

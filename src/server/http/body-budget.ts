/**
 * Limits the memory that one server thread uses for HTTP/1.1 request bodies. node:http has no such
 * limit, and a client may never send the last byte. The first bytes of each body have a separate
 * budget, so an attacker who sends large bodies slowly cannot starve small ones.
 */
import { ByteBudget } from "../../host/memory/byte-budget.ts";

/** Size of those first bytes. */
const HTTP_BODY_PREFIX_BYTES = 16_384;

/** Accounts for the bodies of requests that have not been responded to yet. */
export class BodyBudget {
  readonly maxBodyBytes: number;
  readonly #prefixBytes: ByteBudget;
  readonly #remainderBytes: ByteBudget;

  /**
   * `maxBytes` applies separately to all prefixes and to all remainders. It is raised to at least
   * `maxBodyBytes`.
   */
  constructor(maxBodyBytes: number, maxBytes: number) {
    this.maxBodyBytes = maxBodyBytes;
    this.#prefixBytes = new ByteBudget(Math.max(maxBytes, maxBodyBytes));
    this.#remainderBytes = new ByteBudget(this.#prefixBytes.maxBytes);
  }

  /**
   * Reserves memory for a body that grows from `before` to `after` bytes. Returns false, reserving
   * nothing, if the budget is exhausted.
   */
  grow(before: number, after: number): boolean {
    const prefixBytes = prefixOf(after) - prefixOf(before);
    if (prefixBytes > this.#prefixBytes.freeBytes) return false;
    return this.#remainderBytes.reserve(remainderOf(after) - remainderOf(before)) && this.#prefixBytes.reserve(prefixBytes);
  }

  release(bytes: number): void {
    this.#prefixBytes.release(prefixOf(bytes));
    this.#remainderBytes.release(remainderOf(bytes));
  }
}

const prefixOf = (bytes: number): number => Math.min(bytes, HTTP_BODY_PREFIX_BYTES);
const remainderOf = (bytes: number): number => bytes - prefixOf(bytes);

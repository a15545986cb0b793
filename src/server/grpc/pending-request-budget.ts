/**
 * Limits the memory held by requests that are awaiting authentication or admission. The server
 * accounts for a request only until its handler starts, but any client can send requests that then
 * wait for the leader or for token verification, and a decoded list is a hundred times its wire
 * size.
 */
import type { CallContext } from "../../rpc/index.ts";
import { ByteBudget } from "../../host/memory/byte-budget.ts";
import { etcdError } from "./etcd-errors.ts";

/** Estimated memory per list element of a request that awaits authentication, including its required permission. */
const PENDING_REQUEST_ELEMENT_BYTES = 256;
/** Pending requests up to this size are limited only by count, so that large ones cannot starve authentication. */
const PENDING_REQUEST_EXEMPT_BYTES = 4_096;

/** One per server thread. */
export class PendingRequestBudget {
  /** Separate budgets, so that unauthenticated clients cannot exhaust that of users. */
  readonly #authenticated: ByteBudget;
  readonly #unauthenticated: ByteBudget;

  constructor(maxBytes: number) {
    this.#authenticated = new ByteBudget(maxBytes);
    this.#unauthenticated = new ByteBudget(maxBytes);
  }

  /**
   * Reserves memory for a request, or throws RESOURCE_EXHAUSTED. Returns a release function that
   * must be called exactly once.
   */
  reserve(request: unknown, { requestBytes = 0 }: CallContext, isAuthenticated = false): () => void {
    const budget = isAuthenticated ? this.#authenticated : this.#unauthenticated;
    const bytes = requestBytes + PENDING_REQUEST_ELEMENT_BYTES * countElements(request);
    if (bytes <= PENDING_REQUEST_EXEMPT_BYTES) return () => {};
    if (!budget.reserveFairly(bytes)) throw etcdError("tooManyRequests");
    return () => budget.release(bytes);
  }
}

/** Counts the elements of all lists in a message. The decoders limit the recursion depth. */
function countElements(value: unknown): number {
  if (typeof value !== "object" || value === null) return 0;
  const isList = Array.isArray(value);
  // Skip bytes, and the call object that stands in for a stream's request.
  if (!isList && Object.getPrototypeOf(value) !== Object.prototype) return 0;
  let count = isList ? value.length : 0;
  for (const inner of isList ? (value as unknown[]) : Object.values(value)) count += countElements(inner);
  return count;
}

/**
 * Limits the memory held by requests that are awaiting authentication or admission. The server
 * accounts for a request only until its handler starts, but any client can send requests that then
 * wait for the leader or for token verification, and a decoded list is a hundred times its wire
 * size.
 */
import type { CallContext } from "../rpc/index.ts";
import { ByteBudget } from "../host/byte-budget.ts";
import { etcdError } from "./etcd-errors.ts";

/** Estimated memory per list element, including its required permission. */
const ELEMENT_BYTES = 256;
/** Requests up to this size are limited only by count, so that large ones cannot starve authentication. */
const FREE_BYTES = 4_096;

/** One per server thread. */
export class WaitingRequests {
  /** Separate budgets, so that unauthenticated clients cannot exhaust that of users. */
  readonly #ofUsers: ByteBudget;
  readonly #ofOthers: ByteBudget;

  constructor(bytesMax: number) {
    this.#ofUsers = new ByteBudget(bytesMax);
    this.#ofOthers = new ByteBudget(bytesMax);
  }

  /**
   * Reserves memory for a request, or throws RESOURCE_EXHAUSTED. Returns a release function that
   * must be called exactly once.
   */
  keep(request: unknown, { requestBytes = 0 }: CallContext, isOfUser = false): () => void {
    const room = isOfUser ? this.#ofUsers : this.#ofOthers;
    const bytes = requestBytes + ELEMENT_BYTES * elementsOf(request);
    if (bytes <= FREE_BYTES) return () => {};
    if (!room.reserveFairly(bytes)) throw etcdError("tooManyRequests");
    return () => room.release(bytes);
  }
}

/** Counts the elements of all lists in a message. The decoders limit the recursion depth. */
function elementsOf(value: unknown): number {
  if (typeof value !== "object" || value === null) return 0;
  const isList = Array.isArray(value);
  // Skip bytes, and the call object that stands in for a stream's request.
  if (!isList && Object.getPrototypeOf(value) !== Object.prototype) return 0;
  let count = isList ? value.length : 0;
  for (const inner of isList ? (value as unknown[]) : Object.values(value)) count += elementsOf(inner);
  return count;
}

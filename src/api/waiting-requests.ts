/**
 * Bounds the memory of requests whose callers are not known or not admitted yet. The server counts a
 * request only until its handler begins. But anybody can send requests that then wait for the leader,
 * or for the check of a token, and a decoded list is a hundred times as large as its bytes.
 */
import type { CallContext } from "../rpc/index.ts";
import { AnswerRoom } from "./answer-room.ts";
import { etcdError } from "./etcd-errors.ts";

/** The memory of one element of a list, with its need. It is an estimate. */
const ELEMENT_BYTES = 256;
/** Smaller requests are bounded only by their number. So large ones cannot keep a login out. */
const FREE_BYTES = 4_096;

/** Each front end has one. */
export class WaitingRequests {
  /** Separate budgets, so that unauthenticated clients cannot exhaust that of users. */
  readonly #ofUsers: AnswerRoom;
  readonly #ofOthers: AnswerRoom;

  constructor(bytesMax: number) {
    this.#ofUsers = new AnswerRoom(bytesMax);
    this.#ofOthers = new AnswerRoom(bytesMax);
  }

  /** Counts a request, or throws RESOURCE_EXHAUSTED. Returns a function that must be called once. */
  keep(request: unknown, { requestBytes = 0 }: CallContext, isOfUser = false): () => void {
    const room = isOfUser ? this.#ofUsers : this.#ofOthers;
    const bytes = requestBytes + ELEMENT_BYTES * elementsOf(request);
    if (bytes <= FREE_BYTES) return () => {};
    if (!room.keep(bytes)) throw etcdError("tooManyRequests");
    return () => room.give(bytes);
  }
}

/** Counts the elements of all lists in a message. The decoders bound how deep it is. */
function elementsOf(value: unknown): number {
  if (typeof value !== "object" || value === null) return 0;
  const isList = Array.isArray(value);
  // Bytes have no lists, and neither has a call that stands in the place of a request.
  if (!isList && Object.getPrototypeOf(value) !== Object.prototype) return 0;
  let count = isList ? value.length : 0;
  for (const inner of isList ? (value as unknown[]) : Object.values(value)) count += elementsOf(inner);
  return count;
}

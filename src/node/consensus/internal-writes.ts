/**
 * Writes issued by the node itself. They follow the normal write path, but their results go to the
 * issuing component instead of a caller.
 */
import type { InternalWrite } from "../../protocol/internal-write.ts";
import type { CallId } from "../../protocol/messages.ts";

/** IDs are negative, so they never collide with callers' IDs. */
export class InternalWrites {
  readonly #writes = new Map<CallId, InternalWrite>();
  #nextId: CallId = -1;

  add(write: InternalWrite): CallId {
    const call = this.#nextId--;
    this.#writes.set(call, write);
    return call;
  }

  /** Removes a pending write, and returns it so that it can be completed. */
  take(call: CallId): InternalWrite | undefined {
    const write = this.#writes.get(call);
    this.#writes.delete(call);
    return write;
  }
}

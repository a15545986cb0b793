/**
 * Writes issued by the node itself. They follow the normal write path, but their results go to the
 * issuing component instead of a caller.
 */
import type { InternalWrite } from "../../protocol/internal-write.ts";
import type { EngineError } from "../../errors.ts";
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

  /** Delivers the results if the call is an internal write, and returns whether it is. */
  resolve(call: CallId, results: Uint8Array): boolean {
    this.#remove(call)?.done(results);
    return call < 0;
  }

  reject(call: CallId, error: EngineError): boolean {
    this.#remove(call)?.failed(error);
    return call < 0;
  }

  #remove(call: CallId): InternalWrite | undefined {
    const write = call < 0 ? this.#writes.get(call) : undefined;
    if (write !== undefined) this.#writes.delete(call);
    return write;
  }
}

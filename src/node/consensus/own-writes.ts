/**
 * Writes issued by the node itself. They follow the normal write path, but their results go to the
 * issuing component instead of a caller.
 */
import type { OwnWrite } from "../context/internal-write.ts";
import type { EngineError } from "../../errors.ts";
import type { CallId } from "../context/boundary.ts";

/** IDs are negative, so they never collide with callers' IDs. */
export class OwnWrites {
  readonly #writes = new Map<CallId, OwnWrite>();
  #next: CallId = -1;

  add(write: OwnWrite): CallId {
    const call = this.#next--;
    this.#writes.set(call, write);
    return call;
  }

  /** Delivers the results if the call is an internal write, and returns whether it is. */
  done(call: CallId, results: Uint8Array): boolean {
    this.#take(call)?.done(results);
    return call < 0;
  }

  failed(call: CallId, error: EngineError): boolean {
    this.#take(call)?.failed(error);
    return call < 0;
  }

  #take(call: CallId): OwnWrite | undefined {
    const write = call < 0 ? this.#writes.get(call) : undefined;
    if (write !== undefined) this.#writes.delete(call);
    return write;
  }
}

/** Errors for calls that a node cannot serve, because it has stopped, was removed or has diverged, or because they timed out. */
import { EngineError } from "../errors.ts";

/**
 * Returns the error for a call that can no longer be served. `failure` is why the node failed, or
 * undefined if it was closed.
 */
export function nodeStoppedError(failure: EngineError | undefined, mayHaveApplied: boolean): EngineError {
  if (EngineError.is(failure, "UNAVAILABLE") && failure.details.reason === "removed") return removedError(mayHaveApplied);
  if (failure !== undefined) {
    const message = `this node has failed: ${failure.message}`;
    return new EngineError("UNAVAILABLE", message, { reason: "failed" }, { mayHaveApplied, cause: failure });
  }
  const message = mayHaveApplied ? "closed while the write was in flight: it may have been applied" : "the engine is closed";
  return new EngineError("CLOSED", message, {}, { mayHaveApplied });
}

/** Returns the error of a member that its cluster has removed. Startup scripts for etcd wait for its text. */
export function removedError(mayHaveApplied = false): EngineError {
  const message = "the member has been permanently removed from the cluster";
  return new EngineError("UNAVAILABLE", message, { reason: "removed" }, { mayHaveApplied });
}

/** Returns the error for a member whose data has diverged from the majority's. */
export function divergedError(mayHaveApplied: boolean): EngineError {
  const message = "this member's data has diverged from the majority's: use another member, and repair this one";
  return new EngineError("UNAVAILABLE", message, { reason: "corrupt" }, { mayHaveApplied });
}

/** Returns the error for a call that timed out while it was waiting for its turn on this node. */
export function queueTimeoutError(message: string, timeoutMs: number): EngineError {
  return new EngineError("TIMEOUT", message, { timeoutMs, waitedFor: "queue" });
}

/**
 * Errors for the callers of a node that is stopping or cannot serve, and the timeout for closing
 * its state.
 */
import { EngineError } from "../errors.ts";
import type { Clock } from "../host/clock.ts";
import type { ReplicatedState } from "./context/replicated-state.ts";

/** Time allowed for a custom state machine to close, so that it cannot block shutdown. */
const STATE_CLOSE_MS_MAX = 2_000;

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

/**
 * Closes the state, giving a custom state machine a bounded time. Errors are ignored because there
 * is no caller left to report them to.
 */
export function closeStateWithTimeout(state: ReplicatedState, clock: Clock): Promise<void> {
  return new Promise((resolve) => {
    const timer = clock.setTimer(STATE_CLOSE_MS_MAX, resolve);
    const finish = (): void => {
      timer.cancel();
      resolve();
    };
    state.close().then(finish, finish);
  });
}

/**
 * The errors for callers of a node that ends or that can serve nothing, and the time that its state
 * has to close.
 */
import { EngineError } from "../errors.ts";
import type { Clock } from "../host/clock.ts";
import type { ReplicatedState } from "./context/replicated-state.ts";

/** The time that a user's state machine has to close. */
const STATE_CLOSE_MS_MAX = 2_000;

/**
 * Returns the error for a call that cannot be answered any more. `failure` is the reason why the
 * node has failed, or undefined if it was closed.
 */
export function endError(failure: EngineError | undefined, mayHaveApplied: boolean): EngineError {
  if (EngineError.is(failure, "UNAVAILABLE") && failure.details.reason === "removed") return removedError(mayHaveApplied);
  if (failure !== undefined) {
    const message = `this node has failed: ${failure.message}`;
    return new EngineError("UNAVAILABLE", message, { reason: "failed" }, { mayHaveApplied, cause: failure });
  }
  return new EngineError(
    "CLOSED",
    mayHaveApplied ? "closed while the write was under way: it may have been applied" : "the engine is closed",
    {},
    { mayHaveApplied },
  );
}

/** Returns the error of a member that its cluster has removed. Startup scripts for etcd wait for its text. */
export function removedError(mayHaveApplied = false): EngineError {
  return new EngineError(
    "UNAVAILABLE",
    "the member has been permanently removed from the cluster",
    { reason: "removed" },
    { mayHaveApplied },
  );
}

/** Returns the error of a member whose data differ from those of the majority. */
export function wrongDataError(mayHaveApplied: boolean): EngineError {
  const message = "the data of this member differ from those of the majority: use another member, and repair this one";
  return new EngineError("UNAVAILABLE", message, { reason: "corrupt" }, { mayHaveApplied });
}

/**
 * Closes the state. A user's state machine may take some time, but not for ever. Nobody is left to
 * hear of its errors.
 */
export function closeWithin(state: ReplicatedState, clock: Clock): Promise<void> {
  return new Promise((resolve) => {
    const timer = clock.setTimer(STATE_CLOSE_MS_MAX, resolve);
    const end = (): void => {
      timer.cancel();
      resolve();
    };
    state.close().then(end, end);
  });
}

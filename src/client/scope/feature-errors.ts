/** Classifies the errors that features retry, and contains those of callbacks. */
import { EngineError } from "../../errors.ts";
import { bestEffort } from "../../host/best-effort.ts";

/**
 * Returns whether the error was caused by an outage, including a lease that expired during one.
 * Unlike `isRetryable`, it also covers writes that may have been applied, so the caller must check
 * before retrying.
 */
export function isOutage(error: unknown): boolean {
  if (!EngineError.is(error)) return false;
  if (error.code === "UNAVAILABLE") return error.details.reason !== "failed" && error.details.reason !== "removed";
  return error.isRetryable || error.mayHaveApplied || isLeaseMissing(error);
}

export function isLeaseMissing(error: unknown): boolean {
  return EngineError.is(error, "NOT_FOUND") && error.details.resource === "lease";
}

/** Returns whether the call will succeed once the cluster's upgrade has been finished. */
export function isAwaitingUpgrade(error: unknown): boolean {
  return EngineError.is(error, "UNSUPPORTED") && error.details.feature === "unsupported";
}

export function rejectIfEtcd({ isEtcd }: { readonly isEtcd?: boolean }, feature: string, message: string): void {
  if (isEtcd === true) throw new EngineError("UNSUPPORTED", message, { feature, server: "etcd" });
}

export function closedError(resource: string): EngineError {
  return new EngineError("CLOSED", `${resource} is closed`, {});
}

/** Invokes a user callback, passing any exception or rejection to `onError`. */
export function invokeCallback(callback: () => unknown, onError: (error: unknown) => void): void {
  new Promise((resolve) => resolve(callback())).catch(onError);
}

/** Returns whether the error merely propagates the signal's abort, as fetch() and timers do. Never throws. */
export function isCausedByAbort(reason: EngineError | undefined, error: unknown): boolean {
  if (reason === undefined) return false;
  const thrown = error as Partial<Error> | null | undefined;
  // A getter or a proxy may throw.
  return error === reason || bestEffort(() => thrown?.name === "AbortError" && thrown.cause === reason) === true;
}

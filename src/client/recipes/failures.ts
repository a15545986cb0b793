/** Tells which errors pass by themselves, and reports the others where no caller waits. */
import { inspect } from "node:util";
import { EngineError } from "../../errors.ts";
import { emitProcessWarning } from "../../host/node-process.ts";

/** A step that an outage has ended is tried again after this time. */
export const OUTAGE_PAUSE_MS = 250;

/**
 * Tells whether the error comes from an outage, a lease that ended in one included. Unlike
 * `isRetryable` it also holds for a write that may have applied, so the caller must look first.
 */
export function isOutage(error: unknown): boolean {
  if (!EngineError.is(error)) return false;
  if (error.code === "UNAVAILABLE") return error.details.reason !== "failed" && error.details.reason !== "removed";
  return error.isRetryable || error.mayHaveApplied || isLeaseMissing(error);
}

export function isLeaseMissing(error: unknown): boolean {
  return EngineError.is(error, "NOT_FOUND") && error.details.what === "lease";
}

export function closedError(what: string): EngineError {
  return new EngineError("CLOSED", `${what} is closed`, {});
}

/** Emits a process warning with the name "DEngineWarning". Its `cause` is the error. */
export function warnOf(what: string, error: unknown): void {
  const warning = new Error(`${what}: ${describeThrown(error)}`, { cause: error });
  warning.name = "DEngineWarning";
  emitProcessWarning(warning);
}

function describeThrown(error: unknown): string {
  try {
    return inspect(error);
  } catch {
    return "it threw something that cannot be printed";
  }
}

/** Calls a function of the user's, and gives `onError` what it throws or rejects with. */
export function callBack(callback: () => unknown, onError: (error: unknown) => void): void {
  new Promise((resolve) => resolve(callback())).catch(onError);
}

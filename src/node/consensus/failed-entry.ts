/**
 * The error for a log entry that a bug keeps from being applied. Every member stops at it, at every start, so the message must
 * contain the way out.
 */
import { EngineError, messageOf } from "../../errors.ts";

/** `command` lacks only the flag that names the entry. An EngineError is not the entry's fault, and is returned as it is. */
export function failedEntryError(entry: number, cause: unknown, command: string): EngineError {
  if (EngineError.is(cause)) return cause;
  const message =
    `internal error: failed to apply log entry ${entry} (${messageOf(cause)}). The data before it is intact. ` +
    `If this repeats, report the bug, and move that data to a new cluster with: ${command} --before-entry ${entry}`;
  return new EngineError("INTERNAL", message, { invariant: String(cause), entry }, { cause });
}

export function describeRecoverCommand(directory: string): string {
  return `d-engine recover --from-survivor ${/^[\w./:-]+$/.test(directory) ? directory : `"${directory}"`}`;
}

/** Returns the index of the entry, or undefined for any other error. */
export function failedEntryOf(error: unknown): number | undefined {
  return EngineError.is(error, "INTERNAL") ? error.details.entry : undefined;
}

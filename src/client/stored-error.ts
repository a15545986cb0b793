/** The form in which the errors of jobs and runs are stored. */

/**
 * A thrown value as JSON. Long text is truncated, and then ends with "[truncated]", as does the message of an
 * error whose nested errors do not all fit. Other properties are dropped, since they often hold credentials.
 */
export interface StoredError {
  /** "Error" for a value that has no name. */
  readonly name: string;
  /** Never empty. An error without a message takes that of its first nested error, or else its name. */
  readonly message: string;
  readonly code?: string | number | undefined;
  readonly cause?: StoredError | undefined;
  /** The errors of an AggregateError or a SuppressedError. */
  readonly errors?: readonly StoredError[] | undefined;
}

const TRUNCATION_MARK = "... [truncated]";

/** Returns at most `maxLength` characters, which show whether any are missing. `isPartial` marks a text that fits, too. */
export function truncate(text: string, maxLength: number, isPartial = false): string {
  if (text.length <= maxLength && !isPartial) return text;
  return text.slice(0, maxLength - TRUNCATION_MARK.length) + TRUNCATION_MARK;
}

/** Returns one line with the error's name, code, message and nested errors. */
export function describeStoredError(error: StoredError | undefined): string {
  if (error === undefined) return "";
  const { name, message, code, cause, errors = [] } = error;
  const prefix = name === "Error" || name === "EngineError" || name === message ? "" : `${name}: `;
  const suffix = code === undefined || message.includes(String(code)) ? "" : ` (${code})`;
  const nested = errors.length === 0 ? "" : ` [${errors.map(describeStoredError).join("; ")}]`;
  return prefix + message + suffix + nested + (cause === undefined ? "" : `, caused by ${describeStoredError(cause)}`);
}

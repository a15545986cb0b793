/** The exit codes of the program, and the error that carries one. */
import { isDenied, isPasswordRefused, isTokenRefused } from "../api/refused-logins.ts";
import { EngineError, messageOf } from "../errors.ts";
import { RpcError, GrpcStatus } from "../rpc/index.ts";

export const EXIT = {
  done: 0,
  /**
   * The answer is no. For example, there is no such key, a comparison failed, or another holds the
   * lock.
   */
  no: 1,
  /** The command line or the configuration makes no sense. */
  usage: 2,
  /** Nobody answered, or not in time. Nothing was changed. */
  unavailable: 3,
  /** The server refuses. */
  refused: 4,
  /** The connection ended before the answer came. The call may have been done. */
  mayHaveApplied: 5,
} as const;
export type ExitCode = (typeof EXIT)[keyof typeof EXIT];

/** Ends a command with a code, and prints a line on standard error. */
export class ExitError extends Error {
  readonly code: ExitCode;

  constructor(code: ExitCode, message: string, options?: ErrorOptions) {
    super(message, options);
    this.name = "ExitError";
    this.code = code;
  }
}

export function usageError(message: string): ExitError {
  return new ExitError(EXIT.usage, message);
}

/** Tells whether a server has refused the token, the password or the user's rights. */
export function isAccessRefused(error: unknown): boolean {
  return isDenied(error) || isTokenRefused(error) || isPasswordRefused(error);
}

/** The text of etcd for a call without a login does not say what is missing. */
export function withLoginRemedy(message: string): string {
  return message.endsWith("user name is empty") ? `${message} (auth is on: log in with --user, or give --token)` : message;
}

/**
 * Returns the message and the exit code for an error. `isWrite` says that the call may have
 * changed something.
 */
export function exitOf(error: unknown, isWrite: boolean): ExitError {
  if (error instanceof ExitError) return error;
  if (error instanceof RpcError) {
    if (isAccessRefused(error)) return new ExitError(EXIT.refused, withLoginRemedy(error.message), { cause: error });
    const isUnanswered =
      error.code === GrpcStatus.UNAVAILABLE || error.code === GrpcStatus.DEADLINE_EXCEEDED || error.code === GrpcStatus.CANCELLED;
    // An error inside the server, or on the way back, does not tell whether the call was done.
    const isUnclear =
      error.code === GrpcStatus.INTERNAL || error.code === GrpcStatus.UNKNOWN || error.code === GrpcStatus.DATA_LOSS;
    if (!isUnanswered && !(isUnclear && isWrite && error.mayHaveRun))
      return new ExitError(EXIT.refused, error.message, { cause: error });
    if (error.code === GrpcStatus.CANCELLED && !(isWrite && error.mayHaveRun))
      return new ExitError(EXIT.unavailable, "interrupted", { cause: error });
    const code = isWrite && error.mayHaveRun ? EXIT.mayHaveApplied : EXIT.unavailable;
    const message = withRemedy(error.message);
    return new ExitError(code, code === EXIT.mayHaveApplied ? `${message} (it may have been done)` : message, { cause: error });
  }
  if (EngineError.is(error)) {
    if (error.mayHaveApplied)
      return new ExitError(EXIT.mayHaveApplied, `${error.message} (it may have been done)`, { cause: error });
    const isUnanswered =
      error.code === "UNAVAILABLE" || error.code === "TIMEOUT" || error.code === "CLOSED" || error.code === "ABORTED";
    const code = error.code === "INVALID_ARGUMENT" ? EXIT.usage : isUnanswered ? EXIT.unavailable : EXIT.refused;
    return new ExitError(code, error.message, { cause: error });
  }
  return new ExitError(EXIT.refused, messageOf(error), { cause: error });
}

/**
 * Returns the TLS library's message about a certificate in one line, with the option that can mend
 * it.
 */
function withRemedy(message: string): string {
  if (/alert certificate required/.test(message))
    return "no endpoint can be reached: it asks for a client's certificate (--cert, --key)";
  const line = message.trim().replaceAll(/\s*\n\s*/g, " ");
  return /self-signed certificate|unable to (get|verify)/.test(line)
    ? `${line} (--cacert says who signs servers' certificates)`
    : line;
}

/** The CLI's exit statuses, and the error that carries one. */
import { isPermissionDeniedError, isAuthFailedError, isInvalidTokenError } from "../wire/auth-errors.ts";
import { SettingError } from "../options/setting.ts";
import { EngineError, messageOf } from "../errors.ts";
import { RpcError, GrpcStatus } from "../rpc/index.ts";

export const EXIT = {
  ok: 0,
  /**
   * A negative result: for example, a key is missing, a comparison failed, or the lock is held by
   * someone else.
   */
  negative: 1,
  /** Invalid command line or configuration. */
  usage: 2,
  /** No server responded in time. Nothing was changed. */
  unavailable: 3,
  /** The server rejected the request. */
  rejected: 4,
  /** The connection was lost before the response arrived. The request may have been applied. */
  mayHaveApplied: 5,
} as const;
export type ExitCode = (typeof EXIT)[keyof typeof EXIT];

/** Terminates a command with an exit status and a one-line message on stderr. */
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

/** For a negative result that has nothing to print, such as a missing key. */
export function negativeError(message: string): ExitError {
  return new ExitError(EXIT.negative, message);
}

/** Returns the code of a system error, such as ENOENT, or else a description. */
export function errnoOf(error: unknown): string {
  return (error as NodeJS.ErrnoException).code ?? String(error);
}

/** Reports whatever `use` throws as a usage error, described after `context`. */
export function blameUsage<T>(context: string, use: () => T, describe: (error: unknown) => string = messageOf): T {
  try {
    return use();
  } catch (error) {
    throw usageError(`${context}: ${describe(error)}`);
  }
}

/** Hints for those of etcd's messages that do not say what to do, by how they end. */
const ETCD_ERROR_HINTS = [
  ["user name is empty", "authentication is enabled: specify --user or --token"],
  ["invalid auth management", "user root and its role root cannot be removed while authentication is enabled"],
  ["permission is not granted to the role", "specify the keys as shown by role get; use --prefix for a prefix"],
  ["role name not found", "list roles with role list, or create one with role add"],
  ["user name not found", "list users with user list, or create one with user add"],
] as const;

export function withAuthHint(message: string): string {
  const [, hint] = ETCD_ERROR_HINTS.find(([ending]) => message.endsWith(ending)) ?? [];
  return hint === undefined ? message : `${message} (${hint})`;
}

/** Maps an error to a message and exit status. `isWrite` means that the call may have changed something. */
export function toExitError(error: unknown, isWrite: boolean): ExitError {
  if (error instanceof ExitError) return error;
  if (error instanceof SettingError) return usageError(error.message);
  const exit = (code: ExitCode, message: string): ExitError => new ExitError(code, message, { cause: error });
  const mayHaveApplied = (message: string): ExitError =>
    exit(EXIT.mayHaveApplied, `${message} (the change may have been applied)`);
  if (error instanceof RpcError) {
    const { code, message, mayHaveRun } = error;
    if (isPermissionDeniedError(error) || isInvalidTokenError(error) || isAuthFailedError(error))
      return exit(EXIT.rejected, withAuthHint(message));
    const isUnavailable =
      code === GrpcStatus.UNAVAILABLE || code === GrpcStatus.DEADLINE_EXCEEDED || code === GrpcStatus.CANCELLED;
    // An error inside the server or on the return path leaves the outcome unknown.
    const isIndeterminate = code === GrpcStatus.INTERNAL || code === GrpcStatus.UNKNOWN || code === GrpcStatus.DATA_LOSS;
    if (isWrite && mayHaveRun && (isUnavailable || isIndeterminate)) return mayHaveApplied(withConnectionHint(message));
    if (!isUnavailable) return exit(EXIT.rejected, withAuthHint(message));
    return exit(EXIT.unavailable, code === GrpcStatus.CANCELLED ? "interrupted" : withConnectionHint(message));
  }
  if (!EngineError.is(error)) return exit(EXIT.rejected, messageOf(error));
  if (error.mayHaveApplied) return mayHaveApplied(error.message);
  if (error.code === "INVALID_ARGUMENT") {
    const flag = FLAG_NAMES.get(error.details.argument);
    return exit(EXIT.usage, flag === undefined ? error.message : `${flag}: ${error.details.reason}`);
  }
  const isUnavailable = ["UNAVAILABLE", "TIMEOUT", "CLOSED", "ABORTED"].includes(error.code);
  return exit(isUnavailable ? EXIT.unavailable : EXIT.rejected, error.message);
}

/** The CLI's names for the API's options, for the commands that pass them on unchecked. */
const FLAG_NAMES: ReadonlyMap<string, string> = new Map([
  ["dataDir", "--data-dir"],
  ["from.url", "URL"],
  ["from.encryptionKey", "--encryption-key-file"],
  ["encryptionKey", "--encryption-key-file"],
  ["timeline", "--timeline"],
  ["bumpRevision", "--bump-revision"],
  ["toRevision", "--to-revision"],
  ["to", "--to"],
  ["ifMachine", "--if-machine"],
  ["lines", "input"],
]);

/** Condenses a connection error to one line and names the option that can fix it. */
function withConnectionHint(message: string): string {
  if (/alert certificate required/.test(message))
    return "no endpoint is reachable: the server requires a client certificate (--cert, --key)";
  const line = message.trim().replaceAll(/\s*\n\s*/g, " ");
  if (line.includes("ECONNREFUSED 127.0.0.1:2379")) return `${line} (use --endpoints, or --data-dir for an embedded member)`;
  return /self-signed certificate|unable to (get|verify)/.test(line)
    ? `${line} (use --cacert to specify the CA of the server's certificate)`
    : line;
}

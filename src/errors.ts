/**
 * The single error class and its codes. Every error reports whether the write may have been
 * applied. Errors cross threads as plain objects (`toWire`) and are rebuilt on arrival. See
 * docs/errors.md for causes and remedies.
 */

/** Maps each code to the type of its `details`. */
export interface ErrorDetails {
  /** The call can never succeed as written. */
  INVALID_ARGUMENT: { readonly argument: string; readonly reason: string };
  UNAVAILABLE: {
    readonly reason: "noLeader" | "noQuorum" | "noEndpoint" | "starting" | "failed" | "removed" | "corrupt" | "unsealed";
    readonly leader?: string;
  };
  TIMEOUT: {
    readonly timeoutMs: number;
    readonly waitedFor: "leader" | "quorum" | "queue" | "lock" | "job" | "rateLimit" | "function" | "connection";
    readonly holder?: string;
  };
  ABORTED: { readonly reason: unknown };
  CLOSED: Record<never, never>;
  /** The call was rejected immediately and had no effect. */
  OVERLOADED: {
    readonly limit: string;
    readonly max: number;
    readonly retryAfterMs: number;
    readonly user?: string;
    readonly prefix?: string;
  };
  /** For both codes, `user` or `prefix` is set if the call hit a per-user or per-prefix limit. */
  NO_SPACE: {
    readonly resource: "quota" | "disk" | "keys";
    readonly used: number;
    readonly max: number;
    readonly user?: string;
    readonly prefix?: string;
  };
  DISK_FAILED: { readonly operation: string; readonly path: string; readonly errno: string };
  CORRUPT: { readonly path: string; readonly offset: number; readonly expected: string; readonly found: string };
  COMPACTED: { readonly compactRevision: number };
  FUTURE_REVISION: { readonly currentRevision: number };
  NOT_FOUND: {
    readonly resource: "key" | "lease" | "member" | "user" | "role" | "permission" | "job" | "schedule" | "backup" | "machine";
    readonly id: string;
  };
  ALREADY_EXISTS: { readonly resource: "key" | "lease" | "member" | "user" | "role"; readonly id: string };
  /**
   * The cluster cannot do this in its current state, for example because it would lose quorum or a
   * learner has not caught up.
   */
  REJECTED: { readonly reason: string };
  LOST: {
    readonly resource: "lease" | "lock" | "leadership" | "permit" | "item" | "job" | "key";
    readonly name: string;
    readonly token?: number;
  };
  UNAUTHENTICATED: { readonly reason: string };
  PERMISSION_DENIED: { readonly access: "read" | "write" | "admin"; readonly target?: string };
  /** The data directory or port is in use by another process. */
  IN_USE: { readonly resource: "dataDir" | "port"; readonly location: string; readonly pid?: number };
  /**
   * The data belongs to another cluster or member or has a newer format, or two versions cannot
   * interoperate.
   */
  INCOMPATIBLE: { readonly resource: string; readonly found: string; readonly supported: string };
  UNSUPPORTED: { readonly feature: string; readonly server: string };
  /** A value is not a counter, or does not match the schema of its collection. */
  INVALID_VALUE: { readonly key: string; readonly issues: readonly ValueIssue[] };
  /** An invariant was violated. The node has stopped but the process keeps running. Please report it. */
  /** `entry` is the index of the log entry that could not be applied, if that is what failed. */
  INTERNAL: { readonly invariant: string; readonly entry?: number };
}

/** One validation problem with a value, in the shape of a Standard Schema issue. */
export interface ValueIssue {
  readonly message: string;
  /** Path from the document root to the invalid part, for example `["address", "zip"]`. */
  readonly path?: readonly PropertyKey[] | undefined;
}

export type ErrorCode = keyof ErrorDetails;

/** A union discriminated by code, so that `switch (error.code)` narrows the type of `details`. */
export type AnyEngineError = { [C in ErrorCode]: EngineError<C> }[ErrorCode];

/** An error as plain data, for sending to another thread. */
export interface WireError {
  readonly code: ErrorCode;
  readonly message: string;
  readonly mayHaveApplied: boolean;
  readonly details: object;
}

const BRAND = Symbol.for("d-engine.EngineError");

/** The error of every failed call. See docs/errors.md for each code and what to do about it. */
export class EngineError<C extends ErrorCode = ErrorCode> extends Error {
  /** "AbortError" for ABORTED, "TimeoutError" for TIMEOUT, and otherwise "EngineError". */
  override readonly name: "EngineError" | "AbortError" | "TimeoutError";
  readonly code: C;
  /**
   * If true, the write may have been applied. If false, it was not and never will be. Always false
   * for reads.
   */
  readonly mayHaveApplied: boolean;
  readonly details: ErrorDetails[C];

  constructor(
    code: C,
    message: string,
    details: ErrorDetails[C],
    options?: { readonly mayHaveApplied?: boolean; readonly cause?: unknown },
  ) {
    super(message, options !== undefined && "cause" in options ? { cause: options.cause } : undefined);
    this.name = code === "ABORTED" ? "AbortError" : code === "TIMEOUT" ? "TimeoutError" : "EngineError";
    this.code = code;
    this.mayHaveApplied = options?.mayHaveApplied ?? false;
    this.details = details;
    Object.defineProperty(this, BRAND, { value: true });
  }

  /**
   * Whether the same call may succeed later and can be retried without being applied twice. True
   * for UNAVAILABLE, TIMEOUT and OVERLOADED, unless the write may have been applied, the node has
   * stopped permanently, or the call asks for more than one response can hold.
   */
  get isRetryable(): boolean {
    const error = this as AnyEngineError;
    if (error.mayHaveApplied) return false;
    if (error.code === "UNAVAILABLE") return error.details.reason !== "failed" && error.details.reason !== "removed";
    return error.code === "OVERLOADED" ? error.details.retryAfterMs > 0 : error.code === "TIMEOUT";
  }

  /** Also recognizes errors from another copy of the package. */
  static is(error: unknown): error is AnyEngineError;
  static is<C extends ErrorCode>(error: unknown, code: C): error is EngineError<C>;
  static is(error: unknown, code?: ErrorCode): boolean {
    if (typeof error !== "object" || error === null || !(BRAND in error)) return false;
    return code === undefined || (error as { code?: unknown }).code === code;
  }
}

export function toWire(error: EngineError): WireError {
  return { code: error.code, message: error.message, mayHaveApplied: error.mayHaveApplied, details: error.details };
}

export function fromWire({ code, message, mayHaveApplied, details }: WireError): EngineError {
  return new EngineError(code, message, details as ErrorDetails[ErrorCode], { mayHaveApplied });
}

/** Converts a thrown value to an EngineError. Any other type of error is a bug and becomes INTERNAL. */
export function asEngineError(error: unknown): EngineError {
  return EngineError.is(error)
    ? error
    : new EngineError("INTERNAL", `internal error: ${String(error)}`, { invariant: String(error) }, { cause: error });
}

/** Creates the error for a write that was rejected, without effect, for lack of space. */
export function noSpaceError(resource: "quota" | "disk" | "keys", used: number, max: number): EngineError<"NO_SPACE"> {
  const unit = resource === "keys" ? "keys" : "bytes of data and history";
  const option = resource === "keys" ? "limits.maxKeys" : "limits.maxDataBytes (D_ENGINE_LIMITS_MAX_DATA_BYTES)";
  const message =
    resource === "disk"
      ? `disk full on this node or on too many members (data files use ${used} bytes)`
      : `quota exceeded (${used} ${unit}, limit ${max}; raise it with ${option})`;
  return new EngineError(
    "NO_SPACE",
    `${message}: writes that grow the data are rejected; deletions, compaction and lease operations still work`,
    { resource, used, max },
  );
}

export function incompatibleError(
  message: string,
  resource: string,
  found: string,
  supported: string,
): EngineError<"INCOMPATIBLE"> {
  return new EngineError("INCOMPATIBLE", message, { resource, found, supported });
}

export function invalidArgument(argument: string, reason: string, options?: ErrorOptions): EngineError<"INVALID_ARGUMENT"> {
  return new EngineError("INVALID_ARGUMENT", `${argument}: ${reason}`, { argument, reason }, options);
}

/** Reports whatever `use` throws as INVALID_ARGUMENT. The reason is the error's message, after `context` if there is one. */
export function blameArgument<T>(argument: string, use: () => T, context?: string): T {
  try {
    return use();
  } catch (error) {
    throw invalidArgument(argument, context === undefined ? messageOf(error) : `${context}: ${messageOf(error)}`);
  }
}

export function rejectUnknownOptions(options: object, known: ReadonlySet<string>, argument: string): void {
  for (const name of Object.keys(options)) {
    if (!known.has(name)) throw invalidArgument(argument, `unknown option ${name}; valid options are ${[...known].join(", ")}`);
  }
}

/** `key` is empty if unknown. The message lists the first three issues. */
export function invalidValue(key: string, issues: readonly ValueIssue[]): EngineError<"INVALID_VALUE"> {
  const descriptions = issues
    .slice(0, 3)
    .map(({ message, path = [] }) => (path.length > 0 ? `${path.map(String).join(".")}: ` : "") + message);
  return new EngineError("INVALID_VALUE", `the value of ${key === "" ? "a key" : key} is invalid: ${descriptions.join("; ")}`, {
    key,
    issues,
  });
}

/**
 * Rewrites a step's TIMEOUT error to name the timeout of the whole call. For multi-step calls,
 * which give each step the remaining time.
 */
export function withOverallTimeout(error: unknown, timeoutMs: number): unknown {
  if (!EngineError.is(error, "TIMEOUT") || error.details.timeoutMs === timeoutMs) return error;
  const { details, mayHaveApplied, cause } = error;
  const message = error.message.replace(`${details.timeoutMs} ms`, `${timeoutMs} ms`);
  return new EngineError("TIMEOUT", message, { ...details, timeoutMs }, { mayHaveApplied, cause });
}

/** Returns the message of any thrown value. */
export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** `limit` names the limit that was reached, and `max` is its value. */
export function overLimitError(message: string, limit: string, max: number, retryAfterMs: number): EngineError<"OVERLOADED"> {
  return new EngineError("OVERLOADED", message, { limit, max, retryAfterMs });
}

/**
 * The only error class, and its codes. Each error also tells whether the write may have happened.
 * Errors are sent to other threads as plain objects (`toWire`), and built again there.
 * docs/errors.md lists causes and cures.
 */

/** Gives the type of `details` for each code. */
export interface ErrorDetails {
  /** The call can never work as it is. */
  INVALID_ARGUMENT: { readonly argument: string; readonly reason: string };
  UNAVAILABLE: {
    readonly reason: "noLeader" | "noQuorum" | "noEndpoint" | "starting" | "failed" | "removed" | "corrupt";
    readonly leader?: string;
  };
  TIMEOUT: {
    readonly timeoutMs: number;
    readonly waitedFor: "leader" | "quorum" | "queue" | "lock" | "connection";
    readonly holder?: string;
  };
  ABORTED: { readonly reason: unknown };
  CLOSED: Record<never, never>;
  /** The call was refused at once, and nothing was done. */
  OVERLOADED: {
    readonly limit: string;
    readonly max: number;
    readonly retryAfterMs: number;
    readonly user?: string;
    readonly prefix?: string;
  };
  /** `user` or `prefix` is there, in both codes, if the call has met the limit of a user or a prefix. */
  NO_SPACE: {
    readonly of: "quota" | "disk" | "keys";
    readonly used: number;
    readonly max: number;
    readonly user?: string;
    readonly prefix?: string;
  };
  DISK_FAILED: { readonly operation: string; readonly path: string; readonly errno: string };
  CORRUPT: { readonly path: string; readonly offset: number; readonly expected: string; readonly found: string };
  COMPACTED: { readonly compactRevision: number };
  FUTURE_REVISION: { readonly currentRevision: number };
  NOT_FOUND: { readonly what: "key" | "lease" | "member" | "user" | "role" | "permission"; readonly id: string };
  ALREADY_EXISTS: { readonly what: "lease" | "member" | "user" | "role"; readonly id: string };
  /**
   * The cluster does not do this now, for example because it would lose its majority, or because a
   * learner has not caught up.
   */
  REFUSED: { readonly reason: string };
  LOST: { readonly what: "lease" | "lock" | "leadership"; readonly name: string; readonly token?: number };
  UNAUTHENTICATED: { readonly reason: string };
  PERMISSION_DENIED: { readonly access: "read" | "write" | "admin"; readonly target?: string };
  /** Another process uses the data directory or the port. */
  IN_USE: { readonly what: "dataDir" | "port"; readonly at: string; readonly pid?: number };
  /**
   * The data belong to another cluster or member, or have a newer format. Or two versions cannot
   * work together.
   */
  INCOMPATIBLE: { readonly what: string; readonly found: string; readonly supported: string };
  UNSUPPORTED: { readonly feature: string; readonly server: string };
  /** A value is no counter, or does not fit the schema of its collection. */
  INVALID_VALUE: { readonly key: string; readonly issues: readonly ValueIssue[] };
  /** An invariant is broken. The node has stopped, and the process goes on. Please report it. */
  INTERNAL: { readonly invariant: string };
}

/** One thing that is wrong with a value. It has the shape of an issue of Standard Schema. */
export interface ValueIssue {
  readonly message: string;
  /** Leads from the document to the part that is wrong, for example `["address", "zip"]`. */
  readonly path?: readonly PropertyKey[] | undefined;
}

export type ErrorCode = keyof ErrorDetails;

/** The type of `details` follows from the code, for example in `switch (error.code)`. */
export type AnyEngineError = { [C in ErrorCode]: EngineError<C> }[ErrorCode];

/** An error as plain data, in which form it is sent to another thread. */
export interface WireError {
  readonly code: ErrorCode;
  readonly message: string;
  readonly mayHaveApplied: boolean;
  readonly details: object;
}

const BRAND = Symbol.for("d-engine.EngineError");

export class EngineError<C extends ErrorCode = ErrorCode> extends Error {
  /** "AbortError" for ABORTED, "TimeoutError" for TIMEOUT, and otherwise "EngineError". */
  override readonly name: "EngineError" | "AbortError" | "TimeoutError";
  readonly code: C;
  /**
   * If this is false, nothing was changed and nothing will be. It is always false for reads. If it
   * is true, the write may have happened.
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
   * Tells whether the same call may succeed later, and repeating it cannot do anything twice. That
   * is so for UNAVAILABLE, TIMEOUT and OVERLOADED, unless the write may have happened, the node
   * has stopped for good, or the call asks for more than one answer can hold.
   */
  get isRetryable(): boolean {
    const error = this as AnyEngineError;
    if (error.mayHaveApplied) return false;
    if (error.code === "UNAVAILABLE") return error.details.reason !== "failed" && error.details.reason !== "removed";
    return error.code === "OVERLOADED" ? error.details.retryAfterMs > 0 : error.code === "TIMEOUT";
  }

  /** Also recognizes the errors of another copy of the package. */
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

export function fromWire(wire: WireError): EngineError {
  return new EngineError(wire.code, wire.message, wire.details as ErrorDetails[ErrorCode], {
    mayHaveApplied: wire.mayHaveApplied,
  });
}

/** Returns what was thrown as an EngineError. Anything else is a bug, and becomes INTERNAL. */
export function asEngineError(error: unknown): EngineError {
  return EngineError.is(error)
    ? error
    : new EngineError("INTERNAL", `stopped by a bug: ${String(error)}`, { invariant: String(error) }, { cause: error });
}

/** Makes the error of a write for which there is no space. Nothing was changed. */
export function noSpace(of: "quota" | "disk" | "keys", used: number, max: number): EngineError<"NO_SPACE"> {
  const what = of === "keys" ? "keys, of at most" : "bytes of data and history, of at most";
  const message =
    of === "disk"
      ? `the disk of this node, or of too many members, has no room for more than the ${used} bytes of its files`
      : `there are ${used} ${what} ${max}`;
  return new EngineError("NO_SPACE", `${message}: deletions, compaction and leases go on, what makes the data grow is refused`, {
    of,
    used,
    max,
  });
}

export function invalidArgument(argument: string, reason: string): EngineError<"INVALID_ARGUMENT"> {
  return new EngineError("INVALID_ARGUMENT", `${argument}: ${reason}`, { argument, reason });
}

/** `key` is empty if it is not known. The message tells the first three issues. */
export function invalidValue(key: string, issues: readonly ValueIssue[]): EngineError<"INVALID_VALUE"> {
  const told = issues
    .slice(0, 3)
    .map(({ message, path = [] }) => (path.length > 0 ? `${path.map(String).join(".")}: ` : "") + message);
  return new EngineError("INVALID_VALUE", `the value of ${key === "" ? "a key" : key} is invalid: ${told.join("; ")}`, {
    key,
    issues,
  });
}

/**
 * Throws INTERNAL if an invariant is broken, which is a bug. This stops the node, not the process.
 */
export function assertInvariant(holds: boolean, invariant: string): asserts holds {
  if (!holds) throw new EngineError("INTERNAL", `broken invariant: ${invariant}`, { invariant });
}

/**
 * Some calls have several steps, and give each step the time that is left. If a step ends with
 * TIMEOUT, this returns an error that names the limit of the whole call.
 */
export function namingLimit(error: unknown, timeoutMs: number): unknown {
  if (!EngineError.is(error, "TIMEOUT") || error.details.timeoutMs === timeoutMs) return error;
  const { details, mayHaveApplied, cause } = error;
  const message = error.message.replace(`${details.timeoutMs} ms`, `${timeoutMs} ms`);
  return new EngineError("TIMEOUT", message, { ...details, timeoutMs }, { mayHaveApplied, cause });
}

/** Returns the message of whatever was thrown. */
export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

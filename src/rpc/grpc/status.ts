/**
 * gRPC status codes, the error class that carries one, and mappings from HTTP/2 error codes and
 * HTTP statuses.
 */
import { Http2ErrorCode } from "../http2/protocol.ts";
import type { StreamReset } from "../http2/stream.ts";

export const GrpcStatus = {
  OK: 0,
  CANCELLED: 1,
  UNKNOWN: 2,
  INVALID_ARGUMENT: 3,
  DEADLINE_EXCEEDED: 4,
  NOT_FOUND: 5,
  ALREADY_EXISTS: 6,
  PERMISSION_DENIED: 7,
  RESOURCE_EXHAUSTED: 8,
  FAILED_PRECONDITION: 9,
  ABORTED: 10,
  OUT_OF_RANGE: 11,
  UNIMPLEMENTED: 12,
  INTERNAL: 13,
  UNAVAILABLE: 14,
  DATA_LOSS: 15,
  UNAUTHENTICATED: 16,
} as const;

export type StatusCode = (typeof GrpcStatus)[keyof typeof GrpcStatus];

const BRAND = Symbol.for("rpc.RpcError");

/**
 * The error of a call that did not end with OK. If a handler throws one, it is sent as is. Any
 * other error is sent as UNKNOWN, without its message. Callers should check `code`, which comes
 * from the peer and may be one that is not listed here.
 */
export class RpcError extends Error {
  override readonly name = "RpcError";
  readonly code: number;
  /** On the client, false guarantees that no handler received the call. */
  readonly mayHaveRun: boolean;

  constructor(code: number, message: string, options?: ErrorOptions & { readonly mayHaveRun?: boolean }) {
    super(message, options);
    this.code = code;
    this.mayHaveRun = options?.mayHaveRun ?? true;
    Object.defineProperty(this, BRAND, { value: true });
  }

  /** Returns whether an error is an RpcError, even one from another copy of the package. */
  static is(error: unknown): error is RpcError {
    return typeof error === "object" && error !== null && BRAND in error;
  }
}

const STATUS_BY_RESET: Readonly<Record<number, StatusCode>> = {
  [Http2ErrorCode.REFUSED_STREAM]: GrpcStatus.UNAVAILABLE,
  [Http2ErrorCode.CANCEL]: GrpcStatus.CANCELLED,
  [Http2ErrorCode.ENHANCE_YOUR_CALM]: GrpcStatus.RESOURCE_EXHAUSTED,
  [Http2ErrorCode.INADEQUATE_SECURITY]: GrpcStatus.PERMISSION_DENIED,
};

/** If a response has started, the call may have run regardless of the reset's code. */
export function errorFromReset({ code, by, unprocessed, reason }: StreamReset, hasResponseStarted = false): RpcError {
  const status = unprocessed || by === "network" ? GrpcStatus.UNAVAILABLE : (STATUS_BY_RESET[code] ?? GrpcStatus.INTERNAL);
  return new RpcError(status, reason, { mayHaveRun: hasResponseStarted || !unprocessed });
}

export function errorFromDecodeFailure(cause: unknown, kind: "request" | "response"): RpcError {
  return RpcError.is(cause) ? cause : new RpcError(GrpcStatus.INTERNAL, `failed to decode ${kind} message`, { cause });
}

/** Returns the status of a call whose handler threw `error`. */
export function errorFromHandlerFailure(error: unknown): RpcError {
  if (RpcError.is(error)) return error;
  // V8 and Node.js have no error code for running out of memory.
  const isOutOfMemory =
    error instanceof RangeError &&
    /allocation failed|Invalid (string|array|array buffer|typed array) length/i.test(error.message);
  return isOutOfMemory
    ? new RpcError(GrpcStatus.RESOURCE_EXHAUSTED, "out of memory while building the response", { cause: error })
    : new RpcError(GrpcStatus.UNKNOWN, "internal error in handler");
}

const STATUS_BY_HTTP: Readonly<Record<number, StatusCode>> = {
  400: GrpcStatus.INTERNAL,
  401: GrpcStatus.UNAUTHENTICATED,
  403: GrpcStatus.PERMISSION_DENIED,
  404: GrpcStatus.UNIMPLEMENTED,
  429: GrpcStatus.UNAVAILABLE,
  502: GrpcStatus.UNAVAILABLE,
  503: GrpcStatus.UNAVAILABLE,
  504: GrpcStatus.UNAVAILABLE,
};

/** For a response that has neither HTTP status 200 nor grpc-status. */
export function errorFromHttpStatus(httpStatus: number): RpcError {
  return new RpcError(STATUS_BY_HTTP[httpStatus] ?? GrpcStatus.UNKNOWN, `unexpected HTTP status ${httpStatus} from server`);
}

/** Percent-encodes `grpc-message` as UTF-8. Percent signs and everything but printable ASCII become %XX. */
export function encodeStatusMessage(message: string): string {
  // Leading and trailing spaces would be stripped from a header value, so they are encoded.
  return message.replace(/[^ -~]+|%|^ | $/g, (text) => Buffer.from(text).toString("hex").toUpperCase().replace(/../g, "%$&"));
}

/** Decodes `grpc-message`, leaving invalid escape sequences as they are. */
export function decodeStatusMessage(text: string): string {
  if (!text.includes("%")) return text;
  const bytes = text.replace(/%([0-9a-f]{2})/gi, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)));
  return Buffer.from(bytes, "latin1").toString();
}

/** Converts route errors to responses. The JSON gateway uses etcd's error format instead. */
import { isEtcdError } from "../grpc/etcd-errors.ts";
import { EngineError } from "../../errors.ts";
import { GrpcStatus, RpcError } from "../../rpc/index.ts";
import { JSON_TYPE, type HttpCall } from "./http-call.ts";
import { bestEffort } from "../../host/best-effort.ts";
import { INTERNAL_ERROR_TEXT } from "../../host/internal-error.ts";

type Code = EngineError["code"];

const HTTP_STATUS_BY_CODE: Readonly<Partial<Record<Code, number>>> = {
  INVALID_ARGUMENT: 400,
  FUTURE_REVISION: 400,
  UNAUTHENTICATED: 401,
  PERMISSION_DENIED: 403,
  NOT_FOUND: 404,
  REJECTED: 409,
  COMPACTED: 410,
  OVERLOADED: 429,
  UNSUPPORTED: 501,
  UNAVAILABLE: 503,
  CLOSED: 503,
  TIMEOUT: 504,
  NO_SPACE: 507,
};

/** Engine error codes for the etcd errors that the guard and authentication return. */
const CODE_BY_GRPC_STATUS: Readonly<Record<number, Code>> = {
  [GrpcStatus.INVALID_ARGUMENT]: "INVALID_ARGUMENT",
  [GrpcStatus.UNAUTHENTICATED]: "UNAUTHENTICATED",
  [GrpcStatus.PERMISSION_DENIED]: "PERMISSION_DENIED",
  [GrpcStatus.FAILED_PRECONDITION]: "REJECTED",
  [GrpcStatus.RESOURCE_EXHAUSTED]: "OVERLOADED",
};

/** etcd's message for a call without a token does not say what is missing. */
const NO_TOKEN_MESSAGE = "auth is enabled: get a token from /v3/auth/authenticate and send it in the Authorization header";

/** Returns an error as clients of routes see it. Internal server errors have no code. */
export function toErrorBody(error: unknown): { readonly error: string; readonly code?: Code; readonly mayHaveApplied?: boolean } {
  if (EngineError.is(error)) return { error: error.message, code: error.code, mayHaveApplied: error.mayHaveApplied };
  if (!RpcError.is(error)) return { error: INTERNAL_ERROR_TEXT };
  // etcd reports these two as invalid arguments.
  if (isEtcdError(error, "noUser")) return { error: NO_TOKEN_MESSAGE, code: "UNAUTHENTICATED", mayHaveApplied: false };
  const code = isEtcdError(error, "authFailed") ? "UNAUTHENTICATED" : (CODE_BY_GRPC_STATUS[error.code] ?? "UNAVAILABLE");
  return { error: error.message.replace(/^etcdserver: /, ""), code, mayHaveApplied: false };
}

/** Responds with an error. A response that has already started is truncated. */
export function respondError(call: Pick<HttpCall, "respond" | "end">, error: unknown): void {
  const body = toErrorBody(error);
  const status = (body.code && HTTP_STATUS_BY_CODE[body.code]) ?? 500;
  const headers = status === 401 ? { ...JSON_TYPE, "www-authenticate": "Bearer" } : JSON_TYPE;
  try {
    call.respond(status, headers, `${JSON.stringify(body)}\n`);
  } catch {
    // The response has started, or has already ended.
    bestEffort(() => call.end());
  }
}

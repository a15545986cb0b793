/**
 * Classifies a server's auth errors on the client side. etcd distinguishes most of them only by
 * message, and its lock and election services report them all with status UNKNOWN.
 */
import { GrpcStatus, RpcError } from "../rpc/grpc/status.ts";

/** Returns whether a call lacked a valid token. The call had no effect, and reauthenticating may help. */
export function isInvalidTokenError(error: unknown): error is RpcError {
  if (!RpcError.is(error)) return false;
  return (
    error.code === GrpcStatus.UNAUTHENTICATED || /invalid auth token|user name is empty|revision .* is old/.test(error.message)
  );
}

/** Returns whether authentication failed because of a wrong user name or password. */
export function isAuthFailedError(error: unknown): error is RpcError {
  return RpcError.is(error) && error.message.includes("authentication failed");
}

export function isAuthDisabledError(error: unknown): error is RpcError {
  return RpcError.is(error) && error.message.endsWith("authentication is not enabled");
}

export function isPermissionDeniedError(error: unknown): error is RpcError {
  return RpcError.is(error) && (error.code === GrpcStatus.PERMISSION_DENIED || error.message.endsWith("permission denied"));
}

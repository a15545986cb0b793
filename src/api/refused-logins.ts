/**
 * Tells a client why a server has refused it. An etcd tells most of these reasons only by their
 * texts, and its lock and election services give them all the code UNKNOWN.
 */
import { GrpcStatus, RpcError } from "../rpc/grpc/status.ts";

/** The longest token, including a "Bearer " prefix. With the other headers it fits in the 16 KiB of a request head. */
export const TOKEN_LENGTH_MAX = 15_360;

/** Tells whether a call lacked a good token. The server has done nothing, and a login may help. */
export function isTokenRefused(error: unknown): error is RpcError {
  if (!RpcError.is(error)) return false;
  return (
    error.code === GrpcStatus.UNAUTHENTICATED || /invalid auth token|user name is empty|revision .* is old/.test(error.message)
  );
}

/** Tells whether a login has failed because of its user or its password. */
export function isPasswordRefused(error: unknown): error is RpcError {
  return RpcError.is(error) && error.message.includes("authentication failed");
}

/** Tells whether a login has failed because the server wants none. */
export function isAuthOff(error: unknown): error is RpcError {
  return RpcError.is(error) && error.message.endsWith("authentication is not enabled");
}

/** Tells whether the user lacks a right. */
export function isDenied(error: unknown): error is RpcError {
  return RpcError.is(error) && (error.code === GrpcStatus.PERMISSION_DENIED || error.message.endsWith("permission denied"));
}

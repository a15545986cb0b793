/** Maps etcd's errors, which are distinguishable only by their messages, to the engine's. */
import { compactedError, rejectionError } from "../../client/calls/rejection-errors.ts";
import { asEngineError, EngineError, invalidArgument, overLimitError } from "../../errors.ts";
import { GrpcStatus, RpcError } from "../../rpc/grpc/status.ts";
import { RETRY_AFTER_QUEUE_MS } from "../../host/limits.ts";
import { REMOTE_RESPONSE_BYTES_MAX } from "../limits.ts";
import type { EtcdCalls } from "./etcd-calls.ts";

/** Details of the call that an error may need to include. */
export interface FailedEtcdCall {
  readonly access: "read" | "write" | "admin";
  readonly timeoutMs: number;
  readonly lease?: string | undefined;
}

/** Returns whether the member is down or unreachable, as opposed to just this call having failed. */
export function isEtcdUnreachable(error: unknown): error is RpcError {
  return RpcError.is(error) && error.code === GrpcStatus.UNAVAILABLE && !isEtcdBusy(error);
}

/** Returns whether a retry on this member may soon succeed, for example after an election. */
export function isEtcdBusy(error: unknown): boolean {
  if (!RpcError.is(error)) return false;
  // A member that is shutting down cancels its calls.
  if (error.code === GrpcStatus.CANCELLED) return true;
  return /^etcdserver: (no leader|leader changed|request timed out|unhealthy cluster)|proposal dropped|not a primary lessor/.test(
    error.message,
  );
}

/** Only a recognized rejection guarantees that a write had no effect. */
export async function translateEtcdError(cause: unknown, etcd: EtcdCalls, call: FailedEtcdCall): Promise<EngineError> {
  if (!RpcError.is(cause)) return asEngineError(cause);
  const { message, code, mayHaveRun } = cause;
  if (message.endsWith("has been compacted")) return compactedError(await fetchCompactRevision(etcd));
  const rejection = translateRejection(cause, etcd, call);
  if (rejection !== undefined) return rejection;
  const { timeoutMs, access } = call;
  const options = { mayHaveApplied: access !== "read" && mayHaveRun };
  // etcd also sees the call's deadline, and reports its expiry in several ways. A connection timeout is a different failure and
  // must not match.
  const saysTimeout = /(?<!connection )timed out|deadline exceeded/.test(message);
  if (code === GrpcStatus.DEADLINE_EXCEEDED || etcd.remainingMs <= 1 || saysTimeout)
    return new EngineError("TIMEOUT", `etcd did not respond within ${timeoutMs} ms`, { timeoutMs, waitedFor: "quorum" }, options);
  const limit = { limit: "responseBytes", max: REMOTE_RESPONSE_BYTES_MAX, retryAfterMs: 0 };
  if (code === GrpcStatus.RESOURCE_EXHAUSTED) return new EngineError("OVERLOADED", message, limit, options);
  if (isEtcdBusy(cause)) return new EngineError("UNAVAILABLE", message, { reason: "noLeader" }, options);
  return new EngineError("REJECTED", message, { reason: message }, options);
}

function translateRejection({ message, code }: RpcError, etcd: EtcdCalls, call: FailedEtcdCall): EngineError | undefined {
  const { access, lease = "" } = call;
  const mentions = (text: string): boolean => message.includes(text);
  if (mentions("lease not found")) return rejectionError({ code: "leaseNotFound", max: 0, lease });
  if (mentions("lease already exists")) return rejectionError({ code: "leaseExists", max: 0, lease });
  if (mentions("key not found")) return rejectionError({ code: "keyNotFound", max: 0, lease });
  if (mentions("future revision")) return rejectionError({ code: "future", max: 0, revision: etcd.connection.revision, lease });
  if (mentions("member not found")) return new EngineError("NOT_FOUND", message, { resource: "member", id: "" });
  if (mentions("permission denied")) return new EngineError("PERMISSION_DENIED", message, { access });
  if (mentions("too many requests")) return overLimitError(message, "etcd", 0, RETRY_AFTER_QUEUE_MS);
  // etcd applies the write that exceeds its quota, and then returns this error.
  if (mentions("space exceeded"))
    return new EngineError("NO_SPACE", message, { resource: "quota", used: 0, max: 0 }, { mayHaveApplied: true });
  if (code === GrpcStatus.INVALID_ARGUMENT || mentions("grpc: received message larger"))
    return invalidArgument("request", message);
  if (code === GrpcStatus.UNIMPLEMENTED) return new EngineError("UNSUPPORTED", message, { feature: "call", server: "etcd" });
  return code === GrpcStatus.FAILED_PRECONDITION ? new EngineError("REJECTED", message, { reason: message }) : undefined;
}

/**
 * etcd reveals its compact revision only to a watch. If this user may not watch the first key,
 * returns the current revision, which is certain to be readable.
 */
async function fetchCompactRevision(etcd: EtcdCalls): Promise<number> {
  const stream = etcd.open("Watch", "Watch");
  stream.send({ create_request: { key: Uint8Array.of(0), start_revision: 1 } });
  try {
    for await (const { canceled, compact_revision: revision } of stream)
      if (canceled) return revision || etcd.connection.revision;
  } catch {
    // The caller gets COMPACTED either way.
  }
  return etcd.connection.revision;
}

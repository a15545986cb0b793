/** Maps etcd's errors, which are distinguishable only by their messages, to the engine's. */
import { compacted, refusalError } from "../../client/calls/refusal-errors.ts";
import { asEngineError, EngineError, invalidArgument } from "../../errors.ts";
import { GrpcStatus, RpcError } from "../../rpc/grpc/status.ts";
import { RETRY_AFTER_QUEUE_MS } from "../../host/backoff.ts";
import { ANSWER_MESSAGE_BYTES_MAX } from "../grpc/channel.ts";
import type { EtcdCalls } from "./etcd-calls.ts";

/** Details of the call that an error may need to include. */
export interface FailedEtcdCall {
  readonly access: "read" | "write" | "admin";
  readonly timeoutMs: number;
  readonly lease?: string | undefined;
}

/** Returns whether the member is down or unreachable, as opposed to just this call having failed. */
export function isEtcdGone(error: unknown): error is RpcError {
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
export async function etcdFailure(cause: unknown, etcd: EtcdCalls, call: FailedEtcdCall): Promise<EngineError> {
  if (!RpcError.is(cause)) return asEngineError(cause);
  const { message, code, mayHaveRun } = cause;
  if (message.endsWith("has been compacted")) return compacted(await compactRevisionOf(etcd));
  const refusal = refusalOf(cause, etcd, call);
  if (refusal !== undefined) return refusal;
  const { timeoutMs, access } = call;
  const options = { mayHaveApplied: access !== "read" && mayHaveRun };
  // etcd also sees the call's deadline, and reports its expiry in several ways.
  if (code === GrpcStatus.DEADLINE_EXCEEDED || etcd.leftMs <= 1 || /timed out|deadline exceeded/.test(message))
    return new EngineError("TIMEOUT", `etcd did not respond within ${timeoutMs} ms`, { timeoutMs, waitedFor: "quorum" }, options);
  if (code === GrpcStatus.RESOURCE_EXHAUSTED)
    return new EngineError(
      "OVERLOADED",
      message,
      { limit: "answerBytes", max: ANSWER_MESSAGE_BYTES_MAX, retryAfterMs: 0 },
      options,
    );
  if (isEtcdBusy(cause)) return new EngineError("UNAVAILABLE", message, { reason: "noLeader" }, options);
  return new EngineError("REFUSED", message, { reason: message }, options);
}

function refusalOf(
  { message, code }: RpcError,
  etcd: EtcdCalls,
  { access, lease = "" }: FailedEtcdCall,
): EngineError | undefined {
  const says = (text: string): boolean => message.includes(text);
  if (says("lease not found")) return refusalError({ code: "leaseNotFound", max: 0, lease });
  if (says("lease already exists")) return refusalError({ code: "leaseExists", max: 0, lease });
  if (says("key not found")) return refusalError({ code: "keyNotFound", max: 0, lease });
  if (says("future revision")) return refusalError({ code: "future", max: etcd.connection.revision, lease });
  if (says("member not found")) return new EngineError("NOT_FOUND", message, { what: "member", id: "" });
  if (says("permission denied")) return new EngineError("PERMISSION_DENIED", message, { access });
  if (says("too many requests"))
    return new EngineError("OVERLOADED", message, { limit: "etcd", max: 0, retryAfterMs: RETRY_AFTER_QUEUE_MS });
  // etcd applies the write that exceeds its quota, and then returns this error.
  if (says("space exceeded"))
    return new EngineError("NO_SPACE", message, { of: "quota", used: 0, max: 0 }, { mayHaveApplied: true });
  if (code === GrpcStatus.INVALID_ARGUMENT || says("grpc: received message larger")) return invalidArgument("request", message);
  if (code === GrpcStatus.UNIMPLEMENTED) return new EngineError("UNSUPPORTED", message, { feature: "call", server: "etcd" });
  return code === GrpcStatus.FAILED_PRECONDITION ? new EngineError("REFUSED", message, { reason: message }) : undefined;
}

/**
 * etcd reveals its compact revision only to a watch. If this user may not watch the first key,
 * returns the current revision, which is certain to be readable.
 */
async function compactRevisionOf(etcd: EtcdCalls): Promise<number> {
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

/** A candidate puts its keys into the queues of its lock, and learns in the same round trip whether it must wait. */
import type { Timeout } from "../../../client/calls/call-sender.ts";
import { EngineError } from "../../../errors.ts";
import { isLeaseMissing } from "../../../client/scope/feature-errors.ts";
import { toFeatureLease, type Scope } from "../../../client/scope/scope.ts";
import { Candidate } from "./candidate.ts";
import { formatCandidateKey } from "./lock-keys.ts";
import type { LockRequest } from "./lock-request.ts";
import { allSharedComparisons } from "./lock-values.ts";
import type { LeaseId } from "../../../client/common-types.ts";
import type { Placement } from "../../../client/internal-calls.ts";
import type { Primitives } from "../../../client/primitives.ts";
import { ObservedLease } from "../../../client/scope/lease-pool.ts";

/** Puts a key with an idle lease. If the put fails, the lease is revoked. */
export function enqueueWithLease(
  scope: Scope,
  request: LockRequest,
  idle: ObservedLease,
  timeoutMs: Timeout,
): Promise<Candidate> {
  const { lease } = idle;
  const key = formatCandidateKey(request.names[0]!, lease.id);
  return putKeys(scope, request, key, lease.id, timeoutMs).then(
    (placement) => new Candidate(scope, request, idle, key, placement),
    (error: unknown) => {
      void lease.close();
      throw error;
    },
  );
}

/** Grants a lease through `grantor` and puts its key, in one round trip. */
export async function enqueue(
  scope: Scope,
  request: LockRequest,
  grantor: Primitives,
  id: LeaseId,
  timeoutMs: Timeout,
): Promise<Candidate> {
  const { ttlMs, maxAppLagMs } = request;
  const key = formatCandidateKey(request.names[0]!, id);
  const putKey = (): Promise<Placement> => putKeys(scope, request, key, id, timeoutMs);
  const granting = grantor.lease(toFeatureLease(scope.host, { id, ttlMs, maxAppLagMs, timeoutMs }));
  const [granted, put] = await Promise.allSettled([granting, putKey()]);
  if (granted.status === "rejected") {
    // If only the response was lost, an orphaned key would block the lock for ttlMs.
    if (EngineError.is(granted.reason) && granted.reason.mayHaveApplied) grantor.leases.revoke(id).catch(() => {});
    throw granted.reason;
  }
  try {
    if (put.status === "rejected" && !isLeaseMissing(put.reason)) throw put.reason;
    // Against etcd, the put can overtake the grant.
    const placement = put.status === "fulfilled" ? put.value : await putKey();
    return new Candidate(scope, request, new ObservedLease(granted.value, request, scope.host.clock.now()), key, placement);
  } catch (error) {
    await granted.value.close();
    throw error;
  }
}

/**
 * `key` is the one in the first queue. Shared locks and those with several names need a transaction, which does not count keys.
 */
function putKeys(scope: Scope, request: LockRequest, key: string, lease: LeaseId, timeoutMs: Timeout): Promise<Placement> {
  const { names, isShared, value } = request;
  if (names.length === 1 && !isShared) return scope.internalCalls.putCandidate(scope.namespace + key, value, lease, timeoutMs);
  const puts = names.map((name) => ({ put: formatCandidateKey(name, lease), value, lease }));
  const ranges = names.map((name) => ({ prefix: `${name}/` }));
  const compare = ranges.map((range) => ({ range, exists: false }));
  const mayJoin = isShared ? [{ txn: { compare: ranges.flatMap(allSharedComparisons) } }] : [];
  return scope.client
    .txn({ compare, success: puts, failure: [...mayJoin, ...puts] }, { timeoutMs })
    .then(({ succeeded, revision, results: [first] }) => {
      const isAdmitted = succeeded || (first !== undefined && "succeeded" in first && first.succeeded);
      return { revision, keysAhead: isAdmitted ? 0 : Number.POSITIVE_INFINITY };
    });
}

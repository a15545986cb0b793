/**
 * Enqueues a candidate for a lock and waits until it is the oldest.
 *
 * No new key can be older than an existing one, so a waiter that knows all older candidates just
 * counts them off in a watch and takes over without another round trip. The same watch covers its
 * own key, so it cannot take over at a revision at which that key is gone. A waiter far back in the
 * queue watches one key ahead of it, then rereads the queue.
 */
import { EngineError } from "../../errors.ts";
import type { Primitives } from "../../client/client.ts";
import type { KeyValue, LeaseId, RangeResult, Revision } from "../../client/kv.ts";
import type { PutOp, TxnResult } from "../../client/transaction.ts";
import type { WatchBatch } from "../../client/watch.ts";
import { ObservedLease } from "../lease-pool.ts";
import { isLeaseMissing } from "../recipe-errors.ts";
import type { Scope } from "../scope.ts";
import { Candidate, KEY_LOST_REASON } from "./candidate.ts";
import { departedSuffix, isCandidate, formatCandidateKey, readHolder, candidateSuffix } from "./lock-keys.ts";
import { LOCK_QUEUE_PAGE_KEYS } from "../limits.ts";
import { withQueueRead } from "./local-waiters.ts";
import type { LockRequest } from "./lock-request.ts";

/** The candidates ahead in the queue, as of a revision. */
export interface Predecessors {
  /** Oldest first. Empty only if there are none. */
  readonly older: readonly KeyValue[];
  /** Whether the list includes all of them. */
  readonly isComplete: boolean;
  readonly revision: Revision;
}

const NO_PREDECESSORS: readonly KeyValue[] = [];

export interface Enqueued {
  readonly candidate: Candidate;
  /** Undefined if the queue has not been read, or has too many keys for one read. */
  readonly predecessors: Predecessors | undefined;
}

/** Puts a key with an idle lease. If the put fails, the lease is revoked. */
export function enqueueWithLease(scope: Scope, request: LockRequest, idle: ObservedLease, timeoutMs: number): Promise<Enqueued> {
  const { lease } = idle;
  const key = formatCandidateKey(request.name, lease.id);
  const putKey = (readsQueue: boolean): Promise<TxnResult> =>
    putCandidate(scope.client, request, { put: key, value: request.value, lease }, readsQueue, timeoutMs);
  return (idle.wasContended ? withQueueRead(scope, request.name, putKey) : putKey(false)).then(
    (result) => toEnqueued(scope, request, idle, key, result),
    (error: unknown) => {
      void lease.close();
      throw error;
    },
  );
}

/** Grants a lease through `grantor`, puts its key and reads the queue, all in one round trip. */
export async function enqueue(
  scope: Scope,
  request: LockRequest,
  grantor: Primitives,
  id: LeaseId,
  timeoutMs: number,
): Promise<Enqueued> {
  const { ttlMs, appLagMsMax } = request;
  const key = formatCandidateKey(request.name, id);
  const putKey = (): Promise<TxnResult> =>
    withQueueRead(scope, request.name, (readsQueue) =>
      putCandidate(scope.client, request, { put: key, value: request.value, lease: id }, readsQueue, timeoutMs),
    );
  const [granted, put] = await Promise.allSettled([grantor.lease({ id, ttlMs, appLagMsMax, timeoutMs }), putKey()]);
  if (granted.status === "rejected") {
    // If only the response was lost, an orphaned key would block the lock for ttlMs.
    if (EngineError.is(granted.reason) && granted.reason.mayHaveApplied) grantor.leases.revoke(id).catch(() => {});
    throw granted.reason;
  }
  try {
    if (put.status === "rejected" && !isLeaseMissing(put.reason)) throw put.reason;
    // Against etcd, the transaction can overtake the grant.
    const result = put.status === "fulfilled" ? put.value : await putKey();
    return toEnqueued(scope, request, new ObservedLease(granted.value, request, scope.host.clock.now()), key, result);
  } catch (error) {
    await granted.value.close();
    throw error;
  }
}

/**
 * Succeeds if there are no other keys under the name. Otherwise, with `readsQueue`, also returns the
 * first of them, which saves a waiter one round trip. They are read before the put, so all are older.
 */
function putCandidate(
  client: Primitives,
  { name }: LockRequest,
  put: PutOp,
  readsQueue: boolean,
  timeoutMs: number,
): Promise<TxnResult> {
  const range = { prefix: `${name}/` };
  const success = [put];
  const failure = readsQueue ? [{ range, limit: LOCK_QUEUE_PAGE_KEYS }, put] : success;
  return client.txn({ compare: [{ range, exists: false }], success, failure }, { timeoutMs });
}

function toEnqueued(scope: Scope, request: LockRequest, lease: ObservedLease, key: string, result: TxnResult): Enqueued {
  const { succeeded, revision, results } = result;
  const candidate = new Candidate(scope, request, lease, key, revision);
  lease.wasContended = !succeeded;
  if (succeeded) return { candidate, predecessors: { older: NO_PREDECESSORS, isComplete: true, revision } };
  const page = results.length === 1 ? undefined : (results[0] as RangeResult);
  return { candidate, predecessors: page?.more === false ? findPredecessors({ ...page, revision }, candidate) : undefined };
}

function findPredecessors({ kvs, more, revision }: RangeResult, { request, token }: Candidate): Predecessors {
  const older = kvs.filter((kv) => kv.createRevision < token && isCandidate(request.name, kv));
  return { older: older.toSorted((a, b) => a.createRevision - b.createRevision), isComplete: !more, revision };
}

/** Reads the nearest older candidates. Throws LOST if the candidate's own key is gone. */
export async function readPredecessors(client: Primitives, candidate: Candidate): Promise<Predecessors> {
  const { token } = candidate;
  const { name } = candidate.request;
  // The client may default to "eventual" reads. Any result that includes our own put is safe.
  const freshness = { minRevision: token };
  const page = await client.range(
    { prefix: `${name}/` },
    { ...freshness, sortBy: "createRevision", order: "descending", maxCreateRevision: token, limit: LOCK_QUEUE_PAGE_KEYS },
  );
  if (page.kvs[0]?.createRevision === token && isCandidate(name, page.kvs[0])) {
    const predecessors = findPredecessors(page, candidate);
    if (predecessors.isComplete || predecessors.older.length > 0) return predecessors;
    const { holder, revision } = await readHolder(client, name, freshness);
    if (holder?.createRevision === token) return { older: [], isComplete: true, revision };
    if (holder !== undefined && holder.createRevision < token) return { older: [holder], isComplete: false, revision };
  }
  candidate.markLost(KEY_LOST_REASON);
  throw candidate.cancellation.reason!;
}

/**
 * Waits for the queue to advance. Resolves with an empty list if the candidate is now first, or
 * with undefined if it must reread the queue. Throws LOST.
 */
export async function waitForPredecessors(
  client: Primitives,
  candidate: Candidate,
  predecessors: Predecessors,
): Promise<Predecessors | undefined> {
  const { name } = candidate.request;
  const { older, isComplete } = predecessors;
  const ownSuffix = candidate.key.slice(name.length + 1);
  const awaited = new Set((isComplete ? older : older.slice(0, 1)).map((kv) => candidateSuffix(name, kv)));
  let { revision } = predecessors;
  const haveAllDeparted = (batch: WatchBatch): boolean => {
    if (batch.kind !== "events") return false;
    revision = batch.revision;
    for (const event of batch.events) {
      const departed = departedSuffix(name, event);
      if (departed === ownSuffix) candidate.markLost(KEY_LOST_REASON);
      else if (departed !== undefined) awaited.delete(departed);
    }
    return awaited.size === 0 && batch.more !== true;
  };
  const target = isComplete ? { prefix: `${name}/` } : older[0]!.keyBytes;
  try {
    await candidate.cancellation.consumeWatch(
      client.watch(target, { fromRevision: revision + 1, progressMs: 0 }),
      haveAllDeparted,
    );
  } catch (error) {
    if (EngineError.is(error, "COMPACTED")) return undefined;
    throw error;
  }
  candidate.throwIfLost();
  return isComplete && awaited.size === 0 ? { older: [], isComplete, revision } : undefined;
}

/**
 * Enqueues a candidate for a lock and waits until the older ones no longer block it. All of them
 * block an exclusive candidate, only the exclusive ones block a shared one, and a semaphore's
 * candidate tolerates one fewer than its permits.
 *
 * No new key can be older than an existing one, so a waiter that knows all older candidates just
 * counts them off in a watch and takes over without another round trip. The same watch covers its
 * own key, so it cannot take over at a revision at which that key is gone. A waiter far back in the
 * queue watches one key ahead of it, then rereads the queue.
 */
import { EngineError } from "../../errors.ts";
import type { Primitives } from "../../client/client.ts";
import type { KeyValue, LeaseId, RangeResult, Revision } from "../../client/kv.ts";
import type { Lease } from "../../client/lease.ts";
import type { Op, PutOp, TxnResult } from "../../client/transaction.ts";
import type { WatchBatch } from "../../client/watch.ts";
import { ObservedLease } from "../lease-pool.ts";
import { isLeaseMissing } from "../recipe-errors.ts";
import type { Scope } from "../scope.ts";
import { Candidate, KEY_LOST_REASON } from "./candidate.ts";
import { departedSuffix, isCandidate, formatCandidateKey, candidateSuffix } from "./lock-keys.ts";
import { LOCK_QUEUE_PAGE_KEYS } from "../limits.ts";
import { withQueueRead } from "./local-waiters.ts";
import type { LockRequest } from "./lock-request.ts";
import { allSharedComparisons, parseLockValue } from "./lock-values.ts";

/** The candidates that block another one, as of a revision. */
export interface Predecessors {
  /** Oldest first. Empty only if the candidate may acquire the lock. */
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
  const key = formatCandidateKey(request.names[0]!, lease.id);
  const putKey = (readsQueue: boolean): Promise<TxnResult> =>
    putCandidate(scope.client, request, { put: key, value: request.value, lease }, readsQueue, timeoutMs);
  return (idle.wasContended ? withQueueRead(scope, request.names[0]!, putKey) : putKey(false)).then(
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
  const { ttlMs, maxAppLagMs } = request;
  const key = formatCandidateKey(request.names[0]!, id);
  const putKey = (): Promise<TxnResult> =>
    withQueueRead(scope, request.names[0]!, (readsQueue) =>
      putCandidate(scope.client, request, { put: key, value: request.value, lease: id }, readsQueue, timeoutMs),
    );
  const [granted, put] = await Promise.allSettled([grantor.lease({ id, ttlMs, maxAppLagMs, timeoutMs }), putKey()]);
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
  { names, isShared, permits }: LockRequest,
  put: PutOp & { readonly lease: Lease | LeaseId },
  readsQueue: boolean,
  timeoutMs: number,
): Promise<TxnResult> {
  if (names.length > 1) {
    const id = typeof put.lease === "string" ? put.lease : put.lease.id;
    const puts = names.map((name) => ({ ...put, put: formatCandidateKey(name, id) }));
    const compare = names.map((name) => ({ range: { prefix: `${name}/` }, exists: false }));
    return client.txn({ compare, success: puts, failure: puts }, { timeoutMs });
  }
  const range = { prefix: `${names[0]}/` };
  const success = [put];
  // Even a caller that would be dormant must learn whether it can join the current holders. Otherwise, a burst of callers
  // would be admitted a few per round trip.
  const reads: Op[] = readsQueue || permits > 1 ? [{ range, limit: readsQueue ? LOCK_QUEUE_PAGE_KEYS : 1 }] : [];
  const failure = isShared ? [...reads, { txn: { compare: allSharedComparisons(range) } }, put] : [...reads, put];
  return client.txn({ compare: [{ range, exists: false }], success, failure }, { timeoutMs });
}

function toEnqueued(scope: Scope, request: LockRequest, lease: ObservedLease, key: string, result: TxnResult): Enqueued {
  const { succeeded, revision, results } = result;
  const candidate = new Candidate(scope, request, lease, key, revision);
  lease.wasContended = !succeeded;
  const reads = results.slice(0, -request.names.length) as (RangeResult | TxnResult)[];
  const page = reads.find((read) => "kvs" in read);
  const areAllShared = reads.some((read) => "succeeded" in read && read.succeeded);
  if (succeeded || areAllShared || (page !== undefined && page.count < request.permits))
    return { candidate, predecessors: { older: NO_PREDECESSORS, isComplete: true, revision } };
  if (page?.more !== false) return { candidate, predecessors: undefined };
  return { candidate, predecessors: findPredecessors({ ...page, revision }, candidate, request.names[0]!) };
}

/** Returns the blocking candidates in a page. An empty list is conclusive only if `more` is false. */
function findPredecessors(
  { kvs, more, revision }: Pick<RangeResult, "kvs" | "more" | "revision">,
  { request: { isShared, permits }, token }: Candidate,
  name: string,
): Predecessors {
  const isBlocking = (kv: KeyValue): boolean => !isShared || !parseLockValue(kv.value).isShared;
  const older = kvs.filter((kv) => kv.createRevision < token && isCandidate(name, kv) && isBlocking(kv));
  if (older.length < permits) return { older: NO_PREDECESSORS, isComplete: !more, revision };
  return { older: older.toSorted((a, b) => a.createRevision - b.createRevision), isComplete: !more, revision };
}

/** Reads the nearest candidates that block this one. Throws LOST if its own key is gone. */
export async function readPredecessors(client: Primitives, candidate: Candidate, name: string): Promise<Predecessors> {
  const { token, request } = candidate;
  const range = { prefix: `${name}/` };
  const isOwn = (kv: KeyValue): boolean => kv.createRevision === token && isCandidate(name, kv);
  // The client may default to "eventual" reads. Any result that includes our own put is safe.
  const options = { minRevision: token, maxCreateRevision: token };
  const limit = LOCK_QUEUE_PAGE_KEYS + request.permits - 1;
  const page = await client.range(range, { ...options, sortBy: "createRevision", order: "descending", limit });
  const nearest = findPredecessors(page, candidate, name);
  if (page.kvs.some(isOwn) && (nearest.isComplete || nearest.older.length > 0)) return nearest;
  if (page.more) {
    // The page is full of shared candidates or unrelated keys. Many keys may have one create
    // revision, so they can only be paginated by key.
    const scan = client.scan(range, options);
    const { revision } = await scan.ready();
    const kvs: KeyValue[] = [];
    for await (const kv of scan) if (isCandidate(name, kv)) kvs.push(kv);
    if (kvs.some(isOwn)) return findPredecessors({ kvs, more: false, revision }, candidate, name);
  }
  candidate.markLost(KEY_LOST_REASON);
  throw candidate.cancellation.reason!;
}

/**
 * Waits for the queue to advance. Resolves with an empty list if the candidate may now acquire the lock, or
 * with undefined if it must reread the queue. Throws LOST.
 */
export async function waitForPredecessors(
  client: Primitives,
  candidate: Candidate,
  name: string,
  predecessors: Predecessors,
): Promise<Predecessors | undefined> {
  const { permits } = candidate.request;
  const { older, isComplete } = predecessors;
  const ownSuffix = candidate.keyIn(name).slice(name.length + 1);
  // A semaphore's candidate cannot know which of the older ones will leave.
  const watchesAll = isComplete || permits > 1;
  const awaited = new Set((watchesAll ? older : older.slice(0, 1)).map((kv) => candidateSuffix(name, kv)));
  let { revision } = predecessors;
  const haveEnoughDeparted = (batch: WatchBatch): boolean => {
    if (batch.kind !== "events") return false;
    revision = batch.revision;
    for (const event of batch.events) {
      const departed = departedSuffix(name, event);
      if (departed === ownSuffix) candidate.markLost(KEY_LOST_REASON);
      else if (departed !== undefined) awaited.delete(departed);
    }
    return awaited.size < permits && batch.more !== true;
  };
  const target = watchesAll ? { prefix: `${name}/` } : older[0]!.keyBytes;
  try {
    await candidate.cancellation.consumeWatch(
      client.watch(target, { fromRevision: revision + 1, progressMs: 0 }),
      haveEnoughDeparted,
    );
  } catch (error) {
    if (EngineError.is(error, "COMPACTED")) return undefined;
    throw error;
  }
  candidate.throwIfLost();
  return isComplete && awaited.size < permits ? { older: [], isComplete, revision } : undefined;
}

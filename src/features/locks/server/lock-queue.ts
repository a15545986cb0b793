/**
 * The queue behind locks and elections. Each candidate has a key under the name; the oldest
 * candidate is the owner and the others wait. The key layout (name/lease) is that of etcd's client
 * libraries, so client-side locks and locks taken through this service exclude each other.
 */
import { equalBytes, singleKeyInterval, type KeyInterval } from "../../../core/bytes.ts";
import { ResultReader } from "../../../core/kv/results/result.ts";
import { decodeKv, type UnpackedKv } from "../../../core/kv/table/packed-kv.ts";
import type { RangeRequest } from "../../../core/kv/commands/range-request.ts";
import { packTxn } from "../../../core/kv/commands/txn-codec.ts";
import type { TxnCommand, TxnCommandOp } from "../../../core/kv/commands/txn-command.ts";
import type { CallContext } from "../../../rpc/index.ts";
import { etcdError, type EtcdErrorName } from "../../../server/grpc/etcd-errors.ts";
import type { ServiceContext } from "../../../server/grpc/service-context.ts";
import { CallWatches } from "../../../server/services/call-watches.ts";
import type { Caller } from "../../../core/kv/auth/caller.ts";
import { NO_ID } from "../../../wire/schema/messages.ts";

const EMPTY = new Uint8Array(0);

/**
 * Number of copies of the name that a waiting call holds: in the request, keys and watch bounds,
 * both here and in the node.
 */
const NAME_COPIES = 8;
/** The value is held in the request and in one copy. */
const VALUE_COPIES = 2;

/**
 * Runs a call that may wait for a long time. Rejects immediately if its name and value do not fit
 * in the waiters' memory budget.
 */
export async function withWaiterBudget<T>(
  context: ServiceContext,
  { name, value = EMPTY }: { readonly name: Uint8Array; readonly value?: Uint8Array },
  run: () => Promise<T>,
): Promise<T> {
  const bytes = NAME_COPIES * name.length + VALUE_COPIES * value.length;
  if (!context.waiterBudget.reserveFairly(bytes)) throw etcdError("tooManyRequests");
  try {
    return await run();
  } finally {
    context.waiterBudget.release(bytes);
  }
}

/** Returns the key interval of all candidates for a name. */
export function candidateInterval(name: Uint8Array): KeyInterval {
  const start = Buffer.concat([name, Buffer.from("/")]);
  const end = Uint8Array.from(start);
  end[end.length - 1] = 0x30; // The byte after "/".
  return { start, end };
}

/** Returns a candidate's key. The lease ID is formatted as signed hex, as Go prints it. */
export function candidateKey(name: Uint8Array, lease: string): Uint8Array {
  const id = BigInt.asIntN(64, BigInt(`0x${lease}`));
  return Buffer.concat([name, Buffer.from(`/${id.toString(16)}`)]);
}

/** Returns whether the key is a candidate key for this lease. */
export function isCandidateKey(key: Uint8Array, lease: string | undefined): boolean {
  const suffix = lease === undefined ? undefined : candidateKey(EMPTY, lease);
  return suffix !== undefined && equalBytes(key.subarray(-suffix.length), suffix);
}

/** A candidate's key, as created or read. */
export interface Candidacy {
  readonly key: Uint8Array;
  readonly createRevision: number;
  readonly value: Uint8Array;
  /** The revision of the transaction that created or read the key. */
  readonly revision: number;
  readonly isNew: boolean;
}

/** Creates a candidate's key unless it exists. Rejects with a client-facing error. */
export function enqueueCandidate(
  context: ServiceContext,
  caller: Caller | undefined,
  candidate: { readonly key: Uint8Array; readonly value: Uint8Array; readonly lease: string },
): Promise<Candidacy> {
  const { key, value, lease } = candidate;
  const put = createPutOp(key, value, lease);
  const txn: TxnCommand = { compare: [compareCreateRevision(key, 0)], success: [put], failure: [{ kind: "get", key }] };
  return context
    .write(
      caller,
      (batch) => batch.txn(packTxn(txn)),
      (reader): Candidacy => {
        const { revision, succeeded } = reader;
        if (succeeded) return { key, createRevision: revision, value, revision, isNew: true };
        // Other results used up the batch's size limit. Nothing was written, so the client may
        // retry.
        if (reader.truncated) throw etcdError("tooManyRequests");
        const results = reader.opResults();
        results.next();
        const kv = results.kv()!;
        return { key, createRevision: kv.createRevision, value: Uint8Array.from(kv.value), revision, isNew: false };
      },
    )
    .catch(throwRecipeError);
}

/**
 * Remaps the lease-not-found error, which has a different status code in etcd's lock and election
 * services.
 */
function throwRecipeError(error: unknown): never {
  throw (error as Error).message === etcdError("leaseNotFound").message ? etcdError("recipeLeaseNotFound") : error;
}

/**
 * Runs the operation if the key still exists with this create revision. The result indicates
 * whether it ran.
 */
export function runIfHeld(
  context: ServiceContext,
  caller: Caller | undefined,
  owner: { readonly key: Uint8Array; readonly createRevision: number },
  op: TxnCommandOp,
): Promise<{ readonly succeeded: boolean; readonly revision: number }> {
  const txn: TxnCommand = { compare: [compareCreateRevision(owner.key, owner.createRevision)], success: [op], failure: [] };
  return context
    .write(
      caller,
      (batch) => batch.txn(packTxn(txn)),
      ({ succeeded, revision }) => ({ succeeded, revision }),
    )
    .catch(throwRecipeError);
}

export function createPutOp(key: Uint8Array, value: Uint8Array, lease: string): TxnCommandOp {
  return {
    kind: "put",
    key,
    value,
    lease: lease === NO_ID ? undefined : lease,
    ttlMs: undefined,
    ignoreValue: false,
    ignoreLease: false,
    prevKv: false,
  };
}

function compareCreateRevision(key: Uint8Array, revision: number): TxnCommand["compare"][number] {
  return { where: key, target: "createRevision", result: "equal", number: revision, value: EMPTY, lease: undefined };
}

/** Returns the oldest candidate, or undefined if there is none. */
export async function findOldestCandidate(
  context: ServiceContext,
  name: Uint8Array,
): Promise<{ readonly kv: UnpackedKv | undefined; readonly revision: number }> {
  const { first: page } = await context.backend.range(candidateRange("ascending", name), "linearizable");
  return { kv: page.returned === 0 ? undefined : decodeKv(page.kvs, 0), revision: page.revision };
}

function candidateRange(order: RangeRequest["order"], name: Uint8Array, maxCreateRevision?: number): RangeRequest {
  const interval = candidateInterval(name);
  return {
    interval,
    limit: 1,
    order,
    sortBy: "createRevision",
    keysOnly: false,
    countOnly: false,
    revision: undefined,
    maxCreateRevision,
  };
}

/**
 * Checks that a candidate's key still exists and finds its immediate predecessor, both at one
 * revision. No values are read, so the response is small and never waits for the memory budget.
 */
async function findPredecessor(
  context: ServiceContext,
  name: Uint8Array,
  { key, createRevision }: Candidacy,
): Promise<{ readonly isHeld: boolean; readonly predecessor: Uint8Array | undefined; readonly revision: number }> {
  const predecessorRange = { ...candidateRange("descending", name, createRevision - 1), keysOnly: true };
  const txn: TxnCommand = {
    compare: [compareCreateRevision(key, createRevision)],
    success: [{ kind: "range", request: predecessorRange }],
    failure: [],
  };
  // Copy, because packTxn() reuses its buffer.
  const reader = new ResultReader(await context.backend.readTxn(() => packTxn(txn).slice(), "linearizable"));
  reader.next();
  const { succeeded: isHeld, revision } = reader;
  if (!isHeld) return { isHeld, predecessor: undefined, revision };
  const results = reader.opResults();
  results.next();
  return { isHeld, predecessor: results.kv()?.key, revision };
}

/**
 * Waits until this candidate is the oldest. Resolves to the revision at which it is, and whether it
 * had to wait. Rejects with `deletedError` as soon as the candidate's own key is deleted, usually because
 * its lease expired. Also rejects if the call is canceled, and then deletes the key if this call
 * created it.
 */
export async function waitUntilOldest(
  context: ServiceContext,
  name: Uint8Array,
  candidacy: Candidacy,
  { call, deletedError }: { readonly call: CallContext; readonly deletedError: EtcdErrorName },
): Promise<{ readonly hasWaited: boolean; readonly revision: number }> {
  const watches = new CallWatches(context, call);
  try {
    for (let hasWaited = false; ; hasWaited = true) {
      const { isHeld, predecessor, revision } = await findPredecessor(context, name, candidacy);
      if (!isHeld) throw etcdError(deletedError);
      if (predecessor === undefined) return { hasWaited, revision };
      // Also watch the candidate's own key, which is deleted when its lease ends.
      const intervals = [singleKeyInterval(candidacy.key), singleKeyInterval(predecessor)];
      await watches.watchUntil({ intervals, fromRevision: revision + 1, only: "deletes" }, () => "stop");
    }
  } catch (error) {
    if (candidacy.isNew) {
      // Delete as the server, because the caller may have just lost the permission.
      runIfHeld(context, undefined, candidacy, { kind: "delete", where: candidacy.key, prevKv: false }).catch(() => {
        // The key will be deleted with its lease.
      });
    }
    throw error;
  } finally {
    watches.close();
  }
}

/**
 * The queue behind locks and elections. Each candidate has a key under the name; the oldest
 * candidate is the holder and the others wait. The key layout (name/lease) is that of etcd's client
 * libraries, so client-side locks and locks taken through this service exclude each other.
 */
import { equalBytes, singleKeyInterval, prefixEnd, EMPTY_BYTES, type KeyInterval } from "../../../core/bytes.ts";
import { ResultReader } from "../../../core/kv/results/result.ts";
import type { UnpackedKv } from "../../../core/kv/table/packed-kv.ts";
import type { RangeRequest } from "../../../core/kv/commands/range-request.ts";
import { packTxn } from "../../../core/kv/commands/txn-codec.ts";
import type { TxnCommand, TxnCommandOp } from "../../../core/kv/commands/txn-command.ts";
import type { CallContext } from "../../../rpc/index.ts";
import { etcdError, isEtcdError, type EtcdErrorName } from "../../../server/grpc/etcd-errors.ts";
import type { ServiceContext } from "../../../server/grpc/service-context.ts";
import { CallWatches } from "./call-watches.ts";
import type { Caller } from "../../../core/kv/auth/caller.ts";
import { NO_ID } from "../../../wire/schema/messages.ts";
import { assert } from "../../../core/assert.ts";
import { unpackRange, keyOrderRange } from "../../../server/grpc/range-pages.ts";
import { grantLease } from "../../../server/services/lease.ts";

/**
 * Number of copies of the name that a waiting call holds: in the request, keys and watch bounds,
 * both here and in the node.
 */
const NAME_COPIES = 8;
/** The value is held in the request and in one copy. */
const VALUE_COPIES = 2;
/** TTL of the lease granted to a candidate that has none, as for an etcd session. That lease is never renewed. */
const CANDIDATE_LEASE_TTL_SECONDS = 60;

export function candidateInterval(name: Uint8Array): KeyInterval {
  const start = Buffer.concat([name, Buffer.from("/")]);
  return { start, end: prefixEnd(start) };
}

/** Returns a candidate's key. The lease ID is formatted as signed hex, as Go prints it. */
function candidateKey(name: Uint8Array, lease: string): Uint8Array {
  const id = BigInt.asIntN(64, BigInt(`0x${lease}`));
  return Buffer.concat([name, Buffer.from(`/${id.toString(16)}`)]);
}

/** Returns whether the key is a candidate key for this lease. */
export function isCandidateKey(key: Uint8Array, lease: string | undefined): boolean {
  const suffix = lease === undefined ? undefined : candidateKey(EMPTY_BYTES, lease);
  return suffix !== undefined && equalBytes(key.subarray(-suffix.length), suffix);
}

export type HeldKey = { readonly key: Uint8Array; readonly createRevision: number };
type Entry = { readonly key: Uint8Array; readonly value: Uint8Array; readonly lease: string };
type Outcome = Promise<{ readonly succeeded: boolean; readonly revision: number }>;

/** A candidate's key, as created or read. `lease` is that of the request. */
export interface Candidacy extends HeldKey, Entry {
  /** The revision of the transaction that created or read the key. */
  readonly revision: number;
  readonly isNew: boolean;
}

/** The queues, as one caller sees them. Its methods reject with client-facing errors. */
export class LockQueue {
  readonly #context: ServiceContext;
  /** Undefined for the server itself. */
  readonly #caller: Caller | undefined;

  constructor(context: ServiceContext, caller?: Caller) {
    this.#context = context;
    this.#caller = caller;
  }

  /** Runs a call that may wait for a long time, unless its name and value do not fit in the waiters' memory budget. */
  async withBudget<T>(request: { readonly name: Uint8Array; readonly value?: Uint8Array }, run: () => Promise<T>): Promise<T> {
    const { waiterBudget } = this.#context;
    const bytes = NAME_COPIES * request.name.length + VALUE_COPIES * (request.value?.length ?? 0);
    if (!waiterBudget.reserveFairly(bytes)) throw etcdError("tooManyRequests");
    try {
      return await run();
    } finally {
      waiterBudget.release(bytes);
    }
  }

  /** Creates a candidate's key unless it exists. Grants a lease if the request has none. */
  async enqueue(name: Uint8Array, requestedLease: string, value: Uint8Array = EMPTY_BYTES): Promise<Candidacy> {
    const grant = { TTL: CANDIDATE_LEASE_TTL_SECONDS, ID: NO_ID };
    const lease = requestedLease === NO_ID ? (await grantLease(this.#context, grant, this.#caller)).ID! : requestedLease;
    const key = candidateKey(name, lease);
    const txn = ifHeld({ key, createRevision: 0 }, toPutOp({ key, value, lease }));
    return await this.#write({ ...txn, failure: [{ kind: "get", key }] }, (reader) => {
      const { revision, succeeded } = reader;
      if (succeeded) return { key, lease, createRevision: revision, value, revision, isNew: true };
      // Other results used up the batch's size limit. Nothing was written, so the client may retry.
      if (reader.truncated) throw etcdError("tooManyRequests");
      const kv = firstKvOf(reader);
      assert(kv !== undefined, "a key that has a create revision exists");
      return { key, lease, createRevision: kv.createRevision, value: Uint8Array.from(kv.value), revision, isNew: false };
    });
  }

  putIfHeld(held: HeldKey & Entry): Outcome {
    return this.#write(ifHeld(held, toPutOp(held)), outcomeOf);
  }

  deleteIfHeld(held: HeldKey): Outcome {
    return this.#write(ifHeld(held, { kind: "delete", where: held.key, prevKv: false }), outcomeOf);
  }

  async #write<T>(txn: TxnCommand, read: (reader: ResultReader) => T): Promise<T> {
    try {
      return await this.#context.write(this.#caller, (batch) => batch.txn(packTxn(txn)), read);
    } catch (error) {
      // This error has a different status code in etcd's lock and election services.
      throw isEtcdError(error, "leaseNotFound") ? etcdError("concurrencyLeaseNotFound") : error;
    }
  }

  async findOldest(name: Uint8Array): Promise<{ readonly kv: UnpackedKv | undefined; readonly revision: number }> {
    const { first } = await this.#context.backend.range(oldestCandidateRange(name), "linearizable");
    return { kv: unpackRange(first)[0], revision: first.revision };
  }

  /**
   * Waits until this candidate is the oldest. Resolves to the revision at which it is, or to undefined if it did not have to
   * wait. Rejects with `ifDeleted` as soon as the candidate's own key is deleted, usually because its lease expired. Also
   * rejects if the call is canceled, and then deletes the key if this call created it.
   */
  async waitForTurn(name: Uint8Array, own: Candidacy, call: CallContext, ifDeleted: EtcdErrorName): Promise<number | undefined> {
    // Checks that the key still exists and finds its immediate predecessor, both at one revision. No values are read, so the
    // response is small and never waits for the memory budget.
    const older = { order: "descending", keysOnly: true, maxCreateRevision: own.createRevision - 1 } as const;
    const txn = ifHeld(own, { kind: "range", request: { ...oldestCandidateRange(name), ...older } });
    const watches = new CallWatches(this.#context, call);
    try {
      for (let hasWaited = false; ; hasWaited = true) {
        const reader = await this.#context.backend.readTxn(txn, "linearizable");
        if (!reader.succeeded) throw etcdError(ifDeleted);
        const { revision } = reader;
        const predecessor = firstKvOf(reader);
        if (predecessor === undefined) return hasWaited ? revision : undefined;
        // Also watch the candidate's own key, which is deleted when its lease ends.
        await watches.watchUntil([singleKeyInterval(own.key), singleKeyInterval(predecessor.key)], revision, "deletes");
      }
    } catch (error) {
      // Delete as the server, because the caller may have just lost the permission. If that fails, the key ends with its lease.
      if (own.isNew) new LockQueue(this.#context).deleteIfHeld(own).catch(() => {});
      throw error;
    } finally {
      watches.close();
    }
  }
}

const outcomeOf = ({ succeeded, revision }: ResultReader): Awaited<Outcome> => ({ succeeded, revision });

function firstKvOf(reader: ResultReader): UnpackedKv | undefined {
  const results = reader.opResults();
  results.next();
  return results.kv();
}

/** Returns a transaction that runs `op` if the key has this create revision. */
function ifHeld({ key, createRevision }: HeldKey, op: TxnCommandOp): TxnCommand {
  const compare = { where: key, target: "createRevision", result: "equal", number: createRevision } as const;
  return { compare: [{ ...compare, value: EMPTY_BYTES, lease: undefined }], success: [op], failure: [] };
}

function toPutOp({ key, value, lease }: Entry): TxnCommandOp {
  const options = { ttlMs: undefined, ignoreValue: false, ignoreLease: false, prevKv: false };
  return { kind: "put", key, value, lease: lease === NO_ID ? undefined : lease, ...options };
}

function oldestCandidateRange(name: Uint8Array): RangeRequest {
  return { ...keyOrderRange(candidateInterval(name), 1, undefined), sortBy: "createRevision" };
}

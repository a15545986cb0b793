/** The calls behind features that the public primitives cannot express. Not part of the public API. */
import type { ListingQuery, ListingResult } from "../core/listings.ts";
import type { CallOptions, Key, LeaseId, Revision, Value } from "./kv.ts";
import { toKey, toValue } from "./calls/arguments.ts";
import { withDeniedKeys } from "./calls/auth-errors.ts";
import type { Timeout } from "./calls/call-sender.ts";
import type { SenderContext } from "./calls/client-context.ts";
import { packingError, unsupportedByMember } from "./calls/rejection-errors.ts";
import { RecordWaiter } from "./calls/record-waiter.ts";
import { traceCall, type Propagate } from "./traced-operations.ts";
import { countingPutPermissions } from "../core/kv/commands/command-permissions.ts";
import type { RecordCommand, ResultsOf, CommandSet } from "../core/kv/declarations/command-set.ts";
import type { ResultReader } from "../core/kv/results/result.ts";
import { EngineError } from "../errors.ts";
import { Cancellation } from "../host/async/cancellation.ts";
import { withUnrefTimers } from "../host/time/clock.ts";
import { encodeJson, decodeJson } from "../host/text.ts";
import type { Tracing } from "../host/telemetry/tracing.ts";
import { ANY_STALENESS } from "../protocol/messages.ts";
import { decodeLeasedResult, type LeasedLookup, type LeasedResult } from "../protocol/leased-lookup.ts";
import type { RecordCopies } from "./record-copies.ts";
import type { LocalReads } from "./data/reads.ts";
import { runTransaction, type AnyTxnResult } from "./data/transactions.ts";
import type { Txn } from "./transaction.ts";
import type { TxnRecordOp } from "../core/kv/commands/txn-command.ts";
import { KeyObserver, type ObserveOptions, type WatchSource } from "./watches/key-observer.ts";
import { LOOKUP_POLL_INTERVAL_MS } from "./limits.ts";

/** An internal option of lease(): the lease ends with its process. The application's own leases may be meant to outlive it. */
export const IS_FEATURE_LEASE: unique symbol = Symbol.for("d-engine.isFeatureLease");
/**
 * Another one: an outage extends this feature's lease, as it does the application's. By default it does not, because a holder
 * that has reached its own deadline never resumes, so an extension would only delay its successor.
 */
export const OUTLASTS_OUTAGES: unique symbol = Symbol.for("d-engine.outlastsOutages");

export interface ListingReadOptions extends CallOptions {
  /** "eventual" accepts any local state. Defaults to a linearizable read. */
  readonly consistency?: "eventual" | undefined;
}

/** A leased key as it was read. */
export interface LeasedKey {
  readonly key: Uint8Array;
  readonly createRevision: number;
  readonly lease: LeaseId;
}

/** The position at which a candidate has joined a lock's queue. */
export interface Placement {
  readonly revision: Revision;
  /** The number of other keys in the queue, whether they are candidates or not. */
  readonly keysAhead: number;
}

/** A long poll times out `waitMs` later than other calls. */
export interface LookupOptions extends CallOptions {
  readonly waitMs?: number;
  /**
   * "lease" is only for the records of a command set that declares `isLeased`, and for machines. "eventual" accepts any
   * local state, unless it has a `freshness`. Defaults to a linearizable read.
   */
  readonly consistency?: "linearizable" | "lease" | "eventual" | undefined;
  readonly freshness?: { readonly maxStalenessMs: number | undefined };
}

const readWasDeleted = ({ deleted }: ResultReader): boolean => deleted > 0;
const readPlacement = ({ revision, counter }: ResultReader): Placement => ({ revision, keysAhead: counter });

/** One per identity. Keys and prefixes address the whole store, even in a namespace. */
export class InternalCalls {
  readonly context: SenderContext;
  /** Set if the caller may read the node's memory, which a user or a remote client may not. */
  reads: Pick<LocalReads, "readLeased" | "peekRecord" | "sharesMemory"> | undefined;
  /** Undefined for engine.as(), whose reads are authorized one by one. */
  copies: RecordCopies | undefined;
  /** Puts a key, and counts the others that have the same prefix up to its last slash. */
  readonly putCandidate: (key: string, value: Value, lease: LeaseId, timeoutMs: Timeout) => Promise<Placement>;
  /** Deletes a key if it has this create revision and lease, and resolves with whether it did. */
  readonly deleteCandidate: (key: string, createRevision: Revision, lease: LeaseId, timeoutMs: Timeout) => Promise<boolean>;

  readonly watchSource: WatchSource;

  constructor(context: SenderContext, watchSource: WatchSource, tracing?: Tracing, propagate?: Propagate) {
    this.context = context;
    this.watchSource = watchSource;
    this.putCandidate = traceCall("put", this.#putCandidate.bind(this), tracing, propagate);
    this.deleteCandidate = traceCall("delete", this.#deleteCandidate.bind(this), tracing, propagate);
  }

  /**
   * Sends a feature's command. Resolves with what `read` returns, which saves the most frequent calls a promise. May throw
   * instead of rejecting.
   */
  run<Command extends RecordCommand, Results extends ResultsOf<Command>, Kind extends Command["kind"], T>(
    commandSet: CommandSet<Command, Results>,
    prefix: Uint8Array,
    command: NoInfer<Command> & { readonly kind: Kind },
    options: CallOptions | undefined,
    read: (result: Results[Kind]) => T,
  ): Promise<T> {
    const { context } = this;
    const signal = options?.signal;
    const timeoutMs = context.timeout(options?.timeoutMs, signal);
    const writeClass = commandSet.declaration.isLeased === true ? "leased" : "normal";
    return context.abortable<T>(signal, true, (resolve, reject) => {
      try {
        context.calls.beginWrite(timeoutMs, writeClass).record(commandSet, prefix, command);
      } catch (error) {
        throw packingError(error);
      }
      context.calls.finishWrite(new RecordWaiter(commandSet, prefix, command, read, resolve, reject));
    });
  }

  /** Runs a transaction that ends with a feature's command, if its comparisons hold. */
  runInTxn(txn: Txn, key: Uint8Array, command: TxnRecordOp["command"], options: CallOptions): Promise<AnyTxnResult> {
    return runTransaction(this.context, txn, options, { kind: "record", key, command });
  }

  /**
   * Reads the records under `key`. With `waitMs`, the node may wait that long for the query's condition. If it
   * has no capacity for another long poll, the lookup is made after a short delay instead.
   */
  async lookUp(key: Uint8Array, query: object, options: LookupOptions = {}): Promise<Uint8Array> {
    const { context } = this;
    const { signal, waitMs = 0 } = options;
    const timeout = context.timeout(options.timeoutMs, signal);
    const timeoutMs =
      waitMs === 0 ? timeout : Math.min(Number.MAX_SAFE_INTEGER, (timeout ?? context.settings.timeoutMs) + waitMs);
    const { consistency = "linearizable" } = options;
    const { maxStalenessMs } = options.freshness ?? { maxStalenessMs: consistency === "eventual" ? ANY_STALENESS : undefined };
    const { call: id, reply } = context.calls.request<"listing">(timeoutMs, (call) => ({
      kind: "lookup",
      call,
      key,
      query: encodeJson(query),
      waitMs,
      consistency,
      minRevision: 0,
      maxStalenessMs,
      timeoutMs,
      issuedAt: undefined,
    }));
    const response = context.cancellable(signal, id, reply);
    try {
      return (await response).result;
    } catch (error) {
      if (waitMs === 0 || !EngineError.is(error, "OVERLOADED")) throw error;
    }
    const delay = new Cancellation();
    const undo = delay.cancelOnAbort(signal);
    await delay.sleep(withUnrefTimers(context.clock), LOOKUP_POLL_INTERVAL_MS);
    undo();
    return await this.lookUp(key, query, { signal, timeoutMs: options.timeoutMs });
  }

  async lookUpLeased(prefix: Uint8Array, query: LeasedLookup, options: LookupOptions): Promise<LeasedResult> {
    return decodeLeasedResult(await this.lookUp(prefix, query, options)) ?? malformedLookupError();
  }

  /** Reports a key's changes until `options.until` is canceled. Throws INVALID_ARGUMENT. */
  observeKey(key: Key, options: ObserveOptions): void {
    new KeyObserver(this.watchSource, this.context.processRef, toKey(key), options).open();
  }

  /** Resolves once the current tick's calls have been made, so that a feature can batch its lookups. */
  endOfTick(): Promise<void> {
    return new Promise((resolve) => this.context.clock.defer(resolve));
  }

  async list<Item>(query: ListingQuery, options: ListingReadOptions): Promise<ListingResult<Item>> {
    const { consistency = "linearizable" } = options;
    const freshness = { consistency, minRevision: 0, maxStalenessMs: options.consistency && ANY_STALENESS } as const;
    const response = await this.context.request<"listing">(options, { kind: "listing", query: encodeJson(query), ...freshness });
    const result = decodeJson(response.result) as ListingResult<Item> | undefined;
    if (Array.isArray(result?.items)) return result;
    throw unsupportedByMember("inspect", "the member returned a malformed listing");
  }

  #putCandidate(key: string, value: Value, lease: LeaseId, timeoutMs: Timeout): Promise<Placement> {
    const enrichError = (error: EngineError): EngineError =>
      withDeniedKeys(error, () => countingPutPermissions(Buffer.from(key), lease));
    const placement = this.context.command(
      { signal: undefined, timeoutMs: this.context.timeout(timeoutMs, undefined), enrichError },
      (batch) => batch.countingPut(toKey(key), toValue(value), lease),
      readPlacement,
    );
    this.context.calls.onCostlyWork(1);
    return placement;
  }

  #deleteCandidate(key: string, createRevision: Revision, lease: LeaseId, timeoutMs: Timeout): Promise<boolean> {
    const wasHeld = this.context.command(
      { signal: undefined, timeoutMs },
      (batch) => batch.deleteIfHeld(toKey(key), createRevision, lease),
      readWasDeleted,
    );
    this.context.calls.onCostlyWork(1);
    return wasHeld;
  }

  /** Stops all renewals of the key's lease. Resolves with false, and does nothing, if the key has been deleted since. */
  async drainLease({ key, createRevision, lease }: LeasedKey, options: CallOptions): Promise<boolean> {
    try {
      await this.context.command(this.context.checkCall(options), (batch) => batch.drainLease(lease, key, createRevision));
      return true;
    } catch (error) {
      if (EngineError.is(error, "NOT_FOUND")) return false;
      throw error;
    }
  }
}

export function malformedLookupError(): never {
  throw unsupportedByMember("lookup", "the member returned a malformed result");
}

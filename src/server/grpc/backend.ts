/**
 * The services' interface to an embedded engine: packed commands, packed results and node state.
 * Commands join the engine's batch for the current event-loop tick, and results are returned still
 * packed.
 */
import type { CommandBatch } from "../../core/kv/commands/command.ts";
import type { RangeRequest } from "../../core/kv/commands/range-request.ts";
import type { UnpackedKv } from "../../core/kv/table/packed-kv.ts";
import { EngineError } from "../../errors.ts";
import type { Clock } from "../../host/time/clock.ts";
import { usableMemory } from "../../host/memory/node-memory.ts";
import { createNodeRandom } from "../../host/node-random.ts";
import type { Random } from "../../host/random.ts";
import type { ReadWaiter, WriteWaiter, WriteClass } from "../../client/calls/call-sender.ts";
import type { Members } from "../../client/cluster.ts";
import type { Engine } from "../../engine/engine.ts";
import type { Consistency } from "../../client/kv.ts";
import { internalsOf, type EngineInternals } from "../../engine/engine-internals.ts";
import { computeMemoryLimits } from "../../options/memory-budget.ts";
import type { FeedEntry } from "../../client/watches/feed-entry.ts";
import { FeedSubscription } from "../../client/watches/feed-subscriber.ts";
import type { WatchSpec, WatchReader } from "../../client/watches/feed.ts";
import type { CallPeer } from "../../rpc/index.ts";
import { PendingRequestBudget } from "./pending-request-budget.ts";
import { ResponseBudget } from "./response-budget.ts";
import { SERVER_RANGE_PAGE_BYTES, SERVER_REQUEST_TIMEOUT_MS } from "../limits.ts";
import { RangePages, type PageSource } from "./range-pages.ts";
import { createUserContext, type UserCalls } from "../../engine/auth/user-calls.ts";
import type { ClientContext } from "../../client/calls/client-context.ts";
import type { Client } from "../../client/client.ts";
import { createUserClient } from "../../engine/user-client.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import { getUserQuota } from "../../core/kv/auth/user-quota.ts";
import { packTxn } from "../../core/kv/commands/txn-codec.ts";
import type { TxnCommand } from "../../core/kv/commands/txn-command.ts";
import { ResultReader } from "../../core/kv/results/result.ts";
import { decodeWatchEvent } from "../../core/kv/watches/event.ts";
import type { AuthCache } from "../../engine/auth/auth-cache.ts";
import type { NodeStatus } from "../../protocol/messages.ts";
import type { FeatureHost } from "../../client/scope/scope.ts";

/**
 * The events of one revision, packed as in core/kv/watches/event.ts. If the revision is too large
 * for one message, `more` indicates that it continues in the next.
 */
export type PackedEvents = Pick<FeedEntry["message"], "revision" | "bytes" | "count" | "more">;

export interface WatchSink {
  /** Every event after `revision` will follow. */
  onRegistered?(revision: number): void;
  onEvents(events: PackedEvents): void;
  /** All events up to this revision have been delivered. */
  onProgress?(revision: number): void;
  /** The watch has ended because the history that it needs was compacted. */
  onCompacted(compactRevision: number): void;
  /** The watch has ended because the engine was closed or has failed. */
  onEnd(error: unknown): void;
}

export interface BackendWatch {
  /** Signals that the sink has consumed the events. No more are delivered until then. */
  acknowledge(): void;
  /** Cancels the watch. Nothing is delivered afterwards. */
  close(): void;
}

export type WatchSelection = Omit<WatchSpec, "initial" | "ifCompacted">;

export function* unpackEvents({ bytes, count }: PackedEvents): Generator<ReturnType<typeof decodeWatchEvent>, void> {
  for (let i = 0, offset = 0; i < count; i++) {
    const event = decodeWatchEvent(bytes, offset);
    offset = event.next;
    yield event;
  }
}

const freshnessOf = (consistency: Consistency) => ({ consistency, minRevision: 0, timeoutMs: SERVER_REQUEST_TIMEOUT_MS });

/** Wraps one engine for all services of a server thread. */
export class Backend {
  /** The engine itself, for calls that need no packed form. It has full permissions; see clientFor(). */
  readonly client: Engine;
  readonly internals: EngineInternals;
  readonly authCache: AuthCache;
  readonly clock: Clock;
  readonly random: Random = createNodeRandom();
  /** Maximum number of comparisons in a transaction, and of operations in each branch. */
  readonly maxTxnOps: number;
  /** The engine's limit on the size of one response. */
  readonly maxResponseBytes: number;
  /** Event memory budget, shared by all watches. */
  readonly maxWatchesBytes: number;
  /** Called for each call by a valid user while auth is enabled. Set by the server. */
  onUserCall: (peer: CallPeer) => void = () => {};
  readonly waitingRequests: PendingRequestBudget;
  readonly #responseBudget: ResponseBudget;
  readonly #clients = new WeakMap<Caller, Client>();

  /** `serverThreads` share the memory. Throws UNSUPPORTED unless `engine` is an embedded engine from this copy of the package. */
  constructor(engine: Engine, serverThreads = 1) {
    const internals = internalsOf(engine);
    if (internals === undefined) {
      const details = { feature: "serve", server: "engine" } as const;
      throw new EngineError("UNSUPPORTED", "serve() needs an engine that Engine.open of this package has opened", details);
    }
    const { clock, settings } = internals.context;
    const memory = computeMemoryLimits(usableMemory() / serverThreads);
    this.client = engine;
    this.internals = internals;
    this.authCache = internals.authCache;
    this.clock = clock;
    this.maxTxnOps = settings.maxTxnOps;
    this.maxResponseBytes = settings.maxResponseBytes;
    this.maxWatchesBytes = memory.maxClientWatchesBytes;
    internals.watches.maxBytes = memory.maxClientWatchesBytes;
    this.waitingRequests = new PendingRequestBudget(Math.max(memory.maxClientRequestsBytes, 4 * settings.maxRequestBytes));
    this.#responseBudget = new ResponseBudget(memory.maxClientResponsesBytes, memory.maxResponseBytes);
  }

  get isAuthEnabled(): boolean {
    return this.authCache.authStore.isEnabled;
  }

  get tracing(): FeatureHost["tracing"] {
    return this.internals.scope.host.tracing;
  }

  /** The node's last reported state. */
  get node(): NodeStatus {
    return this.internals.status.node;
  }

  /** The members as this node knows them. */
  get members(): Members {
    return this.internals.status.members.value;
  }

  /** Whether this member has diverged from the majority or has failed because of a corrupt file. */
  get isCorrupt(): boolean {
    const { state } = this.client;
    return state.kind === "corrupt" || (state.kind === "failed" && state.error.code === "CORRUPT");
  }

  /** The latest revision applied on this node. */
  revision(): number {
    return this.internals.reads.revision();
  }

  /** Returns a client whose calls are authorized as `caller`. It must not be closed. */
  clientFor(caller: Caller): Client {
    return this.#clients.getOrInsertComputed(caller, () => createUserClient(this.client, caller));
  }

  /** Returns a context whose calls and watches are authorized as `caller`. */
  contextFor(caller: Caller): ClientContext<UserCalls> {
    return createUserContext(this.internals.context, this.authCache, caller);
  }

  /**
   * Returns the batch for the current event-loop tick. Pack one command into it, then call
   * submit(). Throws the errors that a call would reject with.
   */
  currentBatch(writeClass?: WriteClass): CommandBatch {
    return this.internals.context.calls.beginWrite(SERVER_REQUEST_TIMEOUT_MS, writeClass);
  }

  /** Registers `waiter` for the command's result. `caller` is undefined only for the server's own cleanup. */
  submit(waiter: WriteWaiter, caller: Caller | undefined): void {
    this.internals.context.calls.finishWrite(waiter, caller);
  }

  /** Reads one key, batched with the other reads of this event-loop tick. */
  read(key: Uint8Array, consistency: Consistency, waiter: ReadWaiter): void {
    this.internals.context.calls.read(key, freshnessOf(consistency), waiter);
  }

  /** Like read(), as a promise. */
  get(key: Uint8Array, consistency: Consistency): Promise<UnpackedKv | undefined> {
    return new Promise((onResult, reject) => this.read(key, consistency, { onResult, reject }));
  }

  /**
   * Reads one key from memory on this thread, as of `revision`, which must have just come from
   * revision(). Returns "retry" if the read must go to the node.
   */
  peek(key: Uint8Array, consistency: Consistency, revision: number): Omit<UnpackedKv, "key" | "next"> | undefined | "retry" {
    const { reads, authCache } = this.internals;
    const kv = reads.peek(key, consistency);
    if (kv === "retry" || reads.revision() !== revision) return "retry";
    // Use the result only if this thread's auth cache, which authorized the call, is as recent as the data.
    return reads.authVersion() === authCache.authStore.version ? kv : "retry";
  }

  /** Reads a range. `maxFirstBytes` is the approximate size of the first page. Several pages count as a scan of `caller`. */
  async range(
    request: RangeRequest,
    consistency: Consistency,
    maxFirstBytes: number = SERVER_RANGE_PAGE_BYTES,
    caller?: Caller,
  ): Promise<RangePages> {
    const quota = getUserQuota(this.authCache.authStore, caller, "maxScans");
    const { calls } = this.internals.context;
    const { budget } = this.#responseBudget;
    let retainedBytes = 0;
    let pin = 0;
    const source: PageSource = {
      page: (pageRequest) => {
        const isFirst = pin === 0;
        const freshness = freshnessOf(isFirst ? consistency : "eventual");
        const { call, reply } = calls.range({ ...pageRequest, ...freshness, pin: isFirst, pinned: pin, quota });
        if (isFirst) pin = call;
        return reply;
      },
      tryRetain: (bytes) => {
        const isRetained = budget.reserveFairly(bytes);
        if (isRetained) retainedBytes += bytes;
        return isRetained;
      },
      release: () => {
        budget.release(retainedBytes);
        retainedBytes = 0;
        calls.send({ kind: "cancel", call: pin });
      },
    };
    const maxBytes = this.#responseBudget.reserveFirstPage(maxFirstBytes);
    try {
      return await RangePages.open(request, source, maxBytes);
    } finally {
      // A single-page response is sent right away, and the sender accounts for its bytes.
      budget.release(maxBytes);
    }
  }

  /** Runs a read-only transaction, bypassing the log. The reader is at its result. */
  async readTxn(txn: TxnCommand, consistency: Consistency): Promise<ResultReader> {
    const { calls } = this.internals.context;
    // Copy, because packTxn() reuses its buffer, and the node takes over the bytes.
    const pack = (): Uint8Array => packTxn(txn, this.maxTxnOps).slice();
    const read = (maxBytes: number) => calls.readTxn(pack(), freshnessOf(consistency), maxBytes).reply;
    const reader = new ResultReader((await this.#responseBudget.readBuffered(read)).results);
    reader.next();
    return reader;
  }

  /** See ResponseBudget.readLarge(). */
  readLarge<T>(read: () => Promise<T>): Promise<T> {
    return this.#responseBudget.readLarge(read);
  }

  /**
   * Opens a watch whose sink consumes the node's messages one at a time. Authorization is skipped
   * if `caller` is omitted.
   */
  watch(selection: WatchSelection, sink: WatchSink, caller?: Caller): BackendWatch {
    let isAcknowledged = true;
    let isDelivering = false;
    const reader: WatchReader = {
      isBatching: false,
      isReady: () => isAcknowledged,
      take: (feed, position) => {
        const entry = subscription.skipDuplicates(feed.entry(position));
        if (entry === undefined) return position + 1;
        isAcknowledged = false;
        // The sink may call acknowledge() synchronously.
        isDelivering = true;
        sink.onEvents(entry.message);
        isDelivering = false;
        return position + 1;
      },
      onRegistered: (revision) => sink.onRegistered?.(revision),
      onProgress: (revision) => sink.onProgress?.(revision),
      onCompacted: (compactRevision) => sink.onCompacted(compactRevision),
      onEnd: (error) => {
        subscription.close();
        sink.onEnd(error);
      },
    };
    const spec = { ...selection, initial: false, ifCompacted: "throw" } as const;
    const subscription = new FeedSubscription(this.internals.watches, spec, reader, caller && this.contextFor(caller).calls);
    subscription.open();
    const acknowledge = (): void => {
      isAcknowledged = true;
      if (!isDelivering) subscription.wake();
    };
    return { acknowledge, close: () => subscription.close() };
  }
}

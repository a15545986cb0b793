/**
 * The services' interface to an embedded engine: packed commands, packed results and node state.
 * Commands join the engine's batch for the current event-loop tick, and results are returned still
 * packed.
 */
import type { CommandBatch } from "../../core/kv/commands/command.ts";
import type { RangeRequest } from "../../core/kv/commands/range-request.ts";
import type { LeaseIds } from "../../core/kv/reads/lease-reads.ts";
import type { UnpackedKv } from "../../core/kv/table/packed-kv.ts";
import { EngineError } from "../../errors.ts";
import type { Clock } from "../../host/clock.ts";
import { usableMemory } from "../../host/node-memory.ts";
import { createNodeRandom } from "../../host/node-random.ts";
import type { Random } from "../../host/random.ts";
import type { ReadWaiter, WriteWaiter } from "../../client/calls/call-sender.ts";
import type { Members, Status } from "../../client/cluster.ts";
import type { Engine } from "../../engine/engine.ts";
import type { Consistency } from "../../client/kv.ts";
import { internalsOf, type EngineInternals } from "../../engine/engine-internals.ts";
import { computeMemoryLimits, type MemoryLimits } from "../../engine/options/memory-budget.ts";
import type { FeedEntry } from "../../client/watches/feed-entry.ts";
import { FeedSubscription } from "../../client/watches/feed-subscriber.ts";
import type { WatchFeed, WatchSpec, WatchReader } from "../../client/watches/feed.ts";
import type { LocalWatches } from "../../client/watches/watches.ts";
import type { CallPeer } from "../../rpc/index.ts";
import { PendingRequestBudget } from "./pending-request-budget.ts";
import { ResponseBudget } from "./response-budget.ts";
import { SERVER_RANGE_PAGE_BYTES, SERVER_REQUEST_TIMEOUT_MS } from "../limits.ts";
import { RangePages, type PageSource } from "./range-pages.ts";
import { createUserContext, type UserCalls } from "../../engine/auth/user-calls.ts";
import type { ClientContext } from "../../client/calls/client-context.ts";
import type { Client } from "../../client/client.ts";
import { createUserClient } from "../../engine/user-client.ts";
import type { WatchPermissions } from "../../client/watches/watch-authorization.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import { getUserQuota } from "../../core/kv/auth/user-quota.ts";
import { LocalMaintenance } from "../../client/cluster/maintenance.ts";

/**
 * The events of one revision, packed as in core/kv/watches/event.ts. If the revision is too large
 * for one message, `more` indicates that it continues in the next.
 */
export type PackedEvents = Pick<FeedEntry["message"], "revision" | "bytes" | "count" | "more">;

/** Receives a watch's notifications. */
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

/** Selects the events of a client's watch. */
export type WatchSelection = Omit<WatchSpec, "initial" | "ifCompacted">;

/**
 * Creates the backend for an engine. `serverThreads` is the number of server threads that share the
 * memory budget. Throws UNSUPPORTED unless `engine` is an embedded engine from this copy of the
 * package.
 */
export function createBackend(engine: Engine, serverThreads = 1): Backend {
  const internals = internalsOf(engine);
  if (internals === undefined) {
    throw new EngineError("UNSUPPORTED", "serve() needs an engine that Engine.open of this package has opened", {
      feature: "serve",
      server: "engine",
    });
  }
  return new Backend(engine, internals, computeMemoryLimits(usableMemory() / serverThreads));
}

/** Wraps one engine for all services of a server. */
export class Backend {
  /** Whether peer connections use TLS. */
  readonly hasPeerTls: boolean;
  /** The watches of this thread. */
  readonly watches: LocalWatches;
  /** Maximum number of comparisons in a transaction, and of operations in each branch. */
  readonly maxTxnOps: number;
  /** Event memory budget, shared by all watches. */
  readonly maxWatchesBytes: number;
  /** The engine itself, for calls that need no packed form. It has full permissions; see clientFor(). */
  readonly client: Engine;
  readonly node: BackendNode;
  readonly clock: Clock;
  readonly random: Random = createNodeRandom();
  /** Called for each call by a valid user while auth is enabled. Set by the server. */
  onUserCall: (peer: CallPeer) => void = () => {};
  readonly waitingRequests: PendingRequestBudget;
  readonly internals: EngineInternals;
  readonly #responseBudget: ResponseBudget;
  readonly #maxResponseBytes: number;
  readonly #clients = new WeakMap<Caller, Client>();

  constructor(engine: Engine, internals: EngineInternals, memory: MemoryLimits) {
    const { context, watches } = internals;
    this.client = engine;
    this.node = new BackendNode(engine, internals);
    this.clock = context.clock;
    this.watches = watches;
    this.watches.maxBytes = memory.maxClientWatchesBytes;
    this.maxTxnOps = context.settings.maxTxnOps;
    this.hasPeerTls = internals.settings.hasPeerTls;
    this.maxWatchesBytes = memory.maxClientWatchesBytes;
    this.waitingRequests = new PendingRequestBudget(
      Math.max(memory.maxClientRequestsBytes, 4 * context.settings.maxRequestBytes),
    );
    this.internals = internals;
    this.#maxResponseBytes = memory.maxResponseBytes;
    this.#responseBudget = new ResponseBudget(memory.maxClientResponsesBytes);
  }

  /** False only if auth is known to be disabled. */
  get mayRequireAuth(): boolean {
    const { authCache } = this.internals;
    return authCache.authStore.isEnabled || authCache.isAuthStateUnknown;
  }

  /**
   * This member's ID, as 16 hex digits. It may change until the member has joined a cluster,
   * because a member that has lost its disk gets a new ID.
   */
  get memberId(): string {
    return this.client.memberId;
  }

  get clusterId(): string {
    return this.client.clusterId;
  }

  /** The latest revision applied on this node. */
  revision(): number {
    return this.internals.reads.revision();
  }

  /** Returns a client whose calls are authorized as `caller`. It must not be closed. */
  clientFor(caller: Caller): Client {
    let client = this.#clients.get(caller);
    if (client === undefined) this.#clients.set(caller, (client = createUserClient(this.client, caller)));
    return client;
  }

  /** Returns a context whose calls and watches are authorized as `caller`. */
  contextFor(caller: Caller): ClientContext<UserCalls> {
    const { context, authCache } = this.internals;
    return createUserContext(context, authCache, caller);
  }

  /**
   * Returns the batch for the current event-loop tick. Pack one command into it, then call
   * submit(). Throws the errors that a call would reject with. An urgent command skips the batching
   * delay.
   */
  currentBatch(isUrgent = false): CommandBatch {
    return this.internals.context.calls.beginWrite(SERVER_REQUEST_TIMEOUT_MS, isUrgent);
  }

  /** Registers `waiter` for the command's result. `caller` is undefined only for the server's own cleanup. */
  submit(waiter: WriteWaiter, caller: Caller | undefined): void {
    this.internals.context.calls.finishWrite(waiter, caller);
  }

  /** Reads one key, batched with the other reads of this event-loop tick. */
  read(key: Uint8Array, consistency: Consistency, waiter: ReadWaiter): void {
    this.internals.context.calls.read(key, { consistency, minRevision: 0, timeoutMs: SERVER_REQUEST_TIMEOUT_MS }, waiter);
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
    const quota = getUserQuota(this.internals.authCache.authStore, caller, "maxScans");
    const { calls } = this.internals.context;
    const budget = this.#responseBudget;
    let retainedBytes = 0;
    let pin = 0;
    const source: PageSource = {
      page: (pageRequest) => {
        const isFirst = pin === 0;
        const freshness = {
          consistency: isFirst ? consistency : "eventual",
          minRevision: 0,
          timeoutMs: SERVER_REQUEST_TIMEOUT_MS,
        } as const;
        const { call, reply } = calls.range({ ...pageRequest, ...freshness, pin: isFirst, pinned: pin, quota });
        if (isFirst) pin = call;
        return reply;
      },
      tryRetain: (bytes) => {
        const isRetained = budget.budget.reserveFairly(bytes);
        if (isRetained) retainedBytes += bytes;
        return isRetained;
      },
      release: () => {
        budget.budget.release(retainedBytes);
        retainedBytes = 0;
        calls.send({ kind: "cancel", call: pin });
      },
    };
    const maxBytes = budget.reserve(maxFirstBytes);
    try {
      return await RangePages.open(request, source, maxBytes);
    } finally {
      // A single-page response is sent right away, and the sender accounts for its bytes.
      budget.budget.release(maxBytes);
    }
  }

  /**
   * Runs a read-only transaction, bypassing the log. Resolves to one packed result
   * (core/kv/results/result.ts). `pack` returns the encoded transaction, whose ownership passes to
   * the node. It is called a second time if the response is large.
   */
  readTxn(pack: () => Uint8Array, consistency: Consistency): Promise<Uint8Array> {
    const { calls } = this.internals.context;
    return this.#responseBudget.readBuffered(this.#maxResponseBytes, async (maxBytes) => {
      const { reply } = calls.readTxn(pack(), { consistency, minRevision: 0, timeoutMs: SERVER_REQUEST_TIMEOUT_MS }, maxBytes);
      return (await reply).results;
    });
  }

  /**
   * Opens a watch whose sink consumes the node's messages one at a time. Authorization is skipped
   * if `caller` is omitted.
   */
  watch(selection: WatchSelection, sink: WatchSink, caller?: Caller): BackendWatch {
    return new BackendWatch(this.watches, selection, sink, caller && this.contextFor(caller).calls);
  }

  /** Resolves to the status, without any user names or prefixes. */
  status(): Promise<Status> {
    return new LocalMaintenance(this.internals.context, this.internals.status).readStatus({});
  }

  /** Returns the IDs of all leases, in expiry order. */
  leases(): Promise<LeaseIds> {
    return this.internals.context.calls.leases(SERVER_REQUEST_TIMEOUT_MS).reply;
  }

  async members(linearizable: boolean): Promise<Members> {
    return linearizable ? this.client.members({ timeoutMs: SERVER_REQUEST_TIMEOUT_MS }) : this.internals.status.members.value;
  }
}

/** A watch whose sink consumes the node's messages one at a time. */
export class BackendWatch implements WatchReader {
  readonly isBatching = false;
  readonly #subscription: FeedSubscription;
  readonly #sink: WatchSink;
  #isAcknowledged = true;
  #isDelivering = false;

  constructor(watches: LocalWatches, selection: WatchSelection, sink: WatchSink, permissions: WatchPermissions | undefined) {
    this.#sink = sink;
    this.#subscription = new FeedSubscription(watches, { ...selection, initial: false, ifCompacted: "throw" }, this, permissions);
    this.#subscription.open();
  }

  /** Signals that the sink has consumed the events. No more are delivered until then. */
  acknowledge(): void {
    this.#isAcknowledged = true;
    if (!this.#isDelivering) this.#subscription.wake();
  }

  /** Cancels the watch. Nothing is delivered afterwards. */
  close(): void {
    this.#subscription.close();
  }

  isReady(): boolean {
    return this.#isAcknowledged;
  }

  onRegistered(revision: number): void {
    this.#sink.onRegistered?.(revision);
  }

  take(feed: WatchFeed, position: number): number {
    const entry = this.#subscription.skipDuplicates(feed.entry(position));
    if (entry === undefined) return position + 1;
    this.#isAcknowledged = false;
    // The sink may call acknowledge() synchronously.
    this.#isDelivering = true;
    this.#sink.onEvents(entry.message);
    this.#isDelivering = false;
    return position + 1;
  }

  onProgress(revision: number): void {
    this.#sink.onProgress?.(revision);
  }

  onCompacted(compactRevision: number): void {
    this.#sink.onCompacted(compactRevision);
  }

  onEnd(error: EngineError): void {
    this.#subscription.close();
    this.#sink.onEnd(error);
  }
}

/** The node's last reported state. Values are read lazily, because most callers need only one. */
class BackendNode {
  readonly #engine: Engine;
  readonly #internals: EngineInternals;

  constructor(engine: Engine, internals: EngineInternals) {
    this.#engine = engine;
    this.#internals = internals;
  }

  get term(): number {
    return this.#internals.status.node.term;
  }

  /** IDs of the members to which there is no peer connection. Empty until the cluster has formed. */
  get unreachableMembers(): readonly string[] {
    const { members, unreachableMembers = [] } = this.#internals.status.node;
    return unreachableMembers.filter((id) => members.members.some((member) => member.id === id));
  }

  /** The leader's ID as 16 hex digits, or undefined if no leader is known. */
  get leader(): string | undefined {
    return this.#internals.status.node.leader;
  }

  get role(): EngineInternals["status"]["node"]["role"] {
    return this.#internals.status.node.role;
  }

  /** Whether the state is at least as new as any that this member served before it restarted. */
  get hasCaughtUp(): boolean {
    return this.#internals.status.node.hasCaughtUp === true;
  }

  get members(): Members {
    return this.#internals.status.members.value;
  }

  /** Why the node cannot serve linearizable requests, and which peers are unreachable. */
  get reasons(): readonly string[] {
    return this.#engine.health().reasons;
  }

  /** Whether the node is running: neither failed nor closed. */
  get live(): boolean {
    return this.#engine.health().live;
  }

  /** Whether this member is out of space. */
  get full(): boolean {
    return this.#engine.state.kind === "full";
  }

  /** IDs of all members that are out of space, including this one. */
  get spaceAlarms(): readonly string[] {
    const { spaceAlarms, memberId } = this.#internals.status.node;
    return this.full ? [memberId, ...spaceAlarms] : spaceAlarms;
  }

  /** Whether this member has diverged from the majority or has failed because of a corrupt file. */
  get corrupt(): boolean {
    const { state } = this.#engine;
    return state.kind === "corrupt" || (state.kind === "failed" && state.error.code === "CORRUPT");
  }

  /** IDs of all members known to have diverged or to have corrupt files. */
  get corruptMembers(): readonly string[] {
    const { corruptMembers, memberId } = this.#internals.status.node;
    return this.corrupt ? [memberId, ...corruptMembers] : corruptMembers;
  }
}

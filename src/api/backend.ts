/**
 * Gives the services what they need of an embedded engine: packed commands, packed answers, and the
 * state of the node. Packed commands are added to the batch of the engine's tick, and packed
 * answers are returned unchanged.
 */
import type { CommandBatch } from "../core/kv/commands/command.ts";
import type { RangeRequest } from "../core/kv/commands/range-request.ts";
import type { LeaseIds } from "../core/kv/reads/lease-reads.ts";
import type { UnpackedKv } from "../core/kv/table/packed-kv.ts";
import { EngineError } from "../errors.ts";
import type { Clock } from "../host/clock.ts";
import { usableMemory } from "../host/node-memory.ts";
import { createNodeRandom } from "../host/node-random.ts";
import type { Random } from "../host/random.ts";
import type { ReadWaiter, WriteWaiter } from "../client/calls/call-sender.ts";
import type { Members, Status } from "../client/cluster.ts";
import type { Engine } from "../client/engine.ts";
import type { Consistency } from "../client/kv.ts";
import { internalsOf, type EngineInternals } from "../client/opening/engine-internals.ts";
import { memoryBounds, type MemoryBounds } from "../client/options/memory-bounds.ts";
import type { FeedEntry } from "../client/watches/feed-entry.ts";
import { FeedMember, type WatchReader } from "../client/watches/feed-member.ts";
import type { WatchFeed } from "../client/watches/feed.ts";
import type { LocalWatches, WatchOrder } from "../client/watches/watches.ts";
import type { CallPeer } from "../rpc/index.ts";
import { WaitingRequests } from "./waiting-requests.ts";
import { AnswerRoom } from "./answer-room.ts";
import { PAGE_BYTES, RangePages, type PageSource } from "./range-pages.ts";
import { userContext, type UserCalls } from "../client/auth/user-calls.ts";
import type { EngineContext } from "../client/calls/call-context.ts";
import type { Client } from "../client/client.ts";
import { createUserClient } from "../client/opening/user-client.ts";
import type { WatchRights } from "../client/watches/judged-watch.ts";
import { ANONYMOUS, type Caller } from "../core/kv/accounts/caller.ts";
import { quotaOf } from "../core/kv/accounts/user-quota.ts";
import { auditDenial } from "../client/auth/audited-calls.ts";
import { LocalMaintenance } from "../client/cluster/maintenance.ts";

/**
 * How long the server itself waits for its cluster, in milliseconds. It is etcd's 5 seconds and two
 * election timeouts.
 */
export const REQUEST_TIMEOUT_MS = 7_000;

/**
 * The events of one revision, in the packed form of core/kv/watches/event.ts. If the revision is
 * too large for one message, `more` says that it continues in the next.
 */
export type PackedEvents = Pick<FeedEntry["watched"], "revision" | "bytes" | "count" | "more">;

/** Gets what a watch is sent. */
export interface WatchSink {
  /** Says that every event after `revision` will follow. */
  onRegistered(revision: number): void;
  onEvents(events: PackedEvents): void;
  /** Says that there are no other events up to this revision. */
  onProgress(revision: number): void;
  /** Says that the watch has ended because the history that it needs is gone. */
  onCompacted(compactRevision: number): void;
  /** Says that the watch has ended because the engine was closed or has failed. */
  onEnd(error: unknown): void;
}

/** The events that a client's watch wants. */
export type EventOrder = Omit<WatchOrder, "initial" | "onGap">;

/**
 * Returns the backend of an engine. `frontEnds` is the number of front ends that share the memory.
 * Throws UNSUPPORTED if `engine` is not an embedded engine of this copy of the package.
 */
export function engineBackend(engine: Engine, frontEnds = 1): Backend {
  const internals = internalsOf(engine);
  if (internals === undefined) {
    throw new EngineError("UNSUPPORTED", "serve() needs an engine that Engine.open of this package has opened", {
      feature: "serve",
      server: "engine",
    });
  }
  return new Backend(engine, internals, memoryBounds(usableMemory() / frontEnds));
}

/** One engine, for all services of a server. */
export class Backend {
  /** Says whether links between members use TLS. */
  readonly isLinkSecure: boolean;
  /** The watches of this thread. */
  readonly watches: LocalWatches;
  /**
   * The largest number of comparisons of a transaction, and of operations in each of its branches.
   */
  readonly txnOpsMax: number;
  /** The memory for events, for all watches together. */
  readonly watchesBytesMax: number;
  /** The engine itself, for calls that need no packed form. It may do everything: see clientOf(). */
  readonly client: Engine;
  readonly node: BackendNode;
  readonly clock: Clock;
  readonly random: Random = createNodeRandom();
  /** Hears of each call of a valid user while auth is on. The server sets it. */
  onUserCall: (peer: CallPeer) => void = () => {};
  readonly waitingRequests: WaitingRequests;
  readonly #internals: EngineInternals;
  readonly #answers: AnswerRoom;
  readonly #answerBytesMax: number;
  readonly #clients = new WeakMap<Caller, Client>();

  constructor(engine: Engine, internals: EngineInternals, memory: MemoryBounds) {
    const { context, watches } = internals;
    this.client = engine;
    this.node = new BackendNode(engine, internals);
    this.clock = context.clock;
    this.watches = watches;
    this.watches.bytesMax = memory.clientWatchesBytesMax;
    this.txnOpsMax = context.settings.txnOpsMax;
    this.isLinkSecure = context.settings.isLinkSecure;
    this.watchesBytesMax = memory.clientWatchesBytesMax;
    this.waitingRequests = new WaitingRequests(Math.max(memory.clientRequestsBytesMax, 4 * context.settings.requestBytesMax));
    this.#internals = internals;
    this.#answerBytesMax = memory.answerBytesMax;
    this.#answers = new AnswerRoom(memory.clientAnswersBytesMax);
  }

  /**
   * The id of this member, in 16 hex digits. It may change until the member has a cluster, because a
   * member that has lost its disk gets another id.
   */
  get memberId(): string {
    return this.client.memberId;
  }

  /** The parts of the engine, for the service whose calls are packed already. */
  get internals(): EngineInternals {
    return this.#internals;
  }

  get clusterId(): string {
    return this.client.clusterId;
  }

  /** The newest revision that this node has applied. */
  revision(): number {
    return this.#internals.reads.revision();
  }

  /** Returns a client whose calls are judged as the caller's. It must not be closed. */
  clientOf(caller: Caller): Client {
    let client = this.#clients.get(caller);
    if (client === undefined) this.#clients.set(caller, (client = createUserClient(this.client, caller)));
    return client;
  }

  /** Returns the context in which calls and watches are judged as the caller's. */
  contextOf(caller: Caller): EngineContext<UserCalls> {
    const { context, gate } = this.#internals;
    return userContext(context, gate, caller);
  }

  /**
   * Returns the batch of this tick. Pack one command into it, and then call wrote(). Throws the errors
   * with which calls reject. An urgent command does not wait for others.
   */
  writes(isUrgent = false): CommandBatch {
    return this.#internals.context.calls.writes(REQUEST_TIMEOUT_MS, isUrgent);
  }

  /** `waiter` gets the command's result. `caller` is undefined only if the server itself cleans up. */
  wrote(waiter: WriteWaiter, caller: Caller | undefined): void {
    this.#internals.context.calls.wrote(waiter, caller);
  }

  /** Reads one key, together with the other reads of this tick. */
  read(key: Uint8Array, consistency: Consistency, waiter: ReadWaiter): void {
    this.#internals.context.calls.read(key, { consistency, minRevision: 0, timeoutMs: REQUEST_TIMEOUT_MS }, waiter);
  }

  /**
   * Reads one key from the memory of this thread, as of `revision`, which revision() has just
   * returned. "retry" means that the node must be asked.
   */
  peek(key: Uint8Array, consistency: Consistency, revision: number): Omit<UnpackedKv, "key" | "next"> | undefined | "retry" {
    const { reads, gate } = this.#internals;
    const found = reads.peek(key, consistency);
    if (found === "retry" || reads.revision() !== revision) return "retry";
    // The memory may be ahead of this thread's copy of the accounts, by which the call was judged.
    return reads.accountsVersion() === gate.accounts.version ? found : "retry";
  }

  /** Reads a range. `firstBytesMax` is the approximate size of the first page. Several pages count as a scan of `caller`. */
  async range(
    request: RangeRequest,
    consistency: Consistency,
    firstBytesMax: number = PAGE_BYTES,
    caller?: Caller,
  ): Promise<RangePages> {
    const quota = quotaOf(this.#internals.gate.accounts, caller, "scansMax");
    const { calls } = this.#internals.context;
    const answers = this.#answers;
    let keptBytes = 0;
    let pin = 0;
    const source: PageSource = {
      page: (order) => {
        const isFirst = pin === 0;
        const freshness = {
          consistency: isFirst ? consistency : "eventual",
          minRevision: 0,
          timeoutMs: REQUEST_TIMEOUT_MS,
        } as const;
        const { call, reply } = calls.range({ ...order, ...freshness, pin: isFirst, pinned: pin, quota });
        if (isFirst) pin = call;
        return reply;
      },
      keep: (bytes) => {
        const isKept = answers.keep(bytes);
        if (isKept) keptBytes += bytes;
        return isKept;
      },
      release: () => {
        answers.give(keptBytes);
        keptBytes = 0;
        calls.tell({ kind: "cancel", call: pin });
      },
    };
    const bytesMax = answers.take(firstBytesMax);
    try {
      return await RangePages.open(request, source, bytesMax);
    } finally {
      // A whole answer is sent now, and its bytes are counted there.
      answers.give(bytesMax);
    }
  }

  /**
   * Runs a transaction that only reads, without the log. Resolves with one packed result
   * (core/kv/results/result.ts). `pack` returns the bytes of the transaction, which then belong to
   * the node. If the answer is long, `pack` is called again.
   */
  readTxn(pack: () => Uint8Array, consistency: Consistency): Promise<Uint8Array> {
    const { calls } = this.#internals.context;
    return this.#answers.whole(this.#answerBytesMax, async (bytesMax) => {
      const { reply } = calls.readTxn(pack(), { consistency, minRevision: 0, timeoutMs: REQUEST_TIMEOUT_MS }, bytesMax);
      return (await reply).results;
    });
  }

  /** Opens a watch whose sink takes one message of the node after another. Without `caller` it is not judged. */
  watch(order: EventOrder, sink: WatchSink, caller?: Caller): BackendWatch {
    const watch = new BackendWatch(this.watches, order, sink, caller && this.contextOf(caller).calls);
    watch.open();
    return watch;
  }

  /** Writes an audit record for a request that was denied before it was decoded. Ignores other errors. */
  auditUndecoded(address: string, error: unknown): void {
    auditDenial(this.#internals.context.audit, { caller: { ...ANONYMOUS, address }, operation: "Request", needs: [] }, error);
  }

  /** Resolves with a status that names no user and no prefix. */
  status(): Promise<Status> {
    return new LocalMaintenance(this.#internals.context, this.#internals.status).readStatus({});
  }

  /** Returns the ids of all leases, in the order in which they expire. */
  leases(): Promise<LeaseIds> {
    return this.#internals.context.calls.leases(REQUEST_TIMEOUT_MS).reply;
  }

  async members(linearizable: boolean): Promise<Members> {
    return linearizable ? this.client.members({ timeoutMs: REQUEST_TIMEOUT_MS }) : this.#internals.status.members.value;
  }
}

/** A watch whose sink takes one message of the node after another. */
export class BackendWatch implements WatchReader {
  readonly gathers = false;
  readonly #member: FeedMember;
  readonly #sink: WatchSink;
  #isTaken = true;
  #isTelling = false;

  constructor(watches: LocalWatches, order: EventOrder, sink: WatchSink, rights: WatchRights | undefined) {
    this.#sink = sink;
    this.#member = new FeedMember(watches, { ...order, initial: false, onGap: "throw" }, this, rights);
  }

  /** Opens the watch. Call it once. */
  open(): void {
    this.#member.open();
  }

  /** Says that the sink has used the events. No further ones come before this call. */
  taken(): void {
    this.#isTaken = true;
    if (!this.#isTelling) this.#member.wake();
  }

  /** Ends the watch. Nothing is sent afterwards. */
  close(): void {
    this.#member.close();
  }

  isReady(): boolean {
    return this.#isTaken;
  }

  onRegistered(revision: number): void {
    this.#sink.onRegistered(revision);
  }

  take(feed: WatchFeed, at: number): number {
    const entry = this.#member.unrepeated(feed.entry(at));
    if (entry === undefined) return at + 1;
    this.#isTaken = false;
    // The sink may call taken() at once.
    this.#isTelling = true;
    this.#sink.onEvents(entry.watched);
    this.#isTelling = false;
    return at + 1;
  }

  onProgress(revision: number): void {
    this.#sink.onProgress(revision);
  }

  onCompacted(compactRevision: number): void {
    this.#sink.onCompacted(compactRevision);
  }

  onEnd(error: EngineError): void {
    this.#member.close();
    this.#sink.onEnd(error);
  }
}

/**
 * The state of the node, as it was told last. Each value is read only when it is needed, because
 * most callers need only one.
 */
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

  /** The ids of the members without a peer connection. Before the cluster has formed there are no ids. */
  get unreachableMembers(): readonly string[] {
    const { members, unreachableMembers = [] } = this.#internals.status.node;
    return unreachableMembers.filter((id) => members.members.some((member) => member.id === id));
  }

  /** The leader's id, which has 16 hex digits. Undefined if no leader is known. */
  get leader(): string | undefined {
    return this.#internals.status.node.leader;
  }

  get role(): EngineInternals["status"]["node"]["role"] {
    return this.#internals.status.node.role;
  }

  /** Whether the state is at least as new as any that this member served before it started. */
  get hasCaughtUp(): boolean {
    return this.#internals.status.node.hasCaughtUp === true;
  }

  get members(): Members {
    return this.#internals.status.members.value;
  }

  /** The reasons why the node cannot answer linearizable calls, and whom it cannot reach. */
  get reasons(): readonly string[] {
    return this.#engine.health().reasons;
  }

  /** Tells whether the node runs: it has not failed, and was not closed. */
  get live(): boolean {
    return this.#engine.health().live;
  }

  /** Tells whether this member has no space left. */
  get full(): boolean {
    return this.#engine.state.kind === "full";
  }

  /** The ids of all members without space, including this one. */
  get fullMembers(): readonly string[] {
    const { fullMembers, memberId } = this.#internals.status.node;
    return this.full ? [memberId, ...fullMembers] : fullMembers;
  }

  /**
   * Tells whether the data differ from those of the majority, or if the node has failed for a
   * corrupt file.
   */
  get corrupt(): boolean {
    const { state } = this.#engine;
    return state.kind === "corrupt" || (state.kind === "failed" && state.error.code === "CORRUPT");
  }

  /** The ids of all members with wrong data or corrupt files, as far as this one knows. */
  get corruptMembers(): readonly string[] {
    const { corruptMembers, memberId } = this.#internals.status.node;
    return this.corrupt ? [memberId, ...corruptMembers] : corruptMembers;
  }

  get commitIndex(): number {
    return this.#internals.reads.indexes().commitIndex;
  }

  get appliedIndex(): number {
    return this.#internals.reads.indexes().appliedIndex;
  }
}

/**
 * Serves one stream of the connect() protocol, relaying the client's requests to the node as calls
 * from this thread, and the responses back. When the stream ends, everything that the client left
 * open is canceled. It is independent of sockets, so simulated members use it too.
 */
import type { EngineInternals } from "../../engine/engine-internals.ts";
import { REQUIRES_USER } from "../../core/kv/auth/authorizer.ts";
import { EngineError, invalidArgument, toWire, overLimitError } from "../../errors.ts";
import type { CallId, FromNode, MembersState, NodeStatus, WatchUpdate } from "../../protocol/messages.ts";
import {
  getResponseBytes,
  getUnreadBytes,
  isLongLivedCall,
  isWaitingCall,
  type UnaryNodeCall,
} from "../../protocol/call-table.ts";
import { subscriptionLostError } from "../../protocol/subscription-lost-error.ts";
import { ByteBudget } from "../../host/memory/byte-budget.ts";
import { assert } from "../../core/assert.ts";
import { RETRY_AFTER_CALLS_MS, RETRY_AFTER_QUEUE_MS } from "../../host/limits.ts";
import type { MessageInit } from "../../wire/schema/messages.ts";
import { parseRemoteCall, parseRemoteWatch, type RemoteRequest } from "./request-validation.ts";
import {
  checkRemoteProtocol,
  packRemoteResponse,
  REMOTE_PROTOCOL,
  STREAM_CALL_ID,
  createWatchMessage,
  type MemberLimits,
  type RemoteResponse,
} from "../../wire/remote-protocol.ts";
import { REMOTE_STREAM_CALLS_MAX, REMOTE_REQUEST_WAIT_MS_MAX } from "../../wire/limits.ts";
import { estimateResultBytes, type WriteWindow } from "./write-window.ts";
import { WideWindow } from "../../core/kv/commands/wide-commands.ts";
import { omitsValues, splitResults } from "../../core/kv/results/omitted-values.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import { UserCalls } from "../../engine/auth/user-calls.ts";
import { reserveForCall, RESERVED_CALLS } from "../../client/calls/reserved-capacity.ts";
import type { TraceSpan } from "../../host/telemetry/tracing.ts";
import { startRpcSpan } from "../rpc-spans.ts";
import { FeedSubscription } from "../../client/watches/feed-subscriber.ts";
import type { WatchReader, WatchSpec, WatchFeed } from "../../client/watches/feed.ts";
import type { PermissionHold, WatchPermissions } from "../../client/watches/watch-authorization.ts";
import type { LocalWatches } from "../../client/watches/watches.ts";
import { WATCH_MESSAGE_OVERHEAD_BYTES } from "../../core/limits.ts";

/** Maximum number of calls per stream: those in flight, plus as many scans and snapshots that are between pages. */
const RELAYED_CALLS_MAX = 2 * REMOTE_STREAM_CALLS_MAX;
/** Maximum number of long polls per stream, which have a limit of their own. Beyond it, the client polls. */
export const RELAYED_WAITS_MAX = 8_192;
/** Memory charged to the budget for each relayed call, excluding its payload. */
const RELAYED_CALL_OVERHEAD_BYTES = 1_024;
/** Largest read response that is queued on a congested stream. A larger one is dropped and read again later. */
const QUEUED_RESPONSE_BYTES_MAX = 16 << 10;
/**
 * A stream is not read while more than this many bytes of its writes are queued. Pings and renewals
 * pass until then.
 */
const REMOTE_WRITE_QUEUE_HIGH_WATER_BYTES = 256 << 10;
/** States in which a member no longer serves, so that its clients fail over. */
const TERMINAL_STATES: ReadonlySet<string> = new Set(["failed", "removed", "corrupt", "closed"]);

export interface RemoteStreamOptions {
  readonly engine: EngineInternals;
  /** The identity under which all requests on the stream are authorized. */
  readonly caller: Caller;
  /** Memory budget shared by the calls of all streams. */
  readonly budget: ByteBudget;
  readonly writes: WriteWindow;
  readonly maxMessageBytes: number;
  /** Returns false to signal backpressure. onWritable() must then be called once the buffer has drained. */
  send(response: MessageInit<"d_engine.remote.Response">): boolean;
  /** Ends the stream. Any error other than an EngineError is an internal server error. */
  end(error: unknown): void;
}

interface RelayedCall {
  readonly call: UnaryNodeCall;
  bytes: number;
  /** The call's ID on the node. */
  id: CallId;
  isDeferred: boolean;
  /** Bytes that a write has reserved in the write window. */
  resultBytes: number;
  /** Set until the response if the client traces the call. */
  span: TraceSpan | undefined;
}

interface QueuedWrite {
  readonly bytes: number;
  readonly resultBytes: number;
  readonly arrivedAt: number;
}

export class RemoteStream {
  readonly #options: RemoteStreamOptions;
  readonly #engine: EngineInternals;
  readonly #userCalls: UserCalls;
  readonly #authentication: PermissionHold;
  readonly #limits: MemberLimits;
  /** Both maps are keyed by the client's IDs. */
  readonly #calls = new Map<CallId, RelayedCall>();
  /** The long polls and subscriptions among them. */
  readonly #waits = new Set<RelayedCall>();
  readonly #watches = new Map<CallId, RelayedWatch>();
  /** Waiting for the stream to become writable. Only the first deferred read may be in flight on the node. */
  readonly #blockedWatches = new Set<RelayedWatch>();
  readonly #deferredReads = new Set<RelayedCall>();
  readonly #heldMessages = new Map<RelayedCall, FromNode>();
  /** The writes that have not been passed to the node yet, in order. */
  readonly #queuedWrites = new Map<RelayedCall, QueuedWrite>();
  /** Size of the queued writes, also charged to the budget that all streams share. */
  readonly #writeQueueBudget: ByteBudget;
  /** The wide writes in flight. Their window keeps large results from piling up in the connection. */
  readonly #writeBackpressure = new Set<RelayedCall>();
  readonly #wideWindow = new WideWindow(1);
  /** Node call IDs of writes whose omitted values are pinned, keyed by client call ID. */
  readonly #pinnedWrites = new Map<CallId, CallId>();
  #onReadable: (() => void) | undefined;
  readonly #closeController = new AbortController();
  #isCongested = false;
  #isHandshakeStarted = false;
  /** The status last sent to the client. Undefined before the handshake. */
  #sentStatus: NodeStatus | undefined;

  constructor(options: RemoteStreamOptions) {
    this.#options = options;
    this.#engine = options.engine;
    this.#writeQueueBudget = new ByteBudget(REMOTE_WRITE_QUEUE_HIGH_WATER_BYTES, options.writes.queued);
    this.#userCalls = new UserCalls(options.engine.context, options.engine.authCache, options.caller);
    // Notify an idle client of an invalid token immediately, so that it reauthenticates before its
    // next call.
    this.#authentication = this.#userCalls.trackStream(REQUIRES_USER, {
      onDenied: (error) => {
        if (error.code === "UNAUTHENTICATED") this.#fail(STREAM_CALL_ID, error);
      },
    });
    const { maxRequestBytes, maxTxnOps, maxResponseBytes, minKeepAliveTtlMs, electionTimeoutMs } =
      options.engine.context.settings;
    const { maxMessageBytes } = options;
    this.#limits = { maxMessageBytes, maxRequestBytes, maxTxnOps, maxResponseBytes, minKeepAliveTtlMs, electionTimeoutMs };
  }

  /** Never throws. An invalid request gets an error response. */
  receive(request: RemoteRequest): void {
    if (this.#closeController.signal.aborted) return;
    try {
      this.#serve(request);
    } catch (error) {
      this.#fail(request.id, error);
    }
  }

  /** Backpressure: returns a promise while too many writes are queued to read more requests. */
  whenReadable(): Promise<void> | undefined {
    return this.#writeQueueBudget.freeBytes >= 0 ? undefined : new Promise((resolve) => (this.#onReadable = resolve));
  }

  #serve(request: RemoteRequest): void {
    const { id, hello, watch, credit } = request;
    if (hello !== undefined) this.#handshake(hello, request).catch(this.#terminate);
    else if (request.ping !== undefined) this.send({ kind: "pong" });
    else if (request.cancel !== undefined) this.#cancel(id);
    else if (credit !== undefined) this.#watches.get(id)?.credit(credit);
    else if (request.progress !== undefined) this.#watches.get(id)?.subscription.requestProgress();
    else if (this.#calls.has(id) || this.#watches.has(id)) throw invalidArgument("request", "request ID is already in use");
    else if (watch === undefined) this.#relay(request);
    else {
      const { watches } = this.#engine;
      const relayed = new RelayedWatch(watches, parseRemoteWatch(watch, watches.count), id, this, this.#userCalls);
      this.#watches.set(id, relayed);
      relayed.credit(watch.credit_bytes);
      relayed.subscription.open();
    }
  }

  /**
   * A member that is behind the client first catches up with the leader. If the revision in the
   * handshake is still below `seenRevision`, the cluster has lost data.
   */
  async #handshake(seenRevision: number, { protocol, timeout_ms: timeoutMs }: RemoteRequest): Promise<void> {
    const { context, reads, status } = this.#engine;
    checkRemoteProtocol("client", protocol);
    if (this.#isHandshakeStarted) throw invalidArgument("request", "duplicate handshake on this stream");
    this.#isHandshakeStarted = true;
    if (reads.revision() < seenRevision || status.node.clusterId === "")
      await status.readMembers({
        timeoutMs: Math.min(timeoutMs, REMOTE_REQUEST_WAIT_MS_MAX),
        signal: this.#closeController.signal,
      });
    if (context.isClosed || TERMINAL_STATES.has(status.state.value.kind)) throw notServing();
    this.#sentStatus = status.node;
    const { user } = this.#options.caller;
    const { leaderlessMs } = status;
    this.send({
      kind: "hello",
      protocol: REMOTE_PROTOCOL,
      status: publicStatus(status.node),
      limits: this.#limits,
      leaderlessMs,
      user,
    });
    await Promise.all(
      [status.state, status.leader, status.members].map((value) => this.#follow(value.subscribe(this.#closeController.signal))),
    );
  }

  async #follow(changes: AsyncIterable<unknown>): Promise<void> {
    for await (const _ of changes) {
      if (this.#hasEnded) throw notServing();
      this.#sendStatusIfChanged();
    }
  }

  /**
   * Whether the stream must end. That includes a change of the cluster ID, because a client detects a recovery
   * only when it connects.
   */
  get #hasEnded(): boolean {
    const { state, node } = this.#engine.status;
    return (
      [state.value, node.state].some(({ kind }) => TERMINAL_STATES.has(kind)) || node.clusterId !== this.#sentStatus!.clusterId
    );
  }

  #sendStatusIfChanged(): void {
    const { node } = this.#engine.status;
    if (this.#sentStatus === undefined || this.#sentStatus === node || this.#hasEnded) return;
    this.#sentStatus = node;
    this.send({ kind: "status", status: publicStatus(node) });
  }

  #relay(request: RemoteRequest): void {
    const call = parseRemoteCall(request, this.#limits);
    // The node enforces its own limit on write bytes.
    const requestBytes =
      call.kind === "lookup"
        ? call.key.length + call.query.length
        : ((request.read?.keys ?? request.range?.txn ?? request.read_txn ?? request.listing ?? request.publish?.batch)?.length ??
          0);
    // Calls with reserved capacity bypass the budget, which other clients' reads may have exhausted. So does a subscription's
    // poll, because the subscription has reserved memory for it.
    const isPrepaid = call.kind === "receive" && this.#calls.get(call.subscription)?.call.kind === "subscribe";
    const overheadBytes = (call.kind === "subscribe" ? 2 : 1) * RELAYED_CALL_OVERHEAD_BYTES;
    const bytes = reserveForCall(call) === RESERVED_CALLS.none && !isPrepaid ? overheadBytes + requestBytes : 0;
    const isIdle = isWaitingCall(call) || call.kind === "subscribe";
    // A subscription that was admitted must be able to poll.
    const maxWaits = call.kind === "receive" ? 2 * RELAYED_WAITS_MAX : RELAYED_WAITS_MAX;
    const isFull = isIdle ? this.#waits.size >= maxWaits : this.#calls.size - this.#waits.size >= RELAYED_CALLS_MAX;
    if (isFull || !this.#options.budget.reserveFairly(bytes)) {
      throw overLimitError(
        "too many remote calls in flight on this member",
        "remoteCalls",
        RELAYED_CALLS_MAX,
        RETRY_AFTER_CALLS_MS,
      );
    }
    const { tracing } = this.#engine.scope.host;
    const { traceparent } = request;
    const span =
      tracing !== undefined && traceparent
        ? startRpcSpan(tracing, `d_engine.remote.Remote/${call.kind}`, traceparent)
        : undefined;
    const relayed = { call, bytes, id: 0, isDeferred: false, resultBytes: 0, span };
    this.#calls.set(call.call, relayed);
    if (isIdle) this.#waits.add(relayed);
    if (call.kind === "write" && call.isUrgent !== true) this.#queueWrite(relayed, call.record);
    else this.#submit(relayed).catch(this.#terminate);
  }

  #queueWrite(relayed: RelayedCall, record: Uint8Array): void {
    const { writes } = this.#options;
    this.#queuedWrites.set(relayed, {
      bytes: record.length,
      resultBytes: estimateResultBytes(record),
      arrivedAt: this.#engine.context.clock.now(),
    });
    this.#writeQueueBudget.forceReserve(record.length);
    this.#flushWrites();
    if (!this.#queuedWrites.has(relayed) || writes.queued.freeBytes >= 0) return;
    this.#cancel(relayed.call.call);
    const details = { limit: "pendingBytes", max: writes.queued.maxBytes, retryAfterMs: RETRY_AFTER_QUEUE_MS };
    throw new EngineError("OVERLOADED", `queued writes exceed ${details.max} bytes: the write was not applied`, details);
  }

  /** Passes writes to the node for as long as there is memory for their results. */
  readonly #flushWrites = (): void => {
    try {
      const { writes } = this.#options;
      for (const [relayed, { resultBytes, arrivedAt }] of this.#queuedWrites) {
        const { call } = relayed;
        const isWide = call.kind === "write" && call.isWide === true;
        if (resultBytes > 0 && (this.#isCongested || (isWide && this.#writeBackpressure.size >= this.#wideWindow.size))) break;
        if (!writes.reserve(resultBytes, this.#flushWrites)) return;
        assert(relayed.resultBytes === 0, "a write reserves memory for its results once");
        relayed.resultBytes = resultBytes;
        if (isWide) this.#writeBackpressure.add(relayed);
        this.#dequeueWrite(relayed);
        const timeoutMs = Math.max(0, Math.ceil(call.timeoutMs - (this.#engine.context.clock.now() - arrivedAt)));
        this.#submit(relayed, timeoutMs).catch(this.#terminate);
      }
      writes.removeWaiter(this.#flushWrites);
    } catch (error) {
      this.#terminate(error);
    }
  };

  #dequeueWrite(relayed: RelayedCall): void {
    const queued = this.#queuedWrites.get(relayed);
    if (!this.#queuedWrites.delete(relayed)) return;
    this.#writeQueueBudget.release(queued!.bytes);
    if (this.#writeQueueBudget.freeBytes >= 0) this.#onReadable?.();
  }

  async #submit(relayed: RelayedCall, timeoutMs: number = relayed.call.timeoutMs): Promise<void> {
    const { call } = relayed;
    const isWrite =
      call.kind === "write" || call.kind === "publish" || call.kind === "moveLeader" || call.kind === "changeMember";
    try {
      const nodeCall = this.#toNodeCall(call);
      const pending = this.#userCalls.request(timeoutMs, (id) => ({ ...nodeCall, call: id, timeoutMs }), isWrite);
      relayed.id = pending.call;
      const response = await pending.reply;
      if (response.kind === "receive" && this.#isCongested) return this.#holdMessages(relayed, response);
      if (this.#calls.get(call.call) === relayed) this.#onResponse(relayed, response);
    } catch (error) {
      if (this.#calls.get(call.call) !== relayed) return;
      endSpan(relayed, { error });
      this.#cancel(call.call);
      this.#fail(call.call, error);
    }
  }

  /** Unlike a read, a poll cannot be repeated, so its response waits. Without budget for it, the subscriber gets a gap. */
  #holdMessages(relayed: RelayedCall, response: FromNode & { readonly kind: "receive" }): void {
    if (this.#calls.get(relayed.call.call) !== relayed) return;
    const bytes = getUnreadBytes(response);
    if (!this.#options.budget.reserveFairly(bytes)) throw subscriptionLostError();
    relayed.bytes += bytes;
    this.#heldMessages.set(relayed, response);
  }

  /** Translates the client's IDs to the node's, so that a client can refer only to its own calls. */
  #toNodeCall(call: UnaryNodeCall): UnaryNodeCall {
    // Copy the keys, which are transferred to the node thread but may be needed again.
    if (call.kind === "read") return { ...call, reads: call.reads.slice() };
    if (call.kind === "range") return { ...call, pinned: this.#calls.get(call.pinned)?.id ?? 0 };
    if (call.kind === "receive") return { ...call, subscription: this.#calls.get(call.subscription)?.id ?? 0 };
    if (call.kind !== "snapshot" || call.snapshot === 0) return call;
    const first = this.#calls.get(call.snapshot);
    if (first?.call.kind === "snapshot" && first.call.snapshot === 0) return { ...call, snapshot: first.id };
    throw new EngineError("UNAVAILABLE", "snapshot was aborted because its connection closed", { reason: "noEndpoint" });
  }

  #onResponse(relayed: RelayedCall, response: FromNode): void {
    const { call } = relayed;
    const isRead = call.kind === "read" || call.kind === "range" || call.kind === "readTxn" || response.kind === "listing";
    if (
      isRead &&
      this.#isCongested &&
      !this.#deferredReads.has(relayed) &&
      getResponseBytes(response)!.length > QUEUED_RESPONSE_BYTES_MAX
    ) {
      this.#cancelAtNode(relayed);
      relayed.isDeferred = true;
      this.#deferredReads.add(relayed);
      return;
    }
    if (response.kind === "written" && this.#writeBackpressure.has(relayed)) this.#wideWindow.onResult(response.results.length);
    endSpan(relayed);
    if (!isLongLivedCall(call)) this.#removeCall(relayed);
    if (relayed.resultBytes > 0 && response.kind === "written" && splitResults(response.results).some(omitsValues))
      this.#pinValues(relayed);
    const sanitized = response.kind === "members" ? { ...response, members: publicMembers(response.members) } : response;
    this.send({ ...sanitized, call: call.call } as FromNode);
    if (this.#deferredReads.delete(relayed)) this.#retryDeferredRead();
  }

  /** The node keeps the omitted values until the client has read them and cancels the write's ID. */
  #pinValues({ call, id }: RelayedCall): void {
    const canPin = this.#pinnedWrites.size < REMOTE_STREAM_CALLS_MAX && !this.#pinnedWrites.has(call.call);
    if (canPin) this.#pinnedWrites.set(call.call, id);
    else this.#userCalls.send({ kind: "cancel", call: id });
  }

  #retryDeferredRead(): void {
    const [first] = this.#deferredReads;
    if (first?.isDeferred !== true || this.#isCongested) return;
    first.isDeferred = false;
    this.#submit(first).catch(this.#terminate);
  }

  #fail(call: CallId, error: unknown): void {
    const isTerminal =
      EngineError.is(error, "CLOSED") || (EngineError.is(error, "UNAVAILABLE") && TERMINAL_STATES.has(error.details.reason));
    if (isTerminal || !EngineError.is(error)) this.#terminate(error);
    else this.send({ kind: "failed", call, error: toWire(error) });
  }

  #cancel(id: CallId): void {
    const watch = this.#watches.get(id);
    if (watch !== undefined) {
      this.#watches.delete(id);
      this.#blockedWatches.delete(watch);
      watch.subscription.close();
    }
    const pinned = this.#pinnedWrites.get(id);
    if (this.#pinnedWrites.delete(id)) this.#userCalls.send({ kind: "cancel", call: pinned! });
    const relayed = this.#calls.get(id);
    if (relayed === undefined) return;
    this.#removeCall(relayed);
    this.#cancelAtNode(relayed);
    if (this.#deferredReads.delete(relayed)) this.#retryDeferredRead();
  }

  #cancelAtNode({ call, id }: RelayedCall): void {
    this.#userCalls.cancel(id);
    if (isLongLivedCall(call)) this.#userCalls.send({ kind: "cancel", call: id });
  }

  #removeCall(relayed: RelayedCall): void {
    assert(this.#calls.delete(relayed.call.call), "a call releases its resources once");
    this.#waits.delete(relayed);
    this.#heldMessages.delete(relayed);
    endSpan(relayed);
    this.#options.budget.release(relayed.bytes);
    if (relayed.call.kind !== "write") return;
    this.#dequeueWrite(relayed);
    this.#options.writes.release(relayed.resultBytes);
    this.#writeBackpressure.delete(relayed);
    // Flush in a microtask, so that this write's result is sent first. It may fill the stream.
    if (this.#queuedWrites.size > 0) queueMicrotask(this.#flushWrites);
  }

  /** Sends any status change first, because the response may depend on it. */
  send(response: RemoteResponse): void {
    if (this.#closeController.signal.aborted) return;
    this.#sendStatusIfChanged();
    if (!this.#options.send(packRemoteResponse(response, this.#engine.reads.revision()))) this.#isCongested = true;
  }

  /** Returns whether the stream is writable. If not, the watch is woken once it is. */
  isWritableFor(watch: RelayedWatch): boolean {
    if (this.#isCongested) this.#blockedWatches.add(watch);
    return !this.#isCongested;
  }

  /** Without an error, the client has already been notified. */
  onWatchEnd(id: CallId, error: EngineError | undefined): void {
    this.#cancel(id);
    if (error !== undefined) this.#fail(id, error);
  }

  onWritable(): void {
    this.#isCongested = false;
    this.#retryDeferredRead();
    this.#flushWrites();
    for (const [relayed, response] of this.#heldMessages) if (!this.#isCongested) this.#onResponse(relayed, response);
    for (const watch of this.#blockedWatches) {
      if (this.#isCongested) break;
      this.#blockedWatches.delete(watch);
      watch.subscription.wake();
    }
  }

  readonly #terminate = (error: unknown): void => {
    if (this.#closeController.signal.aborted) return;
    try {
      this.close();
    } catch (failure) {
      // The callers are promise callbacks, which must not throw.
      return this.#options.end(failure);
    }
    this.#options.end(error);
  };

  /** Must be called when the stream has ended. */
  close(): void {
    this.#closeController.abort();
    this.#authentication.release();
    this.#deferredReads.clear();
    for (const id of [...this.#calls.keys(), ...this.#watches.keys(), ...this.#pinnedWrites.keys()]) this.#cancel(id);
    assert(
      this.#waits.size + this.#queuedWrites.size + this.#heldMessages.size === 0,
      "canceling a call releases all that it holds",
    );
    this.#options.writes.removeWaiter(this.#flushWrites);
  }
}

function endSpan(relayed: RelayedCall, failure?: { readonly error: unknown }): void {
  relayed.span?.end(failure);
  relayed.span = undefined;
}

function notServing(): EngineError {
  return new EngineError("CLOSED", "this member is no longer serving clients", {});
}

function publicStatus(status: NodeStatus): NodeStatus {
  // Only whileLeader() needs these, which a remote client lacks.
  const ofMember = { silentPeers: undefined, isInMaintenance: undefined, electionTimeoutMs: undefined };
  return { ...status, ...ofMember, caughtUpRevision: undefined, members: publicMembers(status.members) };
}

/** Strips the incarnations, which members use to identify each other. */
function publicMembers(state: MembersState): MembersState {
  return { ...state, members: state.members.map((member) => ({ ...member, incarnation: "" })) };
}

/**
 * A remote client's watch. It shares a feed with all identical watches on this thread, and relays
 * the feed's entries while the client has credit.
 */
class RelayedWatch implements WatchReader {
  readonly isBatching = false;
  readonly subscription: FeedSubscription;
  readonly #id: CallId;
  readonly #stream: RemoteStream;
  #creditBytes = 0;

  constructor(watches: LocalWatches, spec: WatchSpec, id: CallId, stream: RemoteStream, permissions: WatchPermissions) {
    this.subscription = new FeedSubscription(watches, spec, this, permissions);
    this.#id = id;
    this.#stream = stream;
  }

  credit(bytes: number): void {
    this.#creditBytes += bytes;
    this.subscription.wake();
  }

  isReady(): boolean {
    return this.#creditBytes > 0 && this.#stream.isWritableFor(this);
  }

  onRegistered(revision: number): void {
    this.#stream.send({ kind: "watchCreated", call: this.#id, revision });
  }

  take(feed: WatchFeed, position: number): number {
    const entry = this.subscription.skipDuplicates(feed.entry(position));
    if (entry !== undefined) this.#send({ ...entry.message, call: this.#id });
    return position + 1;
  }

  onProgress(revision: number): void {
    this.#send(createWatchMessage(this.#id, { type: "progress", revision }));
  }

  onCompacted(compactRevision: number): void {
    this.#send(createWatchMessage(this.#id, { type: "ended", compactRevision }));
    this.#stream.onWatchEnd(this.#id, undefined);
  }

  onEnd(error: EngineError): void {
    this.#stream.onWatchEnd(this.#id, error);
  }

  #send(message: WatchUpdate): void {
    this.#creditBytes -= WATCH_MESSAGE_OVERHEAD_BYTES + message.bytes.length;
    this.#stream.send(message);
  }
}

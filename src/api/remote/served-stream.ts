/**
 * Serves one stream of the connect() protocol, relaying the client's requests to the node as calls
 * from this thread, and the responses back. When the stream ends, everything that the client left
 * open is canceled. It is independent of sockets, so simulated members use it too.
 */
import type { EngineInternals } from "../../client/opening/engine-internals.ts";
import { NEEDS_USER } from "../../core/kv/accounts/judge.ts";
import { EngineError, invalidArgument, toWire } from "../../errors.ts";
import type { CallId, FromNode, MembersState, NodeStatus } from "../../node/context/boundary.ts";
import { bytesOfAnswer, isHeldCall, type AnsweredCall } from "../../node/context/call-table.ts";
import { ByteBudget } from "../../host/byte-budget.ts";
import { assert } from "../../core/assert.ts";
import { RETRY_AFTER_CALLS_MS, RETRY_AFTER_QUEUE_MS } from "../../host/backoff.ts";
import type { MessageInit } from "../schema/messages.ts";
import { checkedCall, checkedWatch, type RemoteRequest } from "./checked-requests.ts";
import {
  packAnswer,
  STREAM_CALLS_MAX,
  STREAM_WAIT_MS_MAX,
  WHOLE_STREAM,
  type MemberLimits,
  type RemoteAnswer,
} from "./protocol.ts";
import { RelayedWatch, type WatchOutlet } from "./relayed-watch.ts";
import { resultBytesOf, type WriteWindow } from "./write-window.ts";
import { WideWindow } from "../../core/kv/commands/wide-commands.ts";
import { omitsValues, splitResults } from "../../core/kv/results/omitted-values.ts";
import type { Caller } from "../../core/kv/accounts/caller.ts";
import { UserCalls } from "../../client/auth/user-calls.ts";
import { reserveOf, RESERVE } from "../../client/calls/reserves.ts";

/** Maximum calls per stream: those in flight, plus as many scans and backups that are between pages. */
const RELAYED_MAX = 2 * STREAM_CALLS_MAX;
/** Per-call memory overhead, excluding the payload. */
const CALL_BYTES = 1_024;
/** A larger read response is not queued on a congested stream. It is dropped and read again later. */
const QUEUED_ANSWER_BYTES_MAX: number = 16 << 10;
/** A stream is not read while more than this many bytes of its writes wait. Pings and renewals pass until then. */
const WAITING_BYTES_HIGH: number = 256 << 10;
/** States in which a member no longer serves, so that its clients fail over. */
const ENDED_STATES: ReadonlySet<string> = new Set(["failed", "removed", "corrupt", "closed"]);

export interface ServedStreamOptions {
  readonly engine: EngineInternals;
  /** The identity under which all requests on the stream are authorized. */
  readonly caller: Caller;
  /** Memory budget shared by the calls of all streams. */
  readonly room: ByteBudget;
  readonly writes: WriteWindow;
  readonly messageBytesMax: number;
  /** Returns false to signal backpressure. onWritable() must then be called once the buffer has drained. */
  send(answer: MessageInit<"d_engine.remote.Answer">): boolean;
  /** Ends the stream. Any error other than an EngineError is an internal server error. */
  end(error: unknown): void;
}

/** A client call relayed to the node. */
interface Relayed {
  readonly call: AnsweredCall;
  readonly bytes: number;
  /** The call's ID on the node. */
  id: CallId;
  isPutOff: boolean;
  /** What a write has reserved in the window. */
  resultBytes: number;
}

interface WaitingWrite {
  readonly bytes: number;
  readonly resultBytes: number;
  readonly arrivedAt: number;
}

export class ServedStream implements WatchOutlet {
  readonly #options: ServedStreamOptions;
  readonly #engine: EngineInternals;
  readonly #sender: UserCalls;
  readonly #releaseHold: () => void;
  readonly #limits: MemberLimits;
  /** Both maps are keyed by the client's IDs. */
  readonly #calls = new Map<CallId, Relayed>();
  readonly #watches = new Map<CallId, RelayedWatch>();
  /** Waiting for the stream to become writable. Only the first deferred read may be in flight on the node. */
  readonly #blocked = new Set<RelayedWatch>();
  readonly #putOff = new Set<Relayed>();
  /** The writes that have not been passed to the node yet, in order. */
  readonly #waitingWrites = new Map<Relayed, WaitingWrite>();
  /** Their bytes, which also count against the budget that all streams share. */
  readonly #queued: ByteBudget;
  /** The wide writes in flight. Their window keeps large results from piling up in the connection. */
  readonly #wideWrites = new Set<Relayed>();
  readonly #wideWindow = new WideWindow(1);
  /** The node's ids of the writes whose omitted values it keeps, by the client's ids. */
  readonly #pinnedWrites = new Map<CallId, CallId>();
  #onReadable: (() => void) | undefined;
  readonly #closed = new AbortController();
  #isFull = false;
  #isGreeting = false;
  /** The status last sent to the client. Undefined before the handshake. */
  #told: NodeStatus | undefined;

  constructor(options: ServedStreamOptions) {
    this.#options = options;
    this.#engine = options.engine;
    this.#queued = new ByteBudget(WAITING_BYTES_HIGH, options.writes.queued);
    this.#sender = new UserCalls(options.engine.context, options.engine.gate, options.caller);
    // Notify an idle client of an invalid token immediately, so that it reauthenticates before its
    // next call.
    this.#releaseHold = this.#sender.hold(NEEDS_USER, (error) => {
      if (error.code === "UNAUTHENTICATED") this.#fail(WHOLE_STREAM, error);
    });
    const { requestBytesMax, txnOpsMax, answerBytesMax, keptTtlMsMin } = options.engine.context.settings;
    this.#limits = { messageBytesMax: options.messageBytesMax, requestBytesMax, txnOpsMax, answerBytesMax, keptTtlMsMin };
  }

  /** Never throws. An invalid request gets an error response. */
  receive(request: RemoteRequest): void {
    if (this.#closed.signal.aborted) return;
    try {
      this.#serve(request);
    } catch (error) {
      this.#fail(request.id, error);
    }
  }

  /** Returns a promise while so many writes wait that no further request should be read. */
  whenReadable(): Promise<void> | undefined {
    return this.#queued.freeBytes >= 0 ? undefined : new Promise((resolve) => (this.#onReadable = resolve));
  }

  #serve(request: RemoteRequest): void {
    const { id, hello, watch, credit } = request;
    if (hello !== undefined) this.#greet(hello, request.timeout_ms).catch(this.#end);
    else if (request.ping !== undefined) this.send({ kind: "pong" });
    else if (request.cancel !== undefined) this.#cancel(id);
    else if (credit !== undefined) this.#watches.get(id)?.credit(credit);
    else if (request.progress !== undefined) this.#watches.get(id)?.member.requestProgress();
    else if (this.#calls.has(id) || this.#watches.has(id)) throw invalidArgument("request", "request ID is already in use");
    else if (watch === undefined) this.#relay(request);
    else {
      const relayed = new RelayedWatch(
        this.#engine.watches,
        checkedWatch(watch, this.#engine.watches.count),
        id,
        this,
        this.#sender,
      );
      this.#watches.set(id, relayed);
      relayed.credit(watch.credit_bytes);
      relayed.member.open();
    }
  }

  /**
   * A member that is behind the client first catches up with the leader. If the revision in the
   * handshake is still below `seenRevision`, the cluster has lost data.
   */
  async #greet(seenRevision: number, timeoutMs: number): Promise<void> {
    const { context, reads, status } = this.#engine;
    if (this.#isGreeting) throw invalidArgument("request", "duplicate handshake on this stream");
    this.#isGreeting = true;
    if (reads.revision() < seenRevision || status.node.clusterId === "")
      await status.readMembers({ timeoutMs: Math.min(timeoutMs, STREAM_WAIT_MS_MAX), signal: this.#closed.signal });
    if (context.ended || ENDED_STATES.has(status.state.value.kind)) throw notServing();
    this.#told = status.node;
    const { user } = this.#options.caller;
    this.send({
      kind: "hello",
      status: publicStatus(status.node),
      limits: this.#limits,
      leaderlessMs: status.leaderlessMs,
      user,
    });
    await Promise.all(
      [status.state, status.leader, status.members].map((value) => this.#follow(value.follow(this.#closed.signal))),
    );
  }

  async #follow(changes: AsyncIterable<unknown>): Promise<void> {
    for await (const _ of changes) {
      if (ENDED_STATES.has(this.#engine.status.state.value.kind)) throw notServing();
      this.#tellStatus();
    }
  }

  #tellStatus(): void {
    const { node } = this.#engine.status;
    if (this.#told === undefined || this.#told === node || ENDED_STATES.has(node.state.kind)) return;
    this.#told = node;
    this.send({ kind: "status", status: publicStatus(node) });
  }

  #relay(request: RemoteRequest): void {
    const call = checkedCall(request, this.#limits);
    // The node enforces its own limit on write bytes.
    const askedBytes = (request.read?.keys ?? request.range?.txn ?? request.read_txn)?.length ?? 0;
    // Calls with reserved capacity bypass the budget, which other clients' reads may have
    // exhausted.
    const bytes = reserveOf(call) === RESERVE.none ? CALL_BYTES + askedBytes : 0;
    if (this.#calls.size >= RELAYED_MAX || !this.#options.room.reserveFairly(bytes)) {
      const details = { limit: "remoteCalls", max: RELAYED_MAX, retryAfterMs: RETRY_AFTER_CALLS_MS };
      throw new EngineError("OVERLOADED", "too many remote calls in flight on this member", details);
    }
    const relayed = { call, bytes, id: 0, isPutOff: false, resultBytes: 0 };
    this.#calls.set(call.call, relayed);
    if (call.kind === "write" && call.isUrgent !== true) this.#queueWrite(relayed, call.record);
    else this.#ask(relayed).catch(this.#end);
  }

  #queueWrite(relayed: Relayed, record: Uint8Array): void {
    const { writes } = this.#options;
    this.#waitingWrites.set(relayed, {
      bytes: record.length,
      resultBytes: resultBytesOf(record),
      arrivedAt: this.#engine.context.clock.now(),
    });
    this.#queued.forceReserve(record.length);
    this.#passWrites();
    if (!this.#waitingWrites.has(relayed) || writes.queued.freeBytes >= 0) return;
    this.#cancel(relayed.call.call);
    const details = { limit: "pendingBytes", max: writes.queued.bytesMax, retryAfterMs: RETRY_AFTER_QUEUE_MS };
    throw new EngineError("OVERLOADED", `queued writes exceed ${details.max} bytes: the write was not applied`, details);
  }

  /** Passes writes to the node for as long as there is memory for their results. */
  readonly #passWrites = (): void => {
    try {
      const { writes } = this.#options;
      for (const [relayed, { resultBytes, arrivedAt }] of this.#waitingWrites) {
        const { call } = relayed;
        const isWide = call.kind === "write" && call.isWide === true;
        if (resultBytes > 0 && (this.#isFull || (isWide && this.#wideWrites.size >= this.#wideWindow.size))) break;
        if (!writes.reserve(resultBytes, this.#passWrites)) return;
        assert(relayed.resultBytes === 0, "a write reserves memory for its results once");
        relayed.resultBytes = resultBytes;
        if (isWide) this.#wideWrites.add(relayed);
        this.#unqueueWrite(relayed);
        const timeoutMs = Math.max(0, Math.ceil(call.timeoutMs - (this.#engine.context.clock.now() - arrivedAt)));
        this.#ask(relayed, timeoutMs).catch(this.#end);
      }
      writes.leave(this.#passWrites);
    } catch (error) {
      this.#end(error);
    }
  };

  #unqueueWrite(relayed: Relayed): void {
    const waiting = this.#waitingWrites.get(relayed);
    if (!this.#waitingWrites.delete(relayed)) return;
    this.#queued.release(waiting!.bytes);
    if (this.#queued.freeBytes >= 0) this.#onReadable?.();
  }

  async #ask(relayed: Relayed, timeoutMs: number = relayed.call.timeoutMs): Promise<void> {
    const { call } = relayed;
    const isWrite = call.kind === "write" || call.kind === "moveLeader" || call.kind === "changeMember";
    try {
      const own = this.#forNode(call);
      const asked = this.#sender.ask(timeoutMs, (id) => ({ ...own, call: id, timeoutMs }), isWrite);
      relayed.id = asked.call;
      const answer = await asked.reply;
      if (this.#calls.get(call.call) === relayed) this.#onAnswer(relayed, answer);
    } catch (error) {
      if (this.#calls.get(call.call) !== relayed) return;
      this.#cancel(call.call);
      this.#fail(call.call, error);
    }
  }

  /** Translates the client's IDs to the node's, so that a client can refer only to its own calls. */
  #forNode(call: AnsweredCall): AnsweredCall {
    // Copy the keys, which are transferred to the node thread but may be needed again.
    if (call.kind === "read") return { ...call, reads: call.reads.slice() };
    if (call.kind === "range") return { ...call, pinned: this.#calls.get(call.pinned)?.id ?? 0 };
    if (call.kind !== "backup" || call.backup === 0) return call;
    const first = this.#calls.get(call.backup);
    if (first?.call.kind === "backup" && first.call.backup === 0) return { ...call, backup: first.id };
    throw new EngineError("UNAVAILABLE", "backup was aborted because its connection closed", { reason: "noEndpoint" });
  }

  #onAnswer(relayed: Relayed, answer: FromNode): void {
    const { call } = relayed;
    const isRead = call.kind === "read" || call.kind === "range" || call.kind === "readTxn";
    if (isRead && this.#isFull && !this.#putOff.has(relayed) && bytesOfAnswer(answer)!.length > QUEUED_ANSWER_BYTES_MAX) {
      this.#cancelAtNode(relayed);
      relayed.isPutOff = true;
      this.#putOff.add(relayed);
      return;
    }
    if (answer.kind === "written" && this.#wideWrites.has(relayed)) this.#wideWindow.onResult(answer.results.length);
    if (!isHeldCall(call)) this.#forget(relayed);
    if (relayed.resultBytes > 0 && answer.kind === "written" && splitResults(answer.results).some(omitsValues))
      this.#keepValues(relayed);
    const told = answer.kind === "members" ? { ...answer, members: publicMembers(answer.members) } : answer;
    this.send({ ...told, call: call.call } as FromNode);
    if (this.#putOff.delete(relayed)) this.#askAgain();
  }

  /** The node keeps the omitted values until the client has read them and cancels the write's id. */
  #keepValues({ call, id }: Relayed): void {
    const isKept = this.#pinnedWrites.size < STREAM_CALLS_MAX && !this.#pinnedWrites.has(call.call);
    if (isKept) this.#pinnedWrites.set(call.call, id);
    else this.#sender.tell({ kind: "cancel", call: id });
  }

  #askAgain(): void {
    const [first] = this.#putOff;
    if (first?.isPutOff !== true || this.#isFull) return;
    first.isPutOff = false;
    this.#ask(first).catch(this.#end);
  }

  #fail(call: CallId, error: unknown): void {
    const isGone =
      EngineError.is(error, "CLOSED") || (EngineError.is(error, "UNAVAILABLE") && ENDED_STATES.has(error.details.reason));
    if (isGone || !EngineError.is(error)) this.#end(error);
    else this.send({ kind: "failed", call, error: toWire(error) });
  }

  #cancel(id: CallId): void {
    const watch = this.#watches.get(id);
    if (watch !== undefined) {
      this.#watches.delete(id);
      this.#blocked.delete(watch);
      watch.member.close();
    }
    const pinned = this.#pinnedWrites.get(id);
    if (this.#pinnedWrites.delete(id)) this.#sender.tell({ kind: "cancel", call: pinned! });
    const relayed = this.#calls.get(id);
    if (relayed === undefined) return;
    this.#forget(relayed);
    this.#cancelAtNode(relayed);
    if (this.#putOff.delete(relayed)) this.#askAgain();
  }

  #cancelAtNode({ call, id }: Relayed): void {
    this.#sender.cancel(id);
    if (isHeldCall(call)) this.#sender.tell({ kind: "cancel", call: id });
  }

  #forget(relayed: Relayed): void {
    assert(this.#calls.delete(relayed.call.call), "a call releases its resources once");
    this.#options.room.release(relayed.bytes);
    if (relayed.call.kind !== "write") return;
    this.#unqueueWrite(relayed);
    this.#options.writes.release(relayed.resultBytes);
    this.#wideWrites.delete(relayed);
    // The result is sent first, and may fill the stream.
    if (this.#waitingWrites.size > 0) queueMicrotask(this.#passWrites);
  }

  /** Sends any status change first, because the response may depend on it. */
  send(answer: RemoteAnswer): void {
    if (this.#closed.signal.aborted) return;
    this.#tellStatus();
    if (!this.#options.send(packAnswer(answer, this.#engine.reads.revision()))) this.#isFull = true;
  }

  hasRoomFor(watch: RelayedWatch): boolean {
    if (this.#isFull) this.#blocked.add(watch);
    return !this.#isFull;
  }

  onWatchEnd(id: CallId, error: EngineError | undefined): void {
    this.#cancel(id);
    if (error !== undefined) this.#fail(id, error);
  }

  onWritable(): void {
    this.#isFull = false;
    this.#askAgain();
    this.#passWrites();
    for (const watch of this.#blocked) {
      if (this.#isFull) break;
      this.#blocked.delete(watch);
      watch.member.wake();
    }
  }

  readonly #end = (error: unknown): void => {
    if (this.#closed.signal.aborted) return;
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
    this.#closed.abort();
    this.#releaseHold();
    this.#putOff.clear();
    for (const id of [...this.#calls.keys(), ...this.#watches.keys(), ...this.#pinnedWrites.keys()]) this.#cancel(id);
    this.#options.writes.leave(this.#passWrites);
  }
}

function notServing(): EngineError {
  return new EngineError("CLOSED", "this member is no longer serving clients", {});
}

function publicStatus(status: NodeStatus): NodeStatus {
  return { ...status, members: publicMembers(status.members) };
}

/** Strips the incarnations, which members use to identify each other. */
function publicMembers(state: MembersState): MembersState {
  return { ...state, members: state.members.map((member) => ({ ...member, incarnation: "" })) };
}

/**
 * Takes the place of the node in a remote client. It accepts the same calls as a node, sends them
 * over the chosen connection, and responds to each exactly once. When a connection is lost, reads,
 * watches and writes with sequence numbers continue on the next one. Any other write that was
 * already sent fails with `mayHaveApplied`.
 *
 * A connection keeps the token that it was opened with. When the member rejects that token, the
 * router stops sending, waits for the responses to its in-flight changes, and drops the connection.
 * The next connection reauthenticates.
 */
import { assert, InvariantError } from "../../core/assert.ts";
import { isWaitingCall, type UnaryNodeCall } from "../../protocol/call-table.ts";
import { REMOTE_REQUEST_WAIT_MS_MAX, REMOTE_STREAM_CALLS_MAX } from "../../wire/limits.ts";
import { EngineError, fromWire, toWire, asEngineError, overLimitError } from "../../errors.ts";
import type { Timer } from "../../host/time/clock.ts";
import type { CallId, FromNode, ToNode } from "../../protocol/messages.ts";
import type { InternalWrite } from "../../protocol/internal-write.ts";
import { DeadlineHeap } from "../../core/deadline-heap.ts";
import { RETRY_AFTER_QUEUE_MS } from "../../host/limits.ts";
import { ClientSession } from "./client-session.ts";
import { ConnectionManager, type ConnectionManagerOptions, type ConnectionConsumer } from "./connection-manager.ts";
import { noEndpointError, type MemberConnection } from "./member-connection.ts";
import { ResumableWatch } from "../../protocol/resumable-watch.ts";
import { isTokenRejection, RoutedCall } from "./routed-call.ts";
import { StreamResetRecovery } from "./stream-reset-recovery.ts";
import { ROUTER_WATCH_RETRY_MS } from "../limits.ts";

/** The client waits this much longer for a member's timeout response, which says best why the call took too long. */
const ROUTER_TIMEOUT_GRACE_MS = 100;
/** Limits the memory of queued and in-flight writes while the cluster is unreachable. */
const ROUTER_PENDING_WRITE_BYTES_MAX = 256 << 20;
/** Changes and other calls each get half of the stream's limit, so that neither starves the other. */
const ROUTER_IN_FLIGHT_CALLS_MAX = REMOTE_STREAM_CALLS_MAX / 2;
/** Further writes stay queued, where they can still fail with the guarantee that they were not applied. */
const ROUTER_IN_FLIGHT_BYTES_MAX = 8 << 20;
/** First ID for the router's own writes, far above those of its callers. */
export const INTERNAL_CALL_ID_FIRST: number = 2 ** 52;

export interface RouterOptions extends ConnectionManagerOptions {
  /** Whether the calls are an application's own, and bypass a server's validation and authentication. */
  readonly isTrusted?: boolean;
  /** Up to this long without a connection does not count toward the timeout of a call with `isDefaultTimeout`. */
  readonly patienceMs?: number | undefined;
}

export interface RouterListener {
  onResponse(response: FromNode): void;
  /** Called with each new connection. After a restore, the router has dropped all watches. */
  onConnection(connection: MemberConnection, isRestored: boolean): void;
  /** Called when no endpoint responded in a full round. The router keeps trying. */
  onUnreachable(error: EngineError): void;
}

export class Router implements ConnectionConsumer {
  readonly #options: RouterOptions;
  readonly #listener: RouterListener;
  readonly #connectionManager: ConnectionManager;
  readonly #session: ClientSession;
  /** All calls, in submission order. Each is in one of the three sets below. */
  readonly #calls = new Map<CallId, RoutedCall>();
  readonly #queuedChanges = new Set<RoutedCall>();
  readonly #queuedOthers = new Set<RoutedCall>();
  readonly #inFlight = new Set<RoutedCall>();
  readonly #deadlines = new DeadlineHeap<RoutedCall>();
  readonly #watches = new Map<CallId, ResumableWatch>();
  /** Snapshots in progress, which cannot resume on another member. */
  readonly #snapshots = new Set<CallId>();
  readonly #resetRecovery = new StreamResetRecovery();
  #internalCalls = 0;
  #pendingWriteBytes = 0;
  #inFlightBytes = 0;
  #inFlightChanges = 0;
  #inFlightWaits = 0;
  #inFlightPublishes = 0;
  /** A random ID, under which members keep this client's messages in order. */
  #publisher: number | undefined;
  #timer: Timer | undefined;
  #reopenTimer: Timer | undefined;
  #timerAt = Number.POSITIVE_INFINITY;
  #nextInternalCallId = INTERNAL_CALL_ID_FIRST;
  /** When the connection was lost, while there is none. */
  #lostAt: number | undefined;
  #earlierWaitsMs = 0;
  #resumedAt = Number.NEGATIVE_INFINITY;
  #isOpeningSession = false;
  #isTokenRejected = false;
  /** The user of the latest connection. A session may be used only by the user who opened it. */
  #user: string | undefined;
  /** Set once an assertion has failed. All calls then fail with it. */
  #failure: EngineError | undefined;
  #onIdle: (() => void) | undefined;

  /** Starts connecting. */
  constructor(options: RouterOptions, listener: RouterListener) {
    this.#options = options;
    this.#listener = listener;
    this.#lostAt = options.clock.now();
    this.#session = new ClientSession(options.clock, options.isTrusted);
    this.#connectionManager = new ConnectionManager(options, this);
  }

  get clusterId(): string {
    return this.#connectionManager.clusterId;
  }

  get ancestorId(): string {
    return this.#connectionManager.connection?.status.ancestorId ?? this.clusterId;
  }

  /** The highest revision that this client has seen. */
  get revision(): number {
    return this.#connectionManager.revision;
  }

  get isWaiting(): boolean {
    return this.#calls.size > 0;
  }

  /** Whether the application waits for a response. Lease renewals and long polls do not count. */
  get isAwaited(): boolean {
    return this.#calls.size > this.#internalCalls;
  }

  /** Whether timeouts are suspended. See RouterOptions.patienceMs. */
  get isPatient(): boolean {
    return this.#options.clock.now() < this.#patientUntil;
  }

  /** The total time for which they have been suspended. */
  get waitedMs(): number {
    const endedAt = Math.min(this.#options.clock.now(), this.#patientUntil);
    return this.#earlierWaitsMs + Math.max(0, endedAt - (this.#lostAt ?? 0));
  }

  get #patientUntil(): number {
    const { patienceMs } = this.#options;
    return patienceMs === undefined || this.#lostAt === undefined ? Number.NEGATIVE_INFINITY : this.#lostAt + patienceMs;
  }

  #outlastsOutage({ call }: RoutedCall): boolean {
    return this.isPatient && call.isDefaultTimeout === true;
  }

  /** Each call starts afresh, because a blocked thread may have noticed the loss only after the call's timeout. */
  resumeTimeouts(): void {
    const now = this.#options.clock.now();
    if (this.isPatient) this.#resumedAt = now;
    for (const routed of this.#calls.values()) {
      if (!this.#outlastsOutage(routed)) continue;
      routed.timeoutAt = now + routed.call.timeoutMs;
      this.#deadlines.schedule(routed, routed.timeoutAt);
    }
    this.#earlierWaitsMs = this.waitedMs;
    this.#lostAt = undefined;
    this.#armTimer();
  }

  get canSwitch(): boolean {
    return this.#snapshots.size === 0 && this.#inFlightChanges + this.#inFlightPublishes === 0;
  }

  post(message: ToNode): void {
    try {
      this.#route(message);
    } catch (error) {
      this.#onError(error);
    }
  }

  /** Calls are posted in batches, so there is nothing to gain by holding one back. */
  flush(): void {
    this.#connectionManager.connection?.flush?.();
  }

  /** Timers and sockets drive the router, so a failed assertion must stop this client instead of propagating. */
  #onError(error: unknown): void {
    if (!(error instanceof InvariantError)) throw error;
    this.#failure = asEngineError(error);
    this.#options.log({ level: "error", message: "the client has stopped", fields: { reason: error.message } });
    this.#session.reset();
    this.#disconnect();
    this.#failAll(this.#failure);
  }

  #route(message: ToNode): void {
    if (message.kind === "watch") {
      if (this.#failure !== undefined)
        return this.#listener.onResponse({ kind: "failed", call: message.call, error: toWire(this.#failure) });
      const watch = new ResumableWatch(message);
      this.#watches.set(message.call, watch);
      if (this.#connectionManager.connection !== undefined) watch.open(this.#connectionManager.connection, this.revision);
    } else if (message.kind === "watchCredit") {
      for (let i = 0; i < message.watches.length; i++) this.#watches.get(message.watches[i]!)?.credit(message.bytes[i]!);
    } else if (message.kind === "watchProgress") this.#watches.get(message.watch)?.requestProgress();
    else if (message.kind === "cancel") this.#cancel(message.call);
    else if ("call" in message && "timeoutMs" in message) {
      assert(!this.#calls.has(message.call), "pending calls have distinct IDs");
      this.#add(message, this.#listener.onResponse);
    }
  }

  /** Sends an idempotent write, such as a lease renewal. */
  write({ record, commands, timeoutMs, done, failed }: InternalWrite): void {
    this.#add({ kind: "write", call: this.#nextInternalCallId++, record, commands, timeoutMs, isUrgent: true }, (response) => {
      if (response.kind === "written") done(response.results);
      else if (response.kind === "failed") failed(fromWire(response.error));
    });
  }

  /** Asks whether the connected member leads in this term, with a linearizable read. See ConfirmLeadership. */
  confirmLeadership(term: number, timeoutMs: number, done: (confirmedAt: number | undefined) => void): void {
    const sentAt = this.#options.clock.now();
    this.#add({ kind: "members", call: this.#nextInternalCallId++, timeoutMs }, (response) => {
      const status = this.#connectionManager.connection?.status;
      if (status === undefined) return;
      if (status.term !== term || status.role !== "leader") done(undefined);
      else if (response.kind === "members" && response.members.leader === status.memberId) done(sentAt);
    });
  }

  /** Waits for pending calls and closes the session, on a best-effort basis within `timeoutMs`. */
  drain(timeoutMs: number, done: () => void): void {
    const finish = (): void => {
      timer.cancel();
      this.#onIdle = undefined;
      this.close();
      done();
    };
    const timer = this.#options.clock.setTimer(this.#connectionManager.unavailableMs < 0 ? timeoutMs : 0, finish);
    this.#onIdle = () => {
      const closeWrite = this.#session.createCloseWrite();
      if (closeWrite === undefined) finish();
      else this.write({ ...closeWrite, timeoutMs, done: () => {}, failed: () => {} });
    };
    this.#pump();
  }

  /** Closes the connection. Pending calls fail with CLOSED. */
  close(): void {
    this.#disconnect();
    for (const routed of this.#calls.values()) this.#fail(routed, new EngineError("CLOSED", "the client is closed", {}));
  }

  #disconnect(): void {
    this.#connectionManager.close();
    this.#isTokenRejected = false;
    this.#timer?.cancel();
    this.#reopenTimer?.cancel();
    for (const routed of this.#inFlight) routed.isInDoubt = true;
  }

  #add(call: UnaryNodeCall, reply: (reply: FromNode) => void): void {
    const routed = new RoutedCall(call, this.#options.clock.now(), reply);
    const rejection = this.#checkAdmission(routed);
    if (rejection !== undefined) return reply(routed.toFailure(rejection));
    this.#calls.set(call.call, routed);
    if (isInternal(call)) this.#internalCalls++;
    this.#pendingWriteBytes += writeBytesOf(routed);
    if (call.kind === "snapshot" && call.snapshot === 0) this.#snapshots.add(call.call);
    this.#deadlines.add(routed);
    this.#armTimer();
    this.#enqueue(routed);
    this.#pump();
  }

  #checkAdmission(routed: RoutedCall): EngineError | undefined {
    if (this.#failure !== undefined) return this.#failure;
    const { connection, lastError, unavailableMs } = this.#connectionManager;
    const { timeoutMs } = routed.call;
    if (unavailableMs > timeoutMs && !this.#outlastsOutage(routed) && this.#options.clock.now() - this.#resumedAt > timeoutMs) {
      if (connection === undefined) return lastError;
      const message = `no reachable member has had a leader for ${Math.round(unavailableMs)} ms`;
      if (routed.needsLeader) return new EngineError("UNAVAILABLE", message, { reason: "noQuorum" });
    }
    if (!routed.isChange || this.#pendingWriteBytes + writeBytesOf(routed) <= ROUTER_PENDING_WRITE_BYTES_MAX) return undefined;
    const max = ROUTER_PENDING_WRITE_BYTES_MAX;
    return overLimitError(`pending writes exceed ${max} bytes`, "pendingBytes", max, RETRY_AFTER_QUEUE_MS);
  }

  #enqueue(routed: RoutedCall): void {
    (routed.isChange ? this.#queuedChanges : this.#queuedOthers).add(routed);
  }

  /** Sends whatever can be sent now. Changes are sent in submission order. */
  #pump(): void {
    try {
      if (this.#failure === undefined) this.#checkAccounting();
      this.#sendQueued();
    } catch (error) {
      this.#onError(error);
    }
  }

  #checkAccounting(): void {
    const { size } = this.#calls;
    const queued = this.#queuedChanges.size + this.#queuedOthers.size;
    assert(queued + this.#inFlight.size <= size, "only pending calls are queued or in flight");
    assert(this.#deadlines.size === size, "every pending call has a deadline");
    assert(this.#inFlightChanges >= 0 && this.#inFlightChanges <= this.#inFlight.size, "changes in flight are counted once");
    assert(this.#inFlightBytes <= this.#pendingWriteBytes, "bytes in flight are also pending");
    assert(size > 0 || (this.#pendingWriteBytes === 0 && this.#internalCalls === 0), "an idle router holds no budget");
  }

  #sendQueued(): void {
    if (this.#isTokenRejected && this.#inFlightChanges + this.#inFlightPublishes === 0)
      this.#connectionManager.drop("the member rejected the auth token");
    const { connection, isSwitching } = this.#connectionManager;
    if (this.#calls.size === 0) return this.#onIdle?.();
    if (connection === undefined || connection.isDraining === true || this.#isTokenRejected) return;
    for (const routed of this.#queuedOthers) {
      if (this.#inFlight.size - this.#inFlightChanges - this.#inFlightWaits >= ROUTER_IN_FLIGHT_CALLS_MAX) break;
      if (isSwitching && routed.call.kind === "publish") continue;
      if (this.#resetRecovery.admits(routed)) this.#send(routed, connection);
    }
    // A change that waits here for a leader can still fail with the guarantee that it was not
    // applied.
    if (isSwitching || !connection.status.ready) return;
    for (const routed of this.#queuedChanges) {
      if (this.#inFlightChanges >= ROUTER_IN_FLIGHT_CALLS_MAX || this.#inFlightBytes >= ROUTER_IN_FLIGHT_BYTES_MAX) break;
      if (!this.#resetRecovery.admits(routed) || !this.#assignSequenceNumbers(routed, connection)) break;
      this.#send(routed, connection);
    }
  }

  /** Makes a change safe to retry, if possible. Returns false if it must wait for sequence numbers. */
  #assignSequenceNumbers(routed: RoutedCall, connection: MemberConnection): boolean {
    if (connection.protocol === "etcd") return true;
    // Removal is safe to retry because member IDs are never reused. Retries matter because removing the connected member ends the
    // connection.
    if (routed.call.kind === "changeMember") routed.isRetryable = routed.call.change.what === "remove";
    // A leadership transfer can also end the connection that carries it. A retry is a no-op if the target is already the leader.
    if (routed.call.kind === "moveLeader") routed.isRetryable = routed.call.to !== undefined;
    if (routed.call.kind !== "write" || routed.sequence !== undefined) return true;
    // A server in an attached process relays writes that are already numbered in its clients' sessions.
    if (routed.call.inSessions === true) {
      routed.isRetryable = true;
      return true;
    }
    assert(!routed.isInDoubt, "a write that may have been applied never gets new sequence numbers");
    const numbers = this.#session.assignSequence(routed.call);
    if (numbers === "closed") this.#openSession();
    if (typeof numbers === "string") return numbers === "rejected";
    routed.sequence = numbers;
    routed.isRetryable = true;
    return true;
  }

  #openSession(): void {
    if (this.#isOpeningSession) return;
    this.#isOpeningSession = true;
    this.write({
      ...this.#session.createOpenWrite(),
      timeoutMs: REMOTE_REQUEST_WAIT_MS_MAX,
      done: (results) => {
        this.#isOpeningSession = false;
        if (this.#session.onOpened(results)) return;
        const message = "session limit reached; writes will not be retried after a connection loss";
        this.#options.log({ level: "warn", message, fields: {} });
      },
      failed: ({ code, message, details }) => {
        this.#isOpeningSession = false;
        if (code !== "TIMEOUT")
          for (const routed of this.#queuedChanges) this.#fail(routed, new EngineError(code, message, details));
      },
    });
  }

  #send(routed: RoutedCall, connection: MemberConnection): void {
    assert(!this.#inFlight.has(routed), "a call has at most one attempt in flight");
    assert(routed.isRetryable || !routed.isInDoubt, "a call that may have been applied is resent only if that is safe");
    this.#dequeue(routed);
    this.#inFlight.add(routed);
    this.#resetRecovery.onSent(routed);
    this.#inFlightBytes += writeBytesOf(routed);
    if (routed.isChange) this.#inFlightChanges++;
    if (isWaitingCall(routed.call)) this.#inFlightWaits++;
    const call = { ...routed.call, timeoutMs: Math.max(0, Math.ceil(routed.timeoutAt - this.#options.clock.now())) };
    // The old connection may have reported a newer revision while this one was being dialed.
    if (connection.revision < this.revision && "minRevision" in call)
      call.minRevision = Math.max(call.minRevision, this.revision);
    if (call.kind === "publish") this.#inFlightPublishes++;
    // A local connection keeps messages in order by itself, and may relay those of remote clients, whose IDs must be preserved.
    if (call.kind === "publish" && connection.protocol !== "local") {
      const { random } = this.#options;
      this.#publisher ??= random.uint32() * 2 ** 20 + (random.uint32() >>> 12) + 1;
      call.publisher = this.#publisher;
    }
    connection.send(call);
  }

  #dequeue(routed: RoutedCall): void {
    (routed.isChange ? this.#queuedChanges : this.#queuedOthers).delete(routed);
    if (!this.#inFlight.delete(routed)) return;
    this.#inFlightBytes -= writeBytesOf(routed);
    if (routed.isChange) this.#inFlightChanges--;
    if (isWaitingCall(routed.call)) this.#inFlightWaits--;
    if (routed.call.kind === "publish") this.#inFlightPublishes--;
  }

  #remove(routed: RoutedCall, results?: Uint8Array): void {
    if (routed.sequence !== undefined) this.#session.settle(routed.sequence, results);
    this.#dequeue(routed);
    if (!this.#calls.delete(routed.call.call)) return;
    if (isInternal(routed.call)) this.#internalCalls--;
    this.#resetRecovery.forget(routed);
    this.#deadlines.remove(routed);
    this.#pendingWriteBytes -= writeBytesOf(routed);
  }

  #fail(routed: RoutedCall, error: EngineError): void {
    this.#remove(routed);
    routed.reply(routed.toFailure(error));
  }

  #cancel(id: CallId): void {
    const routed = this.#calls.get(id);
    if (routed !== undefined) this.#remove(routed);
    this.#watches.delete(id);
    this.#snapshots.delete(id);
    this.#connectionManager.connection?.send({ kind: "cancel", call: id });
    this.#pump();
  }

  onResponse(response: FromNode): void {
    if (response.kind === "status") this.#listener.onResponse(response);
    else if ("call" in response && this.#connectionManager.connection?.protocol === "d-engine" && isTokenRejection(response))
      this.#onTokenRejected(response, this.#calls.get(response.call));
    else if ("call" in response) {
      const routed = this.#calls.get(response.call);
      if (routed !== undefined) this.#onCallResponse(routed, response);
      const watch = this.#watches.get(response.call);
      if (watch?.isRetryable(response) === true) this.#scheduleReopen(watch);
      else {
        const forwarded = watch?.filter(response);
        if (forwarded !== undefined) this.#listener.onResponse(forwarded);
      }
    }
    this.#pump();
  }

  #scheduleReopen(watch: ResumableWatch): void {
    watch.detach();
    this.#reopenTimer ??= this.#options.clock.setTimer(ROUTER_WATCH_RETRY_MS, () => {
      this.#reopenTimer = undefined;
      const { connection } = this.#connectionManager;
      for (const detached of this.#watches.values())
        if (detached.isDetached && connection !== undefined) detached.open(connection, this.revision);
    });
  }

  /** Watches and reads continue on the next connection automatically, but a change or message must be requeued. */
  #onTokenRejected(response: FromNode, routed: RoutedCall | undefined): void {
    this.#isTokenRejected = true;
    if (routed?.isChange !== true && routed?.call.kind !== "publish") return;
    // An earlier attempt may still arrive, so the write must keep its sequence numbers. If the rejection came through the log,
    // the session has cached it under those numbers. A retry would only repeat it, so report it to the caller.
    if (routed.isInDoubt && response.kind === "written") return this.#onCallResponse(routed, response);
    if (!routed.isInDoubt && routed.call.kind === "write" && routed.sequence !== undefined) {
      this.#session.clearSequence(routed.call, routed.sequence);
      routed.sequence = undefined;
      routed.isRetryable = false;
    }
    this.#resetRecovery.forget(routed);
    this.#dequeue(routed);
    this.#enqueue(routed);
  }

  #onCallResponse(routed: RoutedCall, response: FromNode): void {
    routed.checkResponse(response);
    if (response.kind !== "failed") {
      this.#remove(routed, response.kind === "written" ? response.results : undefined);
      return routed.reply(response);
    }
    const { code, mayHaveApplied } = response.error;
    const hasTime = routed.call.timeoutMs > REMOTE_REQUEST_WAIT_MS_MAX && routed.timeoutAt > this.#options.clock.now();
    const isTimeout = code === "TIMEOUT" && routed.call.kind !== "snapshot";
    if (!isTimeout || !hasTime || !routed.isRetryable) return this.#fail(routed, fromWire(response.error));
    // The member timed out before the caller's deadline, so retry.
    routed.isInDoubt ||= mayHaveApplied;
    this.#resetRecovery.forget(routed);
    this.#dequeue(routed);
    this.#requeue();
  }

  /** Requeues all calls that are not in flight, in submission order. */
  #requeue(): void {
    this.#queuedChanges.clear();
    this.#queuedOthers.clear();
    for (const routed of this.#calls.values()) if (!this.#inFlight.has(routed)) this.#enqueue(routed);
  }

  onConnectionLost(error: EngineError): void {
    this.#lostAt = this.#options.clock.now();
    this.#isTokenRejected = false;
    const rejected = this.#resetRecovery.onConnectionLost(error, this.#inFlight);
    for (const routed of this.#inFlight) {
      routed.isInDoubt = true;
      if (routed.isRetryable && !rejected.has(routed)) this.#dequeue(routed);
      else this.#fail(routed, rejected.get(routed) ?? error);
    }
    this.#requeue();
  }

  onConnection(connection: MemberConnection, isRestored: boolean): void {
    this.resumeTimeouts();
    if (connection.user !== this.#user) this.#session.reset();
    this.#user = connection.user;
    if (isRestored) {
      // The sequence numbers are meaningless in the restored log, and may even belong to another
      // client.
      this.#session.reset();
      this.#watches.clear();
      const error = noEndpointError("the cluster was restored while the call was in flight");
      for (const routed of this.#queuedChanges) if (routed.isInDoubt || routed.sequence !== undefined) this.#fail(routed, error);
    }
    for (const watch of this.#watches.values()) watch.open(connection, this.revision);
    this.#listener.onConnection(connection, isRestored);
    this.#pump();
  }

  onNoChange(): void {
    const { connection, lastError } = this.#connectionManager;
    if (connection !== undefined) return this.#pump();
    if (lastError.code === "UNAUTHENTICATED") this.#failAll(lastError);
    this.#listener.onUnreachable(lastError);
  }

  /** Fails all calls and watches, for an error that waiting does not fix. */
  #failAll(error: EngineError): void {
    const watches = [...this.#watches.keys()];
    this.#watches.clear();
    for (const routed of this.#calls.values()) this.#fail(routed, error);
    for (const call of watches) this.#listener.onResponse({ kind: "failed", call, error: toWire(error) });
    this.#pump();
  }

  #armTimer(): void {
    const { clock } = this.#options;
    const deadline = this.#deadlines.first?.deadline;
    if (deadline === undefined || deadline >= this.#timerAt) return;
    this.#timer?.cancel();
    this.#timerAt = deadline;
    this.#timer = clock.setTimer(Math.max(0, deadline - clock.now()), () => this.#expire());
  }

  #expire(): void {
    const now = this.#options.clock.now();
    for (let due = this.#deadlines.first; due !== undefined && due.deadline <= now; due = this.#deadlines.first) {
      if (this.#outlastsOutage(due)) {
        this.#deadlines.schedule(due, this.#patientUntil);
        continue;
      }
      const isSent = this.#inFlight.has(due);
      if (isSent && due.deadline === due.timeoutAt) {
        // Start the grace period now: if this thread was blocked, the response may already be in
        // the socket.
        this.#deadlines.schedule(due, now + ROUTER_TIMEOUT_GRACE_MS);
        continue;
      }
      if (isSent) this.#connectionManager.connection?.send({ kind: "cancel", call: due.call.call });
      due.isInDoubt ||= isSent;
      this.#fail(due, this.#createTimeoutError(due, isSent));
    }
    this.#timerAt = Number.POSITIVE_INFINITY;
    this.#armTimer();
    this.#pump();
  }

  #createTimeoutError({ call: { timeoutMs } }: RoutedCall, isSent: boolean): EngineError {
    const { connection, lastError } = this.#connectionManager;
    if (connection === undefined && lastError.code === "UNAUTHENTICATED") return lastError;
    const waitedFor = connection?.status.ready === false ? "leader" : connection === undefined || isSent ? "connection" : "queue";
    const reason = connection === undefined ? `: ${lastError.message}` : waitedFor === "leader" ? ": no leader" : "";
    return new EngineError("TIMEOUT", `call timed out after ${timeoutMs} ms${reason}`, { timeoutMs, waitedFor });
  }
}

function writeBytesOf({ call }: RoutedCall): number {
  return call.kind === "write" ? call.record.length : 0;
}

function isInternal(call: UnaryNodeCall): boolean {
  return call.call >= INTERNAL_CALL_ID_FIRST || isWaitingCall(call);
}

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
import type { AnsweredCall } from "../../node/context/call-table.ts";
import { STREAM_CALLS_MAX, STREAM_WAIT_MS_MAX } from "../../api/remote/protocol.ts";
import { EngineError, fromWire, toWire } from "../../errors.ts";
import type { Timer } from "../../host/clock.ts";
import type { CallId, FromNode, ToNode } from "../../node/context/boundary.ts";
import type { OwnWrite } from "../../node/context/internal-write.ts";
import { DeadlineHeap } from "../../node/data/deadline-heap.ts";
import { RETRY_AFTER_QUEUE_MS } from "../../host/backoff.ts";
import { ClientSession } from "./client-session.ts";
import { LinkChoice, type LinkChoiceOptions, type LinkUser } from "./link-choice.ts";
import { noEndpoint, type MemberLink } from "./link.ts";
import { ResumedWatch } from "./resumed-watch.ts";
import { refusesToken, RoutedCall } from "./routed-call.ts";
import { StreamResets } from "./stream-resets.ts";

/**
 * Extra time for a member's timeout response to arrive, since the member knows best why a call took
 * too long.
 */
const GRACE_MS = 100;
/** Limit on the bytes of queued and in-flight writes. Further writes are rejected. */
const WRITE_BYTES_MAX: number = 256 << 20;
/** In-flight limit, applied separately to changes and to other calls so that neither starves the other. */
const SENT_MAX = STREAM_CALLS_MAX / 2;
/** No more writes are sent while this many write bytes are in flight. */
const SENT_BYTES_MAX: number = 8 << 20;
/** Delay before reopening a watch that a member could not serve. */
const WATCH_RETRY_MS = 500;
/** First ID for the router's own writes, far above those of its callers. */
const OWN_CALLS: number = 2 ** 52;

/** The consumer whose calls are routed. */
export interface RouterListener {
  onAnswer(answer: FromNode): void;
  /** Called with each new connection. After a restore, the router has dropped all watches. */
  onLink(link: MemberLink, isRestored: boolean): void;
  /** Called when no endpoint responded in a full round. The router keeps trying. */
  onUnreachable(error: EngineError): void;
}

export class Router implements LinkUser {
  readonly #options: LinkChoiceOptions;
  readonly #listener: RouterListener;
  readonly #choice: LinkChoice;
  readonly #session: ClientSession;
  /** All calls, in submission order. Each is in one of the three sets below. */
  readonly #calls = new Map<CallId, RoutedCall>();
  readonly #waitingChanges = new Set<RoutedCall>();
  readonly #waitingOthers = new Set<RoutedCall>();
  readonly #sent = new Set<RoutedCall>();
  readonly #deadlines = new DeadlineHeap<RoutedCall>();
  readonly #watches = new Map<CallId, ResumedWatch>();
  /** Backups in progress, which cannot resume on another member. */
  readonly #backups = new Set<CallId>();
  readonly #resets = new StreamResets();
  #ownCalls = 0;
  #writeBytes = 0;
  #sentBytes = 0;
  #sentChanges = 0;
  #timer: Timer | undefined;
  #reopenTimer: Timer | undefined;
  #timerAt = Number.POSITIVE_INFINITY;
  #nextOwnCall = OWN_CALLS;
  #isOpeningSession = false;
  #isTokenRefused = false;
  /** The user of the latest connection. A session may be used only by the user who opened it. */
  #user: string | undefined;
  #onIdle: (() => void) | undefined;

  /** Starts connecting. */
  constructor(options: LinkChoiceOptions, listener: RouterListener) {
    this.#options = options;
    this.#listener = listener;
    this.#session = new ClientSession(options.clock);
    this.#choice = new LinkChoice(options, this);
  }

  get clusterId(): string {
    return this.#choice.clusterId;
  }

  /** The highest revision that this client has seen. */
  get revision(): number {
    return this.#choice.revision;
  }

  get isWaiting(): boolean {
    return this.#calls.size > 0;
  }

  /** Whether the application waits for a response. Lease renewals do not count. */
  get isAwaited(): boolean {
    return this.#calls.size > this.#ownCalls;
  }

  get canMove(): boolean {
    return this.#backups.size === 0 && this.#sentChanges === 0;
  }

  post(message: ToNode): void {
    if (message.kind === "watch") {
      const watch = new ResumedWatch(message);
      this.#watches.set(message.call, watch);
      if (this.#choice.link !== undefined) watch.open(this.#choice.link, this.revision);
    } else if (message.kind === "watchCredit") {
      for (let i = 0; i < message.watches.length; i++) this.#watches.get(message.watches[i]!)?.credit(message.bytes[i]!);
    } else if (message.kind === "watchProgress") this.#watches.get(message.watch)?.requestProgress();
    else if (message.kind === "cancel") this.#cancel(message.call);
    else if ("call" in message && "timeoutMs" in message) this.#add(message, this.#listener.onAnswer);
  }

  /** Sends an idempotent write, such as a lease renewal. */
  write({ record, commands, timeoutMs, done, failed }: OwnWrite): void {
    this.#add({ kind: "write", call: this.#nextOwnCall++, record, commands, timeoutMs, isUrgent: true }, (answer) => {
      if (answer.kind === "written") done(answer.results);
      else if (answer.kind === "failed") failed(fromWire(answer.error));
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
    const timer = this.#options.clock.setTimer(this.#choice.unservedMs < 0 ? timeoutMs : 0, finish);
    this.#onIdle = () => {
      const closing = this.#session.closing();
      if (closing === undefined) finish();
      else this.write({ ...closing, timeoutMs, done: () => {}, failed: () => {} });
    };
    this.#pump();
  }

  /** Closes the connection. Pending calls fail with CLOSED. */
  close(): void {
    this.#choice.close();
    this.#isTokenRefused = false;
    this.#timer?.cancel();
    this.#reopenTimer?.cancel();
    for (const routed of this.#sent) routed.isInDoubt = true;
    for (const routed of this.#calls.values()) this.#fail(routed, new EngineError("CLOSED", "the client is closed", {}));
  }

  #add(call: AnsweredCall, answer: (answer: FromNode) => void): void {
    const routed = new RoutedCall(call, this.#options.clock.now(), answer);
    const refusal = this.#refusalOf(routed);
    if (refusal !== undefined) return answer(routed.failure(refusal));
    this.#calls.set(call.call, routed);
    if (call.call >= OWN_CALLS) this.#ownCalls++;
    this.#writeBytes += bytesOf(routed);
    if (call.kind === "backup" && call.backup === 0) this.#backups.add(call.call);
    this.#deadlines.add(routed);
    this.#armTimer();
    this.#queue(routed);
    this.#pump();
  }

  #refusalOf(routed: RoutedCall): EngineError | undefined {
    const { link, problem, unservedMs } = this.#choice;
    if (unservedMs > routed.call.timeoutMs) {
      if (link === undefined) return problem;
      const message = `no reachable member has had a leader for ${Math.round(unservedMs)} ms`;
      if (routed.needsLeader) return new EngineError("UNAVAILABLE", message, { reason: "noQuorum" });
    }
    if (!routed.isChange || this.#writeBytes + bytesOf(routed) <= WRITE_BYTES_MAX) return undefined;
    const details = { limit: "pendingBytes", max: WRITE_BYTES_MAX, retryAfterMs: RETRY_AFTER_QUEUE_MS };
    return new EngineError("OVERLOADED", `pending writes exceed ${WRITE_BYTES_MAX} bytes`, details);
  }

  #queue(routed: RoutedCall): void {
    (routed.isChange ? this.#waitingChanges : this.#waitingOthers).add(routed);
  }

  /** Sends whatever can be sent now. Changes are sent in submission order. */
  #pump(): void {
    if (this.#isTokenRefused && this.#sentChanges === 0) this.#choice.drop("the member rejected the auth token");
    const { link, isMoving } = this.#choice;
    if (this.#calls.size === 0) return this.#onIdle?.();
    if (link === undefined || link.isDraining === true || this.#isTokenRefused) return;
    for (const routed of this.#waitingOthers) {
      if (this.#sent.size - this.#sentChanges >= SENT_MAX) break;
      if (this.#resets.admits(routed)) this.#send(routed, link);
    }
    // A change that waits here for a leader can still fail with the guarantee that it was not
    // applied.
    if (isMoving || !link.status.ready) return;
    for (const routed of this.#waitingChanges) {
      if (this.#sentChanges >= SENT_MAX || this.#sentBytes >= SENT_BYTES_MAX || !this.#resets.admits(routed)) break;
      if (!this.#number(routed, link)) break;
      this.#send(routed, link);
    }
  }

  /** Makes a change safe to retry, if possible. Returns false if it must wait for sequence numbers. */
  #number(routed: RoutedCall, link: MemberLink): boolean {
    if (link.protocol === "etcd") return true;
    // Removal is safe to retry because member IDs are never reused. It often ends the connection,
    // when it removes the connected member.
    if (routed.call.kind === "changeMember") routed.isRepeatable = routed.call.change.what === "remove";
    // A leadership transfer can also end its own connection. It is a no-op if the target already
    // leads.
    if (routed.call.kind === "moveLeader") routed.isRepeatable = routed.call.to !== undefined;
    if (routed.call.kind !== "write" || routed.numbers !== undefined) return true;
    const numbers = this.#session.number(routed.call);
    if (numbers === "closed") this.#openSession();
    if (typeof numbers === "string") return numbers === "refused";
    routed.numbers = numbers;
    routed.isRepeatable = true;
    return true;
  }

  #openSession(): void {
    if (this.#isOpeningSession) return;
    this.#isOpeningSession = true;
    this.write({
      ...this.#session.opening(),
      timeoutMs: STREAM_WAIT_MS_MAX,
      done: (results) => {
        this.#isOpeningSession = false;
        if (this.#session.onOpened(results)) return;
        const message = "session limit reached; writes will not be retried after a connection loss";
        this.#options.log({ level: "warn", message, fields: {} });
      },
      failed: ({ code, message, details }) => {
        this.#isOpeningSession = false;
        if (code !== "TIMEOUT")
          for (const routed of this.#waitingChanges) this.#fail(routed, new EngineError(code, message, details));
      },
    });
  }

  #send(routed: RoutedCall, link: MemberLink): void {
    this.#unqueue(routed);
    this.#sent.add(routed);
    this.#resets.onSent(routed);
    this.#sentBytes += bytesOf(routed);
    if (routed.isChange) this.#sentChanges++;
    const call = { ...routed.call, timeoutMs: Math.max(0, Math.ceil(routed.endsAt - this.#options.clock.now())) };
    // The old connection may have reported a newer revision while this one was being dialed.
    if (link.revision < this.revision && "minRevision" in call) call.minRevision = Math.max(call.minRevision, this.revision);
    link.send(call);
  }

  #unqueue(routed: RoutedCall): void {
    (routed.isChange ? this.#waitingChanges : this.#waitingOthers).delete(routed);
    if (!this.#sent.delete(routed)) return;
    this.#sentBytes -= bytesOf(routed);
    if (routed.isChange) this.#sentChanges--;
  }

  #remove(routed: RoutedCall, results?: Uint8Array): void {
    if (routed.numbers !== undefined) this.#session.settle(routed.numbers, results);
    this.#unqueue(routed);
    if (this.#calls.delete(routed.call.call) && routed.call.call >= OWN_CALLS) this.#ownCalls--;
    this.#resets.forget(routed);
    this.#deadlines.remove(routed);
    this.#writeBytes -= bytesOf(routed);
  }

  #fail(routed: RoutedCall, error: EngineError): void {
    this.#remove(routed);
    routed.answer(routed.failure(error));
  }

  #cancel(id: CallId): void {
    const routed = this.#calls.get(id);
    if (routed !== undefined) this.#remove(routed);
    this.#watches.delete(id);
    this.#backups.delete(id);
    this.#choice.link?.send({ kind: "cancel", call: id });
    this.#pump();
  }

  onAnswer(answer: FromNode): void {
    if (answer.kind === "status") this.#listener.onAnswer(answer);
    else if ("call" in answer && this.#choice.link?.protocol === "d-engine" && refusesToken(answer))
      this.#onTokenRefused(answer, this.#calls.get(answer.call));
    else if ("call" in answer) {
      const routed = this.#calls.get(answer.call);
      if (routed !== undefined) this.#onCallAnswered(routed, answer);
      const watch = this.#watches.get(answer.call);
      if (watch?.survives(answer) === true) this.#reopenSoon(watch);
      else {
        const passed = watch?.pass(answer);
        if (passed !== undefined) this.#listener.onAnswer(passed);
      }
    }
    this.#pump();
  }

  /**
   * Retries a watch that the member cannot serve right now, after a delay or on the next
   * connection, whichever comes first.
   */
  #reopenSoon(watch: ResumedWatch): void {
    watch.detach();
    this.#reopenTimer ??= this.#options.clock.setTimer(WATCH_RETRY_MS, () => {
      this.#reopenTimer = undefined;
      const { link } = this.#choice;
      for (const each of this.#watches.values()) if (each.isDetached && link !== undefined) each.open(link, this.revision);
    });
  }

  /** Watches and reads continue on the next connection automatically, but a change must be requeued. */
  #onTokenRefused(answer: FromNode, routed: RoutedCall | undefined): void {
    this.#isTokenRefused = true;
    if (routed?.isChange !== true) return;
    // An earlier attempt may still arrive, so the write must keep its sequence numbers. But the
    // session caches a rejection that came through the log, so a retry would only repeat it.
    if (routed.isInDoubt && answer.kind === "written") return this.#onCallAnswered(routed, answer);
    if (!routed.isInDoubt && routed.call.kind === "write" && routed.numbers !== undefined) {
      this.#session.unnumber(routed.call, routed.numbers);
      routed.numbers = undefined;
      routed.isRepeatable = false;
    }
    this.#resets.forget(routed);
    this.#unqueue(routed);
    this.#queue(routed);
  }

  #onCallAnswered(routed: RoutedCall, answer: FromNode): void {
    routed.check(answer);
    if (answer.kind !== "failed") {
      this.#remove(routed, answer.kind === "written" ? answer.results : undefined);
      return routed.answer(answer);
    }
    const { code, mayHaveApplied } = answer.error;
    const hasTime = routed.call.timeoutMs > STREAM_WAIT_MS_MAX && routed.endsAt > this.#options.clock.now();
    const isOverdue = code === "TIMEOUT" && routed.call.kind !== "backup";
    if (!isOverdue || !hasTime || !routed.isRepeatable) return this.#fail(routed, fromWire(answer.error));
    // The member timed out before the caller's deadline, so retry.
    routed.isInDoubt ||= mayHaveApplied;
    this.#resets.forget(routed);
    this.#unqueue(routed);
    this.#requeue();
  }

  /** Requeues all calls that are not in flight, in submission order. */
  #requeue(): void {
    this.#waitingChanges.clear();
    this.#waitingOthers.clear();
    for (const routed of this.#calls.values()) if (!this.#sent.has(routed)) this.#queue(routed);
  }

  onLinkLost(error: EngineError): void {
    this.#isTokenRefused = false;
    const rejected = this.#resets.onLinkLost(error, this.#sent);
    for (const routed of this.#sent) {
      routed.isInDoubt = true;
      if (routed.isRepeatable && !rejected.has(routed)) this.#unqueue(routed);
      else this.#fail(routed, rejected.get(routed) ?? error);
    }
    this.#requeue();
  }

  onLink(link: MemberLink, isRestored: boolean): void {
    if (link.user !== this.#user) this.#session.forget();
    this.#user = link.user;
    if (isRestored) {
      // The sequence numbers are meaningless in the restored log, and may even belong to another
      // client.
      this.#session.forget();
      this.#watches.clear();
      const error = noEndpoint("the cluster was restored while the call was in flight");
      for (const routed of this.#waitingChanges) if (routed.isInDoubt || routed.numbers !== undefined) this.#fail(routed, error);
    }
    for (const watch of this.#watches.values()) watch.open(link, this.revision);
    this.#listener.onLink(link, isRestored);
    this.#pump();
  }

  onNoChange(): void {
    const { link, problem } = this.#choice;
    if (link !== undefined) return this.#pump();
    if (problem.code === "UNAUTHENTICATED") this.#failAll(problem);
    this.#listener.onUnreachable(problem);
  }

  /** Fails all calls and watches, because waiting does not fix rejected credentials. */
  #failAll(error: EngineError): void {
    const watches = [...this.#watches.keys()];
    this.#watches.clear();
    for (const routed of this.#calls.values()) this.#fail(routed, error);
    for (const call of watches) this.#listener.onAnswer({ kind: "failed", call, error: toWire(error) });
    this.#pump();
  }

  #armTimer(): void {
    const { clock } = this.#options;
    const at = this.#deadlines.first?.deadline;
    if (at === undefined || at >= this.#timerAt) return;
    this.#timer?.cancel();
    this.#timerAt = at;
    this.#timer = clock.setTimer(Math.max(0, at - clock.now()), () => this.#expire());
  }

  #expire(): void {
    const now = this.#options.clock.now();
    for (let due = this.#deadlines.first; due !== undefined && due.deadline <= now; due = this.#deadlines.first) {
      const isSent = this.#sent.has(due);
      if (isSent && due.deadline === due.endsAt) {
        // Start the grace period now: if this thread was blocked, the response may already be in
        // the socket.
        this.#deadlines.remove(due);
        due.deadline = now + GRACE_MS;
        this.#deadlines.add(due);
        continue;
      }
      if (isSent) this.#choice.link?.send({ kind: "cancel", call: due.call.call });
      due.isInDoubt ||= isSent;
      this.#fail(due, this.#timeoutOf(due, isSent));
    }
    this.#timerAt = Number.POSITIVE_INFINITY;
    this.#armTimer();
    this.#pump();
  }

  #timeoutOf({ call: { timeoutMs } }: RoutedCall, isSent: boolean): EngineError {
    const { link, problem } = this.#choice;
    if (link === undefined && problem.code === "UNAUTHENTICATED") return problem;
    const waitedFor = link?.status.ready === false ? "leader" : link === undefined || isSent ? "connection" : "queue";
    const reason = link === undefined ? `: ${problem.message}` : waitedFor === "leader" ? ": no leader" : "";
    return new EngineError("TIMEOUT", `call timed out after ${timeoutMs} ms${reason}`, { timeoutMs, waitedFor });
  }
}

function bytesOf({ call }: RoutedCall): number {
  return call.kind === "write" ? call.record.length : 0;
}

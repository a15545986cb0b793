/**
 * Sends calls to the node on behalf of one caller. Writes carry the caller through the log. All
 * other calls are authorized before they are sent, and reads again when their response arrives.
 */
import { accountOf, type Caller } from "../../core/kv/accounts/caller.ts";
import { NEEDS_ADMIN, type Need } from "../../core/kv/accounts/judge.ts";
import { quotaOf } from "../../core/kv/accounts/user-quota.ts";
import { withCaller, type CommandBatch } from "../../core/kv/commands/command.ts";
import { asEngineError, EngineError } from "../../errors.ts";
import { TIMER_MS_MAX, type Clock } from "../../host/clock.ts";
import type { CallId, FromNode, ToNode } from "../../node/context/boundary.ts";
import { isHeldCall } from "../../node/context/call-table.ts";
import type { AuditLog } from "../audit/audit-log.ts";
import { failure } from "../caller-stack.ts";
import { accountError } from "../calls/account-errors.ts";
import { EngineContext } from "../calls/call-context.ts";
import { CallSender, type Asked, type Freshness, type ReadWaiter, type WriteWaiter } from "../calls/call-sender.ts";
import type { Calls } from "../calls/calls.ts";
import type { WatchRights } from "../watches/judged-watch.ts";
import { auditDenial, AuditedCall } from "./audited-calls.ts";
import { mustCatchUpFor, needsOfAnswer, needsOfCall } from "./call-needs.ts";
import type { Gate } from "./gate.ts";
import { limitError } from "../calls/limit-errors.ts";
import { takeCommands, throttled } from "./throttled-calls.ts";

/** Returns a context in which the engine's calls run as `caller`. */
export function userContext(own: EngineContext, gate: Gate, caller: Caller): EngineContext<UserCalls> {
  return new EngineContext({ calls: new UserCalls(own, gate, caller), clock: own.clock, settings: own.settings });
}

/** An unbatched request. */
interface Question {
  readonly call: CallId;
  readonly asked: ToNode;
  readonly needs: readonly Need[];
  readonly timeoutMs: number;
  readonly isWrite: boolean;
}

export class UserCalls extends CallSender implements WatchRights {
  readonly caller: Caller;
  readonly resultBytesMax: number;
  readonly #calls: Calls;
  readonly #clock: Clock;
  readonly #gate: Gate;
  readonly #audit: AuditLog | undefined;
  /** In-flight requests that must be reported to the audit log. */
  readonly #audited = new Map<CallId, AuditedCall>();
  /** Requests waiting on the auth cache. */
  readonly #waiting = new Set<CallId>();
  /** Keeps writes and backup chunks in order. Settles once all waiting ones have been sent. */
  #lastOrdered: Promise<unknown> | undefined;
  readonly #ends = new Set<(error: EngineError) => void>();
  #isClosed = false;
  /** The batch into which the caller packs its command. */
  #batch: CommandBatch | undefined;

  constructor({ calls, clock, settings }: EngineContext, gate: Gate, caller: Caller) {
    super();
    this.caller = caller;
    this.resultBytesMax = settings.answerBytesMax;
    this.#calls = calls;
    this.#clock = clock;
    this.#gate = gate;
    this.#audit = gate.audit;
  }

  get featureLevel(): number {
    return this.#calls.featureLevel;
  }

  set featureLevel(level: number) {
    this.#calls.featureLevel = level;
  }

  writes(timeoutMs: number, isUrgent?: boolean, isOfAccounts = false): CommandBatch {
    this.#checkOpen();
    this.#gate.openSoon();
    return (this.#batch = this.#calls.writes(timeoutMs, isUrgent, isOfAccounts && this.#gate.isAdmin(this.caller)));
  }

  wrote(waiter: WriteWaiter): void {
    const { throttle } = this.#gate;
    const batch = this.#batch!;
    this.#batch = undefined;
    const excess = throttle.isActive ? takeCommands(throttle, this.caller, batch.lastCommand())[0] : undefined;
    if (excess === undefined) return this.#calls.wrote(waiter, this.caller);
    batch.removeLast();
    // Waiters do not expect a result before wrote() returns.
    void Promise.resolve().then(() => waiter.reject(limitError(excess)));
  }

  read(key: Uint8Array, options: Freshness, waiter: ReadWaiter): void {
    this.#checkOpen();
    const where = new Uint8Array(key);
    const needs: readonly Need[] = [{ kind: "read", where }];
    const judged: ReadWaiter = {
      take: (answer, revision) => {
        const refusal = this.#gate.refusal(this.caller, needs);
        if (refusal === undefined) waiter.take(answer, revision);
        else waiter.reject(this.#noted("Range", needs, refusal));
      },
      reject: (error) => waiter.reject(error),
    };
    const send = (): void => {
      const { throttle } = this.#gate;
      const excess = throttle.isActive ? throttle.take(this.caller, needs) : undefined;
      if (excess !== undefined) throw limitError(excess);
      this.#calls.read(where, options, judged);
    };
    if (this.allows(needs)) return send();
    this.#admitWithin(options.timeoutMs, needs, false)
      .then(send)
      .catch((error: unknown) => waiter.reject(this.#noted("Range", needs, asEngineError(error))));
  }

  ask<K extends FromNode["kind"]>(timeoutMs: number, question: (call: CallId) => ToNode, isWrite = false): Asked<K> {
    this.#checkOpen();
    const call = this.#calls.newId();
    const asked = question(call);
    const needs = needsOfCall(asked);
    if (this.#audit === undefined) return this.#ask<K>({ call, asked, needs, timeoutMs, isWrite });
    const audited = new AuditedCall(this.#audit, this.caller, asked, needs);
    const { reply } = this.#ask<K>({ call, asked, needs, timeoutMs, isWrite });
    this.#audited.set(call, audited);
    void reply.then(
      (answer) => this.#audited.delete(call) && audited.onAnswer(answer),
      (error: unknown) => this.#audited.delete(call) && audited.onError(asEngineError(error)),
    );
    return { call, reply };
  }

  #ask<K extends FromNode["kind"]>({ call, asked: message, needs, timeoutMs, isWrite }: Question): Asked<K> {
    const send = (): Asked<K>["reply"] => {
      const { reply } = this.#calls.askAs<K>(call, timeoutMs, () => this.#sendable(message, needs), isWrite);
      return isWrite ? reply : reply.then((answer) => this.#judged(message, needs, answer));
    };
    const mustCatchUp = mustCatchUpFor(message);
    const isOrdered = message.kind === "backup" || message.kind === "write";
    const before = isOrdered ? this.#lastOrdered : undefined;
    if (before === undefined && !mustCatchUp && this.allows(needs)) return { call, reply: send() };
    this.#waiting.add(call);
    const own = this.#admitWithin(timeoutMs, needs, mustCatchUp);
    const admitted = before === undefined ? own : Promise.all([before, own]);
    const reply = new Promise<Awaited<Asked<K>["reply"]>>((resolve) => {
      const sent = admitted
        .then(() => {
          if (this.#waiting.has(call)) resolve(send());
        })
        .catch((error: unknown) => {
          if (this.#waiting.has(call)) resolve(failure(asEngineError(error)));
        })
        .finally(() => {
          this.#waiting.delete(call);
          if (this.#waiting.size === 0) this.#lastOrdered = undefined;
        });
      if (isOrdered) this.#lastOrdered = Promise.all([before, sent]);
    });
    return { call, reply };
  }

  /** Returns the call as it is sent to the node. Throws OVERLOADED if it exceeds a limit. */
  #sendable(asked: ToNode, needs: readonly Need[]): ToNode {
    const { caller } = this;
    const gate = this.#gate;
    const call = gate.throttle.isActive ? throttled(gate.throttle, caller, asked, needs) : asked;
    if (call.kind === "inspect" && !gate.allows(caller, NEEDS_ADMIN)) {
      // Limits reveal user names and prefixes, so only administrators see those of others.
      const user = accountOf(caller);
      return { ...call, limitsOf: user === undefined ? undefined : { user } };
    }
    if (call.kind === "range" && call.pin) return { ...call, quota: quotaOf(gate.accounts, caller, "scansMax") };
    if (call.kind !== "write") return call;
    const isOfAccounts = call.isOfAccounts === true && gate.isAdmin(caller);
    return { ...call, record: withCaller(call.record, call.commands, caller), isOfAccounts };
  }

  #judged<T extends FromNode>(message: ToNode, needs: readonly Need[], answer: T): T {
    if (this.#gate.isOpenTo(this.caller)) return answer;
    const refusal = this.#gate.refusal(this.caller, needs);
    // The error must not reveal a key that appears only in the response.
    const denied = refusal ?? (this.#gate.refusal(this.caller, needsOfAnswer(answer)) && accountError("readDenied"));
    if (denied === undefined) return answer;
    if (isHeldCall(message) && "call" in message) this.tell({ kind: "cancel", call: message.call });
    throw denied;
  }

  #admitWithin(timeoutMs: number, needs: readonly Need[], mustCatchUp: boolean): Promise<void> {
    return new Promise((resolve, reject) => {
      const timer = this.#clock.setTimer(Math.min(timeoutMs, TIMER_MS_MAX), () => {
        const details = { timeoutMs, waitedFor: "leader" } as const;
        reject(
          new EngineError(
            "TIMEOUT",
            `timed out after ${timeoutMs} ms waiting for the leader to confirm the user's permissions`,
            details,
          ),
        );
      });
      void this.#gate
        .admit(this.caller, needs, mustCatchUp)
        .then(resolve, reject)
        .finally(() => timer.cancel());
    });
  }

  tell(message: ToNode): void {
    this.#calls.tell(message);
  }

  cancel(call: CallId): void {
    this.#audited.get(call)?.onCancel();
    this.#audited.delete(call);
    this.#waiting.delete(call);
    this.#calls.cancel(call);
  }

  allows(needs: readonly Need[]): boolean {
    return !this.#isClosed && this.#gate.allows(this.caller, needs);
  }

  seemsDenied(needs: readonly Need[]): boolean {
    return !this.#gate.isInDoubt && this.#gate.refusal(this.caller, needs) !== undefined;
  }

  async admit(needs: readonly Need[]): Promise<void> {
    await this.#gate.admit(this.caller, needs).catch((error: unknown) => {
      throw this.#noted("Watch", needs, error);
    });
    this.#checkOpen();
  }

  holdWatch(needs: readonly Need[], onEnd: (error: EngineError) => void): () => void {
    return this.hold(needs, onEnd, this.#gate.throttle.countWatch(this.caller, needs));
  }

  hold(needs: readonly Need[], onEnd: (error: EngineError) => void, onReleased?: () => void): () => void {
    const release = (): void => {
      onReleased?.();
      this.#ends.delete(end);
      releaseAtGate();
    };
    const end = (error: EngineError): void => {
      release();
      onEnd(this.#noted("Watch", needs, error));
    };
    const releaseAtGate = this.#gate.hold(this.caller, needs, end);
    this.#ends.add(end);
    return release;
  }

  /** Cancels watches and rejects later calls. In-flight calls continue. */
  close(): void {
    this.#isClosed = true;
    for (const end of this.#ends) end(userClosedError());
  }

  /** Audits the error if it is a denial, and returns it. */
  #noted<T>(operation: string, needs: readonly Need[], error: T): T {
    auditDenial(this.#audit, { caller: this.caller, operation, needs }, error);
    return error;
  }

  #checkOpen(): void {
    if (this.#isClosed) throw userClosedError();
  }
}

function userClosedError(): EngineError {
  return new EngineError("CLOSED", "user client is closed", {});
}

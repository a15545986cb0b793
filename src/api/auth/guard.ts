/**
 * Authentication and authorization middleware for every method, over gRPC, the JSON gateway and
 * WebSockets alike. It identifies the caller and authorizes the request according to the method's
 * rule. Checks run in etcd's order: request validation, token, permissions, and only then the data.
 */
import type { AuditLog } from "../../client/audit/audit-log.ts";
import { auditDenial } from "../../client/auth/audited-calls.ts";
import type { Gate } from "../../client/auth/gate.ts";
import { ANONYMOUS, BAD_TOKEN, type Caller } from "../../core/kv/accounts/caller.ts";
import { NEEDS_NOTHING, type Need } from "../../core/kv/accounts/judge.ts";
import { EngineError } from "../../errors.ts";
import { TIMER_MS_MAX, type Clock, type Timer } from "../../host/clock.ts";
import {
  GrpcStatus,
  Later,
  LongMessage,
  RpcError,
  type CallContext,
  type LaterListener,
  type MethodKind,
} from "../../rpc/index.ts";
import type { Backend } from "../backend.ts";
import { etcdError, wireError } from "../etcd-errors.ts";
import type { Login, Logins } from "../logins/logins.ts";
import { HeldCall } from "./held-call.ts";
import type { Rule } from "./rule.ts";
import { limitError } from "../../client/calls/limit-errors.ts";

/** The handler of any method (ServiceHandlers). */
// oxlint-disable-next-line typescript/no-explicit-any -- requests and calls of one method agree; a table of all cannot say so
export type CallerHandler = (request: any, call: any, caller: Caller) => unknown;

const RECIPE_DENIALS: ReadonlySet<string> = new Set([etcdError("noUser").message, etcdError("permissionDenied").message]);

/** Guards a single method. */
export class Guard {
  readonly #backend: Backend;
  readonly #audit: AuditLog | undefined;
  /** The method's name in the audit log. */
  readonly #operation: string;
  readonly #gate: Gate;
  readonly #clock: Clock;
  readonly #txnOpsMax: number;
  readonly #logins: Logins;
  readonly #kind: MethodKind;
  readonly #rule: Rule<unknown>;
  readonly #handler: CallerHandler;

  constructor(
    { backend, logins }: { readonly backend: Backend; readonly logins: Logins },
    method: {
      readonly operation: string;
      readonly kind: MethodKind;
      readonly rule: Rule<never>;
      readonly handler: CallerHandler;
    },
  ) {
    this.#backend = backend;
    this.#audit = backend.internals.gate.audit;
    this.#operation = method.operation;
    this.#gate = backend.internals.gate;
    this.#clock = backend.clock;
    this.#txnOpsMax = backend.txnOpsMax;
    this.#logins = logins;
    this.#kind = method.kind;
    this.#rule = method.rule as Rule<unknown>;
    // A bidirectional handler takes only the call, with no separate request.
    this.#handler = method.kind === "bidi" ? (_request, call, caller) => method.handler(call, caller, caller) : method.handler;
  }

  /** Wraps the handler. Most calls are admitted synchronously. */
  serve(request: unknown, given: CallContext): unknown {
    const call = this.#kind === "bidi" ? (request as CallContext) : given;
    const { judging } = this.#rule;
    if (judging === "open") return this.#serveOpen(request, call);
    const login = this.#logins.identify(call);
    if (login instanceof Promise || judging === "settled") return this.#serveLater(request, call, login);
    if (this.#gate.isOpenTo(login.caller)) return this.#run(request, call, login, undefined);
    const needs = this.#needs(request);
    const isAllowed = this.#gate.allows(login.caller, needs) && !this.#mayMissCertificate(call);
    return isAllowed ? this.#run(request, call, login, needs) : this.#serveLater(request, call, login);
  }

  #serveOpen(request: unknown, call: CallContext): unknown {
    const release = this.#backend.waitingRequests.keep(request, call);
    let result: unknown;
    try {
      result = this.#handler(request, call, ANONYMOUS);
      return result instanceof Promise ? result.finally(release) : result;
    } finally {
      if (!(result instanceof Promise)) release();
    }
  }

  #needs(request: unknown): readonly Need[] {
    return this.#rule.needs(request, this.#txnOpsMax);
  }

  /** A lagging member may think that auth is disabled, and treat a client with a certificate as anonymous. */
  #mayMissCertificate(call: CallContext): boolean {
    return this.#gate.isInDoubt && this.#rule.judging !== "read" && call.peer.certificate !== undefined;
  }

  async #serveLater(request: unknown, call: CallContext, identified: Login | Promise<Login>): Promise<unknown> {
    // Request validation comes first, and may throw before the token check is awaited.
    if (identified instanceof Promise) identified.catch(() => {});
    const needs = this.#needs(request);
    const isOfUser = !(identified instanceof Promise) && identified.caller.user !== "";
    const release = this.#backend.waitingRequests.keep(request, call, isOfUser);
    let login: Login;
    try {
      login = await this.#admit(call, identified, needs);
    } catch (error) {
      if (this.#audit !== undefined) this.#noteDenial(this.#located(await callerOf(identified), call), needs, error);
      throw this.#wireError(error);
    } finally {
      release();
    }
    if (call.isCancelled) throw etcdError("cancelled");
    const held = this.#isHeld ? new HeldCall(call, this.#kind !== "unary") : undefined;
    const result = this.#run(request, call, login, needs, held);
    if (result instanceof Later) return result.promise();
    // Resolving now would end a stream that its handler intends to end itself.
    if (!(result instanceof Promise) && this.#kind !== "unary") await held?.ended;
    return result;
  }

  async #admit(call: CallContext, identified: Login | Promise<Login>, needs: readonly Need[]): Promise<Login> {
    const gate = this.#gate;
    await gate.open();
    let login = await this.#orBadToken(identified);
    const mustCatchUp = this.#rule.judging === "settled" || this.#mayMissCertificate(call);
    // As in etcd, a bad token is reported by each watch on the stream.
    if (login.caller === BAD_TOKEN) return login;
    if (login.caller !== ANONYMOUS) await gate.admit(login.caller, needs, mustCatchUp);
    else {
      if (mustCatchUp || !gate.allows(ANONYMOUS, needs)) await gate.catchUp(ANONYMOUS);
      // The member may have only just learned that auth is enabled, which gives the caller an
      // identity.
      login = await this.#orBadToken(this.#logins.identify(call));
      if (login.caller !== BAD_TOKEN) await gate.admit(login.caller, needs);
    }
    return login;
  }

  async #orBadToken(identified: Login | Promise<Login>): Promise<Login> {
    try {
      const login = await identified;
      const isBad = this.#rule.judging === "inBand" && this.#gate.refusal(login.caller, NEEDS_NOTHING) !== undefined;
      return isBad ? { ...login, caller: BAD_TOKEN } : login;
    } catch (error) {
      if (this.#rule.judging !== "inBand" || !EngineError.is(error, "UNAUTHENTICATED")) throw error;
      return { caller: BAD_TOKEN, endsAtMs: Infinity };
    }
  }

  get #isHeld(): boolean {
    return this.#rule.judging === "held" || this.#rule.judging === "inBand";
  }

  /** Runs the handler of an admitted call. `needs` is undefined while auth is disabled. */
  #run(request: unknown, call: CallContext, admitted: Login, needs: readonly Need[] | undefined, held?: HeldCall): unknown {
    const { judging, isRecipe } = this.#rule;
    if (admitted.caller.user !== "") this.#backend.onUserCall(call.peer);
    const login =
      this.#audit === undefined ? admitted : { endsAtMs: admitted.endsAtMs, caller: this.#located(admitted.caller, call) };
    if (this.#gate.throttle.isActive) this.#count(request, login.caller, needs);
    if (judging === "write" && isRecipe !== true) return this.#handler(request, call, login.caller);
    const result = this.#isHeld
      ? this.#runHeld(request, held ?? new HeldCall(call, this.#kind !== "unary"), login, needs ?? this.#needs(request))
      : judging === "read"
        ? this.#runRead(request, call, login.caller, needs)
        : this.#handler(request, call, login.caller);
    if (isRecipe !== true || !(result instanceof Promise)) return result;
    return result.catch((error: unknown) => Promise.reject(this.#wireError(error) as Error));
  }

  /** Throws if the request counts as an operation and exceeds the rate limit of its user or a prefix. */
  #count(request: unknown, caller: Caller, needs: readonly Need[] | undefined): void {
    if (this.#rule.isOperation?.(request, this.#txnOpsMax) !== true) return;
    const excess = this.#gate.throttle.take(caller, needs ?? this.#needs(request));
    if (excess !== undefined) throw this.#wireError(limitError(excess));
  }

  #runRead(request: unknown, call: CallContext, caller: Caller, needs: readonly Need[] | undefined): unknown {
    const { version } = this.#gate.accounts;
    const result = this.#handler(request, call, caller);
    if (result instanceof Later) return new JudgedAnswer(this, { request, caller, needs, version }, result);
    if (!(result instanceof Promise)) return result;
    return result.then((answer: unknown) => {
      const refusal = this.refusalOfAnswer({ request, caller, needs, version });
      if (refusal === undefined) return answer;
      // Releases the revision pinned for the remaining chunks.
      if (answer instanceof LongMessage) void answer.pieces[Symbol.asyncIterator]().return?.();
      throw refusal as Error;
    });
  }

  /** Reauthorizes a completed read if the auth store has changed since it was admitted. */
  refusalOfAnswer({ request, caller, needs, version }: AdmittedRead): unknown {
    if (this.#gate.accounts.version === version) return undefined;
    const needed = needs ?? this.#needs(request);
    const refusal = this.#gate.refusal(caller, needed);
    this.#noteDenial(caller, needed, refusal);
    return wireError(refusal);
  }

  #runHeld(request: unknown, call: HeldCall, { caller, endsAtMs }: Login, needs: readonly Need[]): unknown {
    const abort = (error: unknown): void => {
      this.#noteDenial(caller, needs, error);
      call.abort(this.#wireError(error) as RpcError);
    };
    const uncount = this.#rule.isWatch === true ? this.#countWatch(caller, needs) : undefined;
    let timer: Timer | undefined;
    const onRefused = (error: EngineError): void => {
      const { graceMs } = this.#rule;
      if (graceMs === undefined || error.code !== "UNAUTHENTICATED") return abort(error);
      timer?.cancel();
      timer = this.#clock.setTimer(Math.max(0, Math.min(graceMs, endsAtMs - this.#clock.wallNow())), () => abort(error));
    };
    const release = this.#rule.judging === "held" ? this.#gate.hold(caller, needs, onRefused) : undefined;
    if (endsAtMs !== Infinity) {
      timer = this.#clock.setTimer(Math.min(TIMER_MS_MAX, endsAtMs - this.#clock.wallNow()), () =>
        abort(etcdError("tokenEnded")),
      );
      timer.unref?.();
    }
    void call.ended.then(() => {
      release?.();
      uncount?.();
      timer?.cancel();
    });
    try {
      const result = this.#handler(request, call, caller);
      if (!(result instanceof Promise)) return result;
      return result
        .then((answer: unknown) => (call.reason === undefined || this.#kind !== "unary" ? answer : Promise.reject(call.reason)))
        .finally(() => call.finish());
    } catch (error) {
      call.finish();
      throw error;
    }
  }

  /** Throws if the user or a prefix has reached its watch limit. */
  #countWatch(caller: Caller, needs: readonly Need[]): () => void {
    try {
      return this.#gate.throttle.countWatch(caller, needs);
    } catch (error) {
      throw this.#wireError(error);
    }
  }

  /** Returns the caller with its address, for the audit log. */
  #located(caller: Caller, { peer }: CallContext): Caller {
    return { ...caller, address: peer.address };
  }

  /** Audits only the guard's own denials. A handler's denials are audited where they occur. */
  #noteDenial(caller: Caller, needs: readonly Need[], error: unknown): void {
    auditDenial(this.#audit, { caller, operation: this.#operation, needs }, error);
  }

  #wireError(error: unknown): unknown {
    const wire = wireError(error);
    const isUnknown = this.#rule.isRecipe === true && RpcError.is(wire) && RECIPE_DENIALS.has(wire.message);
    return isUnknown ? new RpcError(GrpcStatus.UNKNOWN, wire.message) : wire;
  }
}

/** Resolves to the anonymous caller if the token is bad. */
function callerOf(identified: Login | Promise<Login>): Promise<Caller> {
  return Promise.resolve(identified).then(
    ({ caller }) => caller,
    () => ANONYMOUS,
  );
}

/** A read, with the auth store version under which it was admitted. */
export interface AdmittedRead {
  readonly request: unknown;
  readonly caller: Caller;
  readonly needs: readonly Need[] | undefined;
  readonly version: number;
}

/** Forwards a read's response unless the permission was revoked in the meantime. */
class JudgedAnswer extends Later<unknown> implements LaterListener {
  readonly #guard: Guard;
  readonly #read: AdmittedRead;

  constructor(guard: Guard, read: AdmittedRead, answer: Later<unknown>) {
    super();
    this.#guard = guard;
    this.#read = read;
    answer.listen(this);
  }

  onResponse(response: unknown): void {
    const refusal = this.#guard.refusalOfAnswer(this.#read);
    if (refusal === undefined) this.succeed(response);
    else this.fail(refusal);
  }

  onError(error: unknown): void {
    this.fail(error);
  }
}

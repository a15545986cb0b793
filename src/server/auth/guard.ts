/**
 * Authentication and authorization middleware for every method, over gRPC, the JSON gateway and
 * WebSockets alike. It identifies the caller and authorizes the request according to the method's
 * rule. Checks run in etcd's order: request validation, token, permissions, and only then the data.
 */
import { auditDenial } from "../../engine/audit/audited-calls.ts";
import type { AuthCache } from "../../engine/auth/auth-cache.ts";
import { ANONYMOUS, BAD_TOKEN, type Caller } from "../../core/kv/auth/caller.ts";
import { REQUIRES_NOTHING, type RequiredPermission } from "../../core/kv/auth/authorizer.ts";
import { EngineError, messageOf } from "../../errors.ts";
import { TIMER_MS_MAX, type Timer } from "../../host/time/clock.ts";
import {
  GrpcStatus,
  DeferredResponse,
  LongMessage,
  RpcError,
  type CallContext,
  type DeferredResponseListener,
  type MethodKind,
} from "../../rpc/index.ts";
import type { Backend } from "../grpc/backend.ts";
import { etcdError, toWireError, isEtcdError } from "../grpc/etcd-errors.ts";
import type { Login, Authenticator } from "./authenticator.ts";
import { AbortableCall } from "./abortable-call.ts";
import type { Rule } from "./rule.ts";
import { rateLimitError } from "../../client/calls/limit-errors.ts";

/** The handler of any method. Its request and call types agree per method, which a shared table cannot express. */
export type CallerHandler = (request: any, call: any, caller: Caller) => unknown;

type Permissions = readonly RequiredPermission[];

interface GuardedMethod {
  /** The name in the audit log. */
  readonly operation: string;
  readonly kind: MethodKind;
  readonly rule: Rule<any>;
  /** For a bidirectional method, the call stands in for the request too. */
  readonly handler: CallerHandler;
}

export class Guard {
  readonly #backend: Backend;
  readonly #authCache: AuthCache;
  readonly #authenticator: Authenticator;
  readonly #method: GuardedMethod;
  readonly #rule: Rule<unknown>;

  constructor(backend: Backend, authenticator: Authenticator, method: GuardedMethod) {
    this.#backend = backend;
    this.#authCache = backend.authCache;
    this.#authenticator = authenticator;
    this.#method = method;
    this.#rule = method.rule;
  }

  /** Wraps the handler. Most calls are admitted synchronously. */
  serve(request: unknown, context: CallContext): unknown {
    const call = this.#method.kind === "bidi" ? (request as CallContext) : context;
    const { mode } = this.#rule;
    if (mode === "open") return this.#serveOpen(request, call);
    const login = this.#authenticator.identify(call);
    if (login instanceof Promise || mode === "linearizable") return this.#serveAsync(request, call, login);
    if (this.#authCache.isUnrestricted(login.caller)) return this.#run(request, call, login, undefined);
    const required = this.#requiredPermissions(request);
    const isAllowed = this.#authCache.allows(login.caller, required) && !this.#mayMissCertificate(call);
    return isAllowed ? this.#run(request, call, login, required) : this.#serveAsync(request, call, login);
  }

  #serveOpen(request: unknown, call: CallContext): unknown {
    const release = this.#backend.waitingRequests.reserve(request, call);
    let result: unknown;
    try {
      result = this.#method.handler(request, call, ANONYMOUS);
      return result instanceof Promise ? result.finally(release) : result;
    } finally {
      if (!(result instanceof Promise)) release();
    }
  }

  #requiredPermissions(request: unknown): Permissions {
    return this.#rule.requiredPermissions(request, this.#backend.maxTxnOps);
  }

  /** A lagging member may think that auth is disabled, and treat a client with a certificate as anonymous. */
  #mayMissCertificate(call: CallContext): boolean {
    return this.#authCache.isAuthStateUnknown && this.#rule.mode !== "read" && call.peer.certificate !== undefined;
  }

  async #serveAsync(request: unknown, call: CallContext, identity: Login | Promise<Login>): Promise<unknown> {
    // Request validation comes first, and may throw before the token check is awaited.
    if (identity instanceof Promise) identity.catch(() => {});
    const required = this.#requiredPermissions(request);
    const isAuthenticated = !(identity instanceof Promise) && identity.caller.user !== "";
    const release = this.#backend.waitingRequests.reserve(request, call, isAuthenticated);
    let login: Login;
    try {
      login = await this.#admit(call, identity, required);
    } catch (error) {
      if (this.#authCache.audit !== undefined) {
        const { caller } = await Promise.resolve(identity).catch(() => ({ caller: ANONYMOUS }));
        this.#auditDenial({ ...caller, address: call.peer.address }, required, error);
      }
      throw this.#toWireError(error);
    } finally {
      release();
    }
    if (call.isCancelled) throw etcdError("cancelled");
    const abortable = this.#toAbortable(call);
    const result = this.#run(request, call, login, required, abortable);
    if (result instanceof DeferredResponse) return result.promise();
    // Resolving now would end a stream that its handler intends to end itself.
    if (!(result instanceof Promise) && this.#method.kind !== "unary") await abortable?.ended;
    return result;
  }

  async #admit(call: CallContext, identity: Login | Promise<Login>, required: Permissions): Promise<Login> {
    const authCache = this.#authCache;
    await authCache.open();
    let login = await this.#loginOrBadToken(identity);
    const mustCatchUp = this.#rule.mode === "linearizable" || this.#mayMissCertificate(call);
    // As in etcd, a bad token is reported by each watch on the stream.
    if (login.caller === BAD_TOKEN) return login;
    if (login.caller !== ANONYMOUS) await authCache.admit(login.caller, required, mustCatchUp);
    else {
      if (mustCatchUp || !authCache.allows(ANONYMOUS, required)) await authCache.catchUp(ANONYMOUS);
      // The member may have only just learned that auth is enabled, which gives the caller an
      // identity.
      login = await this.#loginOrBadToken(this.#authenticator.identify(call));
      if (login.caller !== BAD_TOKEN) await authCache.admit(login.caller, required);
    }
    return login;
  }

  async #loginOrBadToken(identity: Login | Promise<Login>): Promise<Login> {
    try {
      const login = await identity;
      const isBadToken = this.#rule.mode === "inBand" && this.#authCache.check(login.caller, REQUIRES_NOTHING) !== undefined;
      return isBadToken ? { ...login, caller: BAD_TOKEN } : login;
    } catch (error) {
      if (this.#rule.mode !== "inBand" || !EngineError.is(error, "UNAUTHENTICATED")) throw error;
      return { caller: BAD_TOKEN, expiresAtMs: Infinity };
    }
  }

  /** Returns undefined unless the call is authorized for as long as it lasts. */
  #toAbortable(call: CallContext): AbortableCall | undefined {
    const { mode } = this.#rule;
    return mode === "continuous" || mode === "inBand" ? new AbortableCall(call, this.#method.kind !== "unary") : undefined;
  }

  /** Runs the handler of an admitted call. `required` is undefined while auth is disabled. */
  #run(request: unknown, call: CallContext, login: Login, required: Permissions | undefined, abortable?: AbortableCall): unknown {
    const { mode, isConcurrencyCall } = this.#rule;
    if (login.caller.user !== "") this.#backend.onUserCall(call.peer);
    const caller = this.#authCache.audit === undefined ? login.caller : { ...login.caller, address: call.peer.address };
    if (this.#authCache.rateLimiter.isActive) this.#enforceRateLimit(request, caller, required);
    if (mode === "write" && isConcurrencyCall !== true) return this.#method.handler(request, call, caller);
    abortable ??= this.#toAbortable(call);
    let result: unknown;
    if (abortable !== undefined)
      result = this.#runAbortable(
        request,
        abortable,
        { expiresAtMs: login.expiresAtMs, caller },
        required ?? this.#requiredPermissions(request),
      );
    else result = mode === "read" ? this.#runRead(request, call, caller, required) : this.#method.handler(request, call, caller);
    if (isConcurrencyCall !== true || !(result instanceof Promise)) return result;
    return result.catch((error: unknown) => Promise.reject(this.#toWireError(error) as Error));
  }

  /** Throws if the request counts as an operation and exceeds the rate limit of its user or a prefix. */
  #enforceRateLimit(request: unknown, caller: Caller, required: Permissions | undefined): void {
    if (this.#rule.isOperation?.(request, this.#backend.maxTxnOps) !== true) return;
    const excess = this.#authCache.rateLimiter.charge(caller, required ?? this.#requiredPermissions(request));
    if (excess !== undefined) throw this.#toWireError(rateLimitError(excess));
  }

  #runRead(request: unknown, call: CallContext, caller: Caller, required: Permissions | undefined): unknown {
    const { version } = this.#authCache.authStore;
    const result = this.#method.handler(request, call, caller);
    if (result instanceof DeferredResponse) return new ReauthorizedResponse(this, { request, caller, required, version }, result);
    if (!(result instanceof Promise)) return result;
    return result.then((response: unknown) => {
      const denial = this.reauthorizeRead({ request, caller, required, version });
      if (denial === undefined) return response;
      // Releases the revision pinned for the remaining chunks.
      if (response instanceof LongMessage) void response.chunks[Symbol.asyncIterator]().return?.();
      throw denial as Error;
    });
  }

  /** Reauthorizes a completed read if the auth store has changed since it was admitted. */
  reauthorizeRead({ request, caller, required, version }: AdmittedRead): unknown {
    if (this.#authCache.authStore.version === version) return undefined;
    const permissions = required ?? this.#requiredPermissions(request);
    const denial = this.#authCache.check(caller, permissions);
    this.#auditDenial(caller, permissions, denial);
    return toWireError(denial);
  }

  #runAbortable(request: unknown, call: AbortableCall, { caller, expiresAtMs }: Login, required: Permissions): unknown {
    const { clock } = this.#backend;
    const abort = (error: unknown): void => {
      this.#auditDenial(caller, required, error);
      call.abort(this.#toWireError(error) as RpcError);
    };
    const releaseWatch = this.#rule.isWatch === true ? this.#countWatch(caller, required) : undefined;
    let timer: Timer | undefined;
    const onDenied = (error: EngineError): void => {
      const { graceMs } = this.#rule;
      if (graceMs === undefined || error.code !== "UNAUTHENTICATED") return abort(error);
      timer?.cancel();
      timer = clock.setTimer(Math.max(0, Math.min(graceMs, expiresAtMs - clock.wallNow())), () => abort(error));
    };
    const tracked = { caller, required, onDenied };
    if (this.#rule.mode === "continuous") this.#authCache.track(tracked);
    if (expiresAtMs !== Infinity) {
      timer = clock.setTimer(Math.min(TIMER_MS_MAX, expiresAtMs - clock.wallNow()), () => abort(etcdError("tokenExpired")));
      timer.unref?.();
    }
    void call.ended.then(() => {
      this.#authCache.untrack(tracked);
      releaseWatch?.();
      timer?.cancel();
    });
    try {
      const result = this.#method.handler(request, call, caller);
      if (!(result instanceof Promise)) return result;
      return result
        .then((response: unknown) =>
          call.reason === undefined || this.#method.kind !== "unary" ? response : Promise.reject(call.reason),
        )
        .finally(() => call.finish());
    } catch (error) {
      call.finish();
      throw error;
    }
  }

  /** Throws if the user or a prefix has reached its watch limit. */
  #countWatch(caller: Caller, required: Permissions): () => void {
    const { rateLimiter } = this.#authCache;
    const watch = { caller, required, limits: [] };
    try {
      rateLimiter.addWatch(watch);
      return () => rateLimiter.removeWatch(watch);
    } catch (error) {
      throw this.#toWireError(error);
    }
  }

  /** Audits only the guard's own denials. A handler's denials are audited where they occur. */
  #auditDenial(caller: Caller, required: Permissions, error: unknown): void {
    auditDenial(this.#authCache.audit, { caller, operation: this.#method.operation, required }, error);
  }

  #toWireError(error: unknown): unknown {
    const wireError = toWireError(error);
    const isUnknown =
      this.#rule.isConcurrencyCall === true && (isEtcdError(wireError, "noUser") || isEtcdError(wireError, "permissionDenied"));
    return isUnknown ? new RpcError(GrpcStatus.UNKNOWN, messageOf(wireError)) : wireError;
  }
}

/** A read, with the auth store version under which it was admitted. */
interface AdmittedRead {
  readonly request: unknown;
  readonly caller: Caller;
  readonly required: Permissions | undefined;
  readonly version: number;
}

/** Forwards a read's response unless the permission was revoked in the meantime. */
class ReauthorizedResponse extends DeferredResponse<unknown> implements DeferredResponseListener {
  readonly #guard: Guard;
  readonly #read: AdmittedRead;

  constructor(guard: Guard, read: AdmittedRead, response: DeferredResponse<unknown>) {
    super();
    this.#guard = guard;
    this.#read = read;
    response.listen(this);
  }

  onResponse(response: unknown): void {
    const denial = this.#guard.reauthorizeRead(this.#read);
    if (denial === undefined) this.succeed(response);
    else this.fail(denial);
  }

  onError(error: unknown): void {
    this.fail(error);
  }
}

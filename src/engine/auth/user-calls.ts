/**
 * Sends calls to the node on behalf of one caller. Writes carry the caller through the log. All
 * other calls are authorized before they are sent, and reads again when their response arrives.
 */
import { localUserOf, type Caller } from "../../core/kv/auth/caller.ts";
import { REQUIRES_ADMIN, type RequiredPermission } from "../../core/kv/auth/authorizer.ts";
import { getUserQuota } from "../../core/kv/auth/user-quota.ts";
import { withCaller, type CommandBatch } from "../../core/kv/commands/command.ts";
import { asEngineError, EngineError } from "../../errors.ts";
import { timeoutClock, TIMER_MS_MAX, type Clock } from "../../host/time/clock.ts";
import type { CallId, FromNode, ToNode } from "../../protocol/messages.ts";
import {
  isLongLivedCall,
  isWaitingCall,
  requiresCatchUp,
  permissionsForResponse,
  permissionsForCall,
} from "../../protocol/call-table.ts";
import { subscriptionLostError } from "../../protocol/subscription-lost-error.ts";
import { rejectWithCallerStack } from "../../host/async/caller-stack.ts";
import { authError } from "../../client/calls/auth-errors.ts";
import { ClientContext } from "../../client/calls/client-context.ts";
import {
  CallSender,
  type InFlightCall,
  type Freshness,
  type ReadWaiter,
  type Timeout,
  type Unsent,
  type WriteWaiter,
  type WriteClass,
} from "../../client/calls/call-sender.ts";
import type { Calls } from "../../client/calls/calls.ts";
import type { PermissionHold, PermissionHolder, WatchPermissions } from "../../client/watches/watch-authorization.ts";
import { auditDenial, AuditedCall } from "../audit/audited-calls.ts";
import type { AuthCache, TrackedCall } from "./auth-cache.ts";
import { HeldPermissions, type CallerHolds } from "./held-permissions.ts";
import { rateLimitError } from "../../client/calls/limit-errors.ts";
import { chargeCommands, applyRateLimits } from "./rate-limited-calls.ts";

/** Returns a context in which the engine's calls run as `caller`. */
export function createUserContext(engineContext: ClientContext, authCache: AuthCache, caller: Caller): ClientContext<UserCalls> {
  const { clock, settings } = engineContext;
  return new ClientContext({
    calls: new UserCalls(engineContext, authCache, caller),
    clock,
    settings,
    processRef: engineContext.processRef,
  });
}

type Reply<K extends FromNode["kind"]> = InFlightCall<K>["reply"];

export class UserCalls extends CallSender implements WatchPermissions {
  readonly caller: Caller;
  readonly maxResultBytes: number;
  readonly #calls: Calls;
  readonly #clock: Clock;
  readonly #defaultTimeoutMs: number;
  readonly #authCache: AuthCache;
  /** In-flight requests that must be reported to the audit log. */
  readonly #auditedCalls = new Map<CallId, AuditedCall>();
  /** Requests waiting on the auth cache. */
  readonly #awaitingAuthorization = new Set<CallId>();
  /** Keeps writes, messages and snapshot chunks in order. Settles once all waiting ones have been sent. */
  #lastOrdered: Promise<unknown> | undefined;
  readonly #holds: CallerHolds;
  /** The long polls, whose permissions are tracked. */
  readonly #trackedWaits = new Map<CallId, TrackedCall>();
  readonly #subscriptions = new Map<CallId, PermissionHold>();
  #isClosed = false;
  /** The batch into which the caller packs its command. */
  #batch: CommandBatch | undefined;

  constructor({ calls, clock, settings }: ClientContext, authCache: AuthCache, caller: Caller) {
    super();
    this.caller = caller;
    this.maxResultBytes = settings.maxResponseBytes;
    this.#calls = calls;
    this.#clock = clock;
    this.#defaultTimeoutMs = settings.timeoutMs;
    this.#authCache = authCache;
    this.#holds = { caller, authCache, open: new Set() };
  }

  get featureLevel(): number {
    return this.#calls.featureLevel;
  }

  set featureLevel(level: number) {
    this.#calls.featureLevel = level;
  }

  beginWrite(timeoutMs: Timeout, writeClass?: WriteClass): CommandBatch {
    this.#checkOpen();
    this.#authCache.openInBackground();
    if (this.caller.alwaysAuthorize === true) this.#authCache.initSecret();
    const lacksReserve = writeClass === "admin" && !this.#authCache.isAdmin(this.caller);
    this.#batch = this.#calls.beginWrite(timeoutMs, lacksReserve ? "normal" : writeClass);
    return this.#batch;
  }

  finishWrite(waiter: WriteWaiter): void {
    const { rateLimiter } = this.#authCache;
    const batch = this.#batch!;
    this.#batch = undefined;
    const excess = rateLimiter.isActive ? chargeCommands(rateLimiter, this.caller, batch.lastCommand())[0] : undefined;
    if (excess === undefined) return this.#calls.finishWrite(waiter, this.caller);
    batch.removeLast();
    // Waiters do not expect a result before finishWrite() returns.
    void Promise.resolve().then(() => waiter.reject(rateLimitError(excess)));
  }

  read(key: Uint8Array, options: Freshness, waiter: ReadWaiter): void {
    this.#checkOpen();
    const where = new Uint8Array(key);
    const required: readonly RequiredPermission[] = [{ kind: "read", where }];
    const authorizingWaiter: ReadWaiter = {
      onResult: (kv, revision) => {
        const denial = this.#authCache.check(this.caller, required);
        if (denial === undefined) waiter.onResult(kv, revision);
        else waiter.reject(this.#auditError("Range", required, denial));
      },
      reject: (error) => waiter.reject(error),
    };
    const send = (): void => {
      const { rateLimiter } = this.#authCache;
      const excess = rateLimiter.isActive ? rateLimiter.charge(this.caller, required) : undefined;
      if (excess !== undefined) throw rateLimitError(excess);
      this.#calls.read(where, options, authorizingWaiter);
    };
    if (this.allows(required)) return send();
    this.#admitWithin(options.timeoutMs, required, false)
      .then(send)
      .catch((error: unknown) => waiter.reject(this.#auditError("Range", required, asEngineError(error))));
  }

  request<K extends FromNode["kind"]>(
    timeoutMs: Timeout,
    createRequest: (call: CallId) => Unsent,
    isWrite = false,
  ): InFlightCall<K> {
    this.#checkOpen();
    const call = this.#calls.newId();
    const request = createRequest(call) as ToNode;
    const required = permissionsForCall(request);
    const { audit } = this.#authCache;
    const audited = audit && new AuditedCall(audit, this.caller, request, required);
    const reply = this.#request<K>(call, request, required, timeoutMs, isWrite);
    if (audited === undefined) return { call, reply };
    this.#auditedCalls.set(call, audited);
    void reply.then(
      (response) => this.#auditedCalls.delete(call) && audited.onResponse(response),
      (error: unknown) => this.#auditedCalls.delete(call) && audited.onError(asEngineError(error)),
    );
    return { call, reply };
  }

  #request<K extends FromNode["kind"]>(
    call: CallId,
    message: ToNode,
    required: readonly RequiredPermission[],
    timeoutMs: Timeout,
    isWrite: boolean,
  ): Reply<K> {
    const send = (): Reply<K> => {
      const { reply } = this.#calls.requestWithId<K>(call, timeoutMs, () => this.#prepareRequest(message, required), isWrite);
      if (isWrite) return reply;
      if (message.kind === "subscribe") this.#trackSubscription(call, required);
      const authorized = reply.then((response) => this.#authorizeResponse(message, required, response));
      return isWaitingCall(message) ? this.#endOnDenial(call, required, authorized) : authorized;
    };
    const mustCatchUp = requiresCatchUp(message);
    const isOrdered = message.kind === "snapshot" || message.kind === "write" || message.kind === "publish";
    const previous = isOrdered ? this.#lastOrdered : undefined;
    if (previous === undefined && !mustCatchUp && this.allows(required)) return send();
    this.#awaitingAuthorization.add(call);
    const authorized = this.#admitWithin(timeoutMs, required, mustCatchUp);
    const admitted = previous === undefined ? authorized : Promise.all([previous, authorized]);
    return new Promise<Awaited<Reply<K>>>((resolve) => {
      const sent = admitted
        .then(() => {
          if (this.#awaitingAuthorization.has(call)) resolve(send());
        })
        .catch((error: unknown) => {
          if (this.#awaitingAuthorization.has(call)) resolve(rejectWithCallerStack(asEngineError(error)));
        })
        .finally(() => {
          this.#awaitingAuthorization.delete(call);
          if (this.#awaitingAuthorization.size === 0) this.#lastOrdered = undefined;
        });
      if (isOrdered) this.#lastOrdered = Promise.all([previous, sent]);
    });
  }

  /** Like a watch, a long poll ends as soon as its caller loses the permission. */
  #endOnDenial<T>(call: CallId, required: readonly RequiredPermission[], reply: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const onDenied = (error: EngineError): void => {
        this.#untrackWait(call);
        this.#calls.cancel(call);
        reject(error);
      };
      const tracked = { caller: this.caller, required, onDenied };
      this.#authCache.track(tracked);
      this.#trackedWaits.set(call, tracked);
      void reply.then(resolve, reject).finally(() => this.#untrackWait(call));
    });
  }

  /** A subscription counts as a watch. After a revocation, the subscriber gets the denial when it subscribes again. */
  #trackSubscription(call: CallId, required: readonly RequiredPermission[]): void {
    try {
      this.#subscriptions.set(call, this.trackWatch(required, { onDenied: () => this.send({ kind: "cancel", call }) }));
    } catch (error) {
      this.#calls.cancel(call);
      throw error;
    }
  }

  #untrackWait(call: CallId): void {
    const tracked = this.#trackedWaits.get(call);
    if (tracked !== undefined) this.#authCache.untrack(tracked);
    this.#trackedWaits.delete(call);
  }

  /** Returns the call as it is sent to the node. Throws OVERLOADED if it exceeds a limit. */
  #prepareRequest(request: ToNode, required: readonly RequiredPermission[]): ToNode {
    const { caller } = this;
    const authCache = this.#authCache;
    const call = authCache.rateLimiter.isActive ? applyRateLimits(authCache.rateLimiter, caller, request, required) : request;
    if (call.kind === "inspect" && !authCache.allows(caller, REQUIRES_ADMIN)) {
      // Limits reveal user names and prefixes, so only administrators see those of others.
      const user = localUserOf(caller);
      return { ...call, limitsFor: user === undefined ? undefined : { user } };
    }
    if (call.kind === "range" && call.pin) return { ...call, quota: getUserQuota(authCache.authStore, caller, "maxScans") };
    if (call.kind === "receive" && !this.#subscriptions.has(call.subscription)) throw subscriptionLostError();
    if (call.kind === "listing" || call.kind === "lookup") return { ...call, caller };
    if (call.kind !== "write") return call;
    const isAuthChange = call.isAuthChange === true && authCache.isAdmin(caller);
    return { ...call, record: withCaller(call.record, call.commands, caller), isAuthChange };
  }

  #authorizeResponse<T extends FromNode>(message: ToNode, required: readonly RequiredPermission[], response: T): T {
    if (message.kind === "receive" && !this.#subscriptions.has(message.subscription)) throw subscriptionLostError();
    if (this.#authCache.isUnrestricted(this.caller)) return response;
    const denial = this.#authCache.check(this.caller, required);
    // The error must not reveal a key that appears only in the response.
    const error = denial ?? (this.#authCache.check(this.caller, permissionsForResponse(response)) && authError("readDenied"));
    if (error === undefined) return response;
    if (isLongLivedCall(message) && "call" in message) this.send({ kind: "cancel", call: message.call });
    throw error;
  }

  #admitWithin(timeout: Timeout, required: readonly RequiredPermission[], mustCatchUp: boolean): Promise<void> {
    const timeoutMs = timeout ?? this.#defaultTimeoutMs;
    return new Promise((resolve, reject) => {
      const timer = timeoutClock(this.#clock, timeout).setTimer(Math.min(timeoutMs, TIMER_MS_MAX), () => {
        const message = `timed out after ${timeoutMs} ms waiting for the leader to confirm the user's permissions`;
        reject(new EngineError("TIMEOUT", message, { timeoutMs, waitedFor: "leader" }));
      });
      void this.#authCache
        .admit(this.caller, required, mustCatchUp)
        .then(resolve, reject)
        .finally(() => timer.cancel());
    });
  }

  send(message: ToNode): void {
    if (message.kind === "cancel") {
      this.#subscriptions.get(message.call)?.release();
      this.#subscriptions.delete(message.call);
    }
    this.#calls.send(message);
  }

  cancel(call: CallId): void {
    this.#auditedCalls.get(call)?.onCancel();
    this.#auditedCalls.delete(call);
    this.#awaitingAuthorization.delete(call);
    this.#untrackWait(call);
    this.#calls.cancel(call);
  }

  allows(required: readonly RequiredPermission[]): boolean {
    return !this.#isClosed && this.#authCache.allows(this.caller, required);
  }

  isDeniedByCache(required: readonly RequiredPermission[]): boolean {
    return !this.#authCache.isAuthStateUnknown && this.#authCache.check(this.caller, required) !== undefined;
  }

  async admit(required: readonly RequiredPermission[]): Promise<void> {
    await this.#authCache.admit(this.caller, required).catch((error: unknown) => {
      throw this.#auditError("Watch", required, error);
    });
    this.#checkOpen();
  }

  trackWatch(required: readonly RequiredPermission[], holder: PermissionHolder): PermissionHold {
    return new HeldPermissions(this.#holds, required, holder, "watch");
  }

  /** Like trackWatch(), for a stream, which is not counted. */
  trackStream(required: readonly RequiredPermission[], holder: PermissionHolder): PermissionHold {
    return new HeldPermissions(this.#holds, required, holder, "stream");
  }

  /** Cancels watches and rejects later calls. In-flight calls continue. */
  close(): void {
    this.#isClosed = true;
    for (const hold of this.#holds.open) hold.onDenied(userClosedError());
  }

  /** Audits the error if it is a denial, and returns it. */
  #auditError<T>(operation: string, required: readonly RequiredPermission[], error: T): T {
    auditDenial(this.#authCache.audit, { caller: this.caller, operation, required }, error);
    return error;
  }

  #checkOpen(): void {
    if (this.#isClosed) throw userClosedError();
  }
}

function userClosedError(): EngineError {
  return new EngineError("CLOSED", "user client is closed", {});
}

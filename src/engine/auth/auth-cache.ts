/**
 * The auth cache, which authorizes one thread's calls. It holds a copy of the auth store that the
 * node updates in order with its responses and events (node/data/auth-subscribers.ts).
 *
 * The copy may lag behind the leader's, which matters in two cases:
 *
 *   1. A permission was just granted through another member. A call is therefore never denied
 *      immediately: the cache first catches up with the leader and checks again.
 *   2. A permission was just revoked. Writes are reauthorized at apply time, reads when their
 *      response arrives, and streams on every change. A member cut off from the quorum sees no
 *      changes, so it rejects all users after AUTH_CACHE_STALE_MS_MAX.
 */
import type { AuthChange } from "../../core/kv/auth/auth-change.ts";
import { AuthStore } from "../../core/kv/auth/auth-store.ts";
import { parseAsciiJson } from "../../core/ascii-json.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import { requiresAuthorization, authorize, REQUIRES_ADMIN, type RequiredPermission } from "../../core/kv/auth/authorizer.ts";
import { EngineError, overLimitError } from "../../errors.ts";
import type { AuthStaleness, AuthUpdate, CallId, ToNode } from "../../protocol/messages.ts";
import { assert } from "../../core/assert.ts";
import { RETRY_AFTER_QUEUE_MS } from "../../host/limits.ts";
import { denialError } from "../../client/calls/auth-errors.ts";
import type { ClientContext } from "../../client/calls/client-context.ts";
import { cloneError } from "../../client/calls/calls.ts";
import { RESERVED_CALLS } from "../../client/calls/reserved-capacity.ts";
import type { UsageMeters } from "./usage-meters.ts";
import { UserRateLimiter } from "./user-rate-limiter.ts";
import type { AuditLog } from "../audit/audit-log.ts";
import { randomSecret, type Random } from "../../host/random.ts";
import { AUTH_CACHE_REFRESH_MS } from "../limits.ts";

/**
 * Maximum time for which a member may honor a revoked permission. A member that is cut off from the
 * quorum for longer rejects all users.
 */
export const AUTH_CACHE_STALE_MS_MAX = 10_000;
/** The same as the timeout of any server call. */
const AUTH_CACHE_CATCH_UP_TIMEOUT_MS = 7_000;
/**
 * Maximum number of calls that wait for the auth cache to catch up. Every denied call waits once.
 * Each class has its own limit, so that unauthenticated clients and regular users cannot starve
 * authentication or administrators.
 */
const AUTH_CACHE_WAITING_MAX = { unauthenticated: 4_096, users: 16_384, admins: 16_384, logins: 16_384 } as const;
/** Changes that never revoke a permission. */
const NON_REVOKING_CHANGES: ReadonlySet<string> = new Set(["addUser", "addRole", "grantRole", "logIn", "requestLogOut"]);

/** A stream or long-running call. */
export interface TrackedCall {
  readonly caller: Caller;
  readonly required: readonly RequiredPermission[];
  onDenied(error: EngineError): void;
}

/** Receives the events of simple tokens from all members. */
export interface LoginListener {
  /** The token was announced `ageMs` ago. */
  onLogIn(caller: Caller, digest: string, ageMs: number): void;
  onLogOutRequest(digest: string): void;
}

/** The auth cache. One per engine, and free until first used. */
export class AuthCache {
  /** The cached auth store. Only this class may modify it. A snapshot replaces the object. */
  authStore: AuthStore = new AuthStore();
  readonly rateLimiter: UserRateLimiter;
  /** Records users' calls and denials. Undefined unless the `audit` option is set. */
  readonly audit: AuditLog | undefined;
  readonly #context: ClientContext;
  readonly #random: Random;
  readonly #trackedCalls = new Set<TrackedCall>();
  readonly #loginListeners = new Set<LoginListener>();
  #subscription: { readonly call: CallId; readonly opened: Promise<void> } | undefined;
  /** Undefined until the copy has arrived. */
  #staleness: AuthStaleness | undefined;
  #hasChanged = false;
  /** The copy includes all changes committed before these monotonic and wall clock readings. */
  #freshAt = Number.NEGATIVE_INFINITY;
  #freshWallAt = Number.NEGATIVE_INFINITY;
  #nextCatchUp: Promise<void> | undefined;
  readonly #waiterCounts = { unauthenticated: 0, users: 0, admins: 0, logins: 0 };
  #isRefreshing = false;
  #hasProposedSecret = false;
  #hasAlwaysAuthorizeCaller = false;

  /** On an attached thread, `meters` are those of the thread that opened the node. */
  constructor(context: ClientContext, random: Random, meters?: UsageMeters, audit?: AuditLog) {
    this.audit = audit;
    this.rateLimiter = new UserRateLimiter(this, context.clock, meters);
    this.#context = context;
    this.#random = random;
  }

  /** Resolves once the copy has arrived. Rejects if the node has stopped. */
  open(): Promise<void> {
    if (this.#subscription !== undefined) return this.#subscription.opened;
    const { calls } = this.#context;
    const call = calls.newId();
    const request = (): ToNode => ({ kind: "subscribeAuth", call });
    const subscribe = async (): Promise<unknown> =>
      calls.requestWithId(call, AUTH_CACHE_CATCH_UP_TIMEOUT_MS, request, false, RESERVED_CALLS.authCache).reply;
    const opened = subscribe().then(
      () => {},
      (error: unknown) => {
        this.#subscription = undefined;
        calls.send({ kind: "cancel", call });
        throw error;
      },
    );
    this.#subscription = { call, opened };
    return opened;
  }

  /** True if auth is disabled for the caller, whose required permissions then need not be computed. */
  isUnrestricted(caller: Caller): boolean {
    return this.#staleness === "none" && !requiresAuthorization(this.authStore, caller);
  }

  /** Whether a newly opened node does not yet know if auth is enabled (AuthStaleness). */
  get isAuthStateUnknown(): boolean {
    return this.#staleness !== "none";
  }

  /** Returns whether the caller has full access according to the cached copy. */
  isAdmin(caller: Caller): boolean {
    return authorize(this.authStore, caller, REQUIRES_ADMIN) === undefined;
  }

  /** Fetches the copy in the background. Writes are authorized without it, but it holds their limits. */
  openInBackground(): void {
    if (this.#subscription === undefined) this.open().catch(() => {}); // The write reports the same error.
  }

  /**
   * Proposes the secret that makes the IDs of implicit leases unpredictable, unless one exists. Enabling auth sets it, but
   * engine.as() restricts callers even without auth. Call this before such a caller writes, or it could occupy those IDs.
   */
  initSecret(): void {
    if (this.#hasProposedSecret || this.authStore.leaseCipher !== undefined) return;
    this.#hasProposedSecret = true;
    this.#proposeChange(undefined, { kind: "initSecret", secret: randomSecret(this.#random) }).catch(() => {
      this.#hasProposedSecret = false;
    });
  }

  /** Returns whether a call may proceed immediately. If not, admit() decides. */
  allows(caller: Caller, required: readonly RequiredPermission[]): boolean {
    const staleness = this.#staleness;
    if (staleness !== "none" && (staleness !== "data" || required.some(({ kind }) => kind === "read" || kind === "admin")))
      return false;
    if (!requiresAuthorization(this.authStore, caller)) return true;
    return this.#ageMs() <= AUTH_CACHE_STALE_MS_MAX && authorize(this.authStore, caller, required) === undefined;
  }

  /**
   * Resolves if the call may proceed. `mustCatchUp` forces a check against the leader's auth store.
   * Rejects with UNAUTHENTICATED or PERMISSION_DENIED, or like catchUp().
   */
  async admit(caller: Caller, required: readonly RequiredPermission[], mustCatchUp = false): Promise<void> {
    if (this.#staleness === undefined) await this.#limitWaiters(caller, () => this.open());
    if (caller.alwaysAuthorize === true) this.#hasAlwaysAuthorizeCaller = true;
    if (mustCatchUp || !this.allows(caller, required)) await this.catchUp(caller);
    this.#refresh();
    const denial = this.check(caller, required);
    if (denial !== undefined) throw denial;
  }

  /** Authorizes without catching up, as when the response to an admitted read arrives. */
  check(caller: Caller, required: readonly RequiredPermission[]): EngineError | undefined {
    const denial = authorize(this.authStore, caller, required);
    return denial && denialError(denial);
  }

  /**
   * Reauthorizes an admitted call on every change. If it is denied, calls `onDenied` once, before any
   * later event is delivered. untrack() must be called when the call finishes.
   */
  track(tracked: TrackedCall): void {
    const { caller, required } = tracked;
    this.#trackedCalls.add(tracked);
    // A call that passed allows() never went through admit().
    if (caller.alwaysAuthorize === true) this.#hasAlwaysAuthorizeCaller = true;
    this.#refresh();
    // Users and roles may have changed since the call was admitted.
    if (authorize(this.authStore, caller, required) !== undefined) this.#scheduleReauthorize();
  }

  untrack(tracked: TrackedCall): void {
    this.#trackedCalls.delete(tracked);
  }

  /**
   * Resolves once the copy includes every change committed before this call. Rejects with
   * UNAVAILABLE or TIMEOUT without a quorum, and with OVERLOADED if too many calls are waiting.
   * `caller` is omitted during authentication.
   */
  catchUp(caller?: Caller): Promise<void> {
    return this.#limitWaiters(caller, () => {
      // All calls in one event-loop tick share a request, which is sent after the last of them
      // arrives.
      this.#nextCatchUp ??= new Promise((resolve) =>
        this.#context.clock.defer(() => {
          this.#nextCatchUp = undefined;
          resolve(this.#syncWithLeader(AUTH_CACHE_CATCH_UP_TIMEOUT_MS));
        }),
      );
      return this.#nextCatchUp;
    });
  }

  #waiterKind(caller: Caller | undefined): keyof typeof AUTH_CACHE_WAITING_MAX {
    if (caller === undefined) return "logins";
    if (this.isAdmin(caller)) return "admins";
    return caller.user === "" ? "unauthenticated" : "users";
  }

  async #limitWaiters(caller: Caller | undefined, wait: () => Promise<void>): Promise<void> {
    const kind = this.#waiterKind(caller);
    const max = AUTH_CACHE_WAITING_MAX[kind];
    if (this.#waiterCounts[kind] >= max) {
      const message = `too many calls are waiting for authorization (limit ${max})`;
      throw overLimitError(message, "pendingAuthorizations", max, RETRY_AFTER_QUEUE_MS);
    }
    this.#waiterCounts[kind]++;
    try {
      await wait();
    } catch (error) {
      throw EngineError.is(error) ? cloneError(error) : error;
    } finally {
      this.#waiterCounts[kind]--;
    }
  }

  async #syncWithLeader(timeoutMs: number): Promise<void> {
    const { calls, clock } = this.#context;
    if (this.#staleness === undefined) await this.open();
    const requestedAt = clock.now();
    const requestedWallAt = clock.wallNow();
    const createRequest = (call: CallId): ToNode => ({ kind: "members", call, timeoutMs });
    const { reply } = calls.requestWithId<"members">(calls.newId(), timeoutMs, createRequest, false, RESERVED_CALLS.authCache);
    calls.flush();
    const { members } = await reply;
    calls.featureLevel = Math.max(calls.featureLevel, members.featureLevel);
    this.#staleness = "none";
    if (requestedAt < this.#freshAt) return;
    this.#freshAt = requestedAt;
    this.#freshWallAt = requestedWallAt;
  }

  /** Also consult the wall clock, because the monotonic clock stops while the machine is suspended. */
  #ageMs(): number {
    const { clock } = this.#context;
    return Math.max(clock.now() - this.#freshAt, clock.wallNow() - this.#freshWallAt);
  }

  /** Keeps the copy fresh while any caller is subject to authorization. */
  #refresh(): void {
    if (this.#isRefreshing || !this.#isEnforcing) return;
    this.#isRefreshing = true;
    const { clock } = this.#context;
    const startedAt = clock.now();
    const remainingMs = (): number => AUTH_CACHE_STALE_MS_MAX - Math.min(this.#ageMs(), clock.now() - startedAt);
    const poll = async (): Promise<void> => {
      // Streams are closed only after a failed request, so a thread that was blocked retries first.
      await this.#syncWithLeader(Math.ceil(Math.max(AUTH_CACHE_REFRESH_MS, remainingMs()))).catch(() => {
        if (remainingMs() <= 0)
          this.#cancelTracked(({ caller }) => (requiresAuthorization(this.authStore, caller) ? staleError() : undefined));
      });
      this.#isRefreshing = this.#isEnforcing;
      if (this.#isRefreshing) clock.setTimer(AUTH_CACHE_REFRESH_MS, () => void poll()).unref?.();
    };
    void poll();
  }

  get #isEnforcing(): boolean {
    return (this.authStore.isEnabled || this.#hasAlwaysAuthorizeCaller) && !this.#context.isClosed;
  }

  /** Announces a simple token to all threads of all members. Resolves with the entry's index. */
  announce(caller: Caller, digest: string): Promise<number> {
    return this.#proposeChange(caller, { kind: "logIn", digest });
  }

  /** Revokes the caller's token on all members. Resolves with false if it has none. */
  async revoke(caller: Caller): Promise<boolean> {
    const { user, token, issuerToken, revision } = caller;
    if (issuerToken !== undefined) await this.#proposeChange(caller, { kind: "revokeIssuerToken", user, token: issuerToken });
    else if (token !== undefined && revision !== undefined)
      await this.#proposeChange(caller, { kind: "logOut", user, token, revision });
    else return false;
    return true;
  }

  /** Asks all threads of all members to revoke a simple token if they know it. */
  async requestLogOut(digest: string): Promise<void> {
    await this.#proposeChange(undefined, { kind: "requestLogOut", digest });
  }

  async #proposeChange(caller: Caller | undefined, change: AuthChange): Promise<number> {
    const { calls } = this.#context;
    return await new Promise((resolve, reject) => {
      const writeClass = caller !== undefined && this.isAdmin(caller) ? "admin" : "normal";
      calls.beginWrite(AUTH_CACHE_CATCH_UP_TIMEOUT_MS, writeClass).changeAuth(change);
      calls.finishWrite({ onResult: ({ index }) => resolve(index), reject }, caller);
    });
  }

  /** Returns a function that removes the listener. */
  onLogin(listener: LoginListener): () => void {
    this.#loginListeners.add(listener);
    return () => void this.#loginListeners.delete(listener);
  }

  onUpdate(call: CallId, update: AuthUpdate): void {
    if (call !== this.#subscription?.call) return;
    if (update.kind === "caughtUp") this.#staleness = "none";
    else if (update.kind === "copy") {
      this.authStore = new AuthStore();
      for (const text of update.texts) assert(this.authStore.restore(parseAsciiJson(text)), "auth store snapshot is valid");
      this.#staleness ??= update.staleness;
      this.#scheduleReauthorize();
    } else {
      const { change, caller, ageMs } = update;
      this.authStore.apply(change);
      if (!NON_REVOKING_CHANGES.has(change.kind)) this.#scheduleReauthorize();
      if (change.kind === "logIn" && caller !== undefined)
        for (const listener of this.#loginListeners) listener.onLogIn(caller, change.digest, ageMs);
      if (change.kind === "requestLogOut") for (const listener of this.#loginListeners) listener.onLogOutRequest(change.digest);
    }
    this.#refresh();
  }

  #scheduleReauthorize(): void {
    if (!this.#hasChanged) void Promise.resolve().then(() => this.reauthorize());
    this.#hasChanged = true;
  }

  /**
   * Reauthorizes all tracked calls if the auth store changed. Must be called before any other message from
   * the node is delivered. Deferring the check lets a thousand consecutive changes share one pass.
   */
  reauthorize(): void {
    if (!this.#hasChanged) return;
    this.#hasChanged = false;
    this.rateLimiter.syncLimits();
    this.#cancelTracked(({ caller, required }) => this.check(caller, required));
  }

  #cancelTracked(getError: (tracked: TrackedCall) => EngineError | undefined): void {
    for (const tracked of this.#trackedCalls) {
      const reason = getError(tracked);
      if (reason === undefined) continue;
      this.#trackedCalls.delete(tracked);
      tracked.onDenied(reason);
    }
  }
}

function staleError(): EngineError {
  const message = `cannot verify permissions: this member has had no contact with a quorum for ${AUTH_CACHE_STALE_MS_MAX} ms`;
  return new EngineError("UNAVAILABLE", message, { reason: "noQuorum" });
}

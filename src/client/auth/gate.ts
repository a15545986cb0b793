/**
 * The auth cache, which authorizes one thread's calls. It holds a copy of the auth store that the
 * node updates in order with its responses and events (node/data/account-followers.ts).
 *
 * The copy may lag behind the leader's, which matters in two cases:
 *
 *   1. A permission was just granted through another member. A call is therefore never denied
 *      immediately: the cache first catches up with the leader and checks again.
 *   2. A permission was just revoked. Writes are reauthorized at apply time, reads when their
 *      response arrives, and streams on every change. A member cut off from the quorum sees no
 *      changes, so it rejects all users after STALE_MS_MAX.
 */
import type { AccountChange } from "../../core/kv/accounts/account-change.ts";
import { Accounts } from "../../core/kv/accounts/accounts.ts";
import { parseAsciiJson } from "../../core/kv/accounts/ascii-json.ts";
import type { Caller } from "../../core/kv/accounts/caller.ts";
import { isJudged, judge, NEEDS_ADMIN, type Need } from "../../core/kv/accounts/judge.ts";
import { EngineError } from "../../errors.ts";
import type { AccountsDoubt, AccountsNews, CallId, ToNode } from "../../node/context/boundary.ts";
import { assert } from "../../core/assert.ts";
import { RETRY_AFTER_QUEUE_MS } from "../../host/backoff.ts";
import { denialError } from "../calls/account-errors.ts";
import type { EngineContext } from "../calls/call-context.ts";
import { copyOf } from "../calls/calls.ts";
import { RESERVE } from "../calls/reserves.ts";
import type { LimitMeters } from "./limit-meters.ts";
import { Throttle } from "./throttle.ts";
import type { AuditLog } from "../audit/audit-log.ts";

/** Maximum time for which a member may honor a revoked permission. */
export const STALE_MS_MAX = 10_000;
/** Catch-up interval while authorization is in effect. */
const REFRESH_MS = 1_000;
/** How long a call waits for the leader; the same as for any server call. */
const CATCH_UP_MS = 7_000;
/**
 * Maximum number of calls that wait for the auth cache to catch up. Every denied call waits once.
 * Each class has its own limit, so that unauthenticated clients and regular users cannot starve
 * authentication or administrators.
 */
const WAITING_MAX = { strangers: 4_096, users: 16_384, admins: 16_384, logins: 16_384 } as const;
/** Changes that never revoke a permission. */
const HARMLESS: ReadonlySet<string> = new Set(["addUser", "addRole", "grantRole", "logIn", "requestLogOut"]);

/** A stream or long-running call. */
interface Hold {
  readonly caller: Caller;
  readonly needs: readonly Need[];
  end(error: EngineError): void;
}

/** Receives the events of simple tokens from all members. */
export interface LoginListener {
  /** The token was announced `ageMs` ago. */
  onLogIn(caller: Caller, digest: string, ageMs: number): void;
  onLogOutRequest(digest: string): void;
}

/** The auth cache. One per engine, and free until first used. */
export class Gate {
  /** The cached auth store. Only this class may modify it. A snapshot replaces the object. */
  accounts: Accounts = new Accounts();
  readonly throttle: Throttle;
  /** Records users' calls and denials. Undefined unless the `audit` option is set. */
  readonly audit: AuditLog | undefined;
  readonly #context: EngineContext;
  readonly #holds = new Set<Hold>();
  readonly #loginListeners = new Set<LoginListener>();
  #following: { readonly call: CallId; readonly opened: Promise<void> } | undefined;
  /** Undefined until the copy has arrived. */
  #doubt: AccountsDoubt | undefined;
  #hasChanged = false;
  /** The copy includes all changes committed before these monotonic and wall clock readings. */
  #freshAt = Number.NEGATIVE_INFINITY;
  #freshWallAt = Number.NEGATIVE_INFINITY;
  #next: Promise<void> | undefined;
  readonly #waiting = { strangers: 0, users: 0, admins: 0, logins: 0 };
  #isRefreshing = false;
  #hasAlwaysJudged = false;

  /** On an attached thread, `meters` are those of the thread that opened the node. */
  constructor(context: EngineContext, meters?: LimitMeters, audit?: AuditLog) {
    this.audit = audit;
    this.throttle = new Throttle(this, context.clock, meters);
    this.#context = context;
  }

  /** Resolves once the copy has arrived. Rejects if the node has stopped. */
  open(): Promise<void> {
    if (this.#following !== undefined) return this.#following.opened;
    const { calls } = this.#context;
    const call = calls.newId();
    const ask = async (): Promise<unknown> =>
      calls.askAs(call, CATCH_UP_MS, () => ({ kind: "followAccounts", call }), false, RESERVE.gate).reply;
    const opened = ask().then(
      () => {},
      (error: unknown) => {
        this.#following = undefined;
        calls.tell({ kind: "cancel", call });
        throw error;
      },
    );
    this.#following = { call, opened };
    return opened;
  }

  /**
   * Returns whether the caller is unrestricted because auth is disabled, in which case required
   * permissions need not be computed.
   */
  isOpenTo(caller: Caller): boolean {
    return this.#doubt === "none" && !isJudged(this.accounts, caller);
  }

  /** Whether a newly opened node does not yet know if auth is enabled (AccountsDoubt). */
  get isInDoubt(): boolean {
    return this.#doubt !== "none";
  }

  /** Returns whether the caller has full access according to the cached copy. */
  isAdmin(caller: Caller): boolean {
    return judge(this.accounts, caller, NEEDS_ADMIN) === undefined;
  }

  /** Fetches the copy in the background. Writes are authorized without it, but it holds their limits. */
  openSoon(): void {
    if (this.#following === undefined) this.open().catch(() => {}); // The write reports the same error.
  }

  /** Returns whether a call may proceed immediately. If not, admit() decides. */
  allows(caller: Caller, needs: readonly Need[]): boolean {
    const doubt = this.#doubt;
    if (doubt !== "none" && (doubt !== "data" || needs.some(({ kind }) => kind === "read" || kind === "admin"))) return false;
    if (!isJudged(this.accounts, caller)) return true;
    return this.#ageMs() <= STALE_MS_MAX && judge(this.accounts, caller, needs) === undefined;
  }

  /**
   * Resolves if the call may proceed. `mustCatchUp` forces a check against the leader's auth store.
   * Rejects with UNAUTHENTICATED or PERMISSION_DENIED, or like catchUp().
   */
  async admit(caller: Caller, needs: readonly Need[], mustCatchUp = false): Promise<void> {
    if (this.#doubt === undefined) await this.#counted(caller, () => this.open());
    if (caller.isAlwaysJudged === true) this.#hasAlwaysJudged = true;
    if (mustCatchUp || !this.allows(caller, needs)) await this.catchUp(caller);
    this.#refresh();
    const refusal = this.refusal(caller, needs);
    if (refusal !== undefined) throw refusal;
  }

  /**
   * Authorizes against the current copy without catching up. Used to recheck an admitted read when
   * its response arrives.
   */
  refusal(caller: Caller, needs: readonly Need[]): EngineError | undefined {
    const denial = judge(this.accounts, caller, needs);
    return denial && denialError(denial);
  }

  /**
   * Reauthorizes an admitted call on every change. If it is denied, calls `end` once, before any
   * later event is delivered. Returns a function that must be called when the call finishes.
   */
  hold(caller: Caller, needs: readonly Need[], end: (error: EngineError) => void): () => void {
    const hold = { caller, needs, end };
    this.#holds.add(hold);
    // A call that passed allows() never went through admit().
    if (caller.isAlwaysJudged === true) this.#hasAlwaysJudged = true;
    this.#refresh();
    // Users and roles may have changed since the call was admitted.
    if (judge(this.accounts, caller, needs) !== undefined) this.#noteChange();
    return () => void this.#holds.delete(hold);
  }

  /**
   * Resolves once the copy includes every change committed before this call. Rejects with
   * UNAVAILABLE or TIMEOUT without a quorum, and with OVERLOADED if too many calls are waiting.
   * `caller` is omitted during authentication.
   */
  catchUp(caller?: Caller): Promise<void> {
    return this.#counted(caller, () => {
      // All calls in one event-loop tick share a request, which is sent after the last of them
      // arrives.
      this.#next ??= new Promise((resolve) =>
        this.#context.clock.defer(() => {
          this.#next = undefined;
          resolve(this.#askLeader(CATCH_UP_MS));
        }),
      );
      return this.#next;
    });
  }

  async #counted(caller: Caller | undefined, wait: () => Promise<void>): Promise<void> {
    const kind = caller === undefined ? "logins" : this.isAdmin(caller) ? "admins" : caller.user === "" ? "strangers" : "users";
    const max = WAITING_MAX[kind];
    if (this.#waiting[kind] >= max) {
      const details = { limit: "judgedCalls", max, retryAfterMs: RETRY_AFTER_QUEUE_MS };
      throw new EngineError("OVERLOADED", `too many calls are waiting for authorization (limit ${max})`, details);
    }
    this.#waiting[kind]++;
    try {
      await wait();
    } catch (error) {
      throw EngineError.is(error) ? copyOf(error) : error;
    } finally {
      this.#waiting[kind]--;
    }
  }

  async #askLeader(timeoutMs: number): Promise<void> {
    const { calls, clock } = this.#context;
    if (this.#doubt === undefined) await this.open();
    const [at, wallAt] = [clock.now(), clock.wallNow()];
    const question = (call: CallId): ToNode => ({ kind: "members", call, timeoutMs });
    const { reply } = calls.askAs<"members">(calls.newId(), timeoutMs, question, false, RESERVE.gate);
    calls.flush();
    const { members } = await reply;
    calls.featureLevel = Math.max(calls.featureLevel, members.featureLevel);
    this.#doubt = "none";
    if (at < this.#freshAt) return;
    this.#freshAt = at;
    this.#freshWallAt = wallAt;
  }

  /** Also consult the wall clock, because the monotonic clock stops while the machine is suspended. */
  #ageMs(): number {
    const { clock } = this.#context;
    return Math.max(clock.now() - this.#freshAt, clock.wallNow() - this.#freshWallAt);
  }

  /** Keeps the copy fresh while any caller is subject to authorization. */
  #refresh(): void {
    if (this.#isRefreshing || !this.#judgesAnybody) return;
    this.#isRefreshing = true;
    const { clock } = this.#context;
    const begunAt = clock.now();
    const leftMs = (): number => STALE_MS_MAX - Math.min(this.#ageMs(), clock.now() - begunAt);
    const ask = async (): Promise<void> => {
      // Streams are closed only after a failed request, so a thread that was blocked retries first.
      await this.#askLeader(Math.ceil(Math.max(REFRESH_MS, leftMs()))).catch(() => {
        if (leftMs() <= 0) this.#endHolds(({ caller }) => (isJudged(this.accounts, caller) ? staleError() : undefined));
      });
      this.#isRefreshing = this.#judgesAnybody;
      if (this.#isRefreshing) clock.setTimer(REFRESH_MS, () => void ask()).unref?.();
    };
    void ask();
  }

  get #judgesAnybody(): boolean {
    return (this.accounts.isEnabled || this.#hasAlwaysJudged) && !this.#context.ended;
  }

  /** Announces a simple token to all threads of all members. Resolves with the entry's index. */
  announce(caller: Caller, digest: string): Promise<number> {
    return this.#change(caller, { kind: "logIn", digest });
  }

  /** Revokes the caller's token on all members. Resolves with false if it has none. */
  async revoke(caller: Caller): Promise<boolean> {
    const { user, token, issuerToken, revision } = caller;
    if (issuerToken !== undefined) await this.#change(caller, { kind: "revokeIssuerToken", user, token: issuerToken });
    else if (token !== undefined && revision !== undefined) await this.#change(caller, { kind: "logOut", user, token, revision });
    else return false;
    return true;
  }

  /** Asks all threads of all members to revoke a simple token if they know it. */
  async requestLogOut(digest: string): Promise<void> {
    await this.#change(undefined, { kind: "requestLogOut", digest });
  }

  async #change(caller: Caller | undefined, change: AccountChange): Promise<number> {
    const { calls } = this.#context;
    return await new Promise((resolve, reject) => {
      calls.writes(CATCH_UP_MS, false, caller !== undefined && this.isAdmin(caller)).changeAccounts(change);
      calls.wrote({ take: ({ index }) => resolve(index), reject }, caller);
    });
  }

  /** Returns a function that removes the listener. */
  onLogin(listener: LoginListener): () => void {
    this.#loginListeners.add(listener);
    return () => void this.#loginListeners.delete(listener);
  }

  onNews(call: CallId, news: AccountsNews): void {
    if (call !== this.#following?.call) return;
    if (news.kind === "caughtUp") this.#doubt = "none";
    else if (news.kind === "copy") {
      this.accounts = new Accounts();
      for (const text of news.texts) assert(this.accounts.restore(parseAsciiJson(text)), "auth store snapshot is valid");
      this.#doubt ??= news.doubt;
      this.#noteChange();
    } else {
      const { change, caller, ageMs } = news;
      this.accounts.apply(change);
      if (!HARMLESS.has(change.kind)) this.#noteChange();
      if (change.kind === "logIn" && caller !== undefined)
        for (const listener of this.#loginListeners) listener.onLogIn(caller, change.digest, ageMs);
      if (change.kind === "requestLogOut") for (const listener of this.#loginListeners) listener.onLogOutRequest(change.digest);
    }
    this.#refresh();
  }

  #noteChange(): void {
    if (!this.#hasChanged) void Promise.resolve().then(() => this.settle());
    this.#hasChanged = true;
  }

  /**
   * Reauthorizes all holds if the auth store changed. Must be called before any other message from
   * the node is delivered. Deferring the check lets a thousand consecutive changes share one pass.
   */
  settle(): void {
    if (!this.#hasChanged) return;
    this.#hasChanged = false;
    this.throttle.follow();
    this.#endHolds(({ caller, needs }) => this.refusal(caller, needs));
  }

  #endHolds(reasonOf: (hold: Hold) => EngineError | undefined): void {
    for (const hold of this.#holds) {
      const reason = reasonOf(hold);
      if (reason === undefined) continue;
      this.#holds.delete(hold);
      hold.end(reason);
    }
  }
}

function staleError(): EngineError {
  const message = `cannot verify permissions: this member has had no contact with a quorum for ${STALE_MS_MAX} ms`;
  return new EngineError("UNAVAILABLE", message, { reason: "noQuorum" });
}

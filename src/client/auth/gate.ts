/**
 * Judges the calls of one thread. It has a copy of the accounts, which the node keeps up to date in
 * order with its answers and events (node/data/account-followers.ts).
 *
 * The copy may be behind the leader's. That could go wrong in two ways:
 *
 *   1. A right was just granted through another member. So a call is never denied at once. The gate
 *      first catches up with the leader, and judges again.
 *   2. A right was just revoked. Writes are judged again where they are applied, and reads when their
 *      answer is there. Streams are judged at each change. A member that hears from no majority
 *      hears of no change, so it refuses all users after STALE_MS_MAX.
 */
import type { AccountChange } from "../../core/kv/accounts/account-change.ts";
import { Accounts } from "../../core/kv/accounts/accounts.ts";
import { parseAsciiJson } from "../../core/kv/accounts/ascii-json.ts";
import type { Caller } from "../../core/kv/accounts/caller.ts";
import { isJudged, judge, NEEDS_ADMIN, type Need } from "../../core/kv/accounts/judge.ts";
import { assertInvariant, EngineError } from "../../errors.ts";
import type { AccountsDoubt, AccountsNews, CallId, ToNode } from "../../node/context/boundary.ts";
import { denialError } from "../calls/account-errors.ts";
import type { EngineContext } from "../calls/call-context.ts";
import { copyOf } from "../calls/calls.ts";
import { RESERVE } from "../calls/reserves.ts";
import type { LimitMeters } from "./limit-meters.ts";
import { Throttle } from "./throttle.ts";

/** No member serves a right that was revoked longer ago than this. */
export const STALE_MS_MAX = 10_000;
/** While users are judged, the gate catches up this often. */
const REFRESH_MS = 1_000;
/** A call waits this long for the leader. It is the same as for any call of a server. */
const CATCH_UP_MS = 7_000;
/**
 * So many calls may wait for the leader before they are judged. Every denied call waits once. Each
 * kind has a bound of its own, so that strangers and users keep out no login and no administrator.
 */
const WAITING_MAX = { strangers: 4_096, users: 16_384, admins: 16_384, logins: 16_384 } as const;
/** These changes take no right away. */
const HARMLESS: ReadonlySet<string> = new Set(["addUser", "addRole", "grantRole", "logIn"]);

/** A stream, or a call that waits for long. */
interface Hold {
  readonly caller: Caller;
  readonly needs: readonly Need[];
  end(error: EngineError): void;
}

/** Hears of a simple token that was announced on any member `ageMs` ago. */
export type LoginListener = (caller: Caller, digest: string, ageMs: number) => void;

/** Each engine has one. It costs nothing until it is used. */
export class Gate {
  /** The copy. Only the gate may change it. A snapshot replaces the object. */
  accounts: Accounts = new Accounts();
  readonly throttle: Throttle;
  readonly #context: EngineContext;
  readonly #holds = new Set<Hold>();
  readonly #loginListeners = new Set<LoginListener>();
  #following: { readonly call: CallId; readonly opened: Promise<void> } | undefined;
  /** It is undefined until the copy is there. */
  #doubt: AccountsDoubt | undefined;
  #hasChanged = false;
  /** The copy has all changes that were committed before these readings of the two clocks. */
  #freshAt = Number.NEGATIVE_INFINITY;
  #freshWallAt = Number.NEGATIVE_INFINITY;
  #next: Promise<void> | undefined;
  readonly #waiting = { strangers: 0, users: 0, admins: 0, logins: 0 };
  #isRefreshing = false;
  #hasAlwaysJudged = false;

  /** `meters` are those of the thread that has opened the node, if this is another one. */
  constructor(context: EngineContext, meters?: LimitMeters) {
    this.throttle = new Throttle(this, context.clock, meters);
    this.#context = context;
  }

  /** Resolves when the copy is there. Rejects if the node has ended. */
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

  /** Tells whether the caller may do everything, because auth is off. Then no needs must be worked out. */
  isOpenTo(caller: Caller): boolean {
    return this.#doubt === "none" && !isJudged(this.accounts, caller);
  }

  /**
   * Tells whether a node that has just been opened does not know yet if auth is on
   * (AccountsDoubt).
   */
  get isInDoubt(): boolean {
    return this.#doubt !== "none";
  }

  /** Tells whether the caller may do everything, as far as the copy knows. */
  isAdmin(caller: Caller): boolean {
    return judge(this.accounts, caller, NEEDS_ADMIN) === undefined;
  }

  /** Fetches the copy without waiting for it. Writes need no copy to be judged, but their limits are in it. */
  openSoon(): void {
    if (this.#following === undefined) this.open().catch(() => {}); // The write tells the same error.
  }

  /** Tells whether a call may go on at once. If not, admit() has the last word. */
  allows(caller: Caller, needs: readonly Need[]): boolean {
    const doubt = this.#doubt;
    if (doubt !== "none" && (doubt !== "data" || needs.some(({ kind }) => kind === "read" || kind === "admin"))) return false;
    if (!isJudged(this.accounts, caller)) return true;
    return this.#ageMs() <= STALE_MS_MAX && judge(this.accounts, caller, needs) === undefined;
  }

  /**
   * Resolves if the call may go on. With `mustCatchUp`, the caller is judged by the leader's accounts
   * in any case. Rejects with UNAUTHENTICATED or PERMISSION_DENIED, or as catchUp() does.
   */
  async admit(caller: Caller, needs: readonly Need[], mustCatchUp = false): Promise<void> {
    if (this.#doubt === undefined) await this.#counted(caller, () => this.open());
    if (caller.isAlwaysJudged === true) this.#hasAlwaysJudged = true;
    if (mustCatchUp || !this.allows(caller, needs)) await this.catchUp(caller);
    this.#refresh();
    const refusal = this.refusal(caller, needs);
    if (refusal !== undefined) throw refusal;
  }

  /** Judges by the copy as it is. Use it when a read has its answer, for a call that was admitted. */
  refusal(caller: Caller, needs: readonly Need[]): EngineError | undefined {
    const denial = judge(this.accounts, caller, needs);
    return denial && denialError(denial);
  }

  /**
   * Judges an admitted call again at each change, and calls `end` once if it is denied. That happens
   * before any later event is passed on. Returns a function that must be called when the call is over.
   */
  hold(caller: Caller, needs: readonly Need[], end: (error: EngineError) => void): () => void {
    const hold = { caller, needs, end };
    this.#holds.add(hold);
    // A call that allows() has let pass was never seen by admit().
    if (caller.isAlwaysJudged === true) this.#hasAlwaysJudged = true;
    this.#refresh();
    // The accounts may have changed since the call was admitted.
    if (judge(this.accounts, caller, needs) !== undefined) this.#noteChange();
    return () => void this.#holds.delete(hold);
  }

  /**
   * Resolves when the copy has every change that was committed before this call. Rejects with
   * UNAVAILABLE or TIMEOUT without a majority, and with OVERLOADED if too many calls wait. A login
   * has no `caller` yet.
   */
  catchUp(caller?: Caller): Promise<void> {
    return this.#counted(caller, () => {
      // All calls of a tick share one question, which leaves after the last of them has arrived.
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
      const details = { limit: "judgedCalls", max, retryAfterMs: 100 };
      throw new EngineError("OVERLOADED", `${max} calls already wait until their rights are known`, details);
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

  /** The wall clock counts too, because the other one stands still while the machine is suspended. */
  #ageMs(): number {
    const { clock } = this.#context;
    return Math.max(clock.now() - this.#freshAt, clock.wallNow() - this.#freshWallAt);
  }

  /** Keeps the copy fresh for as long as anybody is judged. */
  #refresh(): void {
    if (this.#isRefreshing || !this.#judgesAnybody) return;
    this.#isRefreshing = true;
    const { clock } = this.#context;
    const begunAt = clock.now();
    const leftMs = (): number => STALE_MS_MAX - Math.min(this.#ageMs(), clock.now() - begunAt);
    const ask = async (): Promise<void> => {
      // Streams end only after a question has failed. A thread that was blocked first tries again.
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

  /** Tells all threads of all members of a simple token. Resolves with the index of the entry. */
  announce(caller: Caller, digest: string): Promise<number> {
    return this.#change(caller, { kind: "logIn", digest });
  }

  /** Revokes the caller's token on all members. Resolves with false if it is not a token of this cluster. */
  async revoke(caller: Caller): Promise<boolean> {
    const { user, token, revision } = caller;
    if (token === undefined || revision === undefined) return false;
    await this.#change(caller, { kind: "logOut", user, token, revision });
    return true;
  }

  async #change(caller: Caller, change: AccountChange): Promise<number> {
    const { calls } = this.#context;
    return await new Promise((resolve, reject) => {
      calls.writes(CATCH_UP_MS, false, this.isAdmin(caller)).changeAccounts(change);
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
      for (const text of news.texts)
        assertInvariant(this.accounts.restore(parseAsciiJson(text)), "a copy of accounts can be read");
      this.#doubt ??= news.doubt;
      this.#noteChange();
    } else {
      const { change, caller, ageMs } = news;
      this.accounts.apply(change);
      if (!HARMLESS.has(change.kind)) this.#noteChange();
      if (change.kind === "logIn" && caller !== undefined)
        for (const listener of this.#loginListeners) listener(caller, change.digest, ageMs);
    }
    this.#refresh();
  }

  #noteChange(): void {
    if (!this.#hasChanged) void Promise.resolve().then(() => this.settle());
    this.#hasChanged = true;
  }

  /**
   * Judges all holds if the accounts have changed. It must be called before any other message of the
   * node is passed on. So a thousand changes in a row cost one pass.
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
  const message = `this member has heard from no majority for ${STALE_MS_MAX} ms, so it does not know which rights still hold`;
  return new EngineError("UNAVAILABLE", message, { reason: "noQuorum" });
}

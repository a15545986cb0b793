/**
 * etcd's simple tokens: 16 random letters, a dot and a log index. Only a digest of the letters is
 * written to the log, so tokens cannot be recovered from disk. Every thread of every member learns
 * of a token from the log, and keeps it in memory until it expires from disuse.
 *
 * A thread sees only its own uses of a token, so it periodically reannounces tokens that are in
 * use. This lets a client fail over to another member even hours later.
 */
import { randomInt } from "node:crypto";
import { FairTurns, type Asker } from "../../client/auth/fair-turns.ts";
import type { Gate } from "../../client/auth/gate.ts";
import type { Caller } from "../../core/kv/accounts/caller.ts";
import type { Clock } from "../../host/clock.ts";
import { badToken, digestOf, withToken, type KnownToken, type OwnTokens } from "./tokens.ts";

const LETTERS = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
const LETTER_COUNT = 16;
const FORM = /^[a-zA-Z]{16}\.\d{1,20}$/;

export function isSimpleToken(text: string): boolean {
  return FORM.test(text);
}
/** etcd sweeps idle tokens once per second, so its tokens outlive their TTL by a fraction of a second. */
const GRACE_MS = 750;
/** Fraction of the TTL after which a token in use is reannounced. */
const ANNOUNCED_SHARE = 0.25;
/** Beyond these limits, the least recently announced token is evicted and its client must reauthenticate. */
const TOKENS_MAX = 100_000;
const USER_TOKENS_MAX = 10_000;
/** Anybody can log out with an unknown token, so each thread limits the rate of the resulting writes. */
const UNKNOWN_LOGOUT_INTERVAL_MS = 100;
const UNKNOWN_LOGOUTS_WAITING_MAX = 32;

interface SimpleToken {
  readonly caller: Caller;
  /** Both are monotonic clock readings. */
  usedAt: number;
  announcedAt: number;
}

export class SimpleTokens implements OwnTokens {
  readonly #gate: Gate;
  readonly #clock: Clock;
  readonly #ttlMs: number;
  /** Both hold digests, least recently announced first. */
  readonly #tokens = new Map<string, SimpleToken>();
  readonly #ofUsers = new Map<string, Set<string>>();
  readonly #unknownLogouts = new FairTurns({ limit: "unknownLogouts", runningMax: 1, waitingMax: UNKNOWN_LOGOUTS_WAITING_MAX });
  #unknownLogoutAt = -Infinity;
  readonly close: () => void;

  constructor(gate: Gate, clock: Clock, ttlMs: number) {
    this.#gate = gate;
    this.#clock = clock;
    this.#ttlMs = ttlMs;
    this.close = gate.onLogin({
      onLogIn: (caller, digest, ageMs) => this.#note(caller, digest, ageMs),
      onLogOutRequest: (digest) => this.#revoke(digest),
    });
  }

  async issue(user: Caller): Promise<string> {
    const letters = Array.from({ length: LETTER_COUNT }, () => LETTERS[randomInt(LETTERS.length)]).join("");
    // The letters have 91 bits of entropy, so a fast hash is sufficient.
    const digest = digestOf(letters);
    const caller = withToken(user, digest);
    const index = await this.#gate.announce(caller, digest);
    this.#note(caller, digest, 0);
    return `${letters}.${index}`;
  }

  async verify(text: string): Promise<KnownToken> {
    if (!isSimpleToken(text)) throw badToken("malformed token");
    const digest = digestOf(text.slice(0, LETTER_COUNT));
    // This member may not have applied the entry that announced the token yet.
    if (!this.#isAlive(this.#tokens.get(digest))) await this.#gate.catchUp();
    const token = this.#tokens.get(digest);
    if (!this.#isAlive(token)) throw badToken("token is unknown or has expired");
    const [clock, ttlMs] = [this.#clock, this.#ttlMs];
    return {
      caller: token.caller,
      get endsAtMs() {
        return clock.wallNow() + ttlMs;
      },
      use: () => this.#use(digest, token),
    };
  }

  /**
   * Revokes a token that this thread does not know. Others may, for example if this member has restarted.
   * Only they know its user, so they write the revocation. Rejects with OVERLOADED, UNAVAILABLE or TIMEOUT.
   */
  revokeUnknown(text: string, asker: Asker): Promise<void> {
    return this.#unknownLogouts.run(asker, async () => {
      const waitMs = this.#unknownLogoutAt + UNKNOWN_LOGOUT_INTERVAL_MS - this.#clock.now();
      if (waitMs > 0) await new Promise<void>((resolve) => this.#clock.setTimer(waitMs, resolve));
      this.#unknownLogoutAt = this.#clock.now();
      await this.#gate.requestLogOut(digestOf(text.slice(0, LETTER_COUNT)));
    });
  }

  #revoke(digest: string): void {
    const token = this.#tokens.get(digest);
    if (token === undefined) return;
    this.#forget(digest);
    // This fails if another thread was first. Either way, this thread no longer accepts the token.
    this.#gate.revoke(token.caller).catch(() => {});
  }

  #isAlive(token: SimpleToken | undefined, now = this.#clock.now()): token is SimpleToken {
    return token !== undefined && now - token.usedAt < this.#ttlMs + GRACE_MS;
  }

  #use(digest: string, token: SimpleToken): boolean {
    const now = this.#clock.now();
    if (!this.#isAlive(token, now)) return false;
    token.usedAt = now;
    if (now - token.announcedAt >= this.#ttlMs * ANNOUNCED_SHARE) {
      token.announcedAt = now;
      // On failure the token still works here, and a later use retries.
      this.#gate.announce(token.caller, digest).catch(() => {});
    }
    return true;
  }

  #note(caller: Caller, digest: string, ageMs: number): void {
    const at = this.#clock.now() - ageMs;
    const token = this.#tokens.get(digest) ?? { caller, usedAt: at, announcedAt: at };
    token.usedAt = Math.max(token.usedAt, at);
    token.announcedAt = Math.max(token.announcedAt, at);
    if (!this.#isAlive(token)) return;
    const ofUser = this.#ofUsers.get(caller.user) ?? new Set();
    this.#tokens.delete(digest);
    ofUser.delete(digest);
    this.#tokens.set(digest, token);
    this.#ofUsers.set(caller.user, ofUser.add(digest));
    if (ofUser.size > USER_TOKENS_MAX) this.#forget(ofUser.values().next().value!);
    for (const [oldest, its] of this.#tokens) {
      if (this.#tokens.size <= TOKENS_MAX && this.#isAlive(its)) break;
      this.#forget(oldest);
    }
  }

  #forget(digest: string): void {
    const token = this.#tokens.get(digest)!;
    const ofUser = this.#ofUsers.get(token.caller.user)!;
    token.usedAt = -Infinity;
    this.#tokens.delete(digest);
    ofUser.delete(digest);
    if (ofUser.size === 0) this.#ofUsers.delete(token.caller.user);
  }
}

/**
 * etcd's simple tokens: 16 random letters, a dot and a log index. Only a digest of the letters is
 * written to the log, so tokens cannot be recovered from disk. Every thread of every member learns
 * of a token from the log, and keeps it in memory until it expires from disuse.
 *
 * A thread sees only its own uses of a token, so it periodically reannounces tokens that are in
 * use. This lets a client fail over to another member even hours later.
 */
import { randomInt } from "node:crypto";
import { FairQueue, type Requester } from "../../client/auth/fair-queue.ts";
import type { AuthCache } from "../../engine/auth/auth-cache.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import type { Clock } from "../../host/time/clock.ts";
import { invalidTokenError, hashToken, withToken, type VerifiedToken, type TokenProvider } from "./tokens.ts";
import { UNKNOWN_LOGOUT_INTERVAL_MS } from "../limits.ts";

/**
 * How long a simple token outlives its TTL. etcd sweeps idle tokens once per second, so its tokens
 * also last a fraction of a second longer.
 */
const SIMPLE_TOKEN_GRACE_MS = 750;
/** Fraction of the TTL after which a token in use is reannounced. */
const SIMPLE_TOKEN_REANNOUNCE_FRACTION = 0.25;
/**
 * Maximum number of simple tokens in memory. Beyond it, the least recently announced token is
 * evicted and its client must reauthenticate.
 */
const SIMPLE_TOKENS_MAX = 100_000;
/**
 * Maximum number of simple tokens of one user. It is below SIMPLE_TOKENS_MAX, so that one user
 * cannot evict all the others.
 */
const SIMPLE_TOKENS_PER_USER_MAX = 10_000;
/** Maximum number of queued logouts with an unknown token, which bounds their delay to a few seconds. */
const UNKNOWN_LOGOUTS_WAITING_MAX = 32;
const LETTERS = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
const LETTER_COUNT = 16;
const TOKEN_PATTERN = /^[a-zA-Z]{16}\.\d{1,20}$/;

export function isSimpleToken(text: string): boolean {
  return TOKEN_PATTERN.test(text);
}

interface SimpleToken {
  readonly caller: Caller;
  /** Both are monotonic clock readings. */
  usedAt: number;
  announcedAt: number;
}

export class SimpleTokens implements TokenProvider {
  readonly #authCache: AuthCache;
  readonly #clock: Clock;
  readonly #ttlMs: number;
  /** Both maps hold the digests of tokens, least recently announced first. */
  readonly #tokens = new Map<string, SimpleToken>();
  readonly #digestsByUser = new Map<string, Set<string>>();
  readonly #unknownLogouts = new FairQueue({ limit: "unknownLogouts", maxRunning: 1, maxWaiting: UNKNOWN_LOGOUTS_WAITING_MAX });
  #lastUnknownLogoutAt = -Infinity;
  readonly close: () => void;

  constructor(authCache: AuthCache, clock: Clock, ttlMs: number) {
    this.#authCache = authCache;
    this.#clock = clock;
    this.#ttlMs = ttlMs;
    this.close = authCache.onLogin({
      onLogIn: (caller, digest, ageMs) => this.#register(caller, digest, ageMs),
      onLogOutRequest: (digest) => this.#revoke(digest),
    });
  }

  async issue(user: Caller): Promise<string> {
    const letters = Array.from({ length: LETTER_COUNT }, () => LETTERS[randomInt(LETTERS.length)]).join("");
    // The letters have 91 bits of entropy, so a fast hash is sufficient.
    const digest = hashToken(letters);
    const caller = withToken(user, digest);
    const index = await this.#authCache.announce(caller, digest);
    this.#register(caller, digest, 0);
    return `${letters}.${index}`;
  }

  async verify(text: string): Promise<VerifiedToken> {
    if (!isSimpleToken(text)) throw invalidTokenError("malformed token");
    const digest = hashToken(text.slice(0, LETTER_COUNT));
    // This member may not have applied the entry that announced the token yet.
    if (!this.#isValid(this.#tokens.get(digest))) await this.#authCache.catchUp();
    const token = this.#tokens.get(digest);
    if (!this.#isValid(token)) throw invalidTokenError("token is unknown or has expired");
    const clock = this.#clock;
    const ttlMs = this.#ttlMs;
    return {
      caller: token.caller,
      get expiresAtMs() {
        return clock.wallNow() + ttlMs;
      },
      use: () => this.#use(digest, token),
    };
  }

  /**
   * Revokes a token that is unknown to this thread. Other threads or members may still hold it, for
   * example if this member has restarted. Only they know the token's user, so they are asked to
   * write the revocation. Rejects with OVERLOADED, UNAVAILABLE or TIMEOUT.
   */
  revokeUnknown(text: string, requester: Requester): Promise<void> {
    return this.#unknownLogouts.run(requester, async () => {
      const waitMs = this.#lastUnknownLogoutAt + UNKNOWN_LOGOUT_INTERVAL_MS - this.#clock.now();
      if (waitMs > 0) await new Promise<void>((resolve) => this.#clock.setTimer(waitMs, resolve));
      this.#lastUnknownLogoutAt = this.#clock.now();
      await this.#authCache.requestLogOut(hashToken(text.slice(0, LETTER_COUNT)));
    });
  }

  #revoke(digest: string): void {
    const token = this.#tokens.get(digest);
    if (token === undefined) return;
    this.#evict(digest);
    // This fails if another thread has already revoked it. Either way, this thread no longer accepts the token.
    this.#authCache.revoke(token.caller).catch(() => {});
  }

  #isValid(token: SimpleToken | undefined, now = this.#clock.now()): token is SimpleToken {
    return token !== undefined && now - token.usedAt < this.#ttlMs + SIMPLE_TOKEN_GRACE_MS;
  }

  #use(digest: string, token: SimpleToken): boolean {
    const now = this.#clock.now();
    if (!this.#isValid(token, now)) return false;
    token.usedAt = now;
    if (now - token.announcedAt >= this.#ttlMs * SIMPLE_TOKEN_REANNOUNCE_FRACTION) {
      token.announcedAt = now;
      // On failure the token still works here, and a later use retries.
      this.#authCache.announce(token.caller, digest).catch(() => {});
    }
    return true;
  }

  #register(caller: Caller, digest: string, ageMs: number): void {
    const announcedAt = this.#clock.now() - ageMs;
    const token = this.#tokens.get(digest) ?? { caller, usedAt: announcedAt, announcedAt };
    token.usedAt = Math.max(token.usedAt, announcedAt);
    token.announcedAt = Math.max(token.announcedAt, announcedAt);
    if (!this.#isValid(token)) return;
    const userDigests = this.#digestsByUser.get(caller.user) ?? new Set();
    this.#tokens.delete(digest);
    userDigests.delete(digest);
    this.#tokens.set(digest, token);
    this.#digestsByUser.set(caller.user, userDigests.add(digest));
    if (userDigests.size > SIMPLE_TOKENS_PER_USER_MAX) this.#evict(userDigests.values().next().value!);
    for (const [oldestDigest, oldestToken] of this.#tokens) {
      if (this.#tokens.size <= SIMPLE_TOKENS_MAX && this.#isValid(oldestToken)) break;
      this.#evict(oldestDigest);
    }
  }

  #evict(digest: string): void {
    const token = this.#tokens.get(digest)!;
    const userDigests = this.#digestsByUser.get(token.caller.user)!;
    token.usedAt = -Infinity;
    this.#tokens.delete(digest);
    userDigests.delete(digest);
    if (userDigests.size === 0) this.#digestsByUser.delete(token.caller.user);
  }
}

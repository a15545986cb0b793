/**
 * Verifies passwords with as little bcrypt work as possible, revealing nothing to an
 * unauthenticated client beyond yes or no.
 *
 * A correct password is cached as an HMAC, so that the next authentication skips bcrypt. An
 * attacker could use this as a timing oracle: send a guess, take a millisecond of silence for "no",
 * and cancel the call. Every attempt is therefore charged to the rate limit before any lookup, and
 * only a correct one is refunded.
 *
 * An unknown user costs a bcrypt run too, so that response times do not reveal which users exist.
 * Guessed names would then fill their address's queue and starve its valid logins. Once a queue has
 * a backlog, bcrypt is therefore skipped for unknown users, and every failure is delayed instead.
 */
import { createHmac, randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { limitReachedError } from "../../client/auth/fair-queue.ts";
import { validatePassword, type PasswordPool } from "../../client/auth/passwords.ts";
import type { Clock } from "../../host/time/clock.ts";
import { networkSource } from "../../host/memory/fair-share.ts";
import { BoundedMap } from "./bounded-map.ts";
import { SingleFlight } from "./single-flight.ts";
import { PASSWORD_ATTEMPT_INTERVAL_MS } from "../limits.ts";

/**
 * Number of password attempts per address and user that are not delayed. Later ones get one per
 * PASSWORD_ATTEMPT_INTERVAL_MS.
 */
const PASSWORD_ATTEMPT_BURST = 5;
/** Maximum delay of a rate-limited password attempt. One that would have to wait longer is rejected. */
const PASSWORD_ATTEMPT_WAIT_MS_MAX = 5_000;
/**
 * Size of the password cache and of the rate limiter's table: enough for about 30,000 passwords,
 * and as many user-address pairs.
 */
const PASSWORD_CACHE_BYTES_MAX = 8 << 20;
/**
 * Delay of a failed login after the checks queued ahead of it finish. It exceeds the duration of a
 * password check, which hides whether one was run.
 */
const BACKLOG_FAILURE_MS = 1_000;
/** A queue with this many pending checks has a backlog. */
const BACKLOG_CHECKS = 8;

interface PasswordAttempt {
  readonly user: string;
  readonly password: string;
  /** Undefined if the user does not exist or has no password. */
  readonly hash: string | undefined;
  readonly address: string;
  /** Whether the connection has another failed or pending login. Repeated attempts are queued separately from first ones. */
  readonly isRepeated?: boolean;
}

interface CheckQueue {
  pending: number;
  /** Resolves when all checks that were added so far have finished. */
  drained: Promise<unknown>;
}

export class PasswordVerifier {
  readonly #passwordPool: PasswordPool;
  readonly #clock: Clock;
  /** Checked in place of a missing hash, so that the response takes equally long. */
  readonly #dummyHash: string;
  readonly #hmacKey = randomBytes(32);
  /** HMAC of each user's correct password. It covers the bcrypt hash, so a password change invalidates it. */
  readonly #verifiedTags = new BoundedMap<string>(PASSWORD_CACHE_BYTES_MAX);
  /** For each user-address pair, the time by which its attempts are paid off, at one per interval. */
  readonly #paidOffAt = new BoundedMap<number>(PASSWORD_CACHE_BYTES_MAX);
  /** Identical concurrent attempts count once per address, and share one bcrypt run across all addresses. */
  readonly #pendingAttempts = new SingleFlight<boolean>();
  readonly #pendingHashes = new SingleFlight<boolean>();
  /** Only sources with pending checks. */
  readonly #queues = new Map<string, CheckQueue>();

  constructor(passwordPool: PasswordPool, clock: Clock, cost: number) {
    this.#passwordPool = passwordPool;
    this.#clock = clock;
    this.#dummyHash = `$2a$${String(cost).padStart(2, "0")}$${".".repeat(53)}`;
  }

  /** Rejects with OVERLOADED if the address exceeds its rate limit or too many checks are queued. */
  async verify({ user, password, hash, address, isRepeated = false }: PasswordAttempt, signal: AbortSignal): Promise<boolean> {
    if (validatePassword(password) !== undefined) return false;
    const effectiveHash = hash ?? this.#dummyHash;
    const tag = createHmac("sha256", this.#hmacKey)
      .update(JSON.stringify([user, password, effectiveHash]))
      .digest("base64");
    const rateLimitKey = `${address} ${user}`;
    return this.#pendingAttempts.join(`${address} ${tag}`, signal, async (addressSignal) => {
      const waitMs = this.#charge(rateLimitKey);
      if (waitMs > 0) await sleep(waitMs, undefined, { signal: addressSignal });
      // An attacker cannot compute a tag, so this comparison need not be constant-time.
      if (this.#verifiedTags.get(user) !== tag) {
        const source = `${networkSource(address)} ${isRepeated}`;
        const check = (sharedSignal: AbortSignal) =>
          this.#passwordPool.verify(password, effectiveHash, { source, signal: sharedSignal });
        const join = (): Promise<boolean> => this.#pendingHashes.join(tag, addressSignal, check);
        if (!(await this.#enqueue(source, hash !== undefined, join, addressSignal))) return false;
      }
      this.#verifiedTags.set(user, tag);
      this.#refund(rateLimitKey);
      return true;
    });
  }

  /** Resolves with whether the user has a password and `check` confirms it. */
  async #enqueue(source: string, hasPassword: boolean, check: () => Promise<boolean>, signal: AbortSignal): Promise<boolean> {
    const queue = this.#queues.get(source) ?? { pending: 0, drained: Promise.resolve() };
    const hasBacklog = queue.pending >= BACKLOG_CHECKS;
    const drainedAt = queue.drained.then(() => this.#clock.now());
    if (hasPassword || !hasBacklog) {
      this.#queues.set(source, queue);
      queue.pending++;
      const checking = check().finally(() => --queue.pending === 0 && this.#queues.delete(source));
      queue.drained = Promise.allSettled([drainedAt, checking]).then(() => {});
      if ((await checking) && hasPassword) return true;
    }
    if (hasBacklog) await sleep(Math.max(0, (await drainedAt) + BACKLOG_FAILURE_MS - this.#clock.now()), undefined, { signal });
    return false;
  }

  /** Charges an attempt and returns how long it must wait. */
  #charge(rateLimitKey: string): number {
    const now = this.#clock.now();
    const paidOffAt = Math.max(now, this.#paidOffAt.get(rateLimitKey) ?? now) + PASSWORD_ATTEMPT_INTERVAL_MS;
    const waitMs = paidOffAt - now - PASSWORD_ATTEMPT_BURST * PASSWORD_ATTEMPT_INTERVAL_MS;
    const maxAttempts = PASSWORD_ATTEMPT_BURST + PASSWORD_ATTEMPT_WAIT_MS_MAX / PASSWORD_ATTEMPT_INTERVAL_MS;
    if (waitMs > PASSWORD_ATTEMPT_WAIT_MS_MAX) throw limitReachedError("wrongPasswords", maxAttempts);
    this.#paidOffAt.set(rateLimitKey, paidOffAt);
    return waitMs;
  }

  #refund(rateLimitKey: string): void {
    const paidOffAt = (this.#paidOffAt.get(rateLimitKey) ?? 0) - PASSWORD_ATTEMPT_INTERVAL_MS;
    if (paidOffAt > this.#clock.now()) this.#paidOffAt.set(rateLimitKey, paidOffAt);
    else this.#paidOffAt.delete(rateLimitKey);
  }
}

/**
 * Decides whether a password is that of a user, with as little bcrypt as possible, and without
 * telling a stranger anything but yes or no.
 *
 * A right password is remembered as a keyed hash, so that the next login needs no bcrypt. A
 * guesser could abuse that: he sends a guess, takes a millisecond of silence for "no", and cancels
 * the call. So each guess is counted before anything is looked up, and only a right one is taken
 * back.
 */
import { createHmac, randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { tooMany } from "../../client/auth/fair-turns.ts";
import { passwordProblem, type PasswordThreads } from "../../client/auth/passwords.ts";
import type { Clock } from "../../host/clock.ts";
import { sourceOf } from "../../host/fair-share.ts";
import { BoundedMap } from "./bounded-map.ts";
import { SharedWork } from "./shared-work.ts";

/**
 * One address may guess this often at one user's password without waiting, and then once in each
 * pause.
 */
const FREE_GUESSES = 5;
const GUESS_PAUSE_MS = 1_000;
/** A guess that would have to wait longer is refused. */
const GUESS_WAIT_MS_MAX = 5_000;
/** This is enough for about 30,000 passwords, and for as many pairs of user and address. */
const TABLE_BYTES_MAX = 8 << 20;

export interface Guess {
  readonly user: string;
  readonly password: string;
  /** It is undefined if there is no such user, or if the user has no password. */
  readonly hash: string | undefined;
  readonly address: string;
  /** The connection has another failed or pending login. Such attempts queue apart from the address's first attempts. */
  readonly isRepeated?: boolean;
}

export class PasswordChecks {
  readonly #threads: PasswordThreads;
  readonly #clock: Clock;
  /** Stands in for a hash that is not there, so that the answer takes the same time. */
  readonly #decoy: string;
  readonly #key = randomBytes(32);
  /**
   * The keyed hash of the right password of each user. It covers the bcrypt hash, so a new
   * password ends it.
   */
  readonly #remembered = new BoundedMap<string>(TABLE_BYTES_MAX);
  /**
   * For each pair of user and address, the time by which its guesses are paid for, one in each
   * pause.
   */
  readonly #paidAt = new BoundedMap<number>(TABLE_BYTES_MAX);
  /** Equal guesses of one address count once. Equal guesses of all addresses share one bcrypt. */
  readonly #guesses = new SharedWork<boolean>();
  readonly #hashes = new SharedWork<boolean>();

  constructor(threads: PasswordThreads, clock: Clock, cost: number) {
    this.#threads = threads;
    this.#clock = clock;
    this.#decoy = `$2a$${String(cost).padStart(2, "0")}$${".".repeat(53)}`;
  }

  /** Rejects with OVERLOADED if the address guesses too fast, or if too many passwords wait. */
  async isRight({ user, password, hash, address, isRepeated = false }: Guess, signal: AbortSignal): Promise<boolean> {
    if (passwordProblem(password) !== undefined) return false;
    const checked = hash ?? this.#decoy;
    const tag = createHmac("sha256", this.#key)
      .update(JSON.stringify([user, password, checked]))
      .digest("base64");
    const pair = `${address} ${user}`;
    return this.#guesses.join(`${address} ${tag}`, signal, async (ofAddress) => {
      const waitMs = this.#count(pair);
      if (waitMs > 0) await sleep(waitMs, undefined, { signal: ofAddress });
      // A stranger cannot compute a tag, so the time of this comparison tells him nothing.
      if (this.#remembered.get(user) !== tag) {
        const source = `${sourceOf(address)} ${isRepeated}`;
        const check = (ofAll: AbortSignal) => this.#threads.check(password, checked, { source, signal: ofAll });
        if (!(await this.#hashes.join(tag, ofAddress, check)) || checked !== hash) return false;
      }
      this.#remembered.set(user, tag);
      this.#takeBack(pair);
      return true;
    });
  }

  /** Counts a guess, and returns how long it must wait. */
  #count(pair: string): number {
    const now = this.#clock.now();
    const paidAt = Math.max(now, this.#paidAt.get(pair) ?? now) + GUESS_PAUSE_MS;
    const waitMs = paidAt - now - FREE_GUESSES * GUESS_PAUSE_MS;
    if (waitMs > GUESS_WAIT_MS_MAX) throw tooMany("wrongPasswords", FREE_GUESSES + GUESS_WAIT_MS_MAX / GUESS_PAUSE_MS);
    this.#paidAt.set(pair, paidAt);
    return waitMs;
  }

  #takeBack(pair: string): void {
    const paidAt = (this.#paidAt.get(pair) ?? 0) - GUESS_PAUSE_MS;
    if (paidAt > this.#clock.now()) this.#paidAt.set(pair, paidAt);
    else this.#paidAt.delete(pair);
  }
}

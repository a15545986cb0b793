/** Races staggered connection attempts to several addresses, and keeps the first acceptable connection. */
import { EngineError, messageOf } from "../../errors.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import { noEndpointError, type Dial, type MemberConnection } from "./member-connection.ts";

/**
 * Delay before the next address is dialed in parallel, so that a hung endpoint does not hold up the
 * others. It shrinks so that all are dialed within an eighth of the timeout.
 */
const DIAL_STAGGER_MS = 100;

export interface RaceOptions {
  readonly clock: Clock;
  readonly dial: Dial;
  readonly addresses: readonly string[];
  readonly seenRevision: number;
  /** Timeout per address. */
  readonly timeoutMs: number;
  /** Returns why a connection is unacceptable, or undefined. */
  validate(connection: MemberConnection, address: string): string | undefined;
  onWon(connection: MemberConnection, address: string): void;
  /** Called when every address has failed. The error lists the reason for each. */
  onFailed(error: EngineError, failures: readonly unknown[]): void;
}

/** Starts immediately and calls back asynchronously. Requires at least one address. */
export class ConnectionRace {
  readonly #options: RaceOptions;
  /** Attempts in flight, each with its timeout timer. */
  readonly #attempts = new Map<AbortController, Timer>();
  readonly #reasons: string[] = [];
  readonly #failures: unknown[] = [];
  #authError: EngineError | undefined;
  #staggerTimer: Timer | undefined;
  #nextAddressIndex = 0;

  constructor(options: RaceOptions) {
    this.#options = options;
    this.#dialNext();
  }

  /** Aborts all attempts. No callbacks fire afterwards. */
  cancel(): void {
    this.#staggerTimer?.cancel();
    for (const attempt of [...this.#attempts.keys()]) if (this.#finish(attempt)) attempt.abort();
  }

  #dialNext(): void {
    const { clock, dial, addresses, seenRevision, timeoutMs } = this.#options;
    this.#staggerTimer?.cancel();
    const address = addresses[this.#nextAddressIndex];
    if (address === undefined) return;
    this.#nextAddressIndex++;
    this.#staggerTimer = clock.setTimer(Math.min(DIAL_STAGGER_MS, timeoutMs / 8 / addresses.length), () => this.#dialNext());
    const attempt = new AbortController();
    const fail = (error: unknown): void => {
      if (!this.#finish(attempt)) return;
      attempt.abort();
      this.#onFailed(address, error);
    };
    const timer = clock.setTimer(timeoutMs, () =>
      fail(new EngineError("TIMEOUT", `no response within ${timeoutMs} ms`, { timeoutMs, waitedFor: "connection" })),
    );
    this.#attempts.set(attempt, timer);
    dial(address, { seenRevision, timeoutMs, signal: attempt.signal }).then((connection) => {
      if (this.#finish(attempt)) this.#onConnected(connection, address);
      else connection.close();
    }, fail);
  }

  /** Returns false if the attempt had already finished. */
  #finish(attempt: AbortController): boolean {
    this.#attempts.get(attempt)?.cancel();
    return this.#attempts.delete(attempt);
  }

  #onConnected(connection: MemberConnection, address: string): void {
    const problem = this.#options.validate(connection, address);
    if (problem !== undefined) {
      connection.close();
      return this.#onFailed(address, problem);
    }
    this.cancel();
    this.#options.onWon(connection, address);
  }

  #onFailed(address: string, error: unknown): void {
    if (EngineError.is(error, "UNAUTHENTICATED")) this.#authError = error;
    this.#failures.push(error);
    this.#reasons.push(`${address}: ${messageOf(error)}`);
    this.#dialNext();
    if (this.#attempts.size === 0)
      this.#options.onFailed(
        this.#authError ?? noEndpointError(`no endpoint is available (${this.#reasons.join("; ")})`),
        this.#failures,
      );
  }
}

/** Races staggered connection attempts to several addresses, and keeps the first acceptable connection. */
import { EngineError, messageOf } from "../../errors.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import { noEndpoint, type Dial, type MemberLink } from "./link.ts";

/** Delay before the next address is dialed in parallel. */
const STAGGER_MS = 100;

export interface RaceOptions {
  readonly clock: Clock;
  readonly dial: Dial;
  readonly addresses: readonly string[];
  readonly seenRevision: number;
  /** Timeout per address. */
  readonly timeoutMs: number;
  /** Returns why a connection is unacceptable, or undefined. */
  objection(link: MemberLink, address: string): string | undefined;
  onWon(link: MemberLink, address: string): void;
  /** Called when every address has failed. The error lists the reason for each. */
  onFailed(error: EngineError): void;
}

/** Starts immediately and calls back asynchronously. Requires at least one address. */
export class LinkRace {
  readonly #options: RaceOptions;
  /** Attempts in flight, each with its timeout timer. */
  readonly #attempts = new Map<AbortController, Timer>();
  readonly #reasons: string[] = [];
  #refusal: EngineError | undefined;
  #stagger: Timer | undefined;
  #next = 0;

  constructor(options: RaceOptions) {
    this.#options = options;
    this.#dialNext();
  }

  /** Aborts all attempts. No callbacks fire afterwards. */
  cancel(): void {
    this.#stagger?.cancel();
    for (const attempt of [...this.#attempts.keys()]) if (this.#finish(attempt)) attempt.abort();
  }

  #dialNext(): void {
    const { clock, dial, addresses, seenRevision, timeoutMs } = this.#options;
    this.#stagger?.cancel();
    const address = addresses[this.#next];
    if (address === undefined) return;
    this.#next++;
    this.#stagger = clock.setTimer(Math.min(STAGGER_MS, timeoutMs / 8 / addresses.length), () => this.#dialNext());
    const attempt = new AbortController();
    const fail = (error: unknown): void => {
      if (!this.#finish(attempt)) return;
      attempt.abort();
      this.#onFailed(address, error);
    };
    const timer = clock.setTimer(timeoutMs, () => fail(`no response within ${timeoutMs} ms`));
    this.#attempts.set(attempt, timer);
    dial(address, { seenRevision, timeoutMs, signal: attempt.signal }).then((link) => {
      if (this.#finish(attempt)) this.#onLink(link, address);
      else link.close();
    }, fail);
  }

  /** Returns false if the attempt had already finished. */
  #finish(attempt: AbortController): boolean {
    this.#attempts.get(attempt)?.cancel();
    return this.#attempts.delete(attempt);
  }

  #onLink(link: MemberLink, address: string): void {
    const objection = this.#options.objection(link, address);
    if (objection !== undefined) {
      link.close();
      return this.#onFailed(address, objection);
    }
    this.cancel();
    this.#options.onWon(link, address);
  }

  #onFailed(address: string, error: unknown): void {
    if (EngineError.is(error, "UNAUTHENTICATED")) this.#refusal = error;
    this.#reasons.push(`${address}: ${messageOf(error)}`);
    this.#dialNext();
    if (this.#attempts.size === 0)
      this.#options.onFailed(this.#refusal ?? noEndpoint(`no endpoint is available (${this.#reasons.join("; ")})`));
  }
}

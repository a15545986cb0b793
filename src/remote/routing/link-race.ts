/** Dials several addresses, each a little after the one before, and keeps the first link that will do. */
import { EngineError, messageOf } from "../../errors.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import { noEndpoint, type Dial, type MemberLink } from "./link.ts";

/** If an address has not answered after this time, the next one is dialled beside it. */
const STAGGER_MS = 100;

export interface RaceOptions {
  readonly clock: Clock;
  readonly dial: Dial;
  readonly addresses: readonly string[];
  readonly seenRevision: number;
  /** The time for each address. */
  readonly timeoutMs: number;
  /** Returns why a link will not do, or undefined. */
  objection(link: MemberLink, address: string): string | undefined;
  onWon(link: MemberLink, address: string): void;
  /** No address has led to a link. The error names the reason for each. */
  onFailed(error: EngineError): void;
}

/** It begins at once, and calls back later. There must be at least one address. */
export class LinkRace {
  readonly #options: RaceOptions;
  /** The attempts under way, each with the timer of its timeout. */
  readonly #attempts = new Map<AbortController, Timer>();
  readonly #reasons: string[] = [];
  #refusal: EngineError | undefined;
  #stagger: Timer | undefined;
  #next = 0;

  constructor(options: RaceOptions) {
    this.#options = options;
    this.#dialNext();
  }

  /** Gives all attempts up. Nothing is called back afterwards. */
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
    const timer = clock.setTimer(timeoutMs, () => fail(`no answer within ${timeoutMs} ms`));
    this.#attempts.set(attempt, timer);
    dial(address, { seenRevision, timeoutMs, signal: attempt.signal }).then((link) => {
      if (this.#finish(attempt)) this.#onLink(link, address);
      else link.close();
    }, fail);
  }

  /** Returns false if the attempt was over already. */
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
      this.#options.onFailed(this.#refusal ?? noEndpoint(`no endpoint answers (${this.#reasons.join("; ")})`));
  }
}

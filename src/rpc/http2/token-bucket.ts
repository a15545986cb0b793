/**
 * A token bucket that rate-limits a peer's unproductive activity. It refills with time and with
 * useful work, up to its burst size. The clock is read only when the bucket is empty, so after a
 * long idle period a peer can spend up to two bursts at once.
 */
export class TokenBucket {
  readonly #burst: number;
  readonly #tokensPerMs: number;
  #tokens: number;
  #refilledAtMs: number;

  constructor(burst: number, perSecond: number) {
    this.#burst = burst;
    this.#tokensPerMs = perSecond / 1000;
    this.#tokens = burst;
    this.#refilledAtMs = performance.now();
  }

  /** Takes one token. Returns false if the peer has exceeded the limit. */
  spend(): boolean {
    if (this.#tokens < 1) {
      const nowMs = performance.now();
      this.#tokens = Math.min(this.#burst, this.#tokens + (nowMs - this.#refilledAtMs) * this.#tokensPerMs);
      this.#refilledAtMs = nowMs;
    }
    if (this.#tokens < 1) return false;
    this.#tokens--;
    return true;
  }

  /** Adds a token in return for useful work. */
  earn(): void {
    if (this.#tokens < this.#burst) this.#tokens++;
  }
}

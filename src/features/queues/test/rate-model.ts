/** The rate limit of a queue in the reference model (queue-model.ts). Its times are lease clock readings. */
import type { ModelQueue } from "./model-queue.ts";
import type { RateSettings, StoredSettings } from "../commands/queue-settings.ts";

const NO_WINDOW = { until: 0, claims: 0 };

function slides({ rateMax, hasFixedWindow }: StoredSettings): boolean {
  return rateMax < Infinity && hasFixedWindow === 0;
}

export class RateModel {
  /** The claims that count against a sliding window, and the coarsest rounding of those readings. */
  #claimTimes: number[] = [];
  #roundingMs = 0;
  #fixedWindow = NO_WINDOW;
  #heldUntil = 0;
  readonly #queue: ModelQueue;

  constructor(queue: ModelQueue) {
    this.#queue = queue;
  }

  clear(): void {
    this.#claimTimes = [];
    this.hold(0);
  }

  expire(): void {
    this.#claimTimes = this.#claimsWithin(this.#queue.settings.rateWindowMs + this.#roundingMs);
    if (this.#fixedWindow.until <= this.#queue.clockMs) this.#fixedWindow = NO_WINDOW;
  }

  /** Returns the range of the number of claims that are allowed. A sliding window may round toward fewer. */
  allowance(ownLimit: RateSettings | undefined): { readonly min: number; readonly max: number } {
    const { rateMax, rateWindowMs } = this.#limitOf(ownLimit);
    if (rateMax < Infinity && this.#heldUntil > this.#queue.clockMs) return { min: 0, max: 0 };
    const within = (ms: number): number => rateMax - this.#fixedWindow.claims - this.#claimsWithin(ms).length;
    return { min: within(rateWindowMs + this.#roundingMs), max: within(rateWindowMs) };
  }

  onClaim(ownLimit: RateSettings | undefined): void {
    const { settings, clockMs } = this.#queue;
    const { rateMax, rateWindowMs } = this.#limitOf(ownLimit);
    if (slides(settings)) {
      this.#claimTimes.push(clockMs);
      this.#roundingMs = Math.max(this.#roundingMs, Math.ceil(rateWindowMs / 64));
    } else if (rateMax < Infinity)
      this.#fixedWindow = { until: this.#fixedWindow.until || clockMs + rateWindowMs, claims: this.#fixedWindow.claims + 1 };
  }

  /** Returns whether a window was open, or undefined if that may depend on rounding. */
  hold(forMs: number): boolean | undefined {
    const wasOpen = Math.max(this.#heldUntil, this.#fixedWindow.until) > this.#queue.clockMs;
    this.#heldUntil = this.#queue.clockMs + forMs;
    this.#fixedWindow = NO_WINDOW;
    return wasOpen || this.#claimTimes.length === 0 ? wasOpen : undefined;
  }

  /** A new sliding window applies to the claims that are within the old one. */
  onConfigured(previous: StoredSettings): void {
    const { settings, clockMs } = this.#queue;
    if (slides(settings)) this.#fixedWindow = NO_WINDOW;
    else this.#claimTimes = [];
    if (settings.rateWindowMs <= previous.rateWindowMs) return;
    // Rounding may have kept an older claim or not, so it counts only toward the lower bound from now on.
    const growthMs = settings.rateWindowMs - previous.rateWindowMs;
    const isOld = (time: number): boolean => time + previous.rateWindowMs <= clockMs;
    if (this.#claimTimes.some(isOld)) this.#roundingMs += growthMs;
    this.#claimTimes = this.#claimTimes.map((time) => (isOld(time) ? time - growthMs : time));
  }

  #claimsWithin(ms: number): number[] {
    return this.#claimTimes.filter((time) => time + ms > this.#queue.clockMs);
  }

  #limitOf(ownLimit: RateSettings | undefined): RateSettings {
    const { settings } = this.#queue;
    return ownLimit !== undefined && settings.rateMax === Infinity ? ownLimit : settings;
  }
}

/**
 * Fraction of a limit that triggers a warning, so that an operator can raise the limit before
 * requests are rejected.
 */

const WARN_AT = 0.8;
/**
 * Fraction below which the warning is rearmed. It is lower than WARN_AT to provide hysteresis, so
 * that a fluctuating count warns only once.
 */
const FORGET_AT = 0.6;

/** Decides when to warn that a limit is being approached. One instance per limit. */
export class BoundWarning {
  readonly max: number;
  #isTold = false;

  constructor(max: number) {
    this.max = max;
  }

  /** Returns whether to warn now. Call on every change of the count. */
  isDue(count: number): boolean {
    if (count < this.max * FORGET_AT) this.#isTold = false;
    if (this.#isTold || count < this.max * WARN_AT) return false;
    this.#isTold = true;
    return true;
  }
}

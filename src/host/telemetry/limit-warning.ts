/**
 * Fraction of a limit that triggers a warning, so that an operator can raise the limit before
 * requests are rejected.
 */
const LIMIT_WARNING_FRACTION = 0.8;
/**
 * Fraction of a limit below which its warning is rearmed. It is lower than LIMIT_WARNING_FRACTION,
 * so that a fluctuating count warns only once.
 */
const LIMIT_WARNING_REARM_FRACTION = 0.6;

/** Decides when to warn that a limit is being approached. One instance per limit. */
export class LimitWarning {
  readonly max: number;
  #hasWarned = false;

  constructor(max: number) {
    this.max = max;
  }

  /** Returns whether to warn now. Call on every change of the count. */
  shouldWarn(count: number): boolean {
    if (count < this.max * LIMIT_WARNING_REARM_FRACTION) this.#hasWarned = false;
    if (this.#hasWarned || count < this.max * LIMIT_WARNING_FRACTION) return false;
    this.#hasWarned = true;
    return true;
  }
}

import { LIMIT_WARNING_FRACTION, LIMIT_WARNING_REARM_FRACTION } from "./limits.ts";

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

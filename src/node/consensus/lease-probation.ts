/** Limits the share of time for which clients and members can make writes wait, by withholding their leases. */

export interface ProbationRule {
  /** Each millisecond of waiting is paid off in this many. */
  readonly factor: number;
  /** How much waiting may be unpaid without a probation. */
  readonly allowanceMs: number;
}

export const HOLDER_PROBATION: ProbationRule = { factor: 50, allowanceMs: 100 };
/** A client can take a new ID, but not a new user. This rule is more lenient, because it also affects healthy clients. */
export const USER_PROBATION: ProbationRule = { factor: 10, allowanceMs: 1_000 };

/** A leaky bucket. */
export class LeaseProbation {
  readonly #rule: ProbationRule;
  #chargedUntil = Number.NEGATIVE_INFINITY;
  #paidOffAt = Number.NEGATIVE_INFINITY;

  constructor(rule: ProbationRule) {
    this.#rule = rule;
  }

  /** Overlapping waits count once, so a deployment that kills many clients costs no more than one of them. */
  charge(from: number, until: number): void {
    const start = Math.max(from, this.#chargedUntil);
    if (until <= start) return;
    this.#chargedUntil = until;
    this.#paidOffAt = Math.max(this.#paidOffAt, start) + this.#rule.factor * (until - start);
  }

  isActive(now: number): boolean {
    return this.#paidOffAt - now > this.#rule.factor * this.#rule.allowanceMs;
  }
}

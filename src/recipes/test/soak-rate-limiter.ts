/** The rate limiter's part of a simulated day: all replicas together ask for more than the limit of one key. */
import { EngineError } from "../../errors.ts";
import type { SimProcess } from "../../testing/simulated/sim-process.ts";
import type { SimRandom } from "../../testing/simulated/sim-random.ts";
import type { Client } from "../../client/client.ts";
import type { SoakChecker } from "./soak-checker.ts";

const LIMIT = { max: 5, windowMs: 12_000 };
/** The leader's clock may run 2% fast, and is rounded. */
const WINDOW_MS_MIN = 0.97 * LIMIT.windowMs;

/** An allowed request. It took effect between these two times. */
interface Grant {
  readonly sentAt: number;
  readonly allowedAt: number;
  readonly cost: number;
  readonly opensWindow: boolean;
}

/** One per simulation. */
export class SoakRateLimiter {
  readonly #checker: SoakChecker;
  #grants: Grant[] = [];
  #hasAllowed = false;

  constructor(checker: SoakChecker) {
    this.#checker = checker;
  }

  start({
    engine,
    process,
    random,
  }: {
    readonly engine: Client;
    readonly process: SimProcess;
    readonly random: SimRandom;
  }): void {
    const { scheduler } = process.machine;
    const limiter = engine.rateLimiter("soak", LIMIT);
    const consume = async (cost: number): Promise<void> => {
      const sentAt = scheduler.now;
      const { allowed, used } = await limiter.consume("key", { cost });
      this.#checker.count(allowed ? "requests allowed" : "requests denied");
      if (allowed) this.#onAllowed({ sentAt, allowedAt: scheduler.now, cost, opensWindow: used === cost });
    };
    const onError = (error: unknown): void =>
      this.#checker.check(EngineError.is(error) && (error.isRetryable || error.mayHaveApplied), "error", String(error));
    const burst = (): void => {
      for (let count = random.below(3); count >= 0; count--) consume(1 + random.below(2)).catch(onError);
      process.applicationClock.setTimer(random.below(20_000), burst);
    };
    burst();
  }

  /**
   * A window's opening request belongs to it, and so does every request that certainly took effect
   * after that and before the window could end. Any other span that short overlaps two windows at most.
   */
  #onAllowed(grant: Grant): void {
    this.#hasAllowed = true;
    const grants = [...this.#grants, grant].filter(({ sentAt }) => grant.allowedAt < sentAt + WINDOW_MS_MIN);
    this.#grants = grants;
    const check = (allowed: readonly Grant[], max: number): void => {
      const total = allowed.reduce((sum, { cost }) => sum + cost, 0);
      this.#checker.check(total <= max, "rate limit", `${total} allowed instead of ${max} at ${Math.round(grant.allowedAt)} ms`);
    };
    check(grants, 2 * LIMIT.max);
    for (const first of grants.filter(({ opensWindow }) => opensWindow))
      check([first, ...grants.filter((other) => other !== first && other.sentAt > first.allowedAt)], LIMIT.max);
  }

  /** Called at the end of each quiet period. */
  check(when: string): void {
    this.#checker.check(this.#hasAllowed, "rate limit progress", `no request was allowed ${when}`);
    this.#hasAllowed = false;
  }
}

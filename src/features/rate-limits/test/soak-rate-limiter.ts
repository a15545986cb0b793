/** The rate limiter's part of a simulated day: all replicas together ask a window and a bucket for more than they allow. */
import { EngineError } from "../../../errors.ts";
import type { SimRandom } from "../../../testing/simulated/sim-random.ts";
import type { Client } from "../../../client/client.ts";
import type { SoakChecker } from "../../test/soak-checker.ts";
import type { FaultyProcess } from "../../../testing/test/faulty-process.ts";

const LIMIT = { max: 5, windowMs: 12_000 };
/** The leader's clock may run 2% fast, and is rounded. */
const WINDOW_MS_MIN = 0.97 * LIMIT.windowMs;

const BUCKET = { algorithm: "tokenBucket", max: 1, windowMs: 5_000, maxBurst: 3 } as const;
/** The number of recent takes among which every span is checked. */
const TAKES_CHECKED = 30;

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
  #takes: Pick<Grant, "sentAt" | "allowedAt">[] = [];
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
    readonly process: FaultyProcess;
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
    const bucket = engine.rateLimiter("soak-bucket", BUCKET);
    const take = async (): Promise<void> => {
      const sentAt = scheduler.now;
      if ((await bucket.consume("key")).allowed) this.#onTaken({ sentAt, allowedAt: scheduler.now });
    };
    const onError = (error: unknown): void =>
      this.#checker.check(EngineError.is(error) && (error.isRetryable || error.mayHaveApplied), "error", String(error));
    const burst = (): void => {
      for (let count = random.below(3); count >= 0; count--) consume(1 + random.below(2)).catch(onError);
      take().catch(onError);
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

  /** The tokens that were certainly taken within a span are at most a full bucket and what that span has added. */
  #onTaken(take: Pick<Grant, "sentAt" | "allowedAt">): void {
    this.#takes = [...this.#takes.slice(-TAKES_CHECKED), take];
    for (const { sentAt } of this.#takes) {
      const taken = this.#takes.filter((other) => other.sentAt >= sentAt).length;
      const max = BUCKET.maxBurst + (take.allowedAt - sentAt + 1) / (0.97 * BUCKET.windowMs);
      this.#checker.check(taken <= max, "rate limit", `${taken} tokens instead of ${max} at ${Math.round(take.allowedAt)} ms`);
    }
  }

  /** Called at the end of each quiet period. */
  check(when: string): void {
    this.#checker.check(this.#hasAllowed, "rate limit progress", `no request was allowed ${when}`);
    this.#hasAllowed = false;
  }
}

/** Implements TokenBucketLimiter. */
import type { ConsumeOptions, TokenBucketLimiter, TokenBucketOptions } from "../api.ts";
import { checkNumber, checkOptions, checkTimeout, describeValue, timeoutError } from "../../../client/validation.ts";
import { invalidArgument } from "../../../errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { closedError } from "../../../client/scope/feature-errors.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { BaseLimiter, LIMITER_OPTIONS, NO_OPTIONS } from "./base-limiter.ts";
import { encodeKey } from "../../../client/scope/record-names.ts";
import { RATE_LIMIT_WINDOW_MS_MAX, RATE_LIMIT_WAIT_MS_DEFAULT } from "../limits.ts";
import type { Take } from "../commands/limiter-command.ts";

const BUCKET_OPTIONS: ReadonlySet<string> = new Set([...LIMITER_OPTIONS, "maxBurst"]);

export class BucketLimiter extends BaseLimiter implements TokenBucketLimiter {
  readonly #maxBurst: number | undefined;

  constructor(scope: Scope, name: string, options: TokenBucketOptions) {
    checkOptions(options, BUCKET_OPTIONS, "options");
    checkNumber(options.maxBurst, "maxBurst", { min: 1 });
    super(scope, name, options, 1);
    this.#maxBurst = options.maxBurst;
  }

  async wait(key: string, options: ConsumeOptions = NO_OPTIONS): Promise<void> {
    this.checkConsumeOptions(options);
    const { signal, timeoutMs = RATE_LIMIT_WAIT_MS_DEFAULT } = options;
    checkTimeout(timeoutMs);
    const maxWaitMs = Math.min(Math.floor(timeoutMs), RATE_LIMIT_WINDOW_MS_MAX);
    const hit = { ...this.createHit(encodeKey(key), options), maxWaitMs };
    if (hit.cost > hit.maxBurst) throw invalidArgument("cost", `must be at most maxBurst (${hit.maxBurst}), got ${hit.cost}`);
    const result = await this.decide(key, hit, options, (decided) => decided);
    if (result.outcome === "full" && !this.allowsIfFull) throw this.fullError(result);
    if (result.outcome === "denied") {
      const message =
        `the next turn of rate limiter ${describeValue(this.name)} is ${result.waitMs} ms away; raise timeoutMs ` +
        `(${timeoutMs}) or retry later`;
      throw timeoutError(message, timeoutMs, "rateLimit");
    }
    if (result.outcome === "done" && result.waitMs > 0) await this.#sleep(result.waitMs, signal);
  }

  /** An unused turn is not refunded: later callers keep theirs, so the next caller would share a turn with the last of them. */
  async #sleep(ms: number, signal: AbortSignal | undefined): Promise<void> {
    const wait = new Cancellation();
    this.scope.registerWait(wait, signal);
    await wait.sleep(this.scope.host.clock, ms);
    wait.throwIfCancelled();
    wait.cancel(() => closedError("wait"));
  }

  protected createHit(key: Uint8Array, { cost = 1, max = this.max, windowMs = this.windowMs }: ConsumeOptions): Take {
    return { kind: "take", key, maxKeys: this.maxKeys, cost, max, windowMs, maxBurst: this.#maxBurst ?? max, maxWaitMs: 0 };
  }
}

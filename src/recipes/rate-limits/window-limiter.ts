/** Implements RateLimiter. docs/decisions/073-keep-a-rate-limit-window-in-one-expiring-counter.md explains the design. */
import { EngineError, invalidArgument } from "../../errors.ts";
import type { CallOptions, KeyValue } from "../../client/kv.ts";
import type {
  ConsumeOptions,
  RateLimiter,
  RateLimiterOptions,
  RateLimitResult,
  RateLimitWindow,
} from "../../client/rate-limit.ts";
import type { Comparison } from "../../client/transaction.ts";
import { checkNumber, checkOptions, describeValue } from "../../client/validation.ts";
import {
  RATE_LIMIT_AMOUNT_MAX,
  RATE_LIMIT_KEYS_MAX,
  RATE_LIMIT_QUOTA_BYTES_PER_KEY,
  RATE_LIMIT_RECHECK_MS,
  RATE_LIMIT_WINDOW_MS_MAX,
} from "../limits.ts";
import { checkName } from "../queues/queue-options.ts";
import type { Scope } from "../scope.ts";
import { limiterMemoryOf, type LimiterMemory } from "./limiter-memory.ts";
import {
  AMOUNT_UNIT,
  decodeWindow,
  encodeAmount,
  encodeWindow,
  limiterPrefix,
  RATE_LIMITS_PREFIX,
  windowKey,
  withoutRounding,
} from "./window-codec.ts";

const LIMITER_OPTIONS: ReadonlySet<string> = new Set(["max", "windowMs", "maxKeys"]);
const CONSUME_OPTIONS: ReadonlySet<string> = new Set(["cost", "max", "windowMs", "signal", "timeoutMs"]);
const AMOUNT = { min: 0, max: RATE_LIMIT_AMOUNT_MAX };
const DURATION = { min: 1, max: RATE_LIMIT_WINDOW_MS_MAX };

interface Request {
  readonly key: string;
  readonly cost: number;
  readonly max: number;
  readonly windowMs: number;
}

export class WindowLimiter implements RateLimiter {
  readonly name: string;
  readonly #scope: Scope;
  readonly #memory: LimiterMemory;
  readonly #prefix: string;
  readonly #max: number;
  readonly #windowMs: number;
  readonly #maxKeys: number;
  readonly #maxTotalKeys: number;
  readonly #hasCapacity: readonly Comparison[];

  constructor(scope: Scope, name: string, options: RateLimiterOptions) {
    checkName(name, "name");
    if (name.includes("/")) throw invalidArgument("name", `must not contain a slash, got ${describeValue(name)}`);
    checkOptions(options, LIMITER_OPTIONS, "options");
    if (options?.max === undefined || options.windowMs === undefined)
      throw invalidArgument("options", "must have max and windowMs");
    checkNumber(options.max, "max", AMOUNT);
    checkNumber(options.windowMs, "windowMs", DURATION);
    checkNumber(options.maxKeys, "maxKeys", { min: 1, max: RATE_LIMIT_KEYS_MAX });
    const { maxDataBytes = Number.POSITIVE_INFINITY } = scope.host;
    this.name = name;
    this.#scope = scope;
    this.#memory = limiterMemoryOf(scope.host);
    this.#prefix = limiterPrefix(name);
    this.#max = options.max;
    this.#windowMs = options.windowMs;
    this.#maxTotalKeys = Math.min(RATE_LIMIT_KEYS_MAX, Math.ceil(maxDataBytes / RATE_LIMIT_QUOTA_BYTES_PER_KEY));
    this.#maxKeys = options.maxKeys ?? Math.ceil(this.#maxTotalKeys / 2);
    this.#hasCapacity = [
      { range: { prefix: this.#prefix }, count: { lessThan: this.#maxKeys } },
      { range: { prefix: RATE_LIMITS_PREFIX }, count: { lessThan: this.#maxTotalKeys } },
    ];
  }

  async consume(key: string, options: ConsumeOptions = {}): Promise<RateLimitResult> {
    checkOptions(options, CONSUME_OPTIONS, "options");
    const { cost = 1, max = this.#max, windowMs = this.#windowMs, ...call } = options;
    checkNumber(cost, "cost", { min: 1 });
    checkNumber(max, "max", AMOUNT);
    checkNumber(windowMs, "windowMs", DURATION);
    const request = { key: windowKey(this.#prefix, key), cost, max, windowMs };
    const { client, host } = this.#scope;
    const now = host.clock.now();
    const isFull = this.#memory.isFull(this.name, now);
    if (cost > max || isFull || this.#memory.isExhausted(request.key, now)) {
      // A read-only transaction is linearizable regardless of the client's default, so it cannot miss a reset.
      const get = [{ get: request.key }] as const;
      const read = await client.txn({ compare: isFull ? this.#hasCapacity : [], success: get, failure: get }, call);
      const window = this.#decode(read.results[0]);
      if ((window?.used ?? 0) + cost > max) return this.#finish(request, false, window ?? { used: 0, resetAfterMs: windowMs });
      if (!read.succeeded && window === undefined) throw this.#overloaded();
      if (call.timeoutMs !== undefined) call.timeoutMs = Math.max(0, call.timeoutMs - (host.clock.now() - now));
    }
    return this.#write(request, call);
  }

  async #write(request: Request, call: CallOptions): Promise<RateLimitResult> {
    const { key, cost, max, windowMs } = request;
    const { client, host } = this.#scope;
    const fits = { key, value: { lessThan: encodeAmount(max - cost + 1) } };
    const value = encodeWindow({ used: cost, resetAfterMs: windowMs }, host.clock.wallNow());
    const { results } = await client.txn(
      {
        compare: [{ key, exists: true }],
        success: [{ txn: { compare: [fits], success: [{ increment: key, by: cost * AMOUNT_UNIT }] } }, { get: key }],
        failure: [{ txn: { compare: this.#hasCapacity, success: [{ put: key, value, ttlMs: windowMs }] } }, { get: key }],
      },
      call,
    );
    const window = this.#decode(results[1]);
    if (window !== undefined) return this.#finish(request, results[0].succeeded, window);
    throw this.#overloaded();
  }

  #finish({ key, cost, max, windowMs }: Request, allowed: boolean, window: RateLimitWindow): RateLimitResult {
    const { client, host } = this.#scope;
    const { used } = window;
    const resetAfterMs = withoutRounding(window.resetAfterMs, windowMs);
    if (cost <= max && used + cost > max) this.#memory.markExhausted(key, window, host.clock.now());
    else if (allowed) this.#memory.forget(key);
    this.#memory.count(client, this.name, allowed ? "allowed" : "denied");
    return { allowed, remaining: Math.max(0, max - used), retryAfterMs: allowed ? 0 : resetAfterMs, used, resetAfterMs };
  }

  #overloaded(): EngineError {
    this.#memory.count(this.#scope.client, this.name, "overloaded");
    this.#memory.markFull(this.name, this.#scope.host.clock.now());
    return new EngineError(
      "OVERLOADED",
      `rate limiter ${describeValue(this.name)} cannot open a window for another key (maxKeys is ${this.#maxKeys}, and all ` +
        `limiters share ${this.#maxTotalKeys}); retry when windows have ended, or use a shorter window or coarser keys`,
      { limit: "maxKeys", max: Math.min(this.#maxKeys, this.#maxTotalKeys), retryAfterMs: RATE_LIMIT_RECHECK_MS },
    );
  }

  #decode(kv: KeyValue | undefined): RateLimitWindow | undefined {
    return kv && decodeWindow(kv, this.#scope.host.clock.wallNow());
  }

  async get(key: string, options?: CallOptions): Promise<RateLimitWindow | undefined> {
    return this.#decode(await this.#scope.client.get(windowKey(this.#prefix, key), options));
  }

  async refund(name: string, amount = 1, options?: CallOptions): Promise<RateLimitWindow | undefined> {
    checkNumber(amount, "amount", { min: 0 });
    const key = windowKey(this.#prefix, name);
    // If less than `refunded` has been consumed, retry with the consumed amount, which decreases in every iteration.
    for (let refunded = Math.min(amount, RATE_LIMIT_AMOUNT_MAX); ;) {
      const isTooMuch = { key, value: { lessThan: encodeAmount(refunded) } };
      const subtract = { compare: [isTooMuch], failure: [{ increment: key, by: 0 - refunded * AMOUNT_UNIT }] };
      const outcome = await this.#scope.client.txn(
        { compare: [{ key, exists: true }], success: [{ txn: subtract }, { get: key }] },
        options,
      );
      if (!outcome.succeeded) return undefined;
      const window = this.#decode(outcome.results[1])!;
      if (!outcome.results[0].succeeded) return window;
      refunded = window.used;
    }
  }

  async set(name: string, window: RateLimitWindow, options?: CallOptions): Promise<void> {
    if (window?.used === undefined || window.resetAfterMs === undefined)
      throw invalidArgument("window", "must have used and resetAfterMs");
    checkNumber(window.used, "window.used", AMOUNT);
    checkNumber(window.resetAfterMs, "window.resetAfterMs", DURATION);
    const { client, host } = this.#scope;
    const key = windowKey(this.#prefix, name);
    const put = { put: key, value: encodeWindow(window, host.clock.wallNow()), ttlMs: window.resetAfterMs };
    const outcome = await client.txn(
      { compare: [{ key, exists: true }], success: [put], failure: [{ txn: { compare: this.#hasCapacity, success: [put] } }] },
      options,
    );
    if (!outcome.succeeded && !outcome.results[0].succeeded) throw this.#overloaded();
    if (window.used >= this.#max) this.#memory.markExhausted(key, window, host.clock.now());
  }

  async reset(key: string, options?: CallOptions): Promise<boolean> {
    return (await this.#scope.client.delete(windowKey(this.#prefix, key), options)).deleted > 0;
  }

  async resetAll(options?: CallOptions): Promise<number> {
    return (await this.#scope.client.delete({ prefix: this.#prefix }, options)).deleted;
  }
}

/** What fixed windows and token buckets share. The state machine decides each request. */
import { warnApplication } from "../../../client/settings.ts";
import type { CallOptions } from "../../../client/kv.ts";
import type { ConsumeOptions, RateLimiterOptions, RateLimitResult, RateLimitWindow } from "../api.ts";
import { CALL_OPTIONS, checkChoice, checkNumber, checkOptions, describeValue, checkName } from "../../../client/validation.ts";
import { mapKeyToBytes, mapKey } from "../../../core/bytes.ts";
import { invalidArgument, overLimitError, type EngineError } from "../../../errors.ts";
import { decodeText, decodeJson } from "../../../host/text.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { encodeKey, toRecordPrefix } from "../../../client/scope/record-names.ts";
import { limiterMemoryOf, type LimiterMemory, type LimiterTotals, type RequestOutcome } from "./limiter-memory.ts";
import { RATE_LIMIT_WINDOW_MS_MAX, RATE_LIMIT_RECHECK_MS } from "../limits.ts";
import { malformedLookupError } from "../../../client/internal-calls.ts";
import type { Consume, Take, LimiterCommand, LimiterResults, CounterCommand } from "../commands/limiter-command.ts";
import { LIMITER_COMMAND_SET } from "../commands/limiter-codecs.generated.ts";
import { readLimiterResultAt, type LimiterResult } from "../commands/limiter-result.ts";
import type { CounterPosition, CounterPage } from "../state/limiter-lookups.ts";
import { stepTimeoutMs, timeoutClock, type Clock } from "../../../host/time/clock.ts";

/** Maximum length of a limiter's name. It has space for a store's name and a route. */
const RATE_LIMIT_NAME_LENGTH_MAX = 512;
export const RATE_LIMITS_PREFIX = "__d-engine/rate-limits/";
export const LIMITER_OPTIONS: ReadonlySet<string> = new Set(["algorithm", "max", "windowMs", "maxKeys", "ifFull"]);
export const DURATION: { readonly min: number; readonly max: number } = { min: 1, max: RATE_LIMIT_WINDOW_MS_MAX };
export const NO_OPTIONS: ConsumeOptions = {};
const CONSUME_OPTIONS: ReadonlySet<string> = new Set(["cost", "max", "windowMs", "signal", "timeoutMs"]);
const POSITIVE = { min: 1 };

export abstract class BaseLimiter {
  readonly name: string;
  readonly allowsIfFull: boolean;
  protected readonly scope: Scope;
  protected readonly clock: Clock;
  protected readonly memory: LimiterMemory;
  /** The prefix in the whole store. */
  protected readonly prefix: string;
  protected readonly max: number;
  protected readonly windowMs: number;
  protected readonly maxKeys: number;
  readonly #prefixBytes: Uint8Array;
  readonly #maxRange: { readonly min: number };
  #totals: LimiterTotals | undefined;

  /** `minMax` is the lowest `max` that the algorithm accepts. */
  constructor(scope: Scope, name: string, options: Omit<RateLimiterOptions, "algorithm">, minMax: number) {
    checkName(name, "name", RATE_LIMIT_NAME_LENGTH_MAX);
    if (options?.max === undefined || options.windowMs === undefined)
      throw invalidArgument("options", "must have max and windowMs");
    this.#maxRange = { min: minMax };
    checkNumber(options.max, "max", this.#maxRange);
    checkNumber(options.windowMs, "windowMs", DURATION);
    checkNumber(options.maxKeys, "maxKeys", POSITIVE);
    checkChoice(options.ifFull, "ifFull", ["deny", "allow"]);
    this.prefix = `${scope.namespace}${RATE_LIMITS_PREFIX}${name}/`;
    this.#prefixBytes = toRecordPrefix(this.prefix);
    this.name = name;
    this.allowsIfFull = options.ifFull === "allow";
    this.scope = scope;
    this.clock = scope.host.clock;
    this.memory = limiterMemoryOf(scope.host);
    this.max = options.max;
    this.windowMs = options.windowMs;
    this.maxKeys = options.maxKeys ?? Number.MAX_SAFE_INTEGER;
  }

  consume(key: string, options: ConsumeOptions = NO_OPTIONS): Promise<RateLimitResult> {
    try {
      this.checkConsumeOptions(options);
      const hit = this.createHit(encodeKey(key), options);
      return this.decide(key, hit, options, (result) => this.#toResult(hit, result));
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  async get(key: string, options: CallOptions = {}): Promise<RateLimitWindow | undefined> {
    checkOptions(options, CALL_OPTIONS, "options");
    return toWindow(await this.read(key, options));
  }

  async refund(key: string, amount = 1, options: CallOptions = {}): Promise<RateLimitWindow | undefined> {
    checkNumber(amount, "amount", { min: 0 });
    checkOptions(options, CALL_OPTIONS, "options");
    return await this.run({ kind: "refund", key: encodeKey(key), amount }, options, toWindow);
  }

  async reset(key: string, options: CallOptions = {}): Promise<boolean> {
    checkOptions(options, CALL_OPTIONS, "options");
    const command = { kind: "reset", key: encodeKey(key) } as const;
    this.memory.unwritten.delete(this.prefix, key);
    this.memory.shares.delete(this.prefix, key);
    return await this.run(command, options, ({ wasAbsent }) => !wasAbsent);
  }

  async resetAll(options: CallOptions = {}): Promise<number> {
    checkOptions(options, CALL_OPTIONS, "options");
    const command = { kind: "resetAll", key: new Uint8Array(0) } as const;
    const remaining = this.startTimeout(options);
    let total = 0;
    for (let call = options; ; call = remaining()) {
      const { keys, hasMore } = await this.run(command, call, (result) => result);
      total += keys;
      if (!hasMore) return total;
    }
  }

  /** Yields the keys that are being counted. One that is hit meanwhile can appear twice. */
  async *listKeys(options: CallOptions): AsyncGenerator<RateLimitWindow & { readonly key: string }> {
    let after: CounterPosition | undefined;
    do {
      const result = await this.scope.internalCalls.lookUp(this.#prefixBytes, { kind: "counters", after }, options);
      const page = decodeJson(result) as CounterPage | undefined;
      if (!Array.isArray(page?.counters)) malformedLookupError();
      for (const counter of page.counters) yield { ...counter, key: decodeText(mapKeyToBytes(counter.key)) ?? counter.key };
      after = page.next;
    } while (after !== undefined);
  }

  /** Resolves with the keys that have consumed the most, in descending order. It reads all keys. */
  async heaviestKeys(limit: number, options: CallOptions): Promise<(RateLimitWindow & { readonly key: string })[]> {
    const windows = new Map<string, RateLimitWindow & { readonly key: string }>();
    const heaviest = () => [...windows.values()].sort((a, b) => b.used - a.used);
    for await (const window of this.listKeys(options)) {
      windows.set(window.key, window);
      if (windows.size <= 2 * limit) continue;
      for (const { key } of heaviest().slice(limit)) windows.delete(key);
    }
    return heaviest().slice(0, limit);
  }

  protected abstract createHit(key: Uint8Array, options: ConsumeOptions): Consume | Take;

  /** See InternalCalls.run(). */
  protected run<Kind extends LimiterCommand["kind"], T>(
    command: LimiterCommand & { readonly kind: Kind },
    options: CallOptions,
    read: (result: LimiterResults[Kind]) => T,
  ): Promise<T> {
    return this.scope.internalCalls.run(LIMITER_COMMAND_SET, this.#prefixBytes, command, options, read);
  }

  /** Resolves with the result that the command would have, and writes nothing. */
  async #preview(command: CounterCommand, { signal, timeoutMs }: CallOptions, consistency?: "eventual"): Promise<LimiterResult> {
    const query = { kind: "preview", command: mapKey(LIMITER_COMMAND_SET.pack(command)) };
    const bytes = await this.scope.internalCalls.lookUp(this.#prefixBytes, query, { signal, timeoutMs, consistency });
    return readLimiterResultAt(new DataView(bytes.buffer), bytes.byteOffset, bytes.length) ?? malformedLookupError();
  }

  protected checkConsumeOptions(options: ConsumeOptions): void {
    if (options === NO_OPTIONS) return;
    checkOptions(options, CONSUME_OPTIONS, "options");
    checkNumber(options.cost, "cost", POSITIVE);
    checkNumber(options.max, "max", this.#maxRange);
    checkNumber(options.windowMs, "windowMs", DURATION);
  }

  /** Sends a hit. One that is likely to be denied is previewed first, so that denials stay out of the log. May throw. */
  protected decide<T>(key: string, hit: Consume | Take, options: CallOptions, read: (result: LimiterResult) => T): Promise<T> {
    const finish = (result: LimiterResult): T => {
      this.#remember(key, hit, result);
      return read(result);
    };
    const isLikelyDenied =
      hit.cost > capacityOf(hit) || this.isPresumedFull() || this.#isPresumed(this.memory.exhaustedUntil, key);
    return isLikelyDenied ? this.#previewAndRun(hit, options, finish) : this.run(hit, options, finish);
  }

  async #previewAndRun<T>(hit: Consume | Take, options: CallOptions, finish: (result: LimiterResult) => T): Promise<T> {
    const remaining = this.startTimeout(options);
    const result = await this.#preview(hit, options);
    if (result.outcome !== "done") return finish(result);
    return await this.run(hit, remaining(), finish);
  }

  protected read(key: string, options: CallOptions, consistency?: "eventual"): Promise<LimiterResult> {
    return this.#preview({ kind: "get", key: encodeKey(key), maxKeys: this.maxKeys }, options, consistency);
  }

  /** Starts a call's timeout. The function returns the options of the call's next request. */
  protected startTimeout(options: CallOptions): () => CallOptions {
    const { signal, timeoutMs = this.scope.host.timeoutMs } = options;
    const clock = timeoutClock(this.clock, options.timeoutMs);
    const startedAt = clock.now();
    const remainingMs = (): number => Math.max(0, Math.ceil(timeoutMs - (clock.now() - startedAt)));
    return () => ({ signal, timeoutMs: stepTimeoutMs(clock, remainingMs()) });
  }

  protected isPresumedFull(): boolean {
    return this.#isPresumed(this.memory.fullUntil);
  }

  /** Returns whether a presumption still holds, and forgets it otherwise. */
  #isPresumed(presumptions: LimiterMemory["fullUntil"], key?: string): boolean {
    const until = presumptions.get(this.prefix, key);
    if (until === undefined) return false;
    if (this.clock.now() < until) return true;
    presumptions.delete(this.prefix, key);
    return false;
  }

  #remember(key: string, hit: Consume | Take, { outcome, used, resetAfterMs, waitMs }: LimiterResult): void {
    if (outcome === "full") return this.onFull();
    this.countRequest(outcome === "done" ? "allowed" : "denied");
    const { exhaustedUntil } = this.memory;
    const now = this.clock.now();
    if (outcome === "denied") {
      // A busy bucket refills within milliseconds, and is then exhausted again.
      if (hit.cost <= capacityOf(hit)) exhaustedUntil.set(this.prefix, key, now + Math.max(waitMs, RATE_LIMIT_RECHECK_MS));
    } else if (used + hit.cost > capacityOf(hit)) exhaustedUntil.set(this.prefix, key, now + resetAfterMs);
    // A cheaper hit can succeed between denials, so the presumption lasts a little longer.
    else if ((exhaustedUntil.get(this.prefix, key) ?? 0) > now + RATE_LIMIT_RECHECK_MS)
      exhaustedUntil.set(this.prefix, key, now + RATE_LIMIT_RECHECK_MS);
  }

  protected countRequest(outcome: RequestOutcome): void {
    (this.#totals ??= this.memory.totalsOf(this.prefix, this.name, this.scope.namespace))[outcome]++;
  }

  protected onFull(): void {
    const { clock, log } = this.scope.host;
    const now = clock.now();
    this.countRequest("full");
    this.memory.fullUntil.set(this.prefix, "", now + RATE_LIMIT_RECHECK_MS);
    const requests = this.memory.warnings.record(this.prefix, now);
    if (requests === 0) return;
    const consequence = this.allowsIfFull ? "allows new keys without counting them" : "denies new keys";
    const message = `${this.#describeFull()}, so it ${consequence}`;
    warnApplication(log, message, { limiter: this.name, requests });
  }

  protected fullError({ waitMs }: LimiterResult): EngineError {
    const message = `${this.#describeFull()}; retry later, or use a shorter window or coarser keys`;
    return overLimitError(message, "maxKeys", this.maxKeys, waitMs);
  }

  #describeFull(): string {
    const maxKeys = this.maxKeys === Number.MAX_SAFE_INTEGER ? "" : `maxKeys (${this.maxKeys}), `;
    return (
      `rate limiter ${describeValue(this.name)} has reached ${maxKeys}its share of limits.maxDataBytes, or a user or ` +
      "prefix limit"
    );
  }

  #toResult(hit: Consume | Take, { outcome, windowId, used, resetAfterMs, waitMs }: LimiterResult): RateLimitResult {
    const overflowed = outcome === "full";
    const allowed = overflowed ? this.allowsIfFull : outcome === "done";
    return {
      allowed,
      remaining: overflowed && !allowed ? 0 : Math.max(0, capacityOf(hit) - used),
      retryAfterMs: allowed ? 0 : waitMs,
      used,
      resetAfterMs: windowId === 0 ? waitMs : resetAfterMs,
      overflowed,
    };
  }
}

export function toWindow({ windowId, used, resetAfterMs }: LimiterResult): RateLimitWindow | undefined {
  return windowId === 0 ? undefined : { used, resetAfterMs };
}

function capacityOf(hit: Consume | Take): number {
  return hit.kind === "take" ? hit.maxBurst : hit.max;
}

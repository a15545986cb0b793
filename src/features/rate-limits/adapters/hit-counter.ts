/** The hit counter behind all rate-limit stores. Their libraries expect a hit count and enforce the limit themselves. */
import type { Client } from "../../../client/client.ts";
import type { CallOptions } from "../../../client/kv.ts";
import type { RateLimitWindow } from "../api.ts";
import { checkOptions, checkTimeout, describeValue } from "../../../client/validation.ts";
import { shortened } from "../../../client/scope/record-names.ts";
import type { WindowLimiter } from "../client/window-limiter.ts";
import { whenOpen, type WhenOpen } from "../../../adapters/when-open.ts";
import type { RateLimitStoreOptions } from "./rate-limit-store-options.ts";
import type { Penalty } from "../commands/limiter-command.ts";
import { RATE_LIMIT_WINDOW_MS_MAX } from "../limits.ts";
import { invalidArgument } from "../../../errors.ts";

/** The libraries accept fractions and Infinity, which are rounded and capped here. */
export interface Hit {
  readonly windowMs: number;
  /** The library denies a count above this. */
  readonly max: number;
  /** From this stored count on, the library treats all hits alike. Defaults to `max`. */
  readonly batchesFrom?: number;
  readonly cost?: number;
  readonly penalty?: Penalty;
  readonly blockMs?: number;
  readonly restartsIfUnused?: boolean;
  /** The count to report if a full limiter denies the key. Defaults to one above `max`. */
  readonly deniedCount?: number;
}

const STORE_OPTIONS: ReadonlySet<string> = new Set(["name", "maxKeys", "ifFull", "tolerance", "timeoutMs"]);

const clamp = (value: number, min: number, max: number): number => (value > min ? Math.min(value, max) : min);
const toAmount = (amount: number): number => clamp(Math.trunc(amount) || 0, Number.MIN_SAFE_INTEGER, Number.MAX_SAFE_INTEGER);
const toDuration = (ms: number, min = 1): number => clamp(Math.ceil(ms), min, RATE_LIMIT_WINDOW_MS_MAX);

/** Rounds away from zero, so that a fraction is never free, and a reward undoes the same cost. Throws INVALID_ARGUMENT. */
export function toCost(points: number): number {
  if (Number.isNaN(Number(points))) throw invalidArgument("points", `must be a number, got ${describeValue(points)}`);
  return toAmount(Math.sign(points) * Math.ceil(Math.abs(points)));
}

/**
 * Numbers the limits that have the same description, in the order of their creation, which all replicas share. Limits that
 * are created after the first hit are not numbered: they may be created per request, and would then never deny.
 */
class LimitNumbers {
  isServing = false;
  readonly #counts = new Map<string, number>();

  distinguish(description: string): string {
    if (this.isServing) return description;
    const count = (this.#counts.get(description) ?? 0) + 1;
    this.#counts.set(description, count);
    return count === 1 ? description : `${description} #${count}`;
  }
}

/** Those of the stores without a name, by client and library. */
const unnamedLimits = new WeakMap<Client, Map<string, LimitNumbers>>();

function numbersOfUnnamed(client: Client, library: string): LimitNumbers {
  return unnamedLimits.getOrInsertComputed(client, () => new Map()).getOrInsertComputed(library, () => new LimitNumbers());
}

interface Counting {
  readonly client: Client;
  readonly limiter: WindowLimiter;
  readonly numbers: LimitNumbers;
}

/** Creates the limiters of one store. */
export class HitCounters {
  readonly #options: RateLimitStoreOptions;
  readonly #own: WhenOpen<Counting>;

  constructor(client: Client | PromiseLike<Client>, library: string, options: RateLimitStoreOptions = {}) {
    checkOptions(options, STORE_OPTIONS, "options");
    checkTimeout(options.timeoutMs);
    const { name } = options;
    this.#options = { ...options };
    this.#own = whenOpen(client, (opened) => ({
      client: opened,
      limiter: this.#createLimiter(opened, name === undefined ? library : name),
      numbers: name === undefined ? numbersOfUnnamed(opened, library) : new LimitNumbers(),
    }));
  }

  /** Returns the store's own limiter, or the one for a part of it, which every store of this name shares. */
  shared(part?: string): HitCounter {
    const counting = part === undefined ? this.#own : this.#own.map((own) => this.#partOf(own, part));
    return new HitCounter(counting, this.#options.timeoutMs);
  }

  /** Returns a limiter that no other limit of this process uses, even if it has the same description. */
  separate(description: string): HitCounter {
    const counting = this.#own.map((own) => this.#partOf(own, own.numbers.distinguish(description)));
    return new HitCounter(counting, this.#options.timeoutMs);
  }

  #partOf(own: Counting, part: string): Counting {
    return { ...own, limiter: this.#createLimiter(own.client, `${own.limiter.name}/${shortened(part)}`) };
  }

  #createLimiter(client: Client, name: string): WindowLimiter {
    const { maxKeys, ifFull, tolerance } = this.#options;
    // `max` and `windowMs` are placeholders, because each hit overrides them.
    return client.rateLimiter(name, { max: Number.MAX_SAFE_INTEGER, windowMs: 1, maxKeys, ifFull, tolerance }) as WindowLimiter;
  }
}

/** Describes a limit that has no name by its parameters. A computed parameter has no value that replicas could agree on. */
export function describeLimit(max: unknown, windowMs: unknown): string {
  const describe = (value: unknown): string => (typeof value === "function" ? "computed" : String(value));
  return `${describe(max)} per ${describe(windowMs)} ms`;
}

export class HitCounter {
  readonly #counting: WhenOpen<Counting>;
  readonly #call: CallOptions;

  constructor(counting: WhenOpen<Counting>, timeoutMs: number | undefined) {
    this.#counting = counting;
    this.#call = { timeoutMs };
  }

  /** Empty until the client is open. */
  get name(): string {
    return this.#counting.value?.limiter.name ?? "";
  }

  /** `used` includes this hit. `blockedMs` is the remaining time of the key's block, or 0. */
  async hit(key: string, hit: Hit): Promise<RateLimitWindow & { readonly blockedMs: number }> {
    if (this.#counting.value === undefined) return await this.#counting.use(() => this.hit(key, hit));
    const { limiter, numbers } = this.#counting.value;
    numbers.isServing = true;
    const { max, batchesFrom = max, penalty = "none", restartsIfUnused = false } = hit;
    const cost = toCost(hit.cost ?? 1);
    const windowMs = toDuration(hit.windowMs);
    const blockMs = toDuration(hit.blockMs ?? 0, 0);
    const counted = { cost, max: Math.max(0, toAmount(max)), windowMs, penalty, blockMs, restartsIfUnused, batchesFrom };
    const { outcome, used, resetAfterMs, waitMs } = await limiter.countHit(key, counted, this.#call);
    if (outcome !== "full") return { used, resetAfterMs, blockedMs: waitMs };
    if (limiter.allowsIfFull) return { used: cost, resetAfterMs: windowMs, blockedMs: 0 };
    return { used: toAmount(hit.deniedCount ?? max + 1), resetAfterMs: waitMs, blockedMs: 0 };
  }

  get(key: string): Promise<RateLimitWindow | undefined> {
    return this.#counting.use(({ limiter }) => limiter.getHits(key, this.#call));
  }

  refund(key: string): Promise<RateLimitWindow | undefined> {
    return this.#counting.use(({ limiter }) => limiter.refundHit(key, this.#call));
  }

  async set(key: string, used: number, durationMs: number): Promise<RateLimitWindow> {
    const window = { used: toCost(used), resetAfterMs: toDuration(durationMs) };
    await this.#counting.use(({ limiter }) => limiter.setHits(key, window, this.#call));
    return window;
  }

  reset(key: string): Promise<boolean> {
    return this.#counting.use(({ limiter }) => limiter.reset(key, this.#call));
  }

  resetAll(): Promise<number> {
    return this.#counting.use(({ limiter }) => limiter.resetAll(this.#call));
  }
}

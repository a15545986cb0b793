/**
 * Implements RateLimiter, and the hit counting that other libraries expect of their stores.
 *
 * Those count denied hits too. Once a key's stored count has passed every threshold that its library acts on, a further hit
 * only reads that count, and is added to it locally. Such hits are written with the next write for their key, or in batches.
 *
 * Where a library's memory and Redis stores differ, we follow Redis, except where that does harm: an Express count never falls
 * below 0, a throttler's key starts afresh when its block ends, and a permanent block stays permanent.
 */
import type { CallOptions } from "../../../client/kv.ts";
import type { ConsumeOptions, RateLimiter, RateLimiterOptions, RateLimitWindow } from "../api.ts";
import { CALL_OPTIONS, checkChoice, checkNumber, checkOptions } from "../../../client/validation.ts";
import { invalidArgument } from "../../../errors.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { BaseLimiter, DURATION, LIMITER_OPTIONS, NO_OPTIONS } from "./base-limiter.ts";
import { encodeKey } from "../../../client/scope/record-names.ts";
import type { UnwrittenHits } from "./limiter-memory.ts";
import { RATE_LIMIT_WINDOW_MS_MAX } from "../limits.ts";
import type { Consume, Count } from "../commands/limiter-command.ts";
import type { LimiterResult } from "../commands/limiter-result.ts";
import { extensionMs } from "../state/counter-rules.ts";
import { WindowShares, type ShareCalls } from "./window-shares.ts";

/** A store writes its denied hits once they reach this number, and that fraction of the stored count. */
const DENIED_HITS_BATCH_MIN = 32;
const DENIED_HITS_BATCH_FRACTION = 1 / 32;
/** If denied hits extend a window, a store writes once the stored end is early by this fraction of the extension. */
const DENIED_HITS_EXTENSION_LAG = 1 / 8;

const WINDOW_OPTIONS: ReadonlySet<string> = new Set([...LIMITER_OPTIONS, "tolerance"]);

/** Its numbers must be valid for a Count. */
export interface CountedHit extends Pick<Count, "cost" | "max" | "windowMs" | "penalty" | "blockMs" | "restartsIfUnused"> {
  /** From this stored count on, no replica's decision depends on further hits. */
  readonly batchesFrom: number;
}

export class WindowLimiter extends BaseLimiter implements RateLimiter {
  /** Set if the limiter has a tolerance. */
  readonly #shares: WindowShares | undefined;

  constructor(scope: Scope, name: string, options: RateLimiterOptions) {
    checkOptions(options, WINDOW_OPTIONS, "options");
    checkChoice(options?.algorithm, "algorithm", ["fixedWindow", "tokenBucket"]);
    super(scope, name, options, 0);
    const { tolerance = 0 } = options;
    checkNumber(tolerance, "tolerance", { min: 0, max: 0.5, integer: false });
    const calls: ShareCalls = {
      takeShare: (key) => this.run({ kind: "takeShare", key }, NO_OPTIONS, (result) => result),
      report: (key, windowId, cost) => this.run({ kind: "report", key, windowId, cost }, NO_OPTIONS, (result) => result),
    };
    this.#shares = tolerance > 0 ? new WindowShares(scope, this.prefix, tolerance, calls) : undefined;
  }

  protected override decide<T>(key: string, hit: Consume, options: CallOptions, read: (result: LimiterResult) => T): Promise<T> {
    const shares = this.#shares;
    if (shares === undefined) return super.decide(key, hit, options, read);
    const allowed = shares.allow(key, hit, options);
    if (allowed === "stale") return this.#refreshCount(key, options).then((rest) => this.decide(key, hit, rest, read));
    if (allowed !== undefined) {
      this.countRequest("allowed");
      return Promise.resolve(read(allowed));
    }
    const decided = super.decide(key, hit, options, (result) => read(shares.observe(key, result)));
    if (!this.isPresumedFull()) shares.take(key, hit);
    return decided;
  }

  /** Reads the key's count from this client's member, which needs no quorum. Resolves with the options of the next request. */
  async #refreshCount(key: string, options: CallOptions): Promise<CallOptions> {
    const remaining = this.startTimeout(options);
    this.#shares!.observe(key, await super.read(key, options, "eventual"));
    return remaining();
  }

  protected override async read(key: string, options: CallOptions): Promise<LimiterResult> {
    if (this.#shares !== undefined) await this.#shares.report(key);
    return await super.read(key, options);
  }

  override refund(key: string, amount?: number, options?: CallOptions): Promise<RateLimitWindow | undefined> {
    if (typeof key === "string") void this.#shares?.report(key);
    return super.refund(key, amount, options);
  }

  protected createHit(key: Uint8Array, { cost = 1, max = this.max, windowMs = this.windowMs }: ConsumeOptions): Consume {
    return { kind: "consume", key, maxKeys: this.maxKeys, cost, max, windowMs };
  }

  async set(key: string, window: RateLimitWindow, options: CallOptions = {}): Promise<void> {
    if (window?.used === undefined || window.resetAfterMs === undefined)
      throw invalidArgument("window", "must have used and resetAfterMs");
    checkNumber(window.used, "window.used", { min: 0 });
    checkNumber(window.resetAfterMs, "window.resetAfterMs", DURATION);
    checkOptions(options, CALL_OPTIONS, "options");
    await this.setHits(key, window, options);
  }

  /** Like set(), without validation. The count may be negative. */
  async setHits(key: string, { used, resetAfterMs: windowMs }: RateLimitWindow, options: CallOptions): Promise<void> {
    const command = { kind: "set", key: encodeKey(key), maxKeys: this.maxKeys, used, windowMs } as const;
    this.memory.shares.delete(this.prefix, key);
    const result = await this.run(command, options, (stored) => stored);
    if (result.outcome === "full") throw this.fullError(result);
    if (used >= this.max) this.memory.exhaustedUntil.set(this.prefix, key, this.clock.now() + windowMs);
  }

  /** Counts a hit, whatever the limit. The result includes this client's unwritten hits. */
  async countHit(key: string, hit: CountedHit, options: CallOptions): Promise<LimiterResult> {
    const allowed = this.#shares?.allow(key, hit, options);
    if (allowed === "stale") return await this.countHit(key, hit, await this.#refreshCount(key, options));
    const result = allowed ?? (await this.#countExactly(key, hit, options));
    if (result.outcome === "full") this.onFull();
    else this.countRequest(result.used > hit.max || result.waitMs > 0 ? "denied" : "allowed");
    return result;
  }

  #countExactly(key: string, hit: CountedHit, options: CallOptions): Promise<LimiterResult> {
    if (this.memory.unwritten.get(this.prefix, key) !== undefined || this.isPresumedFull())
      return this.#readAndCount(key, hit, options);
    const counted = this.#writeHit(key, hit, options);
    this.#shares?.take(key, hit);
    return counted;
  }

  /** Like get(), but includes this client's unwritten hits. */
  async getHits(key: string, options: CallOptions): Promise<RateLimitWindow | undefined> {
    return this.#withUnwritten(key, await this.#readStored(key, options));
  }

  /** Takes back one hit. An unwritten one goes first, so that the refund of a denied hit does not cancel an allowed one. */
  async refundHit(key: string, options: CallOptions): Promise<RateLimitWindow | undefined> {
    if (this.memory.unwritten.get(this.prefix, key) === undefined && !this.isPresumedFull())
      return await this.refund(key, 1, options);
    const startedAt = this.clock.now();
    const remaining = this.startTimeout(options);
    const stored = await this.#readStored(key, options);
    const unwritten = this.memory.unwritten.get(this.prefix, key);
    if (unwritten !== undefined && unwritten.cost > 0) unwritten.cost--;
    else if (stored.windowId !== 0) {
      const command = { kind: "refund", key: encodeKey(key), amount: 1 } as const;
      const refunded = await this.run(command, remaining(), (result) => result);
      this.#reconcile(key, refunded, startedAt);
      return this.#withUnwritten(key, refunded);
    }
    return this.#withUnwritten(key, stored);
  }

  async #readAndCount(key: string, hit: CountedHit, options: CallOptions): Promise<LimiterResult> {
    const { clock } = this.scope.host;
    const remaining = this.startTimeout(options);
    const stored = await this.#readStored(key, options);
    if (stored.outcome === "full") return stored;
    const unwritten = this.memory.unwritten.get(this.prefix, key);
    if (unwritten === undefined || !canDefer(hit, stored, unwritten)) return await this.#writeHit(key, hit, remaining());
    unwritten.cost += hit.cost;
    const extendedMs = extensionMs(hit, stored.used + unwritten.cost);
    if (extendedMs > 0) unwritten.heldUntil = clock.now() + extendedMs;
    return { ...stored, ...this.#withUnwritten(key, stored) };
  }

  #writeHit(key: string, hit: CountedHit, options: CallOptions): Promise<LimiterResult> {
    const { cost, max, windowMs, penalty, blockMs, restartsIfUnused } = hit;
    const unwritten = this.memory.unwritten.get(this.prefix, key);
    const sentAt = this.clock.now();
    const command: Count = {
      kind: "count",
      key: encodeKey(key),
      maxKeys: this.maxKeys,
      cost,
      max,
      windowMs,
      penalty,
      blockMs,
      restartsIfUnused,
      batchId: unwritten?.windowId ?? 0,
      batchCost: Math.min(unwritten?.cost ?? 0, Number.MAX_SAFE_INTEGER),
      batchHoldMs: unwritten === undefined ? 0 : remainingHoldMs(unwritten, sentAt),
    };
    if (unwritten !== undefined) unwritten.cost = unwritten.heldUntil = 0;
    return this.run(command, options, (stored) => {
      this.#shares?.observe(key, stored);
      const current = this.#reconcile(key, stored, sentAt);
      if (stored.outcome === "done" && isPastThresholds(hit, stored))
        this.memory.unwritten.set(this.prefix, key, current ?? noHits(stored, sentAt));
      else if (current?.cost === 0) this.memory.unwritten.delete(this.prefix, key);
      return stored;
    });
  }

  async #readStored(key: string, options: CallOptions): Promise<LimiterResult> {
    const sentAt = this.clock.now();
    const stored = await this.read(key, options);
    this.#reconcile(key, stored, sentAt);
    return stored;
  }

  /** Updates the key's unwritten hits from its stored state, and returns them unless their window has ended. */
  #reconcile(key: string, stored: LimiterResult, sentAt: number): UnwrittenHits | undefined {
    const unwritten = this.memory.unwritten.get(this.prefix, key);
    if (unwritten === undefined) return undefined;
    if (stored.windowId === 0 || stored.windowId !== unwritten.windowId) {
      const now = this.clock.now();
      // A window that has gone before its time was reset. One that has expired lives on here for as long as it is held.
      if (now < unwritten.storedUntil || now >= unwritten.heldUntil) {
        this.memory.unwritten.delete(this.prefix, key);
        return undefined;
      }
      unwritten.cost += unwritten.storedUsed;
    }
    unwritten.windowId = stored.windowId;
    unwritten.storedUsed = stored.used;
    unwritten.storedUntil = storedUntil(stored, sentAt);
    return unwritten;
  }

  #withUnwritten(key: string, { windowId, used, resetAfterMs }: LimiterResult): RateLimitWindow | undefined {
    const unwritten = this.memory.unwritten.get(this.prefix, key);
    if (unwritten === undefined) return windowId === 0 ? undefined : { used, resetAfterMs };
    const heldMs = remainingHoldMs(unwritten, this.clock.now());
    return { used: used + unwritten.cost, resetAfterMs: Math.max(resetAfterMs, heldMs) };
  }
}

/** Returns whether every replica denies the key's next hit by its stored state alone. */
function isPastThresholds({ penalty, batchesFrom }: CountedHit, { windowId, used, waitMs }: LimiterResult): boolean {
  return windowId !== 0 && (penalty === "block" ? waitMs > 0 : used >= batchesFrom);
}

function canDefer(hit: CountedHit, stored: LimiterResult, unwritten: UnwrittenHits): boolean {
  if (hit.cost < 0 || !isPastThresholds(hit, stored)) return false;
  if (unwritten.cost >= Math.max(DENIED_HITS_BATCH_MIN * hit.cost, stored.used * DENIED_HITS_BATCH_FRACTION)) return false;
  const extendedMs = extensionMs(hit, stored.used + unwritten.cost + hit.cost);
  const lagMs = extendedMs - stored.resetAfterMs;
  return extendedMs === 0 || (lagMs >= 0 && lagMs <= extendedMs * DENIED_HITS_EXTENSION_LAG);
}

function noHits(stored: LimiterResult, sentAt: number): UnwrittenHits {
  return { windowId: stored.windowId, cost: 0, heldUntil: 0, storedUsed: stored.used, storedUntil: storedUntil(stored, sentAt) };
}

/** Allows for a cluster whose clock runs a little faster than this one. */
function storedUntil({ resetAfterMs }: LimiterResult, sentAt: number): number {
  return sentAt + Math.floor(resetAfterMs * 0.99) - 1;
}

function remainingHoldMs({ heldUntil }: UnwrittenHits, now: number): number {
  return heldUntil === 0 ? 0 : Math.min(Math.max(0, Math.floor(heldUntil - now)), RATE_LIMIT_WINDOW_MS_MAX);
}

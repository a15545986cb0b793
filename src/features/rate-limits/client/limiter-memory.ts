/**
 * State shared by the rate limiters of one client and its namespaces. It outlives the limiter objects, so a limiter can be
 * created per request. Limiters are identified by their prefixes in the whole store.
 */
import { RECORD_NAME_BYTES_MAX } from "../../../core/limits.ts";
import { LogRateLimiter } from "../../../host/telemetry/log-rate-limiter.ts";
import type { FeatureHost } from "../../../client/scope/scope.ts";
import { shortened } from "../../../client/scope/record-names.ts";
import { RATE_LIMIT_METRICS_LIMITERS_MAX } from "../limits.ts";

/**
 * Maximum number of exhausted keys, of keys with unwritten hits, and of shares that a client remembers. Forgetting one costs a
 * write.
 */
const RATE_LIMIT_REMEMBERED_KEYS_MAX = 100_000;

export type RequestOutcome = "allowed" | "denied" | "full";

export interface LimiterTotals extends Record<RequestOutcome, number> {
  readonly name: string;
  readonly namespace: string;
}

/** The hits on one window that a store has not written. Times are on the local clock. */
export interface UnwrittenHits {
  windowId: number;
  cost: number;
  /** Until when their penalty holds the window open. */
  heldUntil: number;
  /** The stored count, and a time before which the stored window does not expire, as last seen. */
  storedUsed: number;
  storedUntil: number;
}

/** A client's part of the tolerance of one key's window (window-shares.ts). Times are on the local clocks. */
export interface WindowShare {
  /** Both are 0 until the cluster has responded. The number determines the size, and stays 0 if no share was left. */
  windowId: number;
  number: number;
  /** The highest count that the cluster has reported, and when it last reported one. */
  stored: number;
  seenAt: number;
  /** The cost of the hits that were allowed locally and are not in that count, and of those that have not been sent. */
  unconfirmed: number;
  unsent: number;
  /** When the window ends, and until when it has certainly not ended. */
  endsAt: number;
  until: number;
  wallUntil: number;
}

const memories = new WeakMap<FeatureHost, LimiterMemory>();

export function limiterMemoryOf(host: FeatureHost): LimiterMemory {
  if (!memories.has(host)) memories.set(host, new LimiterMemory());
  return memories.get(host)!;
}

export class LimiterMemory {
  /** For the metrics. */
  readonly totals: Map<string, LimiterTotals> = new Map();
  /**
   * Until when a key is presumed to be exhausted, and a limiter to be full. These only choose between a read and a write, so an
   * entry that is stale or missing never changes a result.
   */
  readonly exhaustedUntil: RecentMap<number> = new RecentMap();
  readonly fullUntil: RecentMap<number> = new RecentMap();
  readonly unwritten: RecentMap<UnwrittenHits> = new RecentMap();
  readonly shares: RecentMap<WindowShare> = new RecentMap();
  readonly dueReports: Map<WindowShare, () => void> = new Map();
  readonly warnings: LogRateLimiter = new LogRateLimiter();

  /** Beyond the limit of the metrics, it returns totals that are not reported. */
  totalsOf(prefix: string, name: string, namespace: string): LimiterTotals {
    const totals = this.totals.get(prefix) ?? { name, namespace, allowed: 0, denied: 0, full: 0 };
    if (this.totals.size < RATE_LIMIT_METRICS_LIMITERS_MAX) this.totals.set(prefix, totals);
    return totals;
  }
}

/** Keeps at least the last half of RATE_LIMIT_REMEMBERED_KEYS_MAX entries that were set. */
class RecentMap<Value> {
  #current = new Map<string, Value>();
  #previous = new Map<string, Value>();

  /** The key has two parts, which an empty map need not concatenate. */
  get(prefix: string, key = ""): Value | undefined {
    if (this.#current.size + this.#previous.size === 0) return undefined;
    const name = join(prefix, key);
    return this.#current.get(name) ?? this.#previous.get(name);
  }

  set(prefix: string, key: string, value: Value): void {
    if (this.#current.size >= RATE_LIMIT_REMEMBERED_KEYS_MAX / 2) {
      this.#previous = this.#current;
      this.#current = new Map();
    }
    this.#current.set(join(prefix, key), value);
  }

  delete(prefix: string, key = ""): void {
    if (this.#current.size + this.#previous.size === 0) return;
    const name = join(prefix, key);
    this.#current.delete(name);
    this.#previous.delete(name);
  }
}

/** No prefix contains a lone surrogate, so different parts never give the same name. */
function join(prefix: string, key: string): string {
  return `${prefix}\uDC00${key.length > RECORD_NAME_BYTES_MAX ? shortened(key) : key}`;
}

/**
 * Per-user and per-prefix limits, stored in the auth store. The state machine enforces key and byte
 * quotas (state/usage-counters.ts), and each member enforces watch and rate limits
 * (engine/auth/user-rate-limiter.ts).
 */
import { mapKeyToBytes, prefixEnd, type KeyInterval } from "../../bytes.ts";
import { isCount } from "../../count.ts";
import { USAGE_LIMITS_MAX, USAGE_LIMIT_PREFIX_BYTES_MAX } from "../../limits.ts";
import type { LimitSubject, RejectionCode } from "../rejections.ts";
import { asciiJson, parsedFields } from "../../ascii-json.ts";
import { isAuthName } from "./caller.ts";
import { isKeyBound } from "./grants.ts";

/** Both users and prefixes have these limits. */
const SHARED_NAMES = ["maxBytes", "maxKeys", "maxWatches", "maxOperationsPerSecond"] as const;
/** Only users have these limits, and they have defaults (user-quota.ts). */
export const USER_LIMIT_NAMES = ["maxLeases", "maxSessions", "maxScans"] as const;
export const LIMIT_NAMES: readonly [...typeof SHARED_NAMES, ...typeof USER_LIMIT_NAMES] = [...SHARED_NAMES, ...USER_LIMIT_NAMES];

/** The value of each limit. An omitted name means unlimited. */
export type LimitValues = { readonly [Name in (typeof LIMIT_NAMES)[number]]?: number | undefined };

/** The limits of one user or prefix. Immutable: a change creates a new object. */
export interface UsageLimit {
  readonly of: LimitSubject;
  readonly values: LimitValues;
  /** A unique slot below USAGE_LIMITS_MAX, in which threads count this limit's usage. */
  readonly slot: number;
  /** The auth revision that set these values. */
  readonly since: number;
}

/** Returns undefined unless the value names a user or a prefix. */
export function readLimitSubject(value: unknown): LimitSubject | undefined {
  const { user, prefix } = parsedFields(value);
  if (prefix === undefined) return isAuthName(user) ? { user } : undefined;
  return isKeyBound(prefix) && prefix.length > 0 && prefix.length <= USAGE_LIMIT_PREFIX_BYTES_MAX ? { prefix } : undefined;
}

/** Returns undefined if any value is invalid. Unknown fields are dropped. */
export function readLimitValues(value: unknown): LimitValues | undefined {
  const fields = parsedFields(value);
  const names = LIMIT_NAMES.filter((name) => fields[name] !== undefined);
  if (!names.every((name) => isCount(fields[name])) || fields["maxOperationsPerSecond"] === 0) return undefined;
  return Object.fromEntries(names.map((name) => [name, fields[name]]));
}

export function prefixInterval(prefix: string): KeyInterval {
  const start = mapKeyToBytes(prefix);
  return { start, end: prefixEnd(start) };
}

export class UsageLimitTable {
  /** Incremented on every change. */
  changeCount = 0;
  readonly #limits = new Map<string, UsageLimit>();
  readonly #slots = new Set<number>();

  get size(): number {
    return this.#limits.size;
  }

  get(subject: LimitSubject): UsageLimit | undefined {
    return this.#limits.get(subjectKey(subject));
  }

  all(): IterableIterator<UsageLimit> {
    return this.#limits.values();
  }

  /** Replaces the limits of a user or prefix, or removes them if no value is set. */
  set(of: LimitSubject, values: LimitValues, since: number): RejectionCode | undefined {
    if (LIMIT_NAMES.every((name) => values[name] === undefined)) {
      this.remove(of);
      return undefined;
    }
    let slot = this.get(of)?.slot;
    if (slot === undefined) for (slot = 0; this.#slots.has(slot);) slot++;
    if (slot >= USAGE_LIMITS_MAX) return "limitsFull";
    this.#add({ of, values, slot, since });
    return undefined;
  }

  remove(subject: LimitSubject): void {
    const limit = this.get(subject);
    if (limit === undefined) return;
    this.#limits.delete(subjectKey(subject));
    this.#slots.delete(limit.slot);
    this.changeCount++;
  }

  #add(limit: UsageLimit): void {
    this.#limits.set(subjectKey(limit.of), limit);
    this.#slots.add(limit.slot);
    this.changeCount++;
  }

  /** Serializes each limit as a JSON string. */
  copy(): string[] {
    return Array.from(this.all(), (limit) => asciiJson(limit));
  }

  /** Restores one parsed string from copy(). Returns false if it is invalid. */
  restore(parsed: unknown): boolean {
    const fields = parsedFields(parsed);
    const { slot, since } = fields;
    const of = readLimitSubject(fields["of"]);
    const values = readLimitValues(fields["values"]);
    if (of === undefined || values === undefined || !isCount(slot) || !isCount(since)) return false;
    if (slot >= USAGE_LIMITS_MAX || this.#slots.has(slot) || this.get(of) !== undefined) return false;
    this.#add({ of, values, slot, since });
    return true;
  }
}

function subjectKey(subject: LimitSubject): string {
  return "user" in subject ? `u${subject.user}` : `p${subject.prefix}`;
}

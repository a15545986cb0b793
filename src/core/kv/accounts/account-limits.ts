/**
 * Per-user and per-prefix limits, stored in the auth store. The state machine enforces key and byte
 * quotas (state/limit-tallies.ts), and each member enforces watch and rate limits
 * (client/auth/throttle.ts).
 */
import { bytesOfMapKey, prefixEnd, type KeyInterval } from "../../bytes.ts";
import { isCount } from "../../count.ts";
import { LIMITED_MAX, LIMITED_PREFIX_BYTES_MAX } from "../limits.ts";
import type { LimitSubject, RefusalCode } from "../refusals.ts";
import { asciiJson, parsedFields } from "./ascii-json.ts";
import { isAccountName } from "./caller.ts";
import { isBound } from "./grants.ts";

/** Only users have these limits, and they have defaults (user-quota.ts). */
export const USER_LIMIT_NAMES = ["leasesMax", "sessionsMax", "scansMax"] as const;
export const LIMIT_NAMES: readonly ["bytesMax", "keysMax", "watchesMax", "operationsPerSecondMax", ...typeof USER_LIMIT_NAMES] = [
  "bytesMax",
  "keysMax",
  "watchesMax",
  "operationsPerSecondMax",
  ...USER_LIMIT_NAMES,
];

/** The value of each limit. An omitted name means unlimited. */
export type LimitValues = { readonly [Name in (typeof LIMIT_NAMES)[number]]?: number | undefined };

/** The limits of one user or prefix. Immutable: a change creates a new object. */
export interface AccountLimit {
  readonly of: LimitSubject;
  readonly values: LimitValues;
  /** A unique slot below LIMITED_MAX, in which threads count this limit's usage. */
  readonly slot: number;
  /** The auth revision that set these values. */
  readonly since: number;
}

/** Returns undefined unless the value names a user or a prefix. */
export function readSubject(value: unknown): LimitSubject | undefined {
  const { user, prefix } = parsedFields(value);
  if (prefix === undefined) return isAccountName(user) ? { user } : undefined;
  return isBound(prefix) && prefix.length > 0 && prefix.length <= LIMITED_PREFIX_BYTES_MAX ? { prefix } : undefined;
}

/** Returns undefined if any value is invalid. Unknown fields are dropped. */
export function readLimitValues(value: unknown): LimitValues | undefined {
  const fields = parsedFields(value);
  const given = LIMIT_NAMES.filter((name) => fields[name] !== undefined);
  if (!given.every((name) => isCount(fields[name])) || fields["operationsPerSecondMax"] === 0) return undefined;
  return Object.fromEntries(given.map((name) => [name, fields[name]]));
}

export function intervalOfPrefix(prefix: string): KeyInterval {
  const start = bytesOfMapKey(prefix);
  return { start, end: prefixEnd(start) };
}

export class AccountLimits {
  /** Incremented on every change. */
  changes = 0;
  readonly #limits = new Map<string, AccountLimit>();
  readonly #slots = new Set<number>();

  get size(): number {
    return this.#limits.size;
  }

  get(of: LimitSubject): AccountLimit | undefined {
    return this.#limits.get(nameOf(of));
  }

  all(): IterableIterator<AccountLimit> {
    return this.#limits.values();
  }

  /** Replaces the limits of a user or prefix, or removes them if no value is set. */
  set(of: LimitSubject, values: LimitValues, since: number): RefusalCode | undefined {
    if (LIMIT_NAMES.every((name) => values[name] === undefined)) {
      this.remove(of);
      return undefined;
    }
    let slot = this.get(of)?.slot;
    if (slot === undefined) for (slot = 0; this.#slots.has(slot);) slot++;
    if (slot >= LIMITED_MAX) return "limitsFull";
    this.#add({ of, values, slot, since });
    return undefined;
  }

  remove(of: LimitSubject): void {
    const limit = this.get(of);
    if (limit === undefined) return;
    this.#limits.delete(nameOf(of));
    this.#slots.delete(limit.slot);
    this.changes++;
  }

  #add(limit: AccountLimit): void {
    this.#limits.set(nameOf(limit.of), limit);
    this.#slots.add(limit.slot);
    this.changes++;
  }

  /** Serializes each limit as a JSON string. */
  copy(): string[] {
    return Array.from(this.all(), (limit) => asciiJson(limit));
  }

  /** Restores one parsed string from copy(). Returns false if it is invalid. */
  restore(parsed: unknown): boolean {
    const fields = parsedFields(parsed);
    const { slot, since } = fields;
    const of = readSubject(fields["of"]);
    const values = readLimitValues(fields["values"]);
    if (of === undefined || values === undefined || !isCount(slot) || !isCount(since)) return false;
    if (slot >= LIMITED_MAX || this.#slots.has(slot) || this.get(of) !== undefined) return false;
    this.#add({ of, values, slot, since });
    return true;
  }
}

function nameOf(of: LimitSubject): string {
  return "user" in of ? `u${of.user}` : `p${of.prefix}`;
}

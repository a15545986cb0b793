/** A distribution's key layout (docs/formats.md). */
import type { KeyMeta, LeaseId } from "../../../client/kv.ts";
import { NAME_LENGTH_MAX } from "../../../client/limits.ts";
import { bestEffort } from "../../../host/best-effort.ts";

export const DISTRIBUTIONS_PREFIX = "__d-engine/distributions/";

/** The fields are prefixes, except for `shares`. */
export class DistributionKeys {
  readonly prefix: string;
  readonly items: string;
  /** The items in the latest list that was passed to distribute(). */
  readonly listed: string;
  readonly owners: string;
  readonly replicas: string;
  readonly shares: string;

  constructor(name: string) {
    this.prefix = `${DISTRIBUTIONS_PREFIX}${name}/`;
    this.items = `${this.prefix}items/`;
    this.listed = `${this.prefix}listed/`;
    this.owners = `${this.prefix}owners/`;
    this.replicas = `${this.prefix}replicas/`;
    this.shares = `${this.prefix}shares`;
  }

  replica(lease: LeaseId): string {
    return this.replicas + lease;
  }
}

/** Returns the item that a key under `prefix` names. Ignores keys that add() would have rejected. */
export function itemOf(key: string, prefix: string): string | undefined {
  const length = key.length - prefix.length;
  return length > 0 && length <= NAME_LENGTH_MAX && key.startsWith(prefix) ? key.slice(prefix.length) : undefined;
}

/** Returns "" for a key that is not valid UTF-8. */
export function keyOf(kv: Pick<KeyMeta, "key">): string {
  return bestEffort(() => kv.key) ?? "";
}

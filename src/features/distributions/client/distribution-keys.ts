/** A distribution's key layout (docs/formats.md), and the state that its keys describe. */
import { decodeText } from "../../../host/text.ts";
import type { KeyMeta, KeyValue, LeaseId } from "../../../client/kv.ts";
import { NAME_LENGTH_MAX } from "../../../client/limits.ts";
import { bestEffort } from "../../../host/best-effort.ts";

export const DISTRIBUTIONS_PREFIX = "__d-engine/distributions/";

export interface DistributionState {
  /** In key order. */
  readonly items: ReadonlySet<string>;
  /** Whether a non-empty list is stored. */
  readonly hasList: boolean;
  /** The owner key of each item that has one. A removed item keeps it until it has stopped. */
  readonly owners: ReadonlyMap<string, KeyValue>;
  /** Owner keys without a lease, as left by an overwrite or a mirror. They never expire, so replicas delete them. */
  readonly orphans: readonly KeyValue[];
  /** The key of each live replica, oldest first. */
  readonly replicas: readonly KeyValue[];
  /** The number of shares into which the items are divided. The oldest replicas get one each. */
  readonly shares: number;
  /** The mod revision of the key that stores `shares`, or 0. */
  readonly sharesRevision: number;
}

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

  /** `kvs` is everything under the prefix, in key order. */
  parse(kvs: Iterable<KeyValue>): DistributionState {
    const items = new Set<string>();
    const owners = new Map<string, KeyValue>();
    const orphans: KeyValue[] = [];
    const replicas: KeyValue[] = [];
    let hasList = false;
    let stored: KeyValue | undefined;
    for (const kv of kvs) {
      const item = itemOf(kv, this.items);
      const ownedItem = itemOf(kv, this.owners);
      if (item !== undefined) items.add(item);
      else if (ownedItem !== undefined && kv.lease === undefined) orphans.push(kv);
      else if (ownedItem !== undefined) owners.set(ownedItem, kv);
      else if (keyOf(kv).startsWith(this.replicas) && kv.lease !== undefined) replicas.push(kv);
      else if (keyOf(kv) === this.shares) stored = kv;
      else hasList ||= keyOf(kv).startsWith(this.listed);
    }
    replicas.sort((a, b) => a.createRevision - b.createRevision);
    const shares = Number(stored && decodeText(stored.value));
    const isValid = Number.isSafeInteger(shares) && shares > 0;
    return { items, hasList, owners, orphans, replicas, shares: isValid ? shares : 0, sharesRevision: stored?.modRevision ?? 0 };
  }
}

/** Returns the item that a key under `prefix` names. Ignores keys that add() would have rejected. */
export function itemOf(kv: KeyMeta, prefix: string): string | undefined {
  const key = keyOf(kv);
  const length = key.length - prefix.length;
  return length > 0 && length <= NAME_LENGTH_MAX && key.startsWith(prefix) ? key.slice(prefix.length) : undefined;
}

/** Returns "" for a key that is not valid UTF-8. */
function keyOf(kv: KeyMeta): string {
  return bestEffort(() => kv.key) ?? "";
}

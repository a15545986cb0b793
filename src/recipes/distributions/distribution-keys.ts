/** A distribution's key layout (docs/formats.md), and the state that its keys describe. */
import type { KeyValue, LeaseId } from "../../client/kv.ts";

export const DISTRIBUTIONS_PREFIX = "__d-engine/distributions/";

export interface DistributionState {
  /** In key order. */
  readonly items: ReadonlySet<string>;
  /** The owner key of each item that has one. A removed item keeps it until it has stopped. */
  readonly owners: ReadonlyMap<string, KeyValue>;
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
    const replicas: KeyValue[] = [];
    let stored: KeyValue | undefined;
    for (const kv of kvs) {
      const { key } = kv;
      if (key.startsWith(this.items)) items.add(key.slice(this.items.length));
      else if (key.startsWith(this.owners)) owners.set(key.slice(this.owners.length), kv);
      else if (key.startsWith(this.replicas) && kv.lease !== undefined) replicas.push(kv);
      else if (key === this.shares) stored = kv;
    }
    replicas.sort((a, b) => a.createRevision - b.createRevision);
    const shares = Number(stored?.text());
    const isValid = Number.isSafeInteger(shares) && shares > 0;
    return { items, owners, replicas, shares: isValid ? shares : 0, sharesRevision: stored?.modRevision ?? 0 };
  }
}

/** What a distribution's keys say. It is updated key by key, so a change costs the same however many items there are. */
import { decodeText } from "../../../host/text.ts";
import { freezeKeyValue } from "../../../client/decoded-kv.ts";
import type { KeyValue, LeaseId, Revision } from "../../../client/kv.ts";
import type { WatchEvent } from "../../../client/watch.ts";
import { itemOf, keyOf, type DistributionKeys } from "./distribution-keys.ts";

export interface Owner {
  readonly lease: LeaseId;
  /** The create revision of the owner key. */
  readonly token: Revision;
}

export class DistributionState {
  readonly items: Set<string> = new Set();
  /** A removed item keeps its owner until it has stopped. */
  readonly owners: Map<string, Owner> = new Map();
  /** The items that have no owner. */
  readonly unowned: Set<string> = new Set();
  /**
   * The mod revisions of owner keys without a lease, as left by an overwrite or a mirror. They never expire, so replicas delete
   * them.
   */
  readonly orphans: Map<string, Revision> = new Map();
  /** The number of shares into which the items are divided, or 0 if it is invalid. The oldest replicas get one each. */
  shares = 0;
  /** The mod revision of the key that stores `shares`, or 0. */
  sharesRevision: Revision = 0;
  readonly #keys: DistributionKeys;
  readonly #replicas = new Map<string, KeyValue>();
  readonly #itemCounts = new Map<LeaseId, number>();
  #listedCount = 0;

  constructor(keys: DistributionKeys) {
    this.#keys = keys;
  }

  /** Whether a non-empty list is stored. */
  get hasList(): boolean {
    return this.#listedCount > 0;
  }

  /** The key of each live replica, oldest first. */
  get replicas(): readonly KeyValue[] {
    return [...this.#replicas.values()].sort((a, b) => a.createRevision - b.createRevision || (a.key < b.key ? -1 : 1));
  }

  /** Returns how many items a lease owns, apart from removed ones. */
  countItems(lease: LeaseId): number {
    return this.#itemCounts.get(lease) ?? 0;
  }

  /** Adds a key that this state does not have yet. */
  add(kv: KeyValue): void {
    this.#update(keyOf(kv), kv, 1);
  }

  /** Returns the item that the event affects, if any. */
  apply(event: WatchEvent): string | undefined {
    if (event.kind === "delete") return this.#update(keyOf(event), undefined, -1);
    return this.#update(keyOf(event.kv), event.kv, Number(event.created));
  }

  #update(key: string, kv: KeyValue | undefined, addedKeys: number): string | undefined {
    const keys = this.#keys;
    const item = itemOf(key, keys.items) ?? itemOf(key, keys.owners);
    if (item !== undefined) this.#updateItem(item, key, kv);
    else if (key.startsWith(keys.listed)) this.#listedCount += addedKeys;
    else if (key === keys.shares) this.#updateShares(kv);
    else if (key.startsWith(keys.replicas) && kv?.lease !== undefined) this.#replicas.set(key, freezeKeyValue(kv));
    else this.#replicas.delete(key);
    return item;
  }

  #updateItem(item: string, key: string, kv: KeyValue | undefined): void {
    this.#count(item, -1);
    if (!key.startsWith(this.#keys.items)) this.#updateOwner(item, key, kv);
    else if (kv === undefined) this.items.delete(item);
    else this.items.add(item);
    this.#count(item, 1);
    if (this.items.has(item) && !this.owners.has(item)) this.unowned.add(item);
    else this.unowned.delete(item);
  }

  #updateOwner(item: string, key: string, kv: KeyValue | undefined): void {
    this.owners.delete(item);
    this.orphans.delete(key);
    if (kv?.lease !== undefined) this.owners.set(item, { lease: kv.lease, token: kv.createRevision });
    else if (kv !== undefined) this.orphans.set(key, kv.modRevision);
  }

  #count(item: string, change: number): void {
    const lease = this.owners.get(item)?.lease;
    if (lease === undefined || !this.items.has(item)) return;
    const count = this.countItems(lease) + change;
    if (count === 0) this.#itemCounts.delete(lease);
    else this.#itemCounts.set(lease, count);
  }

  #updateShares(kv: KeyValue | undefined): void {
    const shares = Number(kv && decodeText(kv.value));
    this.shares = Number.isSafeInteger(shares) && shares > 0 ? shares : 0;
    this.sharesRevision = kv?.modRevision ?? 0;
  }
}

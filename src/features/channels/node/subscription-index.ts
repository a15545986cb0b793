/** The subscriptions of one member, by ID and by the channels that they cover. */
import type { KeyInterval } from "../../../core/bytes.ts";
import { IntervalIndex } from "../../../core/kv/table/interval-index.ts";

export class SubscriptionIndex<T extends { readonly interval: KeyInterval }> {
  readonly #byId = new Map<number, T>();
  readonly #byInterval = new IntervalIndex<Set<T>>();

  /** In the order in which they were added. */
  get byId(): ReadonlyMap<number, T> {
    return this.#byId;
  }

  add(id: number, subscription: T): void {
    this.delete(id);
    this.#byId.set(id, subscription);
    const set = this.#byInterval.get(subscription.interval);
    if (set === undefined) this.#byInterval.add(subscription.interval, new Set([subscription]));
    else set.add(subscription);
  }

  delete(id: number): void {
    const subscription = this.#byId.get(id);
    if (subscription === undefined) return;
    this.#byId.delete(id);
    const set = this.#byInterval.get(subscription.interval)!;
    set.delete(subscription);
    if (set.size === 0) this.#byInterval.remove(subscription.interval);
  }

  /** Returns the subscriptions that cover the key, grouped by interval. */
  find(key: Uint8Array): readonly ReadonlySet<T>[] {
    const sets: Set<T>[] = [];
    this.#byInterval.collect(key, sets);
    return sets;
  }
}

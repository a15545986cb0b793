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
    const sameInterval = this.#byInterval.get(subscription.interval);
    if (sameInterval === undefined) this.#byInterval.add(subscription.interval, new Set([subscription]));
    else sameInterval.add(subscription);
  }

  delete(id: number): void {
    const subscription = this.#byId.get(id);
    if (subscription === undefined) return;
    this.#byId.delete(id);
    const sameInterval = this.#byInterval.get(subscription.interval)!;
    sameInterval.delete(subscription);
    if (sameInterval.size === 0) this.#byInterval.remove(subscription.interval);
  }

  /** Returns the number of subscriptions to exactly this interval. */
  count(interval: KeyInterval): number {
    return this.#byInterval.get(interval)?.size ?? 0;
  }

  /** Returns the subscriptions that cover the key, in one set per interval. */
  find(key: Uint8Array): readonly ReadonlySet<T>[] {
    const matches: Set<T>[] = [];
    this.#byInterval.collect(key, matches);
    return matches;
  }
}

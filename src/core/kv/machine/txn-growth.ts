/**
 * Checks a transaction against user and prefix limits before anything is written. Only net growth
 * counts, so a transaction may replace keys under a prefix that is full. Deleted keys are scanned
 * only until they free enough capacity.
 */
import type { KeyInterval } from "../../bytes.ts";
import { intervalToSpan } from "../auth/grants.ts";
import type { Span } from "../../key-spans.ts";
import { isOneKey, type TxnPut } from "../commands/txn-command.ts";
import type { LimitExcess } from "../rejections.ts";
import {
  findLimitExcess,
  addUsage,
  limitAppliesTo,
  SpanIterator,
  type StorageUsage,
  type UsageCounter,
} from "../state/usage-counters.ts";
import type { MvccStore } from "../state/mvcc-store.ts";

/** Call put(), add() and delete() for each operation on the chosen path, then step() until `isDone`. */
export class TxnGrowth {
  isDone = false;
  readonly #data: MvccStore;
  readonly #user: string | undefined;
  /** The growth of each counter. After the first step, only counters that would exceed their limit remain. */
  readonly #growths = new Map<UsageCounter, StorageUsage>();
  readonly #deleted: (Uint8Array | KeyInterval)[] = [];
  #iterator: SpanIterator | undefined = undefined;

  /** `user` is undefined unless the writer is a user in the auth store. */
  constructor(data: MvccStore, user: string | undefined) {
    this.#data = data;
    this.#user = user;
  }

  /** A path never writes a key twice, so each put is measured against the data before the transaction. */
  put({ key, value, ignoreValue }: Pick<TxnPut, "key" | "value" | "ignoreValue">): void {
    if (!ignoreValue) this.add(key, this.#data.growthOf(key, value.length));
  }

  add(key: Uint8Array, { keys, bytes }: StorageUsage): void {
    for (const counter of this.#data.usageCounters.forKey(key)) {
      if (!limitAppliesTo(counter, this.#user)) continue;
      const growth = this.#growths.get(counter);
      if (growth === undefined) this.#growths.set(counter, { keys, bytes });
      else addUsage(growth, keys, bytes);
    }
  }

  delete(where: Uint8Array | KeyInterval): void {
    this.#deleted.push(where);
  }

  /** Scans up to `budget` keys and returns the remaining budget. */
  step(budget: number): number {
    const { table, usageCounters } = this.#data;
    const growths = this.#growths;
    if (this.#iterator === undefined) {
      for (const [counter, growth] of growths) if (findLimitExcess(counter, growth) === undefined) growths.delete(counter);
      this.#iterator = new SpanIterator(table, growths.size === 0 ? [] : this.#deleted.map(toSpan));
    }
    let remaining = budget;
    for (; remaining > 0 && growths.size > 0 && !this.#iterator.isDone; remaining--) {
      const ref = this.#iterator.next();
      for (const counter of ref === 0 ? [] : usageCounters.forKey(table.key(ref))) {
        const growth = growths.get(counter);
        if (growth === undefined) continue;
        addUsage(growth, -1, -table.keyBytes(ref) - table.valueBytes(ref));
        if (findLimitExcess(counter, growth) === undefined) growths.delete(counter);
      }
    }
    this.isDone = growths.size === 0 || this.#iterator.isDone;
    return remaining;
  }

  /** Returns the limit that the transaction would exceed, if any. Valid once `isDone` is true. */
  excess(): LimitExcess | undefined {
    const [first] = [...this.#growths].toSorted(([a], [b]) => a.limit.slot - b.limit.slot);
    return first && findLimitExcess(...first);
  }
}

function toSpan(where: Uint8Array | KeyInterval): Span {
  if (!isOneKey(where)) return intervalToSpan(where);
  const [key] = intervalToSpan({ start: where, end: undefined });
  return [key, `${key}\0`];
}

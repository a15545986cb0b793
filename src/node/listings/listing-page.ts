/** The result of a listing while it is collected. */
import type { ListingQuery } from "../../core/listings.ts";
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import type { LeaseTable } from "../../core/kv/state/lease-table.ts";
import type { VisibleKeys, Sliced } from "./visible-keys.ts";

/** A listing's result ends at the first item beyond this size, which keeps encoding it to a few milliseconds. */
const LISTING_RESULT_BYTES_MAX = 1024 * 1024;
/** Approximate size of an item's field names and numbers. */
export const ITEM_OVERHEAD_BYTES = 80;

/** What a listing reads. `keys` has those that its caller may see, at its revision. */
export interface ListingContext {
  readonly machine: KvMachine;
  readonly keys: VisibleKeys;
  readonly leases: LeaseTable;
  /** Whether the caller may see leases that have no visible key. */
  readonly seesAllLeases: boolean;
  clockMs(): number;
}

/** Runs a listing of one kind. The query's fields besides its bounds come from a client, and may have any type. */
export type Listing = (context: ListingContext, query: never) => Sliced<ListingPage<unknown>>;

export class ListingPage<Item> {
  readonly items: Item[] = [];
  next: string | undefined;
  isIncomplete = false;
  readonly #limit: number;
  #bytes = 0;

  constructor(limit: number) {
    this.#limit = limit;
  }

  /** Returns false and sets `next` if the page is full. `bytes` is the size of the item's strings. */
  add(position: string, item: Item, bytes: number): boolean {
    if (this.items.length >= this.#limit || this.#bytes >= LISTING_RESULT_BYTES_MAX) {
      this.next = position;
      return false;
    }
    this.items.push(item);
    this.#bytes += bytes + ITEM_OVERHEAD_BYTES;
    return true;
  }
}

/** Keeps the smallest of the distinct strings from a query's position on, one more than a page can hold. */
export class SmallestStrings {
  readonly sorted: string[] = [];
  readonly #from: string;
  readonly #limit: number;
  #bytes = 0;

  constructor({ from = "", limit }: ListingQuery) {
    this.#from = from;
    this.#limit = limit;
  }

  /** The position after the last string, if some may have been dropped. */
  get next(): string | undefined {
    return this.sorted.length > this.#limit ? `${this.sorted.at(-1)}\0` : undefined;
  }

  accepts(text: string): boolean {
    return text >= this.#from && (this.sorted.length <= this.#limit || text < this.sorted.at(-1)!);
  }

  add(text: string): void {
    if (!this.accepts(text)) return;
    const { sorted } = this;
    let low = 0;
    for (let high = sorted.length; low < high;) {
      const middle = (low + high) >>> 1;
      if (sorted[middle]! >= text) high = middle;
      else low = middle + 1;
    }
    if (sorted[low] === text) return;
    sorted.splice(low, 0, text);
    this.#bytes += text.length;
    while (sorted.length > this.#limit + 1 || this.#bytes > 2 * LISTING_RESULT_BYTES_MAX) this.#bytes -= sorted.pop()!.length;
  }
}

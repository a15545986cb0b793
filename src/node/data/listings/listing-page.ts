/** The result of a listing while it is collected. */
import { LISTING_RESULT_BYTES_MAX } from "../../limits.ts";

/** Approximate size of an item's field names and numbers. */
export const ITEM_OVERHEAD_BYTES = 80;

export class ListingPage<Item> {
  readonly items: Item[] = [];
  more = false;
  readonly #limit: number;
  #bytes = 0;

  constructor(limit: number) {
    this.#limit = limit;
  }

  /** Returns false and sets `more` if the page is full. `bytes` is the size of the item's strings. */
  add(item: Item, bytes: number): boolean {
    if (this.items.length >= this.#limit || this.#bytes >= LISTING_RESULT_BYTES_MAX) {
      this.more = true;
      return false;
    }
    this.items.push(item);
    this.#bytes += bytes + ITEM_OVERHEAD_BYTES;
    return true;
  }
}

/** Keeps the smallest of the distinct strings that it is given, one more than a page can hold. */
export class SmallestStrings {
  readonly sorted: string[] = [];
  readonly #limit: number;
  #bytes = 0;

  constructor(limit: number) {
    this.#limit = limit;
  }

  add(text: string): void {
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

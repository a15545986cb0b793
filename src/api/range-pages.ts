/**
 * A range that is read in pages, all at one revision. Only one page is in memory at a time, so the
 * range may be larger than the memory for one answer. The pages can be read several times. So a
 * caller can find out the length of a response before it sends the first byte.
 */
import { isCut, type RangeRequest } from "../core/kv/commands/range-request.ts";
import { keyAfter, prefixEnd } from "../core/bytes.ts";
import { decodeKv, type UnpackedKv } from "../core/kv/table/packed-kv.ts";
import type { PackedRange } from "./kv-responses.ts";

/** The request for one page. */
export interface PageOrder {
  readonly request: RangeRequest;
  readonly bytesMax: number;
  /** Says that the page must have the `count` of the range. */
  readonly isCounted: boolean;
  /** How many kvs the earlier pages had. It is only for pages that are not in the order of keys. */
  readonly skip: number;
}

/** Asks the node for pages of one revision. */
export interface PageSource {
  page(order: PageOrder): Promise<PackedRange>;
  /**
   * Tells whether there is memory for a first page of this size. If there is, it stays reserved
   * until release().
   */
  keep(bytes: number): boolean;
  /** Releases the revision and the memory of the first page. */
  release(): void;
}

/**
 * The size of a page of a sorted range. It is large because the node has to sort the whole range
 * for each page.
 */
const SORTED_PAGE_BYTES: number = 8 << 20;
/**
 * The size of the first page that is read for a client. It is small, because the client may not
 * take anything. Each further page is twice as large, up to PAGE_BYTES.
 */
export const SMALL_PAGE_BYTES: number = 64 << 10;
/** The largest size of the further pages. */
export const PAGE_BYTES: number = 256 << 10;

const NO_KVS = new Uint8Array(0);

/** The pages of one range. They can be read several times, and must be closed at the end. */
export class RangePages {
  /**
   * The first page. Its `count` is that of the whole range. It has kvs only if there is no other
   * page.
   */
  readonly first: PackedRange;
  /** The first page, if there is memory for it. Otherwise it is read again. */
  readonly #kept: PackedRange | undefined;
  readonly #request: RangeRequest;
  readonly #source: PageSource;

  private constructor(request: RangeRequest, first: PackedRange, source: PageSource) {
    this.#request = request;
    this.#source = source;
    this.#kept = !isCut(request, first) || source.keep(first.kvs.length) ? first : undefined;
    this.first = isCut(request, first) ? { ...first, kvs: NO_KVS } : first;
  }

  /** Reads the first page, of about this many bytes. */
  static async open(request: RangeRequest, source: PageSource, firstBytesMax: number = PAGE_BYTES): Promise<RangePages> {
    const bytesMax = request.sortBy === "key" ? firstBytesMax : Math.max(firstBytesMax, SORTED_PAGE_BYTES);
    return new RangePages(request, await source.page({ request, bytesMax, isCounted: true, skip: 0 }), source);
  }

  /** Tells whether the first page is the whole range. Then close() is not needed. */
  get isWhole(): boolean {
    return !isCut(this.#request, this.first);
  }

  /** Opens another range at the same revision. It is closed together with this one. */
  again(request: RangeRequest): Promise<RangePages> {
    return RangePages.open({ ...request, revision: this.first.revision }, this.#source);
  }

  close(): void {
    this.#source.release();
  }

  /**
   * Returns the results of `take` for each page, from the first one on. `isLast` is true for the
   * last page. No page stays in memory while the caller waits for its client. A generator would
   * keep it.
   */
  read<T>(take: (page: PackedRange, isLast: boolean) => T): AsyncIterable<T> {
    return { [Symbol.asyncIterator]: () => ({ next: this.#reader(take) }) };
  }

  #reader<T>(take: (page: PackedRange, isLast: boolean) => T): () => Promise<IteratorResult<T, undefined>> {
    const { limit, sortBy } = this.#request;
    const isByKey = sortBy === "key";
    let request = { ...this.#request, revision: this.first.revision };
    let pageBytes = SMALL_PAGE_BYTES;
    let isFirst = true;
    let isEnd = false;
    let returned = 0;
    return async () => {
      if (isEnd) return { done: true, value: undefined };
      const order = isByKey ? { bytesMax: pageBytes, skip: 0 } : { bytesMax: SORTED_PAGE_BYTES, skip: returned };
      pageBytes = Math.min(PAGE_BYTES, 2 * pageBytes);
      const page = (isFirst ? this.#kept : undefined) ?? (await this.#source.page({ request, isCounted: false, ...order }));
      isFirst = false;
      isEnd = !isCut(request, page, order.skip);
      returned += page.returned;
      if (!isEnd && isByKey) request = { ...request, interval: restOf(request, page), limit: limit === 0 ? 0 : limit - returned };
      return { done: false, value: take(page, isEnd) };
    };
  }
}

/** Returns a request for all keys with this prefix, in their order. `limit` 0 means no limit. */
export function prefixRange(prefix: Uint8Array, { limit, revision }: Pick<RangeRequest, "limit" | "revision">): RangeRequest {
  const interval = { start: prefix, end: prefixEnd(prefix) };
  return { interval, limit, revision, order: "ascending", sortBy: "key", keysOnly: false, countOnly: false };
}

/** Returns the part of the interval that follows a page. */
function restOf({ interval, order }: RangeRequest, page: PackedRange): RangeRequest["interval"] {
  const last = lastKeyOf(page);
  return order === "ascending" ? { start: keyAfter(last), end: interval.end } : { start: interval.start, end: last };
}

/** Returns the last key of a page, which must not be empty. */
export function lastKeyOf({ kvs, returned }: PackedRange): Uint8Array {
  let at = 0;
  for (let i = 1; i < returned; i++) at = decodeKv(kvs, at).next;
  return decodeKv(kvs, at).key.slice();
}

/** Returns the kvs of a range. Their keys and values are views. */
export function unpack(range: PackedRange): UnpackedKv[] {
  const kvs: UnpackedKv[] = [];
  for (let i = 0, at = 0; i < range.returned; i++) {
    const kv = decodeKv(range.kvs, at);
    kvs.push(kv);
    at = kv.next;
  }
  return kvs;
}

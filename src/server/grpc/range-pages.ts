/**
 * Reads a range page by page at a single revision. Only one page is in memory at a time, so the
 * range may exceed the memory budget of a response. The pages can be iterated more than once, which
 * lets a caller compute a response's size before sending its first byte.
 */
import { isPageTruncated, type RangeRequest } from "../../core/kv/commands/range-request.ts";
import { keyAfter, prefixEnd, type KeyInterval } from "../../core/bytes.ts";
import { decodeKv, decodeKvs, type UnpackedKv } from "../../core/kv/table/packed-kv.ts";
import type { PackedRange } from "./kv-responses.ts";
import { RANGE_PAGE_INITIAL_BYTES, SERVER_RANGE_PAGE_BYTES } from "../limits.ts";
import { freeBuffer } from "../../host/memory/free-buffer.ts";
import { assert } from "../../core/assert.ts";

/**
 * Page size for ranges that are not sorted by key. It is large because the node sorts the whole
 * range for every page.
 */
const SORTED_RANGE_PAGE_BYTES = 8 << 20;

interface PageRequest {
  readonly request: RangeRequest;
  readonly maxBytes: number;
  /** Whether the page must include the range's `count`. */
  readonly isCounted: boolean;
  /** Number of kvs in the earlier pages. Used only if the range is not sorted by key. */
  readonly skip: number;
}

/** Fetches pages from the node at one revision. */
export interface PageSource {
  page(pageRequest: PageRequest): Promise<PackedRange>;
  /** Tries to reserve memory for a first page of this size, until release(). Returns whether it succeeded. */
  tryRetain(bytes: number): boolean;
  /** Releases the pinned revision and the first page's memory. */
  release(): void;
}

const NO_KVS = new Uint8Array(0);

/** Must be closed after use. */
export class RangePages {
  /** The first page, with the `count` of the whole range. It includes kvs only if it is the only page. */
  readonly first: PackedRange;
  /** The first page, cached if the budget allows. Otherwise it is read again. */
  readonly #cachedFirstPage: PackedRange | undefined;
  readonly #request: RangeRequest;
  readonly #source: PageSource;

  private constructor(request: RangeRequest, first: PackedRange, source: PageSource) {
    this.#request = request;
    this.#source = source;
    this.#cachedFirstPage = !isPageTruncated(request, first) || source.tryRetain(first.kvs.length) ? first : undefined;
    this.first = isPageTruncated(request, first) ? { ...first, kvs: NO_KVS } : first;
    if (this.#cachedFirstPage === undefined) freeBuffer(first.kvs);
  }

  /** Reads the first page, of roughly `maxFirstBytes` bytes. */
  static async open(request: RangeRequest, source: PageSource, maxFirstBytes: number): Promise<RangePages> {
    const maxBytes = request.sortBy === "key" ? maxFirstBytes : Math.max(maxFirstBytes, SORTED_RANGE_PAGE_BYTES);
    return new RangePages(request, await source.page({ request, maxBytes, isCounted: true, skip: 0 }), source);
  }

  /** Whether the first page covers the whole range, in which case close() is not needed. */
  get isSinglePage(): boolean {
    return !isPageTruncated(this.#request, this.first);
  }

  /** Opens another range at the same revision. It is closed together with this one. */
  openAtSameRevision(request: RangeRequest): Promise<RangePages> {
    return RangePages.open({ ...request, revision: this.first.revision }, this.#source, SERVER_RANGE_PAGE_BYTES);
  }

  close(): void {
    this.#source.release();
  }

  /**
   * Iterates once over the results of `mapPage` for each page, from the first. `isLast` is true for the
   * last page. This is not a generator, which would keep the page alive while the caller waits for
   * its client. The page is freed afterwards, so the result must not refer to its bytes.
   */
  read<T>(mapPage: (page: PackedRange, isLast: boolean) => T): AsyncIterable<T> {
    const { limit, sortBy } = this.#request;
    const isByKey = sortBy === "key";
    let request = { ...this.#request, revision: this.first.revision };
    let pageBytes = RANGE_PAGE_INITIAL_BYTES;
    let isFirst = true;
    let isDone = false;
    let returned = 0;
    const next = async (): Promise<IteratorResult<T, undefined>> => {
      if (isDone) return { done: true, value: undefined };
      const paging = isByKey ? { maxBytes: pageBytes, skip: 0 } : { maxBytes: SORTED_RANGE_PAGE_BYTES, skip: returned };
      pageBytes = Math.min(SERVER_RANGE_PAGE_BYTES, 2 * pageBytes);
      const page =
        (isFirst ? this.#cachedFirstPage : undefined) ?? (await this.#source.page({ request, isCounted: false, ...paging }));
      isFirst = false;
      isDone = !isPageTruncated(request, page, paging.skip);
      returned += page.returned;
      if (!isDone && isByKey)
        request = { ...request, interval: remainingInterval(request, page), limit: limit === 0 ? 0 : limit - returned };
      const value = mapPage(page, isDone);
      if (page !== this.#cachedFirstPage) freeBuffer(page.kvs);
      return { done: false, value };
    };
    return { [Symbol.asyncIterator]: () => ({ next }) };
  }
}

/** Returns a request for all keys in the interval, in key order. A `limit` of 0 means no limit. */
export function keyOrderRange(interval: KeyInterval, limit: number, revision: number | undefined): RangeRequest {
  return { interval, limit, revision, order: "ascending", sortBy: "key", keysOnly: false, countOnly: false };
}

export function prefixRange(prefix: Uint8Array, { limit, revision }: Pick<RangeRequest, "limit" | "revision">): RangeRequest {
  return keyOrderRange({ start: prefix, end: prefixEnd(prefix) }, limit, revision);
}

function remainingInterval({ interval, order }: RangeRequest, page: PackedRange): RangeRequest["interval"] {
  const lastKey = lastKeyOf(page);
  return order === "ascending" ? { start: keyAfter(lastKey), end: interval.end } : { start: interval.start, end: lastKey };
}

export function lastKeyOf({ kvs, returned }: PackedRange): Uint8Array {
  assert(returned > 0, "a truncated page has at least one kv");
  let offset = 0;
  for (let i = 1; i < returned; i++) offset = decodeKv(kvs, offset).next;
  return decodeKv(kvs, offset).key.slice();
}

/** Unpacks the kvs of a range. Their keys and values alias the packed bytes. */
export function unpackRange(range: PackedRange): UnpackedKv[] {
  return decodeKvs(range.kvs, 0, range.returned);
}

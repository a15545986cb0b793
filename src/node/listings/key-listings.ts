/**
 * The listings of ordinary keys: the children of a prefix, and a substring search.
 *
 * Sizes are summed on demand. Byte totals in the B+tree would slow every overwrite that changes a value's size by 5 to 14%,
 * whether or not anybody lists sizes.
 */
import { prefixSpan } from "../../core/key-spans.ts";
import type { ListingQuery, ChildrenQuery, ListedChild, SearchQuery, ListedMatch } from "../../core/listings.ts";
import { ListingPage, type ListingContext } from "./listing-page.ts";
import { ABSENT, type Sliced, type VisibleKeys } from "./visible-keys.ts";

/** Up to this length, a loop finds a match sooner than a call into native code does. */
const LISTING_LOOP_SEARCH_BYTES_MAX = 128;
/** Searching this many bytes costs about as much as visiting a record. */
const LISTING_BYTES_PER_RECORD = 256;
/** Characters on either side of a match in an excerpt. */
const LISTING_EXCERPT_MARGIN = 40;
/** The cost of descending the key tree, in records. */
export const SEEK_COST = 8;
/** Summing sizes is so cheap that yielding after every record would double its cost. */
const SUM_BATCH_RECORDS = 32;

export function* listChildren(
  { keys }: ListingContext,
  { prefixBytes, delimiter, sizes, from, limit }: ListingQuery & ChildrenQuery,
): Sliced<ListingPage<ListedChild>> {
  const page = new ListingPage<ListedChild>(limit);
  const walk = keys.walk(from);
  for (let ref = walk.next(); ref !== 0; ref = walk.next()) {
    yield 1;
    if (ref === ABSENT) continue;
    const key = keys.keyOf(ref);
    const at = key.indexOf(delimiter, prefixBytes);
    const child: ListedChild =
      at < 0
        ? { key, isDirectory: false, keys: 1, bytes: keys.sizeOf(ref) }
        : { key: key.slice(0, at + delimiter.length), isDirectory: true };
    if (!page.add(child.key, child, child.key.length)) break;
    yield key.length / LISTING_BYTES_PER_RECORD;
    if (!child.isDirectory) continue;
    const [, end] = prefixSpan(child.key);
    if (sizes) Object.assign(child, yield* sumSizes(keys, key, end));
    walk.seek(end);
    yield SEEK_COST;
  }
  return page;
}

function* sumSizes(keys: VisibleKeys, start: string, end: string): Sliced<{ readonly keys: number; readonly bytes: number }> {
  const total = { keys: 0, bytes: 0 };
  const walk = keys.walk(start, end);
  for (let ref = walk.next(), visited = 1; ref !== 0; ref = walk.next(), visited++) {
    if (ref !== ABSENT) {
      total.keys++;
      total.bytes += keys.sizeOf(ref);
    }
    if (visited % SUM_BATCH_RECORDS === 0) yield SUM_BATCH_RECORDS / 2;
  }
  yield SEEK_COST;
  return total;
}

export function* searchKeys(
  { keys }: ListingContext,
  { text, prefixBytes, inKeys, inValues, ignoreCase, from, limit }: ListingQuery & SearchQuery,
): Sliced<ListingPage<ListedMatch>> {
  const page = new ListingPage<ListedMatch>(limit);
  const find = createFinder(Buffer.from(text, "latin1"), ignoreCase);
  const { table } = keys;
  const walk = keys.walk(from);
  for (let ref = walk.next(); ref !== 0; ref = walk.next()) {
    if (ref === ABSENT) {
      yield 1;
      continue;
    }
    const bytes = keys.sizeOf(ref);
    const at = inValues ? find(table.value(ref), 0) : -1;
    if (at >= 0 || (inKeys && find(table.key(ref), prefixBytes) >= 0)) {
      const excerpt = at < 0 ? undefined : excerptOf(table.value(ref), at, text.length);
      const key = keys.keyOf(ref);
      if (!page.add(key, { key, modRevision: table.revision(ref), bytes, excerpt }, key.length + (excerpt?.length ?? 0))) break;
    }
    yield 1 + (inValues ? bytes : table.keyBytes(ref)) / LISTING_BYTES_PER_RECORD;
  }
  return page;
}

/** Returns a function that finds the byte offset of the first match, or -1. */
function createFinder(needle: Buffer, ignoreCase: boolean): (bytes: Uint8Array, from: number) => number {
  if (!ignoreCase)
    return (bytes, from) =>
      bytes.length <= LISTING_LOOP_SEARCH_BYTES_MAX ? indexOfBytes(bytes, needle, from) : asBuffer(bytes).indexOf(needle, from);
  const isAscii = needle.every((byte) => byte < 0x80);
  // Latin-1 is faster to decode, and keeps the offsets exact in binary values.
  const encoding = isAscii ? "latin1" : "utf8";
  const lowerCase = needle.toString(encoding).toLowerCase();
  return (bytes, from) => {
    const haystack = asBuffer(bytes).toString(encoding, from).toLowerCase();
    const at = haystack.indexOf(lowerCase);
    return at < 0 || isAscii ? at : Math.min(bytes.length, Buffer.byteLength(haystack.slice(0, at)));
  };
}

function indexOfBytes(haystack: Uint8Array, needle: Uint8Array, from: number): number {
  for (let at = from, last = haystack.length - needle.length; at <= last; at++) {
    let matched = 0;
    while (matched < needle.length && haystack[at + matched] === needle[matched]) matched++;
    if (matched === needle.length) return at;
  }
  return -1;
}

function excerptOf(value: Uint8Array, at: number, length: number): string {
  const isContinuation = (offset: number): boolean => ((value[offset] ?? 0) & 0xc0) === 0x80;
  let start = Math.max(0, at - LISTING_EXCERPT_MARGIN);
  let end = Math.min(value.length, at + length + LISTING_EXCERPT_MARGIN);
  while (start < at && isContinuation(start)) start++;
  while (end > at + length && isContinuation(end)) end--;
  return (start > 0 ? "..." : "") + asBuffer(value).toString("utf8", start, end) + (end < value.length ? "..." : "");
}

function asBuffer(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
}

/** Implements inspect.listChildren(), inspect.search() and inspect.listLeases(). */
import { mapKey } from "../../core/bytes.ts";
import type { Span } from "../../core/key-spans.ts";
import { toBytes, toInterval } from "../calls/arguments.ts";
import type { ChildrenOptions, ChildrenResult, SearchOptions, SearchResult, LeaseSummary } from "../inspection.ts";
import type { Key, KeyRange } from "../kv.ts";
import { checkChoice, checkFlag, checkNumber, checkOptions, checkNonEmptyString } from "../validation.ts";
import { invalidArgument } from "../../errors.ts";
import { SEARCH_TEXT_BYTES_MAX, LISTING_ITEMS_MAX } from "../../core/limits.ts";
import { cursorOf, positionOf, parseListOptions, type Lister } from "./lister.ts";
import type { PageOptions, Page } from "../common-types.ts";
import { scanChildren } from "./scanned-listing.ts";
import type { ListingResult, ListedMatch, ListedLease } from "../../core/listings.ts";
import { INSPECT_CHILDREN_DEFAULT, INSPECT_MATCHES_DEFAULT } from "../limits.ts";

const PAGE_OPTIONS = ["signal", "timeoutMs", "revision", "cursor", "limit"];
const LEASES_OPTIONS: ReadonlySet<string> = new Set(["signal", "timeoutMs", "limit", "cursor"]);
const CHILDREN_OPTIONS: ReadonlySet<string> = new Set([...PAGE_OPTIONS, "sizes", "delimiter"]);
const SEARCH_OPTIONS: ReadonlySet<string> = new Set([...PAGE_OPTIONS, "in", "ignoreCase"]);

export async function readChildren(lister: Lister, prefix: Key, options: ChildrenOptions = {}): Promise<ChildrenResult> {
  checkPageOptions(options, CHILDREN_OPTIONS);
  const { sizes = true, limit = INSPECT_CHILDREN_DEFAULT, revision = 0, signal, timeoutMs } = options;
  checkFlag(sizes, "sizes");
  const delimiter = encodeNeedle(options.delimiter ?? "/", "delimiter");
  const span = lister.spanOf(prefix);
  const prefixBytes = span[0].length;
  const from = positionOf("children", options.cursor);
  const query = { kind: "children", prefixBytes, delimiter, sizes, from, limit, revision } as const;
  const page = await lister.list(span, query, { signal, timeoutMs }, scanChildren);
  const children = page.items.map(({ key, isDirectory, keys, bytes }) => {
    return { key: lister.decode(key), kind: isDirectory ? "directory" : "key", keys, bytes } as const;
  });
  return { children, cursor: cursorOf("children", page.next), revision: page.revision };
}

export async function search(lister: Lister, range: KeyRange, text: string, options: SearchOptions = {}): Promise<SearchResult> {
  checkPageOptions(options, SEARCH_OPTIONS);
  const { in: where = "both", ignoreCase = false, limit = INSPECT_MATCHES_DEFAULT, revision = 0, signal, timeoutMs } = options;
  checkChoice(where, "in", ["keys", "values", "both"]);
  checkFlag(ignoreCase, "ignoreCase");
  const { start, end } = toInterval(range);
  const span: Span = [lister.encode(start, "range"), end === undefined ? lister.spanOf("")[1] : lister.encode(end, "range")];
  const query = {
    kind: "search",
    text: encodeNeedle(text, "text"),
    prefixBytes: lister.root.length,
    inKeys: where !== "values",
    inValues: where !== "keys",
    ignoreCase,
    from: positionOf("search", options.cursor),
    limit,
    revision,
  } as const;
  const page: ListingResult<ListedMatch> = await lister.list(span, query, { signal, timeoutMs });
  const matches = page.items.map(({ key, modRevision, bytes, excerpt }) => {
    return { key: lister.decode(key), modRevision, bytes, excerpt };
  });
  return { matches, cursor: cursorOf("search", page.next), revision: page.revision };
}

export async function readLeases(
  lister: Lister,
  options?: PageOptions,
): Promise<Page & { readonly leases: readonly LeaseSummary[] }> {
  const { from, limit, read } = parseListOptions("leases", options, LEASES_OPTIONS);
  const { items, next }: ListingResult<ListedLease> = await lister.list(lister.spanOf(""), { kind: "leases", from, limit }, read);
  const leases = items.map((lease) => ({ ...lease, keys: lease.keys.map((key) => lister.decode(key)) }));
  return { leases, cursor: cursorOf("leases", next) };
}

function checkPageOptions(options: ChildrenOptions | SearchOptions, known: ReadonlySet<string>): void {
  checkOptions(options, known, "options");
  checkNumber(options.limit, "limit", { min: 1, max: LISTING_ITEMS_MAX });
  checkNumber(options.revision, "revision", { min: 1 });
}

function encodeNeedle(text: string, argument: string): string {
  const bytes = toBytes(checkNonEmptyString(text, argument), argument);
  if (bytes.length > SEARCH_TEXT_BYTES_MAX) throw invalidArgument(argument, `must be at most ${SEARCH_TEXT_BYTES_MAX} bytes`);
  return mapKey(bytes);
}

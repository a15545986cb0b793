/** Implements inspect.children() and inspect.search(). */
import { mapKey } from "../../core/bytes.ts";
import type { Span } from "../../core/key-spans.ts";
import { toBytes, toInterval } from "../calls/arguments.ts";
import type { ChildrenOptions, ChildrenResult, SearchOptions, SearchResult } from "../inspection.ts";
import type { Key, KeyRange } from "../kv.ts";
import { checkChoice, checkFlag, checkNumber, checkOptions } from "../validation.ts";
import { invalidArgument } from "../../errors.ts";
import { SEARCH_TEXT_BYTES_MAX, LISTING_ITEMS_MAX } from "../../core/limits.ts";
import { checkNonEmptyString } from "../namespaces/key-prefix.ts";
import { cursorOf, positionOf, type Lister } from "./lister.ts";

/** Default page sizes of `inspect`: about what fits on a few screens. */
const INSPECT_CHILDREN_DEFAULT = 1_000;
const INSPECT_MATCHES_DEFAULT = 100;
const PAGE_OPTIONS = ["signal", "timeoutMs", "revision", "cursor", "limit"];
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
  const page = await lister.list(span, query, { signal, timeoutMs });
  const children = page.items.map(({ key, isDirectory, keys, bytes }) => {
    return { key: lister.decode(key), kind: isDirectory ? "directory" : "key", keys, bytes } as const;
  });
  return { children, cursor: cursorOf("children", page.next), revision: page.revision };
}

export async function search(lister: Lister, range: KeyRange, text: string, options: SearchOptions = {}): Promise<SearchResult> {
  checkPageOptions(options, SEARCH_OPTIONS);
  const { in: where = "both", ignoreCase = false, limit = INSPECT_MATCHES_DEFAULT, revision = 0 } = options;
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
  const page = await lister.list(span, query, { signal: options.signal, timeoutMs: options.timeoutMs });
  const matches = page.items.map(({ key, modRevision, bytes, excerpt }) => ({
    key: lister.decode(key),
    modRevision,
    bytes,
    excerpt,
  }));
  return { matches, cursor: cursorOf("search", page.next), revision: page.revision };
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

/** Runs listings on behalf of one client, and translates between its keys and those of the store. */
import { mapKey, mapKeyToBytes } from "../../core/bytes.ts";
import { AFTER_ALL_KEYS, prefixSpan, type Span } from "../../core/key-spans.ts";
import { KEY_BYTES_MAX, LISTING_ITEMS_MAX } from "../../core/limits.ts";
import { toBytes } from "../calls/arguments.ts";
import type { ListingReadOptions } from "../internal-calls.ts";
import type { ListingOptions } from "../inspection.ts";
import { decodeCursor, encodeCursor } from "../cursor.ts";
import type { Key } from "../kv.ts";
import { checkNumber, checkOptions, describeValue } from "../validation.ts";
import { EngineError, invalidArgument } from "../../errors.ts";
import { decodeText } from "../../host/text.ts";
import type { ListingQuery, ListingResult } from "../../core/listings.ts";
import { closedError } from "../scope/recipe-errors.ts";
import type { Scope } from "../scope/scope.ts";
import { scanListing } from "./scanned-listing.ts";

/** Default page size: about what fits on a few screens. */
const INSPECT_LISTING_DEFAULT = 500;

type WithoutBounds<Query> = Query extends unknown ? Omit<Query, "start" | "end" | "revision"> & { revision?: number } : never;

const LISTING_OPTIONS: ReadonlySet<string> = new Set(["signal", "timeoutMs", "prefix", "limit", "cursor"]);

/** A validated request for a list of names. */
export interface ListRequest {
  readonly prefix: string;
  readonly limit: number;
  readonly from?: string | undefined;
  /** The options of each read. */
  readonly read: ListingReadOptions & { readonly maxStalenessMs?: number | undefined };
}

export function parseListOptions(
  kind: string,
  options: ListingOptions = {},
  known: ReadonlySet<string> = LISTING_OPTIONS,
): ListRequest {
  checkOptions(options, known, "options");
  const { prefix = "", limit = INSPECT_LISTING_DEFAULT, signal, timeoutMs } = options;
  if (typeof prefix !== "string") throw invalidArgument("prefix", `must be a string, got ${describeValue(prefix)}`);
  checkNumber(limit, "limit", { min: 1, max: LISTING_ITEMS_MAX });
  return { prefix, limit, from: positionOf(kind, options.cursor), read: { signal, timeoutMs } };
}

export function positionOf(kind: string, cursor: string | undefined): string | undefined {
  return cursor === undefined ? undefined : mapKey(decodeCursor(kind, cursor));
}

export function cursorOf(kind: string, position: string | undefined): string | undefined {
  return position === undefined ? undefined : encodeCursor(kind, mapKeyToBytes(position));
}

export class Lister {
  readonly scope: Scope;
  /** The client's namespace, with one character per byte. */
  readonly root: string;

  constructor(scope: Scope, namespace: string) {
    this.scope = scope;
    this.root = mapKey(toBytes(namespace, "prefix"));
  }

  /** Returns a key of this client as a listing spells it. */
  encode(key: Key, argument: string): string {
    const bytes = toBytes(key, argument);
    if (this.root.length + bytes.length > KEY_BYTES_MAX)
      throw invalidArgument(argument, `must be at most ${KEY_BYTES_MAX} bytes`);
    return this.root + mapKey(bytes);
  }

  decode(key: string): Key {
    const bytes = mapKeyToBytes(key.slice(this.root.length));
    return decodeText(bytes) ?? bytes;
  }

  /** Like decode(), but returns undefined unless the key is text. */
  decodeName(key: string): string | undefined {
    return decodeText(mapKeyToBytes(key.slice(this.root.length)));
  }

  spanOf(prefix: Key): Span {
    return prefixSpan(this.encode(prefix, "prefix"));
  }

  async list<Query extends WithoutBounds<ListingQuery>>(
    [start, end]: Span,
    query: Query,
    options: ListingReadOptions,
  ): Promise<ListingResult<Query["kind"]>> {
    if (this.scope.isClosed) throw closedError("client");
    // A namespace excludes its bare prefix, which would map to the empty key.
    const first = start === this.root && start !== "" ? `${start}\0` : start;
    const bounds = { start: first, end: end === AFTER_ALL_KEYS ? undefined : end, revision: query.revision ?? 0 };
    const bounded = { ...query, ...bounds } as ListingQuery;
    const result = await this.scope.internalCalls.list(bounded, options).catch(async (error: unknown) => {
      const { signal, timeoutMs } = options;
      const scanned =
        EngineError.is(error, "UNSUPPORTED") && (await scanListing(this.scope.rootClient, bounded, { signal, timeoutMs }));
      if (!scanned) throw error;
      return scanned;
    });
    return result as ListingResult<Query["kind"]>;
  }
}

/** Maps items a few at a time, so that a long listing does not fill the client's queue of calls. */
export async function mapInBatches<T, R>(items: readonly T[], size: number, map: (item: T) => Promise<R>): Promise<R[]> {
  const results: R[] = [];
  for (let at = 0; at < items.length; at += size) results.push(...(await Promise.all(items.slice(at, at + size).map(map))));
  return results;
}

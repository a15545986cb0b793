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
import { closedError } from "../scope/feature-errors.ts";
import type { Scope } from "../scope/scope.ts";
import type { CallOptions } from "../common-types.ts";
import type { Primitives } from "../primitives.ts";
import { INSPECT_LISTING_DEFAULT } from "../limits.ts";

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

  /** Converts a key to the form used in listings: with the namespace, and one character per byte. */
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

  /** `scan` emulates the listing with ordinary reads of the whole store, for etcd, which does not know the call. */
  async list<Item, Query extends Pick<ListingQuery, "kind" | "from" | "limit"> & { readonly revision?: number }>(
    [start, end]: Span,
    query: Query,
    options: ListingReadOptions,
    scan?: (client: Primitives, query: Query & ListingQuery, options: CallOptions) => Promise<ListingResult<Item>>,
  ): Promise<ListingResult<Item>> {
    if (this.scope.isClosed) throw closedError("client");
    // A namespace excludes its bare prefix, which would map to the empty key.
    const first = start === this.root && start !== "" ? `${start}\0` : start;
    const bounds = { start: first, end: end === AFTER_ALL_KEYS ? undefined : end, revision: query.revision ?? 0 };
    const bounded = { ...query, ...bounds };
    return await this.scope.internalCalls.list<Item>(bounded, options).catch((error: unknown) => {
      if (scan === undefined || !EngineError.is(error, "UNSUPPORTED")) throw error;
      return scan(this.scope.rootClient, bounded, { signal: options.signal, timeoutMs: options.timeoutMs });
    });
  }

  /**
   * Lists a feature's prefixes, each of which is a namespace, `marker`, a name and a slash. Only a client that bypasses the
   * feature's API can have created any other.
   */
  async listPrefixes<Item>(
    kind: string,
    marker: string,
    { prefix, from, limit, read }: ListRequest,
    findMarker = (path: string): number => path.indexOf(marker),
  ): Promise<{ readonly items: (Item & Record<"name" | "namespace", string>)[]; readonly cursor: string | undefined }> {
    const query = { kind, from, limit };
    const page: ListingResult<Item & { readonly prefix: string }> = await this.list(this.spanOf(prefix), query, read);
    const items = page.items.flatMap(({ prefix: listed, ...item }) => {
      const path = this.decodeName(listed) ?? "";
      const at = findMarker(path);
      const name = path.slice(at + marker.length, -1);
      return at < 0 || name === "" ? [] : [{ name, namespace: path.slice(0, at), ...(item as Item) }];
    });
    return { items, cursor: cursorOf(kind, page.next) };
  }
}

/** Maps items a few at a time, so that a long listing does not fill the client's queue of calls. */
export async function mapInBatches<T, R>(items: readonly T[], size: number, map: (item: T) => Promise<R>): Promise<R[]> {
  const results: R[] = [];
  for (let at = 0; at < items.length; at += size) results.push(...(await Promise.all(items.slice(at, at + size).map(map))));
  return results;
}

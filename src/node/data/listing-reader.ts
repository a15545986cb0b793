/**
 * Runs one listing in slices at a pinned revision. Unlike other reads, a listing is not denied if its caller lacks a
 * permission: it sees only the keys that the caller may read.
 */
import { assert } from "../../core/assert.ts";
import { authorize, permittedSpans, REQUIRES_ADMIN } from "../../core/kv/auth/authorizer.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import { AFTER_ALL_KEYS, clipSpan, type Span } from "../../core/key-spans.ts";
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import type { ReadRejection } from "../../core/kv/reads/point-reads.ts";
import type { ReadView } from "../../core/kv/reads/range-reader.ts";
import { encodeJson, decodeJson } from "../../host/text.ts";
import type { ListingQuery, ChildrenQuery, SearchQuery } from "../../core/listings.ts";
import { listLeases, listRunLogs } from "../listings/coordination-listings.ts";
import { listChildren, searchKeys } from "../listings/key-listings.ts";
import type { ListingPage, Listing } from "../listings/listing-page.ts";
import { VisibleKeys, type Sliced } from "../listings/visible-keys.ts";
import { isCount } from "../../core/count.ts";
import { isKeyBound } from "../../core/kv/auth/grants.ts";
import { LISTING_ITEMS_MAX, SEARCH_TEXT_BYTES_MAX } from "../../core/limits.ts";
import { NODE_FEATURES } from "../../features/node.ts";

/**
 * Records that a listing visits in one iteration. A write takes several iterations and waits for a slice in each, so a
 * slice is kept to some tens of microseconds.
 */
const LISTING_SLICE_RECORDS = 128;
/** After this many slices without a write, a listing takes slices as long as those of a range, to save iterations. */
const LISTING_QUIET_SLICES = 256;

const LISTINGS: Readonly<Record<string, Listing>> = Object.assign(
  { children: listChildren, search: searchKeys, leases: listLeases, runLogs: listRunLogs },
  ...NODE_FEATURES.map(({ listings }) => listings),
) as never;

/** Returns undefined unless the bytes, which may come from any client, are a query that this version knows. */
export function parseListingQuery(bytes: Uint8Array): ListingQuery | undefined {
  const query = decodeJson(bytes) as ListingQuery | undefined;
  if (query === undefined || !isKeyBound(query.start) || (query.end !== undefined && !isKeyBound(query.end))) return undefined;
  if (!isCount(query.revision) || !isCount(query.limit) || query.limit < 1 || query.limit > LISTING_ITEMS_MAX) return undefined;
  return (query.from === undefined || isKeyBound(query.from)) && hasValidFields(query) ? query : undefined;
}

function hasValidFields(listing: ListingQuery): boolean {
  const query = listing as unknown as ChildrenQuery | SearchQuery;
  const isText = (text: string): boolean => isKeyBound(text) && text !== "" && text.length <= SEARCH_TEXT_BYTES_MAX;
  if (query.kind === "children") return isCount(query.prefixBytes) && isText(query.delimiter);
  if (query.kind === "search") return isCount(query.prefixBytes) && isText(query.text);
  return typeof listing.kind === "string" && Object.hasOwn(LISTINGS, listing.kind);
}

export interface ListingReaderOptions {
  readonly machine: KvMachine;
  readonly query: ListingQuery;
  /** Undefined for the application, which may read everything. */
  readonly caller: Caller | undefined;
  /** Returns this member's reading of the lease clock. */
  readonly clockMs: () => number;
}

/** Call step() until it returns true and then result(), or cancel(). */
export class ListingReader {
  readonly #options: ListingReaderOptions;
  readonly #view: ReadView | ReadRejection;
  #steps: Sliced<ListingPage<unknown>> | undefined;
  #appliedIndex = 0;
  /** The number of slices since an entry was last applied. */
  #quietSlices = 0;
  #page: ListingPage<unknown> | undefined;

  constructor(options: ListingReaderOptions) {
    this.#options = options;
    this.#view = options.machine.openView(options.query.revision || options.machine.revision);
  }

  step(maxRecords: number): boolean {
    if ("rejected" in this.#view) return true;
    this.#steps ??= this.#run(this.#view);
    const { appliedIndex } = this.#options.machine;
    this.#quietSlices = appliedIndex === this.#appliedIndex ? this.#quietSlices + 1 : 0;
    this.#appliedIndex = appliedIndex;
    const isQuiet = this.#quietSlices > LISTING_QUIET_SLICES;
    for (let budget = isQuiet ? maxRecords : Math.min(maxRecords, LISTING_SLICE_RECORDS); budget > 0;) {
      const next = this.#steps.next();
      if (next.done === true) {
        this.#page = next.value;
        this.cancel();
        return true;
      }
      budget -= next.value;
    }
    return false;
  }

  /** Returns the encoded ListingResult. */
  result(): Uint8Array | ReadRejection {
    if ("rejected" in this.#view) return this.#view;
    assert(this.#page !== undefined, "step() must finish the listing before result() is called");
    const { items, next, isIncomplete } = this.#page;
    return encodeJson({ items, next, isIncomplete, revision: this.#view.revision });
  }

  cancel(): void {
    if ("pin" in this.#view) this.#view.pin.release();
  }

  /** Starts over if the caller's permissions have changed in the meantime. The call's timeout bounds the loop. */
  *#run({ table, revision }: ReadView): Sliced<ListingPage<unknown>> {
    const { machine, query, clockMs } = this.#options;
    for (;;) {
      const access = this.#readAccess();
      const keys = new VisibleKeys(table, revision, access.spans);
      const context = { machine, keys, leases: machine.data.leases, seesAllLeases: access.seesAllLeases, clockMs };
      const page = yield* LISTINGS[query.kind]!(context, query as never);
      if (JSON.stringify(access) === JSON.stringify(this.#readAccess())) return page;
    }
  }

  #readAccess(): { readonly spans: readonly Span[]; readonly seesAllLeases: boolean } {
    const { machine, query, caller } = this.#options;
    const bounds: Span = [query.start, query.end ?? AFTER_ALL_KEYS];
    const isAdmin = caller === undefined || authorize(machine.authStore, caller, REQUIRES_ADMIN) === undefined;
    const spans = isAdmin ? [bounds] : permittedSpans(machine.authStore, caller, "read").map((span) => clipSpan(span, bounds));
    return {
      spans: spans.filter(([start, end]) => start < end),
      seesAllLeases: isAdmin && query.start === "" && query.end === undefined,
    };
  }
}

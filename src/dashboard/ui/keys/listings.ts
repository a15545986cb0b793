/** Loads the directories that are on screen. Names come first, because summing sizes visits every key beneath. */
import { useEffect, useMemo } from "preact/hooks";
import type { ByteString } from "../../protocol.ts";
import { call, type Result } from "../state/api.ts";
import { generation, type Query } from "../state/query.ts";
import { Store } from "../state/store.ts";

export type Listing = Result<"children">;

export class Listings extends Store<ReadonlyMap<ByteString, Query<Listing>>> {
  readonly #revision: number | undefined;
  readonly #requests = new Map<ByteString, AbortController>();
  /** How many entries of each directory the user has asked for, so that a refresh shows as many. */
  readonly #shownCounts = new Map<ByteString, number>();
  /** Sizes are requested one at a time, which leaves the browser's connections free for the next click. */
  #sizes: Promise<unknown> = Promise.resolve();

  constructor(revision: number | undefined) {
    super(new Map());
    this.#revision = revision;
  }

  /** Loads the directories that were not shown before, and cancels the requests of those that no longer are. */
  show(prefixes: readonly ByteString[]): void {
    for (const [prefix, request] of this.#requests) {
      if (prefixes.includes(prefix)) continue;
      request.abort();
      this.#requests.delete(prefix);
    }
    for (const prefix of prefixes) if (!this.#requests.has(prefix)) void this.load(prefix);
  }

  /** Loads the first page, or the one after `earlier`. */
  async load(prefix: ByteString, earlier?: Listing): Promise<void> {
    if (!this.#requests.has(prefix)) this.#requests.set(prefix, new AbortController());
    const { signal } = this.#requests.get(prefix)!;
    const params = { prefix, revision: this.#revision, cursor: earlier?.cursor };
    const update = (query: Query<Listing>) => signal.aborted || this.set(new Map(this.value).set(prefix, query));
    const withSizes = (listing: Listing, from: Listing | undefined) => {
      const sized = new Map(from?.children.filter(({ kind }) => kind === "directory").map((child) => [child.key, child]));
      return { data: { ...listing, children: listing.children.map((child) => sized.get(child.key) ?? child) } };
    };
    try {
      const page = await call("children", { ...params, sizes: false }, signal);
      const listing = { ...page, children: [...(earlier?.children ?? []), ...page.children] };
      const shownCount = this.#shownCounts.get(prefix) ?? 0;
      const isPartial = listing.cursor !== undefined && listing.children.length < shownCount;
      if (earlier !== undefined) this.#shownCounts.set(prefix, Math.max(shownCount, listing.children.length));
      // Sizes that are already on screen stay until the new ones arrive.
      if (isPartial) await this.load(prefix, listing);
      else update(withSizes(listing, this.value.get(prefix)?.data));
      if (page.children.every(({ kind }) => kind === "key")) return;
      const request = this.#sizes.then(() => call("children", { ...params, revision: page.revision, sizes: true }, signal));
      this.#sizes = Promise.allSettled([request]);
      const sizes = await request;
      update(withSizes(this.value.get(prefix)!.data!, sizes));
    } catch (error) {
      update({ ...this.value.get(prefix), error: error as Error });
    }
  }
}

export function useListings(prefixes: readonly ByteString[], revision: number | undefined): Listings {
  const listings = useMemo(() => new Listings(revision), [revision]);
  const current = generation.use();
  useEffect(() => () => listings.show([]), [listings, current]);
  useEffect(() => listings.show(prefixes), [listings, current, JSON.stringify(prefixes)]);
  listings.use();
  return listings;
}

/** The views returned to callers: read-only facades over a followed range. */
import { toInterval } from "../calls/arguments.ts";
import type { CallOptions, Key, KeyRange, KeyValue, Revision } from "../kv.ts";
import type { View, ViewChange } from "../view.ts";
import type { RangeCache } from "./range-cache.ts";

/** Methods shared by key and document views. See the BaseView interface for documentation. */
export abstract class RangeView {
  readonly #cache: RangeCache<unknown>;

  constructor(cache: RangeCache<unknown>) {
    this.#cache = cache;
  }

  get revision(): Revision {
    return this.#cache.revision;
  }

  stalenessMs(): number {
    return this.#cache.stalenessMs();
  }

  waitForRevision(revision: Revision, options?: CallOptions): Promise<void> {
    return this.#cache.waitForRevision(revision, options);
  }

  close(): Promise<void> {
    return this.#cache.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

export class KeyView extends RangeView implements View {
  readonly #cache: RangeCache;

  constructor(cache: RangeCache) {
    super(cache);
    this.#cache = cache;
  }

  get size(): number {
    return this.#cache.entries.size;
  }

  get(key: Key): KeyValue | undefined {
    return this.#cache.entries.get(key)?.kv;
  }

  has(key: Key): boolean {
    return this.get(key) !== undefined;
  }

  range(range: KeyRange): IterableIterator<KeyValue> {
    return this.#cache.entries
      .list(toInterval(range))
      .map(({ kv }) => kv)
      .values();
  }

  [Symbol.iterator](): Iterator<KeyValue> {
    return this.#cache.entries
      .list()
      .map(({ kv }) => kv)
      .values();
  }

  watchChanges(options?: Pick<CallOptions, "signal">): AsyncIterable<ViewChange> {
    return this.#cache.watchChanges(options);
  }
}

/**
 * A view of a collection. Schemas may be asynchronous, so documents are parsed before they become
 * visible.
 */
import type { CollectionView, Item, ItemEvent } from "../api.ts";
import type { CallOptions, KeyValue } from "../../../client/kv.ts";
import { closingIterator } from "../../../client/views/closing-iterator.ts";
import { copyDocument, type DocumentCodec } from "./document-codec.ts";
import type { RangeCache } from "../../../client/views/range-cache.ts";
import { RangeView } from "../../../client/views/key-view.ts";

interface DocumentViewDependencies<T> {
  readonly cache: RangeCache;
  readonly codec: Pick<DocumentCodec<unknown, T>, "events">;
  /** The parsed document for each valid key-value in `cache`. */
  readonly items: WeakMap<KeyValue, Item<T>>;
  readonly keyOf: (id: string) => string;
}

export class DocumentView<T> extends RangeView implements CollectionView<T> {
  readonly #deps: DocumentViewDependencies<T>;
  #cachedList: { readonly generation: number; readonly items: readonly Item<T>[] } | undefined;

  constructor(deps: DocumentViewDependencies<T>) {
    super(deps.cache);
    this.#deps = deps;
  }

  get size(): number {
    return this.#list().length;
  }

  get(id: string): Item<T> | undefined {
    const { cache, items, keyOf } = this.#deps;
    const kv = cache.entries.get(keyOf(id));
    const item = kv && items.get(kv);
    return item && copyItem(item);
  }

  [Symbol.iterator](): Iterator<Item<T>> {
    return this.#list().map(copyItem).values();
  }

  watchChanges(options?: Pick<CallOptions, "signal">): AsyncIterable<ItemEvent<T>> {
    const { cache, codec } = this.#deps;
    const reader = cache.watchChanges(options);
    return { [Symbol.asyncIterator]: () => closingIterator(codec.events(reader), () => reader.close()) };
  }

  #list(): readonly Item<T>[] {
    const { cache, items } = this.#deps;
    const { generation, entries } = cache;
    if (this.#cachedList?.generation !== generation)
      this.#cachedList = { generation, items: entries.list().flatMap((kv) => items.get(kv) ?? []) };
    return this.#cachedList.items;
  }
}

function copyItem<T>(item: Item<T>): Item<T> {
  return { ...item, value: copyDocument(item.value) };
}

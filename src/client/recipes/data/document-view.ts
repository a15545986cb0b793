/**
 * A view of a collection. Schemas may be asynchronous, so documents are parsed before they become
 * visible.
 */
import type { CollectionView, Item, ItemEvent } from "../../collection.ts";
import type { CallOptions, KeyValue } from "../../kv.ts";
import { closingIterator } from "./closing-iterator.ts";
import { copyDocument, type Documents } from "./documents.ts";
import type { FollowedRange } from "./followed-range.ts";
import { RangeView } from "./key-view.ts";

interface DocumentViewParts<T> {
  readonly followed: FollowedRange;
  readonly documents: Pick<Documents<unknown, T>, "events">;
  /** The parsed document for each valid key-value in `followed`. */
  readonly items: WeakMap<KeyValue, Item<T>>;
  readonly keyOf: (id: string) => string;
}

export class DocumentView<T> extends RangeView implements CollectionView<T> {
  readonly #parts: DocumentViewParts<T>;
  #listed: { readonly steps: number; readonly items: readonly Item<T>[] } | undefined;

  constructor(parts: DocumentViewParts<T>) {
    super(parts.followed);
    this.#parts = parts;
  }

  get size(): number {
    return this.#list().length;
  }

  get(id: string): Item<T> | undefined {
    const { followed, items, keyOf } = this.#parts;
    const kv = followed.copy.get(keyOf(id));
    const item = kv && items.get(kv);
    return item && copyItem(item);
  }

  [Symbol.iterator](): Iterator<Item<T>> {
    return this.#list().map(copyItem).values();
  }

  changes(options?: Pick<CallOptions, "signal">): AsyncIterable<ItemEvent<T>> {
    const { followed, documents } = this.#parts;
    const reader = followed.changes(options);
    return { [Symbol.asyncIterator]: () => closingIterator(documents.events(reader), () => reader.close()) };
  }

  #list(): readonly Item<T>[] {
    const { followed, items } = this.#parts;
    const { steps, copy } = followed;
    if (this.#listed?.steps !== steps) this.#listed = { steps, items: copy.list().flatMap((kv) => items.get(kv) ?? []) };
    return this.#listed.items;
  }
}

function copyItem<T>(item: Item<T>): Item<T> {
  return { ...item, value: copyDocument(item.value) };
}

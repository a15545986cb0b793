/** Implements Collection. Each method is one client call, preceded or followed by validation. */
import { invalidArgument } from "../../../errors.ts";
import { checkNumber, checkOptions, optionsOrCallback, checkNonEmptyString } from "../../../client/validation.ts";
import type { Client } from "../../../client/client.ts";
import type { Collection, CollectionOptions, CollectionView, Item, ItemPage, ItemWatch, ItemEvent } from "../api.ts";
import type { CallOptions, KeyValue, PutOptions, PutResult, ReadOptions, Scan } from "../../../client/kv.ts";
import type { DeleteOp, PutOp } from "../../../client/transaction.ts";
import type { WatchOptions } from "../../../client/watch.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { derivedStream, closingIterator } from "../../../client/views/closing-iterator.ts";
import { DocumentCodec, copyDocument } from "./document-codec.ts";
import { RangeCache } from "../../../client/views/range-cache.ts";
import { KeyPrefix } from "../../../client/namespaces/key-prefix.ts";
import { checkChange, versionAfterPut } from "../../../client/updates/updates.ts";
import type { PageOptions } from "../../../client/common-types.ts";
import { isLockKey } from "../../../core/feature-keys.ts";
import { READ_OPTIONS } from "../../../client/calls/client-context.ts";
import { RangeView } from "../../../client/views/key-view.ts";
import { COLLECTION_PAGE_ITEMS_DEFAULT } from "../limits.ts";

const KNOWN_OPTIONS: ReadonlySet<string> = new Set(["schema", "codec", "prefix"]);
const KNOWN_OP: ReadonlySet<string> = new Set(["lease", "ttlMs", "ignoreLease", "prevKv"]);
const KNOWN_LIST: ReadonlySet<string> = new Set([...READ_OPTIONS, "limit", "cursor"]);

export class DocumentCollection<In, Out> implements Collection<In, Out> {
  readonly name: string;
  readonly #client: Client;
  readonly #scope: Scope;
  readonly #prefixText: string;
  readonly #prefix: KeyPrefix;
  readonly #codec: DocumentCodec<In, Out>;

  constructor(client: Client, scope: Scope, name: string, options: CollectionOptions<In, Out>) {
    this.name = checkNonEmptyString(name, "name");
    if (options === undefined || "~standard" in Object(options))
      throw invalidArgument("options", "must be an object such as { schema }");
    checkOptions(options, KNOWN_OPTIONS, "options");
    this.#client = client;
    this.#scope = scope;
    this.#prefixText = options.prefix ?? `${name}/`;
    this.#prefix = new KeyPrefix(this.#prefixText);
    this.#codec = new DocumentCodec(options, this.#prefix, scope.host.maxRequestBytes);
  }

  key(id: string): string {
    return this.#prefixText + checkNonEmptyString(id, "id");
  }

  async get(id: string, options?: ReadOptions, extra?: unknown): Promise<Item<Out> | undefined> {
    const kv = await this.#client.get(this.key(id), optionsOrCallback(options, extra));
    return kv && (await this.#codec.item(kv));
  }

  async put(id: string, value: In, options?: PutOptions, extra?: unknown): Promise<PutResult> {
    const { bytes } = await this.#codec.encode(this.key(id), value);
    return await this.#client.put(this.key(id), bytes, optionsOrCallback(options, extra));
  }

  async create(id: string, value: In, options?: PutOptions, extra?: unknown): Promise<boolean> {
    const { bytes } = await this.#codec.encode(this.key(id), value);
    return await this.#client.compareAndSwap(this.key(id), undefined, bytes, optionsOrCallback(options, extra));
  }

  async update(...[id, change, ...rest]: Parameters<Collection<In, Out>["update"]>): Promise<Item<Out> | undefined> {
    checkChange(change);
    const key = this.key(id);
    let previous: KeyValue | undefined;
    let value!: Out;
    const changeBytes = async (kv: KeyValue | undefined): Promise<Uint8Array | undefined> => {
      previous = kv;
      const updated = await change(kv && (await this.#codec.item(kv)).value);
      if (updated === undefined) return undefined;
      const codec = this.#codec;
      const encoded = await (kv === undefined ? codec.encode(key, updated) : codec.encodeUpdate(key, updated, kv.value));
      value = encoded.value;
      return encoded.bytes;
    };
    const result = await this.#client.update(key, changeBytes, ...rest);
    if (result !== undefined) return { id, value, ...versionAfterPut(previous, result.revision) };
    // Decode the document again, because `change` may have mutated its argument.
    return previous && (await this.#codec.item(previous));
  }

  async delete(id: string, options?: CallOptions, extra?: unknown): Promise<boolean> {
    return (await this.#client.delete(this.key(id), optionsOrCallback(options, extra))).deleted > 0;
  }

  async list(options: ReadOptions & PageOptions = {}, extra?: unknown): Promise<ItemPage<Out>> {
    checkOptions(optionsOrCallback(options, extra), KNOWN_LIST, "options");
    const { limit = COLLECTION_PAGE_ITEMS_DEFAULT } = options;
    checkNumber(limit, "limit", { min: 1 });
    const { kvs, cursor, revision } = await this.#client.range(this.#prefix.range({ all: true }), { ...options, limit });
    return { items: await Array.fromAsync(this.#items(kvs)), cursor, revision };
  }

  scan(options?: ReadOptions, extra?: unknown): Scan<Item<Out>> {
    checkOptions(optionsOrCallback(options, extra), READ_OPTIONS, "options");
    const scan = this.#client.scan(this.#prefix.range({ all: true }), options);
    return derivedStream(scan, () => this.#items(scan));
  }

  async *#items(kvs: AsyncIterable<KeyValue> | Iterable<KeyValue>): AsyncGenerator<Item<Out>, void> {
    for await (const kv of kvs) {
      // A lock named after a document stores its keys among the documents.
      if (isLockKey(kv) && "issues" in (await this.#codec.read(kv))) continue;
      yield await this.#codec.item(kv);
    }
  }

  watch(...rest: [WatchOptions?]): ItemWatch<Out> {
    const watch = this.#client.watch(this.#prefix.range({ all: true }), ...rest);
    return derivedStream(watch, () => this.#codec.events(watch));
  }

  async view(options?: CallOptions, extra?: unknown): Promise<CollectionView<Out>> {
    const codec = this.#codec;
    const parse = async (kv: KeyValue): Promise<Item<Out> | undefined> => {
      const document = await codec.read(kv);
      return "issues" in document ? undefined : document;
    };
    const range = this.#prefix.range({ all: true });
    const cache = await RangeCache.open(this.#scope, range, optionsOrCallback(options, extra), parse);
    return new DocumentView({ cache, codec, keyOf: (id) => this.key(id) });
  }

  async putOp(id: string, value: In, options?: Omit<PutOptions, keyof CallOptions>): Promise<PutOp> {
    checkOptions(options, KNOWN_OP, "options");
    return { ...options, put: this.key(id), value: (await this.#codec.encode(this.key(id), value)).bytes };
  }

  deleteOp(id: string): DeleteOp {
    return { delete: this.key(id) };
  }
}

interface DocumentViewDependencies<T> {
  readonly cache: RangeCache<Item<T>>;
  readonly codec: Pick<DocumentCodec<unknown, T>, "events">;
  readonly keyOf: (id: string) => string;
}

/** Schemas may be asynchronous, so documents are parsed before they become visible. */
class DocumentView<T> extends RangeView implements CollectionView<T> {
  readonly #deps: DocumentViewDependencies<T>;

  constructor(deps: DocumentViewDependencies<T>) {
    super(deps.cache);
    this.#deps = deps;
  }

  get size(): number {
    return this.#deps.cache.entries.documentCount;
  }

  get(id: string): Item<T> | undefined {
    const { cache, keyOf } = this.#deps;
    const item = cache.entries.get(keyOf(id))?.document;
    return item && copyItem(item);
  }

  [Symbol.iterator](): Iterator<Item<T>> {
    return this.#deps.cache.entries
      .list()
      .flatMap(({ document }) => (document === undefined ? [] : copyItem(document)))
      .values();
  }

  watchChanges(options?: Pick<CallOptions, "signal">): AsyncIterable<ItemEvent<T>> {
    const { cache, codec } = this.#deps;
    const reader = cache.watchChanges(options);
    return { [Symbol.asyncIterator]: () => closingIterator(codec.events(reader), () => reader.close()) };
  }
}

function copyItem<T>(item: Item<T>): Item<T> {
  return { ...item, value: copyDocument(item.value) };
}

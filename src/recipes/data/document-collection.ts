/** Implements Collection. Each method is one client call, preceded or followed by validation. */
import { invalidArgument } from "../../errors.ts";
import { checkOptions, describeValue } from "../../client/validation.ts";
import type { Client } from "../../client/client.ts";
import type { Collection, CollectionOptions, CollectionView, Item, ItemWatch } from "../../client/collection.ts";
import type { CallOptions, KeyValue, PutOptions, PutResult, ReadOptions, Scan } from "../../client/kv.ts";
import type { DeleteOp, PutOp } from "../../client/transaction.ts";
import type { WatchOptions } from "../../client/watch.ts";
import { isLockKey } from "../locks/lock-keys.ts";
import type { Scope } from "../scope.ts";
import { closingIterator } from "./closing-iterator.ts";
import { DocumentView } from "./document-view.ts";
import { DocumentCodec } from "./document-codec.ts";
import { RangeCache } from "./range-cache.ts";
import { checkNonEmptyString, KeyPrefix } from "./key-prefix.ts";
import { versionAfterPut } from "./updates.ts";

const KNOWN_OPTIONS: ReadonlySet<string> = new Set(["schema", "codec", "prefix"]);
const KNOWN_OP: ReadonlySet<string> = new Set(["lease", "ttlMs", "ignoreLease", "prevKv"]);
const FRESHNESS_OPTIONS = ["consistency", "revision", "minRevision", "maxStalenessMs"];
const KNOWN_LIST: ReadonlySet<string> = new Set(["signal", "timeoutMs", "startId", ...FRESHNESS_OPTIONS]);

/** See the Collection interface for method documentation. */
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
    this.#codec = new DocumentCodec(options, this.#prefix);
  }

  key(id: string): string {
    return this.#prefixText + checkNonEmptyString(id, "id");
  }

  async get(id: string, options?: ReadOptions): Promise<Item<Out> | undefined> {
    const kv = await this.#client.get(this.key(id), options);
    return kv && (await this.#codec.item(kv));
  }

  async put(id: string, value: In, options?: PutOptions): Promise<PutResult> {
    const { bytes } = await this.#codec.encode(this.key(id), value);
    return await this.#client.put(this.key(id), bytes, options);
  }

  async create(id: string, value: In, options?: PutOptions): Promise<boolean> {
    const { bytes } = await this.#codec.encode(this.key(id), value);
    return await this.#client.compareAndSwap(this.key(id), undefined, bytes, options);
  }

  async update(...[id, change, options]: Parameters<Collection<In, Out>["update"]>): Promise<Item<Out> | undefined> {
    if (typeof change !== "function") throw invalidArgument("change", `must be a function, got ${describeValue(change)}`);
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
    const result = await this.#client.update(key, changeBytes, options);
    if (result !== undefined) return { id, value, ...versionAfterPut(previous, result.revision) };
    // Decode the document again, because `change` may have mutated its argument.
    return previous && (await this.#codec.item(previous));
  }

  async delete(id: string, options?: CallOptions): Promise<boolean> {
    return (await this.#client.delete(this.key(id), options)).deleted > 0;
  }

  list(options: ReadOptions & { readonly startId?: string | undefined } = {}): AsyncIterable<Item<Out>> {
    checkOptions(options, KNOWN_LIST, "options");
    const { startId = "", ...readOptions } = options;
    const scan = this.#client.scan(this.#prefix.range({ start: startId }), readOptions);
    return { [Symbol.asyncIterator]: () => closingIterator(this.#items(scan), () => scan.close()) };
  }

  async *#items(scan: Scan): AsyncGenerator<Item<Out>, void> {
    for await (const kv of scan) {
      // A lock named after a document stores its keys among the documents.
      if (isLockKey(kv) && "issues" in (await this.#codec.read(kv))) continue;
      yield await this.#codec.item(kv);
    }
  }

  watch(options?: WatchOptions): ItemWatch<Out> {
    const watch = this.#client.watch(this.#prefix.range({ all: true }), options);
    const close = (): Promise<void> => watch.close();
    return {
      ready: () => watch.ready(),
      close,
      [Symbol.asyncDispose]: close,
      [Symbol.asyncIterator]: () => closingIterator(this.#codec.events(watch), close),
    };
  }

  async view(options?: CallOptions): Promise<CollectionView<Out>> {
    const codec = this.#codec;
    const items = new WeakMap<KeyValue, Item<Out>>();
    const cache = await RangeCache.open(this.#scope, this.#prefix.range({ all: true }), options, async (kv) => {
      const document = await codec.read(kv);
      if (!("issues" in document)) items.set(kv, document);
    });
    return new DocumentView({ cache, codec, items, keyOf: (id) => this.key(id) });
  }

  async putOp(id: string, value: In, options?: Omit<PutOptions, keyof CallOptions>): Promise<PutOp> {
    checkOptions(options, KNOWN_OP, "options");
    return { ...options, put: this.key(id), value: (await this.#codec.encode(this.key(id), value)).bytes };
  }

  deleteOp(id: string): DeleteOp {
    return { delete: this.key(id) };
  }
}

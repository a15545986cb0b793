/** Implements Collection. Each method is one client call, preceded or followed by validation. */
import { invalidArgument } from "../../../errors.ts";
import { checkOptions, describeValue } from "../../checks.ts";
import type { Client } from "../../client.ts";
import type { Collection, CollectionOptions, CollectionView, Item, ItemWatch } from "../../collection.ts";
import type { CallOptions, KeyValue, PutOptions, PutResult, ReadOptions, Scan } from "../../kv.ts";
import type { DeleteOp, PutOp } from "../../transaction.ts";
import type { WatchOptions } from "../../watch.ts";
import { isLockKey } from "../locks/candidates.ts";
import type { Scope } from "../scope.ts";
import { closingIterator } from "./closing-iterator.ts";
import { DocumentView } from "./document-view.ts";
import { Documents } from "./documents.ts";
import { FollowedRange } from "./followed-range.ts";
import { checkText, KeyPrefix } from "./key-prefix.ts";
import { placeAfter } from "./updates.ts";

const KNOWN: ReadonlySet<string> = new Set(["schema", "codec", "prefix"]);
const KNOWN_OP: ReadonlySet<string> = new Set(["lease", "ttlMs", "ignoreLease", "prevKv"]);
const FRESHNESS = ["consistency", "revision", "minRevision", "stalenessMsMax"];
const KNOWN_LIST: ReadonlySet<string> = new Set(["signal", "timeoutMs", "startId", ...FRESHNESS]);

/** See the Collection interface for method documentation. */
export class DocumentCollection<In, Out> implements Collection<In, Out> {
  readonly name: string;
  readonly #client: Client;
  readonly #scope: Scope;
  readonly #prefixText: string;
  readonly #prefix: KeyPrefix;
  readonly #documents: Documents<In, Out>;

  constructor(client: Client, scope: Scope, name: string, options: CollectionOptions<In, Out>) {
    this.name = checkText(name, "name");
    if (options === undefined || "~standard" in Object(options))
      throw invalidArgument("options", "must be an object such as { schema }");
    checkOptions(options, KNOWN, "options");
    this.#client = client;
    this.#scope = scope;
    this.#prefixText = options.prefix ?? `${name}/`;
    this.#prefix = new KeyPrefix(this.#prefixText);
    this.#documents = new Documents(options, this.#prefix);
  }

  key(id: string): string {
    return this.#prefixText + checkText(id, "id");
  }

  async get(id: string, options?: ReadOptions): Promise<Item<Out> | undefined> {
    const kv = await this.#client.get(this.key(id), options);
    return kv && (await this.#documents.item(kv));
  }

  async put(id: string, value: In, options?: PutOptions): Promise<PutResult> {
    const { bytes } = await this.#documents.encode(this.key(id), value);
    return await this.#client.put(this.key(id), bytes, options);
  }

  async create(id: string, value: In, options?: PutOptions): Promise<boolean> {
    const { bytes } = await this.#documents.encode(this.key(id), value);
    return await this.#client.compareAndSwap(this.key(id), undefined, bytes, options);
  }

  async update(...[id, change, options]: Parameters<Collection<In, Out>["update"]>): Promise<Item<Out> | undefined> {
    if (typeof change !== "function") throw invalidArgument("change", `must be a function, got ${describeValue(change)}`);
    const key = this.key(id);
    let before: KeyValue | undefined;
    let value!: Out;
    const changeBytes = async (kv: KeyValue | undefined): Promise<Uint8Array | undefined> => {
      before = kv;
      const wanted = await change(kv && (await this.#documents.item(kv)).value);
      if (wanted === undefined) return undefined;
      const documents = this.#documents;
      const encoded = await (kv === undefined ? documents.encode(key, wanted) : documents.encodeUpdate(key, wanted, kv.value));
      value = encoded.value;
      return encoded.bytes;
    };
    const result = await this.#client.update(key, changeBytes, options);
    if (result !== undefined) return { id, value, ...placeAfter(before, result.revision) };
    // Decode the document again, because `change` may have mutated its argument.
    return before && (await this.#documents.item(before));
  }

  async delete(id: string, options?: CallOptions): Promise<boolean> {
    return (await this.#client.delete(this.key(id), options)).deleted > 0;
  }

  list(options: ReadOptions & { readonly startId?: string | undefined } = {}): AsyncIterable<Item<Out>> {
    checkOptions(options, KNOWN_LIST, "options");
    const { startId = "", ...read } = options;
    const scan = this.#client.scan(this.#prefix.range({ start: startId }), read);
    return { [Symbol.asyncIterator]: () => closingIterator(this.#items(scan), () => scan.close()) };
  }

  async *#items(scan: Scan): AsyncGenerator<Item<Out>, void> {
    for await (const kv of scan) {
      // A lock named after a document stores its keys among the documents.
      if (isLockKey(kv) && "issues" in (await this.#documents.read(kv))) continue;
      yield await this.#documents.item(kv);
    }
  }

  watch(options?: WatchOptions): ItemWatch<Out> {
    const watch = this.#client.watch(this.#prefix.range({ all: true }), options);
    const close = (): Promise<void> => watch.close();
    return {
      ready: () => watch.ready(),
      close,
      [Symbol.asyncDispose]: close,
      [Symbol.asyncIterator]: () => closingIterator(this.#documents.events(watch), close),
    };
  }

  async view(options?: CallOptions): Promise<CollectionView<Out>> {
    const documents = this.#documents;
    const items = new WeakMap<KeyValue, Item<Out>>();
    const followed = await FollowedRange.open(this.#scope, this.#prefix.range({ all: true }), options, async (kv) => {
      const read = await documents.read(kv);
      if (!("issues" in read)) items.set(kv, read);
    });
    return new DocumentView({ followed, documents, items, keyOf: (id) => this.key(id) });
  }

  async putOp(id: string, value: In, options?: Omit<PutOptions, keyof CallOptions>): Promise<PutOp> {
    checkOptions(options, KNOWN_OP, "options");
    return { ...options, put: this.key(id), value: (await this.#documents.encode(this.key(id), value)).bytes };
  }

  deleteOp(id: string): DeleteOp {
    return { delete: this.key(id) };
  }
}

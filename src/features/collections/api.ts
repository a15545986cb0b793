/** Typed documents under a prefix, validated against a schema on both write and read. */
import type { ValueIssue } from "../../errors.ts";
import type { CallOptions, PutOptions, PutResult, ReadOptions, Revision, Scan } from "../../client/kv.ts";
import type { DeleteOp, PutOp } from "../../client/transaction.ts";
import type { BaseView } from "../../client/view.ts";
import type { Watch, WatchOptions } from "../../client/watch.ts";
import type { Page, PageOptions } from "../../client/common-types.ts";
import type { DocumentSchema } from "../../client/schema.ts";

export interface CollectionOptions<In = unknown, Out = In> {
  /** A schema from zod, valibot, arktype or any other Standard Schema library. */
  readonly schema: DocumentSchema<In, Out>;
  /** Serializes documents to and from bytes. Defaults to JSON. */
  readonly codec?: { encode(value: unknown): Uint8Array; decode(bytes: Uint8Array): unknown } | undefined;
  /** A document's key is this prefix followed by its ID. Defaults to the collection name and a slash. */
  readonly prefix?: string | undefined;
}

/** A document with its MVCC metadata. */
export interface Item<T> {
  readonly id: string;
  readonly value: T;
  readonly createRevision: Revision;
  readonly modRevision: Revision;
  readonly version: number;
}

export interface ItemPage<T> extends Page {
  readonly items: readonly Item<T>[];
  /** Pass it with the cursor to read the next page from the same revision. */
  readonly revision: Revision;
}

export type ItemEvent<T> = { readonly revision: Revision } & (
  | { readonly kind: "put"; readonly item: Item<T>; readonly created: boolean }
  | { readonly kind: "delete"; readonly id: string }
  /** A stored value failed schema validation. The stream continues. */
  | { readonly kind: "invalid"; readonly id: string; readonly issues: readonly ValueIssue[] }
  /** Events were missed. Discard all documents; an event follows for each one that exists. */
  | { readonly kind: "reset" }
);

/** Has the same lifecycle as a Watch. */
export interface ItemWatch<T> extends AsyncIterable<ItemEvent<T>>, AsyncDisposable, Pick<Watch, "ready" | "close"> {}

/**
 * Omits invalid documents. Every document it returns is a copy. Instances of classes other than arrays, dates,
 * maps, sets and bytes are shared, and must not be mutated.
 */
export interface CollectionView<T> extends BaseView<Item<T>, ItemEvent<T>> {
  get(id: string): Item<T> | undefined;
}

/**
 * `In` is the schema's input type and `Out` its output type. An ID is any non-empty string. Reads
 * and writes reject with INVALID_VALUE if the document fails validation.
 *
 * The schema's output is stored, with defaults applied and stripped fields removed. If a transform's output would
 * not round-trip, the input is stored instead. A document that could not be read back, such as a `Date` in JSON,
 * is rejected.
 */
export interface Collection<In, Out = In> {
  readonly name: string;
  get(id: string, options?: ReadOptions): Promise<Item<Out> | undefined>;
  /** Replaces the whole document. */
  put(id: string, value: In, options?: PutOptions): Promise<PutResult>;
  /** Writes the document only if its ID is unused, and returns whether it did. */
  create(id: string, value: In, options?: Omit<PutOptions, "ignoreLease" | "prevKv">): Promise<boolean>;
  /**
   * Like `Client.update`, but resolves with the resulting document. Stored fields that the schema strips are
   * preserved, so that during a rolling deployment an older replica does not erase what a newer one wrote.
   *
   * Such fields stay with their object unless `change` removes it, and with unchanged array elements even if those
   * are reordered. Changing an array element that has them, or moving their object elsewhere, rejects with
   * INVALID_VALUE and writes nothing.
   */
  update(
    id: string,
    change: (current: Out | undefined) => In | undefined | Promise<In | undefined>,
    options?: PutOptions,
  ): Promise<Item<Out> | undefined>;
  /** Returns whether the document existed. */
  delete(id: string, options?: CallOptions): Promise<boolean>;
  /** Returns one page of documents, in the order of their IDs. `limit` defaults to 100. */
  list(options?: ReadOptions & PageOptions): Promise<ItemPage<Out>>;
  /** Yields all documents in that order, from one revision and in bounded memory. */
  scan(options?: ReadOptions): Scan<Item<Out>>;
  /** With `initial`, starts with an event for each existing document. */
  watch(options?: Omit<WatchOptions, "prevKv">): ItemWatch<Out>;
  view(options?: CallOptions): Promise<CollectionView<Out>>;
  /** Returns a document's key, for use in transaction comparisons. */
  key(id: string): string;
  /**
   * Validates a document and returns a put operation for use in a transaction. Its key is relative to the client or
   * namespace that created the collection, so use the `txn` of that one.
   */
  putOp(id: string, value: In, options?: Omit<PutOptions, keyof CallOptions>): Promise<PutOp>;
  deleteOp(id: string): DeleteOp;
}

/**
 * Typed documents under a prefix. A schema checks them when they are written and when they are
 * read.
 */
import type { ValueIssue } from "../errors.ts";
import type { CallOptions, PutOptions, PutResult, ReadOptions, Revision } from "./kv.ts";
import type { DeleteOp, PutOp } from "./transaction.ts";
import type { LiveCopy } from "./view.ts";
import type { Watch, WatchOptions } from "./watch.ts";

/** The part of Standard Schema, version 1, that collections use (standardschema.dev). */
export interface DocumentSchema<In = unknown, Out = In> {
  readonly "~standard": {
    readonly version: 1;
    readonly validate: (value: unknown) => SchemaVerdict | Promise<SchemaVerdict>;
    readonly types?: { readonly input: In; readonly output: Out } | undefined;
  };
}

/** A value fits its schema if `issues` is undefined. */
export interface SchemaVerdict {
  readonly value?: unknown;
  readonly issues?: readonly SchemaIssue[] | undefined;
}

interface SchemaIssue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

export interface CollectionOptions<In = unknown, Out = In> {
  /** A schema of zod, valibot, arktype or another library with Standard Schema. */
  readonly schema: DocumentSchema<In, Out>;
  /** Turns documents into bytes and back. The default is JSON. */
  readonly codec?: { encode(value: unknown): Uint8Array; decode(bytes: Uint8Array): unknown } | undefined;
  /** The key of a document is this prefix and its id. The default is the name and a slash. */
  readonly prefix?: string | undefined;
}

/** A document with its place in history. */
export interface Item<T> {
  readonly id: string;
  readonly value: T;
  readonly createRevision: Revision;
  readonly modRevision: Revision;
  readonly version: number;
}

export type ItemEvent<T> = { readonly revision: Revision } & (
  | { readonly kind: "put"; readonly item: Item<T>; readonly created: boolean }
  | { readonly kind: "delete"; readonly id: string }
  /** Somebody has stored a value that does not fit the schema. The stream goes on. */
  | { readonly kind: "invalid"; readonly id: string; readonly issues: readonly ValueIssue[] }
  /** Events were missed. Forget all documents: an event for each one that exists follows. */
  | { readonly kind: "reset" }
);

/** It begins and ends as a Watch does. */
export interface ItemWatch<T> extends AsyncIterable<ItemEvent<T>>, AsyncDisposable, Pick<Watch, "ready" | "close"> {}

/** It leaves out invalid documents. Each document that it hands out is a copy. */
export interface CollectionView<T> extends LiveCopy<Item<T>, ItemEvent<T>> {
  get(id: string): Item<T> | undefined;
}

/**
 * `In` is what the schema accepts, and `Out` what it makes of that. An id is any text that is not
 * empty. A call that writes or reads a document rejects with INVALID_VALUE if that does not fit.
 */
export interface Collection<In, Out = In> {
  readonly name: string;
  get(id: string, options?: ReadOptions): Promise<Item<Out> | undefined>;
  put(id: string, value: In, options?: PutOptions): Promise<PutResult>;
  /** Writes the document only if its id is free, and tells whether it did. */
  create(id: string, value: In, options?: Omit<PutOptions, "ignoreLease" | "prevKv">): Promise<boolean>;
  /**
   * Works as Client.update does. Resolves with the document as it is afterwards. Stored fields that the
   * schema strips are preserved. Rejects with INVALID_VALUE where that is ambiguous, such as for a
   * changed array element.
   */
  update(
    id: string,
    change: (current: Out | undefined) => In | undefined | Promise<In | undefined>,
    options?: PutOptions,
  ): Promise<Item<Out> | undefined>;
  /** Tells whether there was such a document. */
  delete(id: string, options?: CallOptions): Promise<boolean>;
  /** Yields the documents from `startId` on, in order, as of one revision and in bounded memory. */
  list(options?: ReadOptions & { readonly startId?: string | undefined }): AsyncIterable<Item<Out>>;
  /** With `initial`, it begins with an event for each document that exists. */
  watch(options?: Omit<WatchOptions, "prevKv">): ItemWatch<Out>;
  view(options?: CallOptions): Promise<CollectionView<Out>>;
  /** Returns the key of a document, for the comparisons of a transaction. */
  key(id: string): string;
  /** Checks a document, and returns the operation that puts it in a transaction. */
  putOp(id: string, value: In, options?: Omit<PutOptions, keyof CallOptions>): Promise<PutOp>;
  deleteOp(id: string): DeleteOp;
}

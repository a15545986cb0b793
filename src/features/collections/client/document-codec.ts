/** Encodes and decodes a collection's documents, validating in both directions. */
import { types } from "node:util";
import { JsonTooLargeError, stringifyLossless } from "../../../client/lossless-json.ts";
import { invalidArgument, invalidValue, messageOf, type ValueIssue } from "../../../errors.ts";
import { decodeText, encodeText } from "../../../host/text.ts";
import type { CollectionOptions, Item, ItemEvent } from "../api.ts";
import { decodeUtf8OrThrow } from "../../../client/decoded-kv.ts";
import type { KeyValue } from "../../../client/kv.ts";
import type { WatchBatch } from "../../../client/watch.ts";
import type { KeyPrefix } from "../../../client/namespaces/key-prefix.ts";
import { isPlainContainer, isSameDocument, AmbiguousUpdateError, withUnknownFields, type Parse } from "./unknown-fields.ts";
import { checkSchema, toValueIssues, checkCodec, type DocumentSchema } from "../../../client/schema.ts";

type Codec = NonNullable<CollectionOptions["codec"]>;
type ValidationResult<T> = { readonly value: T } | { readonly issues: readonly ValueIssue[] };

type EncodedDocument<T> = { readonly bytes: Uint8Array; readonly value: T };

/** A stored document or its validation issues. */
export type DecodedDocument<T> = Item<T> | { readonly id: string; readonly issues: readonly ValueIssue[] };

const createJsonCodec = (maxBytes: number): Codec => ({
  encode: (value) => encodeText(stringifyLossless(value, maxBytes) ?? ""),
  decode: (bytes) => JSON.parse(decodeUtf8OrThrow(bytes, "value")) as unknown,
});

export class DocumentCodec<In, Out> {
  readonly #schema: DocumentSchema<In, Out>;
  readonly #codec: Codec;
  readonly #prefix: KeyPrefix;

  constructor(options: CollectionOptions<In, Out>, prefix: KeyPrefix, maxBytes: number) {
    const { schema, codec = createJsonCodec(maxBytes) } = options;
    checkSchema(schema);
    checkCodec(codec);
    this.#schema = schema;
    this.#codec = codec;
    this.#prefix = prefix;
  }

  /**
   * Returns the bytes to store and the document that readers will see. Throws INVALID_VALUE.
   *
   * The schema's output is stored if it round-trips unchanged, which pins defaults and drops
   * stripped fields. Otherwise the schema has a transform that every read would apply a second
   * time, so the input is stored instead. A document that could not be read back is rejected.
   */
  async encode(key: string, input: In): Promise<EncodedDocument<Out>> {
    const output = await this.#validate(() => input);
    if ("issues" in output) throw invalidValue(key, output.issues);
    let stored = await this.#roundTrip(output.value);
    if ("issues" in stored || !isSameDocument(stored.value, output.value)) stored = await this.#roundTrip(input);
    if (!("issues" in stored)) return stored;
    const issues = stored.issues.map((issue) => ({
      ...issue,
      message: `document does not survive encoding and decoding: ${issue.message}`,
    }));
    throw invalidValue(key, issues);
  }

  /** Like encode(), but keeps the fields of the stored document that the schema strips. */
  async encodeUpdate(key: string, input: In, storedBytes: Uint8Array): Promise<EncodedDocument<Out>> {
    const encoded = await this.encode(key, input);
    const parse: Parse = async (document) => {
      // Some schemas modify their input.
      const validation = await this.#validate(() => copyDocument(document));
      return "issues" in validation ? undefined : validation;
    };
    try {
      const document = this.#codec.decode(storedBytes);
      const update = { stored: document, normalized: (await parse(document))?.value, updated: this.#codec.decode(encoded.bytes) };
      const merged = await withUnknownFields(update, parse);
      if (merged === undefined) return encoded;
      const stored = await this.#roundTrip(merged);
      if (!("issues" in stored) && isSameDocument(stored.value, encoded.value)) return stored;
      throw new AmbiguousUpdateError([], "they would change the meaning of the updated document");
    } catch (error) {
      throw invalidValue(key, [error instanceof AmbiguousUpdateError ? error.issue : { message: messageOf(error) }]);
    }
  }

  /** Never rejects. */
  async read(kv: KeyValue): Promise<DecodedDocument<Out>> {
    const { keyBytes, createRevision, modRevision, version } = kv;
    const id = this.#idOf(keyBytes);
    if (decodeText(keyBytes) === undefined) return { id, issues: [{ message: "ID is not valid UTF-8" }] };
    const validation = await this.#validate(() => this.#codec.decode(kv.value));
    return "issues" in validation ? { id, ...validation } : { id, ...validation, createRevision, modRevision, version };
  }

  /** Rejects with INVALID_VALUE. */
  async item(kv: KeyValue): Promise<Item<Out>> {
    const document = await this.read(kv);
    if ("issues" in document) throw invalidValue(Buffer.from(kv.keyBytes).toString(), document.issues);
    return document;
  }

  async *events(batches: AsyncIterable<WatchBatch>): AsyncGenerator<ItemEvent<Out>, void> {
    for await (const batch of batches) {
      const { revision } = batch;
      if (batch.kind === "reset") {
        if (batch.reason !== "initial") yield { kind: "reset", revision };
        for (const kv of batch.kvs) yield await this.#putEvent(kv, true, revision);
      } else if (batch.kind === "events") {
        for (const event of batch.events) {
          if (event.kind === "put") yield await this.#putEvent(event.kv, event.created, revision);
          else yield { kind: "delete", id: this.#idOf(event.keyBytes), revision };
        }
      }
    }
  }

  async #putEvent(kv: KeyValue, created: boolean, revision: number): Promise<ItemEvent<Out>> {
    const document = await this.read(kv);
    return "issues" in document ? { kind: "invalid", ...document, revision } : { kind: "put", item: document, created, revision };
  }

  #idOf(key: Uint8Array): string {
    return Buffer.from(this.#prefix.strip(key)).toString();
  }

  async #roundTrip(document: unknown): Promise<ValidationResult<Out> & { readonly bytes: Uint8Array }> {
    let bytes = new Uint8Array(0);
    const validation = await this.#validate(() => {
      const encoded = this.#codec.encode(document);
      if (!types.isUint8Array(encoded)) throw invalidArgument("codec", "encode must return a Uint8Array");
      // A codec may reuse its buffer for the next document.
      bytes = new Uint8Array(encoded);
      return this.#codec.decode(bytes);
    });
    return { ...validation, bytes };
  }

  /** Codec and schema exceptions become issues, so that one bad value cannot end a stream. */
  async #validate(getInput: () => unknown): Promise<ValidationResult<Out>> {
    try {
      const { value, issues } = await this.#schema["~standard"].validate(getInput());
      return issues === undefined ? { value: value as Out } : { issues: toValueIssues(issues) };
    } catch (error) {
      if (error instanceof JsonTooLargeError) throw invalidArgument("value", `${error.message} (limits.maxRequestBytes)`);
      return { issues: [{ message: messageOf(error) }] };
    }
  }
}

/**
 * Deep-copies objects, arrays, dates, maps, sets and bytes. Instances of other classes are shared,
 * because a copy would lack their private state. Freezing is not an alternative, since it does not
 * protect a Date or a Map.
 */
export function copyDocument<T>(value: T): T {
  if (typeof value !== "object" || value === null) return value;
  if (Array.isArray(value)) return value.map(copyDocument) as T;
  if (isPlainContainer(value)) {
    const copy: Record<string, unknown> = { ...value };
    for (const name of Object.keys(copy)) copy[name] = copyDocument(copy[name]);
    return copy as T;
  }
  if (value instanceof Map) return new Map(copyDocument([...value])) as T;
  if (value instanceof Set) return new Set(copyDocument([...value])) as T;
  if (Buffer.isBuffer(value)) return Buffer.from(value) as T;
  return types.isDate(value) || ArrayBuffer.isView(value) || types.isArrayBuffer(value) ? structuredClone(value) : value;
}

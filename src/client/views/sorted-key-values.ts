/**
 * A view's key-values: a map for point lookups, and a sorted list for ranges. The list is divided into chunks, so that a change
 * moves at most one chunk's entries. Each iteration gets its own array, so it stays at one revision even across an await.
 */
import { mapKey, type KeyInterval } from "../../core/bytes.ts";
import { bestEffort } from "../../host/best-effort.ts";
import { decodeText } from "../../host/text.ts";
import { toBytes } from "../calls/arguments.ts";
import type { Key, KeyMeta, KeyValue } from "../kv.ts";
import { assert } from "../../core/assert.ts";

/** A larger chunk is split in two. */
const CHUNK_ENTRIES_MAX = 512;

export interface ViewEntry<Document> {
  readonly kv: KeyValue;
  /** What a typed view has parsed from the value, if that is valid. */
  readonly document: Document | undefined;
  /** The key as a byte string, which sorts in byte order. */
  readonly sortKey: string;
}

type KeyForms = Pick<KeyMeta, "key" | "keyBytes">;

export class SortedKeyValues<Document = never> {
  /** The number of entries that have a document. */
  documentCount = 0;
  readonly #entries = new Map<string, ViewEntry<Document>>();
  /** There is at least one chunk, and only a sole chunk can be empty. */
  readonly #chunks: ViewEntry<Document>[][] = [[]];

  get size(): number {
    return this.#entries.size;
  }

  get(key: Key): ViewEntry<Document> | undefined {
    if (typeof key === "string") return this.#entries.get(key);
    const bytes = toBytes(key, "key");
    return this.#entries.get(decodeText(bytes) ?? toBinaryLookupKey(bytes));
  }

  put(kv: KeyValue, document: Document | undefined): void {
    const lookupKey = lookupKeyOf(kv);
    const previous = this.#entries.get(lookupKey);
    // An ASCII key is its own byte string.
    const sortKey = previous?.sortKey ?? (Buffer.byteLength(lookupKey) === lookupKey.length ? lookupKey : mapKey(kv.keyBytes));
    const entry = { kv, document, sortKey };
    this.#entries.set(lookupKey, entry);
    this.documentCount += Number(document !== undefined) - Number(previous?.document !== undefined);
    const { chunk, chunkIndex, offset } = this.#locate(sortKey);
    chunk.splice(offset, previous === undefined ? 0 : 1, entry);
    if (chunk.length > CHUNK_ENTRIES_MAX) this.#chunks.splice(chunkIndex + 1, 0, chunk.splice(CHUNK_ENTRIES_MAX / 2));
  }

  delete(key: KeyForms): void {
    const lookupKey = lookupKeyOf(key);
    const entry = this.#entries.get(lookupKey);
    if (entry === undefined) return;
    this.#entries.delete(lookupKey);
    if (entry.document !== undefined) this.documentCount--;
    const { chunk, chunkIndex, offset } = this.#locate(entry.sortKey);
    assert(chunk[offset] === entry, "the sorted list has exactly the entries of the map");
    chunk.splice(offset, 1);
    if (chunk.length === 0 && this.#chunks.length > 1) this.#chunks.splice(chunkIndex, 1);
  }

  /** Takes time proportional to the size of its result. */
  list(interval?: KeyInterval): ViewEntry<Document>[] {
    const end = interval?.end === undefined ? undefined : mapKey(interval.end);
    const listed: ViewEntry<Document>[] = [];
    let { chunkIndex, offset } = this.#locate(interval === undefined ? "" : mapKey(interval.start));
    for (; chunkIndex < this.#chunks.length; chunkIndex++, offset = 0) {
      for (const chunk = this.#chunks[chunkIndex]!; offset < chunk.length; offset++) {
        if (end !== undefined && chunk[offset]!.sortKey >= end) return listed;
        listed.push(chunk[offset]!);
      }
    }
    return listed;
  }

  /** Returns where the key is, or would be inserted. */
  #locate(sortKey: string): { readonly chunk: ViewEntry<Document>[]; readonly chunkIndex: number; readonly offset: number } {
    const chunks = this.#chunks;
    const chunkIndex = countWhile(chunks.length - 1, (index) => chunks[index + 1]![0]!.sortKey <= sortKey);
    const chunk = chunks[chunkIndex]!;
    return { chunk, chunkIndex, offset: countWhile(chunk.length, (index) => chunk[index]!.sortKey < sortKey) };
  }
}

/** Returns the first index below `length` that fails the test, or `length`. All later ones must fail it too. */
function countWhile(length: number, test: (index: number) => boolean): number {
  // A reset inserts its keys in order.
  if (length === 0 || test(length - 1)) return length;
  let low = 0;
  let high = length - 1;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (test(middle)) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Returns the key's own string if it has one, so that the map does not store a copy. */
function lookupKeyOf(forms: KeyForms): string {
  return bestEffort(() => forms.key) ?? toBinaryLookupKey(forms.keyBytes);
}

/** Prefixes a key that is not UTF-8 with a lone surrogate, which no valid string contains. */
function toBinaryLookupKey(key: Uint8Array): string {
  return `\ud800${mapKey(key)}`;
}

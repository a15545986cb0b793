/** Lists a cache's entries. Names have one character per byte. */
import { ByteReader } from "../../../core/byte-reader.ts";
import { ByteWriter, EMPTY_BYTES, mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { choiceField } from "../../../core/kv/declarations/layout.ts";
import type { MvccStore } from "../../../core/kv/state/mvcc-store.ts";
import { HEADER_BYTES, recordKey } from "../../../core/kv/unversioned/record-format.ts";
import { CACHE_FORMATS, isCacheKey } from "../commands/cache-command.ts";
import { CACHE_KEY_BYTES_MAX, CACHE_LOOKUP_ENTRIES_MAX } from "../limits.ts";
import { CACHE_ENTRIES, readCacheItem, type CacheItem } from "./cache-records.ts";

/** A result ends with the entry that takes it beyond this size. */
const LOOKUP_RESULT_BYTES = 1 << 20;
const FORMAT = choiceField([...CACHE_FORMATS, "claim"]);

/** Reads up to `limit` entries whose keys start with `prefix` and are not before `prefix + from`. */
export interface CacheLookup {
  readonly kind: "cache";
  readonly prefix: string;
  readonly from: string;
  readonly limit: number;
}

/** An item is undefined if its entry has expired. With `isCutShort`, later names were left out. */
export interface CacheLookupResult {
  readonly items: ReadonlyMap<string, CacheItem | undefined>;
  readonly isCutShort: boolean;
}

/** Returns whether a parsed query, which may come from any client, is a valid CacheLookup. */
export function isCacheLookup(parsed: object): parsed is CacheLookup {
  const { kind, prefix, from, limit } = parsed as Readonly<Record<string, unknown>>;
  if (kind !== "cache") return false;
  const isName = (name: unknown): boolean => typeof name === "string" && name.length <= CACHE_KEY_BYTES_MAX + 1;
  return isName(prefix) && isName(from) && typeof limit === "number" && limit >= 1 && limit <= CACHE_LOOKUP_ENTRIES_MAX;
}

/** Returns `u8 isCutShort | f64 nowMs`, then `name | f64 remainingMs | u8 format | bytes` per entry. Expired ones have 0 ms. */
export function lookUpCache(data: MvccStore, prefix: Uint8Array, query: CacheLookup, clockMs: number): Uint8Array {
  const store = data.evictable;
  const nowMs = data.wallMsAt(clockMs);
  const names = listNames(data, prefix, query);
  const writer = new ByteWriter();
  writer.u8(0);
  writer.f64(nowMs);
  let count = 0;
  for (const name of names) {
    if (writer.length > LOOKUP_RESULT_BYTES) break;
    const ref = store.find(recordKey(prefix, CACHE_ENTRIES.entryTag, name));
    const item = readCacheItem(store.header(ref), store.value(ref).subarray(HEADER_BYTES), nowMs);
    writer.bytes(name);
    writer.f64(item?.remainingMs ?? 0);
    FORMAT.write(writer, item?.format ?? "bytes");
    writer.bytes(item?.bytes ?? EMPTY_BYTES);
    count++;
  }
  const result = writer.written().slice();
  result[0] = Number(count < names.length || count >= query.limit);
  return result;
}

function listNames({ evictable }: MvccStore, prefix: Uint8Array, query: CacheLookup): Uint8Array[] {
  const keyOf = (name: string): Uint8Array => recordKey(prefix, CACHE_ENTRIES.entryTag, mapKeyToBytes(name)).slice();
  const refs = evictable.withPrefix(keyOf(query.prefix), keyOf(query.prefix + query.from), query.limit);
  return refs.map((ref) => evictable.key(ref).subarray(prefix.length + 2)).filter(isCacheKey);
}

/** Returns undefined if the result is malformed, or would leave a caller that asks for the rest without progress. */
export function readCacheLookup(result: Uint8Array): CacheLookupResult | undefined {
  const reader = new ByteReader().open(result);
  const isCutShort = reader.flag();
  const readAtMs = reader.f64();
  const items = new Map<string, CacheItem | undefined>();
  while (reader.hasMore) {
    const name = mapKey(reader.bytes());
    const item = { readAtMs, remainingMs: reader.f64(), format: FORMAT.read(reader), bytes: reader.bytes() };
    items.set(name, item.remainingMs > 0 ? item : undefined);
  }
  return reader.close() && (items.size > 0 || !isCutShort) ? { items, isCutShort } : undefined;
}

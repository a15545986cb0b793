/**
 * The lookup with which a client reads leased records, and holds a read lease on its copies of them. Names have one character per
 * byte.
 *
 * A lookup may be repeated, reordered, or moved to another member, and its result may be lost. So a member numbers its results to
 * each *holder* with a version, and repeats every invalidation in all of them until the holder has acknowledged that version.
 */
import { ByteReader } from "../core/byte-reader.ts";
import { ByteWriter, EMPTY_BYTES, mapKey, mapKeyToBytes } from "../core/bytes.ts";
import { isCount } from "../core/count.ts";
import { HEADER_BYTES } from "../core/kv/unversioned/record-format.ts";

/** The longest lease of a client, and about how long one that stops responding delays a write. */
export const CLIENT_LEASE_MS = 250;
/** Both sides forget a holder that has made no lookup for this long. */
export const HOLDER_IDLE_MS = 60_000;
/** What a member spends on tracking a name, besides its characters, and at most for one holder. */
export const TRACKED_NAME_BYTES = 128;
export const HOLDER_BYTES_MAX: number = 2 << 20;
/** Maximum number of names in each list of a lookup. */
export const LEASED_NAMES_MAX = 128;
/** The longest name of any leased record. */
const NAME_LENGTH_MAX = 1_024;
const HOLDER_ID_LENGTH_MAX = 32;

export type RecordTableName = "records" | "evictable";

/** With a holder and `waitMs`, it is a long poll for invalidations. */
export interface LeasedLookup {
  readonly kind: "leased";
  readonly table: RecordTableName;
  readonly names: readonly string[];
  readonly holder?: HolderRequest | undefined;
}

export interface HolderRequest {
  readonly id: string;
  /** Those of the last result that the client has processed. */
  readonly epoch: number;
  readonly version: number;
  readonly wantsLease: boolean;
  /** The names of which the client had no copy at that version. */
  readonly released: readonly string[];
}

export interface LeasedResult {
  readonly clusterMs: number;
  /** The sequence number through which the writes of sessions are visible everywhere. */
  readonly settledSequence: number;
  /** A random number that changes whenever the member has no record of the holder. It is 0 if the member keeps none. */
  readonly epoch: number;
  readonly version: number;
  /** Counts from when the lookup was sent. */
  readonly leaseMs: number;
  /** The version that last invalidated all copies. */
  readonly resetVersion: number;
  /** Whether the member is short of memory for tracking, so that the client should release the copies that it does not read. */
  readonly isCrowded: boolean;
  readonly invalidations: readonly { readonly name: string; readonly version: number }[];
  /** Later names are left out once the result is large. */
  readonly records: readonly FoundRecord[];
}

export interface FoundRecord {
  readonly name: string;
  /** Whether the member will invalidate a copy of it. */
  readonly isTracked: boolean;
  readonly sequence: number;
  readonly value: Uint8Array | undefined;
}

/** Returns whether a parsed query, which may come from any client, is a valid LeasedLookup. */
export function isLeasedLookup(parsed: object): parsed is LeasedLookup {
  const { kind, table, names, holder } = parsed as Readonly<Record<string, unknown>>;
  if (kind !== "leased" || (table !== "records" && table !== "evictable") || !areNames(names)) return false;
  if (holder === undefined) return true;
  const { id, epoch, version, wantsLease, released } = (holder ?? {}) as Readonly<Record<string, unknown>>;
  if (typeof id !== "string" || id.length > HOLDER_ID_LENGTH_MAX || typeof wantsLease !== "boolean") return false;
  return isCount(epoch) && isCount(version) && areNames(released);
}

function areNames(names: unknown): boolean {
  if (!Array.isArray(names) || names.length > LEASED_NAMES_MAX) return false;
  return names.every((name) => typeof name === "string" && name.length <= NAME_LENGTH_MAX);
}

export function encodeLeasedResult(result: LeasedResult): Uint8Array {
  const { clusterMs, settledSequence, epoch, version, leaseMs, resetVersion, invalidations, records } = result;
  // With the exact size, a large value is copied only once.
  let bytes = 6 * 8 + 1 + 4;
  for (const { name } of invalidations) bytes += 4 + name.length + 8;
  for (const { name, value } of records) bytes += 4 + name.length + 1 + 8 + 4 + (value?.length ?? 0);
  const writer = new ByteWriter(bytes);
  for (const number of [clusterMs, settledSequence, epoch, version, leaseMs, resetVersion]) writer.f64(number);
  writer.u8(Number(result.isCrowded));
  writer.u32(invalidations.length);
  for (const invalidation of invalidations) {
    writer.bytes(mapKeyToBytes(invalidation.name));
    writer.f64(invalidation.version);
  }
  for (const { name, isTracked, sequence, value = EMPTY_BYTES } of records) {
    writer.bytes(mapKeyToBytes(name));
    writer.u8(Number(isTracked));
    writer.f64(sequence);
    writer.bytes(value);
  }
  return writer.written();
}

/** Returns undefined if the result is malformed. */
export function decodeLeasedResult(bytes: Uint8Array): LeasedResult | undefined {
  const reader = new ByteReader().open(bytes);
  const invalidations: LeasedResult["invalidations"][number][] = [];
  const records: FoundRecord[] = [];
  const result = {
    clusterMs: reader.f64(),
    settledSequence: reader.f64(),
    epoch: reader.f64(),
    version: reader.f64(),
    leaseMs: reader.f64(),
    resetVersion: reader.f64(),
    isCrowded: reader.flag(),
    invalidations,
    records,
  };
  const count = reader.u32();
  while (invalidations.length < count && reader.hasMore)
    invalidations.push({ name: mapKey(reader.bytes()), version: reader.f64() });
  while (reader.hasMore) {
    const [name, isTracked, sequence, value] = [mapKey(reader.bytes()), reader.flag(), reader.f64(), reader.bytes()];
    if (value.length > 0 && value.length < HEADER_BYTES) return undefined;
    records.push({ name, isTracked, sequence, value: value.length === 0 ? undefined : value });
  }
  return reader.close() && invalidations.length === count ? result : undefined;
}

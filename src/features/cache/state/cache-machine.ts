/**
 * Stores the entries of all caches, and evicts them. Reads do not reach the log, so clients report which entries they have read.
 */
import { assert } from "../../../core/assert.ts";
import { ByteReader } from "../../../core/byte-reader.ts";
import { ByteWriter, mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { ENTRY_WRITTEN_BYTES_MAX, type FeatureMachine, type RecordContext } from "../../../core/kv/state/feature-machine.ts";
import type { RecordRef } from "../../../core/kv/table/table.ts";
import { entryListOf, ExpiringEntries } from "../../../core/kv/unversioned/expiring-entries.ts";
import * as format from "../../../core/kv/unversioned/record-format.ts";
import type { UnversionedStore } from "../../../core/kv/unversioned/unversioned-store.ts";
import {
  CACHE_FORMATS,
  CACHE_RESULT,
  isCacheKey,
  SET_CROWDED,
  SET_EVICTED,
  takenName,
  type CacheCommand,
  type CacheResult,
  type IncrementCommand,
  type ReportCommand,
  type SetCommand,
} from "../commands/cache-command.ts";
import { CACHE_CLAIM_MS } from "../limits.ts";
import * as records from "./cache-records.ts";
import { userHashOf, type SpaceKind } from "../../../core/kv/unversioned/space-budget.ts";
import { CacheCapacity, CACHES } from "./cache-space.ts";
import { EvictionOrder, type CacheWrite } from "./eviction-order.ts";

/** Maximum number of entries that one command removes, which takes about a millisecond. Replicated. */
export const CACHE_DELETE_STEP_ENTRIES = 500;
/** What one step of maintenance evicts, once other data has taken the caches' space. Replicated. */
const EVICTION_STEP_BYTES = 64 << 10;
/** Counts the application's entries like a user's, because the store keeps no total for the hash 0. Replicated. */
const APPLICATION_HASH = 1;
/** How long a taken value waits for its caller, and how long the statistics outlast the last report. Replicated. */
const TAKEN_MS = 60_000;
const STATS_MS = 3_600_000;
/** The longest text of a safe integer. */
const INTEGER_BYTES_MAX = 17;

const DONE: CacheResult = { outcome: "done", number: 0 };
const DONE_CROWDED: CacheResult = { outcome: "done", number: SET_CROWDED };
const DONE_EVICTED: CacheResult = { outcome: "done", number: SET_EVICTED };
const MISSED: CacheResult = { outcome: "missed", number: 0 };
const EXISTS: CacheResult = { outcome: "exists", number: 0 };
const AGAIN: CacheResult = { outcome: "again", number: 0 };
const INVALID: CacheResult = { outcome: "invalid", number: 0 };

/** The last three are for all caches together. */
export type CacheUsage = Readonly<
  Record<"entries" | "bytes" | "hits" | "misses" | "usedBytes" | "maxBytes" | "evictions", number>
>;

interface NewEntry {
  readonly position: number;
  readonly deadline: number;
  readonly flags: number;
  readonly body: Uint8Array;
}

export class CacheMachine implements FeatureMachine<CacheCommand> {
  readonly recordTypes: readonly number[] = [
    records.CACHE_ENTRIES.headType,
    records.CACHE_ENTRIES.entryType,
    records.TYPE_RECENCY,
  ];
  readonly spaceKinds: readonly SpaceKind[] = [CACHES];
  readonly isEvictable = true;
  readonly maintenance: NonNullable<FeatureMachine["maintenance"]>;
  /** The number of entries that this object has evicted, or had no space for. Not replicated state. */
  evictions = 0;
  /** Called for each value that is evicted before it expires. */
  onEvicted: ((prefix: Uint8Array) => void) | undefined;
  readonly #context: RecordContext;
  readonly #store: UnversionedStore;
  readonly #entries: ExpiringEntries;
  readonly #order: EvictionOrder;
  readonly #capacity: CacheCapacity;
  readonly #result = new ByteWriter();
  /** The bytes of stored values that the entry at `index` has copied. */
  #copied = { index: 0, bytes: 0 };

  constructor(context: RecordContext) {
    const store = context.data.evictable;
    this.#context = context;
    this.#store = store;
    this.#order = new EvictionOrder(context);
    this.#entries = new ExpiringEntries(store, records.CACHE_ENTRIES, (ref) => {
      const { prefix, name } = format.splitRecordKey(store.key(ref));
      const recency = this.#order.find(prefix, name);
      if (recency !== 0) store.delete(recency);
    });
    this.#capacity = new CacheCapacity(context);
    const excessBytes = (): number => store.bytes - this.#capacity.bytes;
    this.maintenance = {
      get isPending() {
        return store.bytesOfType(records.TYPE_RECENCY) > 0 && excessBytes() > 0;
      },
      step: () => this.#evict(Math.min(excessBytes(), EVICTION_STEP_BYTES)) > 0,
    };
  }

  apply(prefix: Uint8Array, command: CacheCommand): void {
    const result = this.#run(prefix, command);
    if (!this.#context.wantsResult) return;
    this.#result.length = 0;
    CACHE_RESULT.write(this.#result, result);
    this.#context.respond(true, this.#result);
  }

  onTimer(ref: RecordRef): void {
    this.#entries.onTimer(ref, this.#context.wallMs);
  }

  /** Returns undefined if the prefix has no records. */
  usageOf(prefix: Uint8Array): CacheUsage | undefined {
    const list = this.#entries.listOf(prefix);
    if (list === format.NO_LIST) return undefined;
    return {
      entries: this.#store.countOf(list + records.VALUES),
      bytes: this.#store.bytesOf(list + records.VALUES),
      ...this.#statsOf(prefix),
      usedBytes: this.#store.bytes,
      maxBytes: this.#capacity.bytes,
      evictions: this.evictions,
    };
  }

  #run(prefix: Uint8Array, command: CacheCommand): CacheResult {
    if (command.kind === "placeholder") return DONE;
    if (command.kind === "report") return this.#report(prefix, command);
    if (command.kind === "deletePrefix") return this.#deletePrefix(prefix, command.key);
    const { key } = command;
    const ref = this.#entries.find(prefix, key);
    switch (command.kind) {
      case "set":
        return this.#set(prefix, ref, command);
      case "increment":
        return this.#increment(prefix, ref, command);
      case "claim":
        return this.#claim(prefix, ref, key, command.claim);
      case "delete": {
        if (ref === 0 || (command.claim !== 0 && !this.#hasClaim(ref, command.claim))) return MISSED;
        const hadValue = this.#isLive(ref, records.VALUES);
        this.#entries.delete(prefix, ref);
        return hadValue ? DONE : MISSED;
      }
      case "expire": {
        if (!this.#isLive(ref, records.VALUES)) return MISSED;
        const copy = this.#copy(ref);
        if (copy === undefined) return AGAIN;
        const entry = { ...copy, position: records.VALUES, deadline: this.#deadlineOf(command.ttlMs) };
        return this.#write(prefix, key, ref, entry) || this.#context.featureLevel < 2 ? DONE : MISSED;
      }
      case "take":
        return this.#take(prefix, key, ref);
    }
  }

  #set(prefix: Uint8Array, ref: RecordRef, command: SetCommand): CacheResult {
    if (command.claim !== 0 && !this.#hasClaim(ref, command.claim)) return MISSED;
    if (command.ifAbsent && this.#isLive(ref, records.VALUES)) return EXISTS;
    const deadline = this.#deadlineOf(command.ttlMs);
    const flags = CACHE_FORMATS.indexOf(command.format);
    const entry = { position: records.VALUES, deadline, flags, body: command.value };
    if (!this.#write(prefix, command.key, ref, entry)) return DONE_EVICTED;
    return this.#isCrowded ? DONE_CROWDED : DONE;
  }

  #increment(prefix: Uint8Array, ref: RecordRef, { key, by, ttlMs }: IncrementCommand): CacheResult {
    const header = this.#isLive(ref, records.VALUES) ? this.#store.header(ref) : undefined;
    const sum = (header === undefined ? 0 : parseInteger(this.#bodyOf(ref))) + by;
    if (!Number.isSafeInteger(sum)) return INVALID;
    const { rank: deadline = this.#deadlineOf(ttlMs), flags = CACHE_FORMATS.indexOf("json") } = header ?? {};
    const entry = { position: records.VALUES, deadline, flags, body: mapKeyToBytes(String(sum)) };
    return this.#write(prefix, key, ref, entry) || this.#context.featureLevel < 2 ? { outcome: "done", number: sum } : MISSED;
  }

  #claim(prefix: Uint8Array, ref: RecordRef, key: Uint8Array, renewed: number): CacheResult {
    if (renewed !== 0 && !this.#hasClaim(ref, renewed)) return MISSED;
    if (renewed === 0 && (this.#isLive(ref, records.VALUES) || this.#isLive(ref, records.CLAIMS))) return EXISTS;
    assert(!this.#isLive(ref, records.VALUES), "a claim never replaces a live value");
    const claim = renewed === 0 ? this.#store.sequence + 1 : renewed;
    const entry = { position: records.CLAIMS, deadline: this.#deadlineOf(CACHE_CLAIM_MS), flags: 0, body: packNumbers(claim) };
    return this.#write(prefix, key, ref, entry) ? { outcome: "done", number: claim } : MISSED;
  }

  /** Like a deletion, it ends a claim. */
  #take(prefix: Uint8Array, key: Uint8Array, ref: RecordRef): CacheResult {
    if (!this.#isLive(ref, records.VALUES)) {
      if (ref !== 0) this.#entries.delete(prefix, ref);
      return MISSED;
    }
    const copy = this.#copy(ref);
    if (copy === undefined) return AGAIN;
    this.#entries.delete(prefix, ref);
    assert(
      this.#entries.find(prefix, key) === 0 && this.#order.find(prefix, key) === 0,
      "a value is taken once, and leaves no trace",
    );
    const number = this.#store.sequence;
    const entry = { ...copy, position: records.INTERNAL, deadline: this.#deadlineOf(TAKEN_MS) };
    return this.#write(prefix, mapKeyToBytes(takenName(number)), 0, entry) ? { outcome: "done", number } : MISSED;
  }

  #deletePrefix(prefix: Uint8Array, keyPrefix: Uint8Array): CacheResult {
    const store = this.#store;
    const stem = format.recordKey(prefix, records.CACHE_ENTRIES.entryTag, keyPrefix).slice();
    // Internal entries sort last.
    const found = store.withPrefix(stem, stem, CACHE_DELETE_STEP_ENTRIES);
    const refs = found.filter((ref) => isCacheKey(format.splitRecordKey(store.key(ref)).name));
    const number = refs.filter((ref) => this.#isLive(ref, records.VALUES)).length;
    for (const ref of refs) this.#entries.delete(prefix, ref);
    return { outcome: refs.length === CACHE_DELETE_STEP_ENTRIES ? "again" : "done", number };
  }

  #report(prefix: Uint8Array, { hits, misses, sinceMs, keys }: ReportCommand): CacheResult {
    if (this.#isCrowded) for (const { key } of keys) this.#order.onRead(prefix, key, sinceMs);
    const stats = this.#statsOf(prefix);
    const body = packNumbers(stats.hits + hits, stats.misses + misses);
    const entry = { position: records.INTERNAL, deadline: this.#deadlineOf(STATS_MS), flags: 0, body };
    // This also shows that the cache is in use.
    this.#write(prefix, records.STATS_NAME, this.#entries.find(prefix, records.STATS_NAME), entry);
    return this.#isCrowded ? DONE_CROWDED : DONE;
  }

  #statsOf(prefix: Uint8Array): Pick<CacheUsage, "hits" | "misses"> {
    const ref = this.#entries.find(prefix, records.STATS_NAME);
    if (ref === 0) return { hits: 0, misses: 0 };
    const reader = new ByteReader().open(this.#bodyOf(ref));
    return { hits: reader.f64(), misses: reader.f64() };
  }

  /**
   * Replaces `ref`, unless that is 0, and then evicts at most as much as that adds, which bounds the work. An entry that would
   * displace half of all others counts as evicted at once. Returns whether it was stored.
   */
  #write(prefix: Uint8Array, name: Uint8Array, ref: RecordRef, { position, deadline, flags, body }: NewEntry): boolean {
    const capacityBytes = this.#capacity.bytes;
    const store = this.#store;
    const bytes = 2 * format.recordBytes(prefix.length + 2 + name.length, format.HEADER_BYTES) + body.length;
    if (bytes > capacityBytes / 2) {
      if (ref !== 0) this.#entries.delete(prefix, ref);
      this.evictions++;
      return false;
    }
    assert(position === records.VALUES || deadline !== records.NO_DEADLINE, "only a value can stay forever");
    const bytesBefore = store.bytes;
    const userHash = userHashOf(this.#context.caller) || APPLICATION_HASH;
    const writer = this.#entries.begin(prefix, position, deadline, userHash, flags);
    const list = format.readHeader(writer.view, 0).list - position;
    writer.raw(body);
    if (ref === 0) store.put(format.recordKey(prefix, records.CACHE_ENTRIES.entryTag, name), writer.written());
    else store.replace(ref, writer.written());
    this.#order.onWritten(prefix, name, list, userHash);
    const excessBytes = store.bytes - Math.max(bytesBefore, capacityBytes);
    if (excessBytes <= 0) return true;
    this.#evict(excessBytes, { list, userHash });
    return this.#entries.find(prefix, name) !== 0;
  }

  /** Evicts entries until it has freed `bytes` or none is left, and returns what it has freed. */
  #evict(bytes: number, write?: CacheWrite): number {
    const store = this.#store;
    const bytesBefore = store.bytes;
    while (bytesBefore - store.bytes < bytes) {
      const recency = this.#order.next(write);
      if (recency === 0) break;
      const { prefix, name } = format.splitRecordKey(store.key(recency).slice());
      const bytesLeft = store.bytes;
      store.delete(recency);
      const ref = this.#entries.find(prefix, name);
      if (ref !== 0 && store.header(ref).rank > this.#context.wallMs) this.onEvicted?.(prefix);
      if (ref !== 0) this.#entries.delete(prefix, ref);
      assert(store.bytes < bytesLeft, "each eviction frees space, so evicting ends");
      this.evictions++;
    }
    return bytesBefore - store.bytes;
  }

  /** While eviction is far off, a read is not worth a write. */
  get #isCrowded(): boolean {
    return this.#store.bytes > this.#capacity.bytes / 2;
  }

  /** Returns undefined once this entry of the log has copied so much that its short commands could exhaust the memory. */
  #copy(ref: RecordRef): Pick<NewEntry, "flags" | "body"> | undefined {
    const { index } = this.#context;
    if (this.#copied.index !== index) this.#copied = { index, bytes: 0 };
    if (this.#copied.bytes >= ENTRY_WRITTEN_BYTES_MAX) return undefined;
    const body = this.#bodyOf(ref).slice();
    this.#copied.bytes += body.length;
    return { flags: this.#store.header(ref).flags, body };
  }

  #isLive(ref: RecordRef, position: number): boolean {
    if (ref === 0) return false;
    const { list, rank: deadline } = this.#store.header(ref);
    return entryListOf(list) === position && deadline > this.#context.wallMs;
  }

  /** A claim that has expired still counts until it is removed, because the key has not been written since it was made. */
  #hasClaim(ref: RecordRef, claim: number): boolean {
    if (ref === 0 || entryListOf(this.#store.header(ref).list) !== records.CLAIMS) return false;
    return new ByteReader().open(this.#bodyOf(ref)).f64() === claim;
  }

  #bodyOf(ref: RecordRef): Uint8Array {
    return this.#store.value(ref).subarray(format.HEADER_BYTES);
  }

  #deadlineOf(ttlMs: number): number {
    return ttlMs === 0 ? records.NO_DEADLINE : this.#context.wallMs + ttlMs;
  }
}

/** Returns NaN unless the bytes are the canonical text of a safe integer. */
function parseInteger(bytes: Uint8Array): number {
  const text = bytes.length > INTEGER_BYTES_MAX ? "" : mapKey(bytes);
  const number = Number(text);
  return Number.isSafeInteger(number) && String(number) === text ? number : Number.NaN;
}

function packNumbers(...numbers: number[]): Uint8Array {
  const writer = new ByteWriter(8 * numbers.length);
  for (const number of numbers) writer.f64(number);
  return writer.written();
}

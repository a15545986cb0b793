/**
 * Reads the leased records under one prefix, for session stores and caches: from shared memory or from the client's own copies
 * while a read lease allows (node/consensus/read-leases.ts), and otherwise with one lookup for all reads of a tick.
 */
import { mapKey } from "../core/bytes.ts";
import { recordKeyOfText } from "../core/kv/unversioned/record-format.ts";
import { LOOKUP_QUERY_BYTES_MAX } from "../protocol/call-table.ts";
import { LEASED_NAMES_MAX, type RecordTableName } from "../protocol/leased-lookup.ts";
import { EXTRA_NAMES_BYTES_MAX, type CopyHolder, type RecordCopies } from "./record-copies.ts";
import { malformedLookupError, type InternalCalls } from "./internal-calls.ts";
import type { CallOptions } from "./kv.ts";
import type { LeasedRecord } from "./data/reads.ts";

/** What a query has left for the names that it reads. */
const NAMES_BYTES_MAX = LOOKUP_QUERY_BYTES_MAX - 2 * EXTRA_NAMES_BYTES_MAX - 512;

/** How a feature's records are found and decoded. Names have one character per byte. */
export interface LeasedSource<Item> {
  readonly table: RecordTableName;
  readonly tag: number;
  /** False if every read must go to the node. */
  readonly usesLease: boolean;
  /** The timeout of a lookup whose caller has no options. */
  readonly timeoutMs?: number | undefined;
  decode(record: LeasedRecord): Item;
}

interface Batch<Item> {
  readonly names: Set<string>;
  readonly call: CallOptions | undefined;
  readonly items: Promise<ReadonlyMap<string, Item>>;
}

/** The pending writes under one prefix, each as a promise that never rejects. Bounded by the limit on pending calls. */
interface PendingWrites {
  count: number;
  /** The last of each record. */
  readonly byName: Map<string, Promise<unknown>>;
  /** Those that cover all names with a prefix, by the length of that prefix and then by the prefix. */
  readonly ranges: Map<number, Map<string, Promise<unknown>>>;
}

/** By prefix, and only while it has any. */
const pendingByClient = new WeakMap<InternalCalls["context"], Map<string, PendingWrites>>();

export class LeasedRecords<Item> {
  readonly #calls: InternalCalls;
  readonly #prefix: Uint8Array;
  readonly #source: LeasedSource<Item>;
  readonly #stem: string;
  readonly #pending: Map<string, PendingWrites>;
  /** Reused whenever this object makes the first of them. */
  #spare: PendingWrites | undefined;
  /** The reads that have not been sent. */
  #batch: Batch<Item> | undefined;

  constructor(calls: InternalCalls, prefix: Uint8Array, source: LeasedSource<Item>) {
    this.#calls = calls;
    this.#prefix = prefix;
    this.#source = source;
    this.#stem = mapKey(prefix);
    this.#pending = pendingByClient.getOrInsertComputed(calls.context, () => new Map());
  }

  /**
   * Makes this client's reads of the record wait for the write, as they would on a connection to Redis. Express, for one, sends
   * a redirect before it has saved the session.
   */
  track<T>(name: string, write: Promise<T>): Promise<T> {
    const pending = this.#beginWrite();
    const forget = (): void => {
      if (pending.byName.get(name) === settled) pending.byName.delete(name);
      this.#endWrite(pending);
    };
    const settled = write.then(forget, forget);
    pending.byName.set(name, settled);
    return write;
  }

  /** Like track(), for a write to all records whose names start with `prefix`. */
  trackPrefix<T>(prefix: string, write: Promise<T>): Promise<T> {
    const pending = this.#beginWrite();
    const { ranges } = pending;
    const byPrefix = ranges.get(prefix.length) ?? new Map<string, Promise<unknown>>();
    // A later deletion can end before an earlier one.
    const settled = Promise.allSettled([byPrefix.get(prefix), write]).then(() => {
      if (byPrefix.get(prefix) === settled) byPrefix.delete(prefix);
      if (byPrefix.size === 0) ranges.delete(prefix.length);
      this.#endWrite(pending);
    });
    ranges.set(prefix.length, byPrefix.set(prefix, settled));
    return write;
  }

  #beginWrite(): PendingWrites {
    const pending = this.#pending.get(this.#stem) ?? (this.#spare ??= { count: 0, byName: new Map(), ranges: new Map() });
    if (pending.count++ === 0) this.#pending.set(this.#stem, pending);
    return pending;
  }

  #endWrite(pending: PendingWrites): void {
    if (--pending.count === 0) this.#pending.delete(this.#stem);
  }

  /** Gives up the copy of a record that this client writes in this tick, so that the write need not invalidate it. */
  release(name: string): void {
    this.#holder?.release(name);
  }

  /** Instead of release(), which takes a lookup, a write may carry this number. Its result must then call onOverwritten(). */
  get epoch(): number {
    return this.#holder?.epoch ?? 0;
  }

  onOverwritten(name: string): void {
    this.#holder?.onOverwritten(name);
  }

  get #holder(): CopyHolder | undefined {
    return this.#calls.copies?.find(this.#stem);
  }

  /** Returns a promise only if the read has to wait. */
  read(name: string, call?: CallOptions): Item | Promise<Item | undefined> {
    const pending = this.#pending.size === 0 ? undefined : this.#pending.get(this.#stem);
    const write = pending && pendingWriteOf(pending, name);
    if (write === undefined) return this.#copies?.pace(this.#calls)?.then(() => this.#read(name, call)) ?? this.#read(name, call);
    // A write that times out ends the wait, so only the caller's own options need a timer.
    const wait = call === undefined ? write : this.#calls.context.waitFor(call, write, "a pending write to the same key");
    return wait.then(() => this.#read(name, call));
  }

  #read(name: string, call: CallOptions | undefined): Item | Promise<Item | undefined> {
    const source = this.#source;
    if (!source.usesLease) return this.lookUp(name, call);
    const copies = this.#copies;
    const record =
      copies === undefined
        ? this.#calls.reads?.readLeased(source.table, recordKeyOfText(this.#prefix, source.tag, name))
        : copies.find(this.#stem)?.read(name);
    return record === undefined ? this.lookUp(name, call) : source.decode(record);
  }

  get #copies(): RecordCopies | undefined {
    const { copies, reads } = this.#calls;
    return copies === undefined || !this.#source.usesLease || reads?.sharesMemory === true ? undefined : copies;
  }

  /** No read joins a lookup that has been sent, which could miss a write that was acknowledged since. */
  async lookUp(name: string, call?: CallOptions): Promise<Item | undefined> {
    let batch = this.#batch;
    if (batch === undefined || batch.call !== call || batch.names.size === LEASED_NAMES_MAX) {
      const names = new Set<string>();
      const items = this.#calls.endOfTick().then(() => {
        if (this.#batch?.names === names) this.#batch = undefined;
        return this.#lookUpAll([...names], call);
      });
      batch = this.#batch = { names, call, items };
    }
    batch.names.add(name);
    return (await batch.items).get(name);
  }

  /** Long names and large values take several lookups. */
  async #lookUpAll(all: readonly string[], call: CallOptions | undefined): Promise<Map<string, Item>> {
    const { table, usesLease, timeoutMs } = this.#source;
    const options = {
      signal: call?.signal,
      timeoutMs: call?.timeoutMs ?? timeoutMs,
      consistency: usesLease ? "lease" : "linearizable",
    } as const;
    const items = new Map<string, Item>();
    for (let rest = all; rest.length > 0; rest = rest.filter((name) => !items.has(name))) {
      let bytes = 0;
      // In JSON, a byte takes at most six.
      const names = rest.filter((name) => (bytes += 6 * name.length + 3) <= NAMES_BYTES_MAX);
      const holder = this.#copies?.open(this.#stem, this.#prefix, table);
      const { records, clusterMs, settledSequence } = await (holder?.lookUp(names, options, this.#calls) ??
        this.#calls.lookUpLeased(this.#prefix, { kind: "leased", table, names }, options));
      if (records[0]?.name !== names[0]) malformedLookupError();
      for (const { name, value, sequence } of records.slice(0, names.length))
        items.set(name, this.#source.decode({ value, clusterMs, isSettled: sequence <= settledSequence }));
    }
    return items;
  }
}

function pendingWriteOf({ byName, ranges }: PendingWrites, name: string): Promise<unknown> | undefined {
  const covering = [];
  for (const [length, byPrefix] of ranges) {
    const settled = byPrefix.get(name.slice(0, length));
    if (settled !== undefined) covering.push(settled);
  }
  return covering.length === 0 ? byName.get(name) : Promise.all([byName.get(name), ...covering]);
}

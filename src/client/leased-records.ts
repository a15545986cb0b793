/**
 * Reads the leased records under one prefix, for session stores and caches: from shared memory while the node's read lease
 * allows (node/consensus/read-leases.ts), and otherwise with one lookup for all reads of a tick.
 */
import { mapKey } from "../core/bytes.ts";
import { recordKeyOfText } from "../core/kv/unversioned/record-format.ts";
import type { InternalCalls } from "./internal-calls.ts";
import type { CallOptions } from "./kv.ts";
import type { LeasedRecord, RecordTableName } from "./data/reads.ts";

/** How a feature's records are found and decoded. Names have one character per byte. */
export interface LeasedSource<Item> {
  readonly table: RecordTableName;
  readonly tag: number;
  /** False if every read must go to the node. */
  readonly usesLease: boolean;
  /** Maximum number of names per lookup. */
  readonly maxNames: number;
  decode(record: LeasedRecord): Item;
  lookUp(names: readonly string[], call: CallOptions | undefined): Promise<ReadonlyMap<string, Item>>;
}

interface Batch<Item> {
  readonly names: Set<string>;
  readonly call: CallOptions | undefined;
  readonly items: Promise<ReadonlyMap<string, Item>>;
}

/** A client's pending writes, each as a promise that never rejects. Bounded by the limit on pending calls. */
interface PendingWrites {
  /** The last of each record, by prefix and name. */
  readonly byKey: Map<string, Promise<unknown>>;
  /** Those that cover all such keys with a prefix, by the length of that prefix and then by the prefix. */
  readonly ranges: Map<number, Map<string, Promise<unknown>>>;
}

const pendingByClient = new WeakMap<InternalCalls["context"], PendingWrites>();

export class LeasedRecords<Item> {
  readonly #calls: InternalCalls;
  readonly #prefix: Uint8Array;
  readonly #source: LeasedSource<Item>;
  readonly #stem: string;
  readonly #pending: PendingWrites;
  /** The reads that have not been sent. */
  #batch: Batch<Item> | undefined;

  constructor(calls: InternalCalls, prefix: Uint8Array, source: LeasedSource<Item>) {
    this.#calls = calls;
    this.#prefix = prefix;
    this.#source = source;
    this.#stem = `${mapKey(prefix)}\xff`;
    this.#pending = pendingByClient.get(calls.context) ?? { byKey: new Map(), ranges: new Map() };
    pendingByClient.set(calls.context, this.#pending);
  }

  /**
   * Makes this client's reads of the record wait for the write, as they would on a connection to Redis. Express, for one, sends
   * a redirect before it has saved the session.
   */
  track<T>(name: string, write: Promise<T>): Promise<T> {
    const key = this.#stem + name;
    const { byKey } = this.#pending;
    const forget = (): void => void (byKey.get(key) === settled && byKey.delete(key));
    const settled = write.then(forget, forget);
    byKey.set(key, settled);
    return write;
  }

  /** Like track(), for a write to all records whose names start with `namePrefix`. */
  trackPrefix<T>(namePrefix: string, write: Promise<T>): Promise<T> {
    const { ranges } = this.#pending;
    const prefix = this.#stem + namePrefix;
    const byPrefix = ranges.get(prefix.length) ?? new Map<string, Promise<unknown>>();
    // A later deletion can end before an earlier one.
    const settled = Promise.allSettled([byPrefix.get(prefix), write]).then(() => {
      if (byPrefix.get(prefix) === settled) byPrefix.delete(prefix);
      if (byPrefix.size === 0) ranges.delete(prefix.length);
    });
    ranges.set(prefix.length, byPrefix.set(prefix, settled));
    return write;
  }

  /** Returns a promise only if the read has to wait. The result is undefined if a lookup has not found the record. */
  read(name: string, call?: CallOptions): Item | Promise<Item | undefined> {
    const { byKey, ranges } = this.#pending;
    const write = byKey.size + ranges.size === 0 ? undefined : this.#pendingWriteOf(this.#stem + name);
    if (write === undefined) return this.#read(name, call);
    // A write that times out ends the wait, so only the caller's own options need a timer.
    const wait = call === undefined ? write : this.#calls.context.waitFor(call, write, "a pending write to the same key");
    return wait.then(() => this.#read(name, call));
  }

  #pendingWriteOf(key: string): Promise<unknown> | undefined {
    const { byKey, ranges } = this.#pending;
    const covering = [];
    for (const [length, byPrefix] of ranges) {
      const settled = byPrefix.get(key.slice(0, length));
      if (settled !== undefined) covering.push(settled);
    }
    return covering.length === 0 ? byKey.get(key) : Promise.all([byKey.get(key), ...covering]);
  }

  #read(name: string, call: CallOptions | undefined): Item | Promise<Item | undefined> {
    const source = this.#source;
    const record = source.usesLease
      ? this.#calls.reads?.readLeased(source.table, recordKeyOfText(this.#prefix, source.tag, name))
      : undefined;
    return record === undefined ? this.#lookUp(name, call) : source.decode(record);
  }

  /** No read joins a lookup that has been sent, which could miss a write that was acknowledged since. */
  async #lookUp(name: string, call: CallOptions | undefined): Promise<Item | undefined> {
    let batch = this.#batch;
    if (batch === undefined || batch.call !== call || batch.names.size === this.#source.maxNames) {
      const names = new Set<string>();
      const items = this.#calls.endOfTick().then(() => {
        if (this.#batch?.names === names) this.#batch = undefined;
        return this.#source.lookUp([...names], call);
      });
      batch = this.#batch = { names, call, items };
    }
    batch.names.add(name);
    return (await batch.items).get(name);
  }
}

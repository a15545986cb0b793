/**
 * Lease reads.
 *
 * LeaseReader reads one lease: its TTL and deadline immediately, and its keys in slices, in byte
 * order. The keys come from one pinned revision, regardless of concurrent writes, and are
 * concatenated as u32 keyBytes | key. LeaseLister sorts the IDs of all leases.
 */
import { assert } from "../../assert.ts";
import { ByteWriter } from "../../bytes.ts";
import { LeaseKeys } from "../state/lease-keys.ts";
import type { LeaseColumns } from "../state/lease-table.ts";
import type { Pin } from "../table/pins.ts";
import { IncrementalSort } from "../table/incremental-sort.ts";
import type { Table } from "../table/table.ts";
import type { MvccStore } from "../state/mvcc-store.ts";
import { ByteStringReader } from "../../byte-reader.ts";

/** A lease's TTL and deadline, and its keys if they were requested. */
export interface LeaseReadResult {
  readonly ttlMs: number;
  /** When the lease expires, on the lease clock. */
  readonly dueMs: number;
  readonly keys: Uint8Array<ArrayBuffer>;
  readonly count: number;
}

/** Created by KvMachine.lease(). Call step() until it returns true and then result(), or cancel(). */
export class LeaseReader {
  readonly #table: Table;
  readonly #keys: LeaseKeys;
  readonly #pin: Pin;
  readonly #ttlMs: number;
  readonly #dueMs: number;
  readonly #maxBytes: number;
  readonly #writer: ByteWriter = new ByteWriter();
  #tooLarge = false;
  #done = false;

  /** The lease must exist, and `pin` must hold the current revision. */
  constructor({ table, leases }: MvccStore, id: string, withKeys: boolean, pin: Pin, maxBytes: number) {
    this.#table = table;
    this.#pin = pin;
    this.#ttlMs = leases.ttlOf(id)!;
    this.#dueMs = leases.dueOf(id)!;
    this.#maxBytes = maxBytes;
    this.#keys = new LeaseKeys(table, withKeys ? leases.refs(id) : { count: 0, refs: [] });
    this.#keys.collect();
  }

  /** Processes up to `maxRecords` records and comparisons. Returns true when the result is ready. */
  step(maxRecords: number): boolean {
    let budget = this.#done ? 0 : this.#keys.prepare(Math.max(1, maxRecords));
    while (budget-- > 0 && !this.#done) {
      const ref = this.#keys.next();
      this.#tooLarge = ref !== 0 && this.#writer.length + this.#table.keyBytes(ref) + 4 > this.#maxBytes;
      if (ref === 0 || this.#tooLarge) this.cancel();
      else this.#writer.bytes(this.#table.key(ref));
    }
    return this.#done;
  }

  /** Returns the lease, or "tooLarge" if its keys exceed the response size limit. */
  result(): LeaseReadResult | "tooLarge" {
    assert(this.#done, "step() must finish the lease read before result() is called");
    if (this.#tooLarge) return "tooLarge";
    return { ttlMs: this.#ttlMs, dueMs: this.#dueMs, keys: this.#writer.take(), count: this.#keys.count };
  }

  cancel(): void {
    this.#done = true;
    this.#pin.release();
  }
}

/** Lease IDs, each split into two 32-bit words. */
export interface LeaseIds {
  readonly count: number;
  readonly idHigh: Uint32Array;
  readonly idLow: Uint32Array;
}

/** Sorts all leases by deadline, earliest first. Call step() until it returns true, then result(). */
export class LeaseLister {
  readonly #columns: LeaseColumns;
  readonly #sort: IncrementalSort;

  /** Takes ownership of the columns. The caller must not modify them. */
  constructor(columns: LeaseColumns) {
    const { count, idHigh, idLow, dueMs } = columns;
    this.#columns = columns;
    this.#sort = new IncrementalSort(count, (a, b) => dueMs[a]! - dueMs[b]! || idHigh[a]! - idHigh[b]! || idLow[a]! - idLow[b]!);
  }

  /** Makes up to this many comparisons. Returns true when the result is ready. */
  step(maxComparisons: number): boolean {
    return this.#sort.step(maxComparisons);
  }

  result(): LeaseIds {
    const { count, idHigh, idLow } = this.#columns;
    const sorted = { count, idHigh: new Uint32Array(count), idLow: new Uint32Array(count) };
    for (let to = 0; to < count; to++) {
      const from = this.#sort.order[to]!;
      sorted.idHigh[to] = idHigh[from]!;
      sorted.idLow[to] = idLow[from]!;
    }
    return sorted;
  }

  /** A no-op, since a listing holds no pin. Makes a listing interchangeable with a LeaseReader. */
  cancel(): void {}
}

/** Returns the keys of a LeaseReadResult as views into it. */
export function unpackLeaseKeys(keys: Uint8Array, count: number): Uint8Array[] {
  const reader = new ByteStringReader(keys);
  return Array.from({ length: count }, () => reader.next()!);
}

/**
 * The lease table: each lease's ID, its deadline on the lease clock, and its attached keys.
 *
 * The data is stored by column in typed arrays, so a million leases do not need a million objects
 * and a snapshot can copy them in one step. A binary heap finds the leases that are due. It is
 * ordered by deadline and then by ID, so all members expire leases in the same order.
 *
 * A lease created implicitly by a put (`ttlMs`) is removed with its last key. A lease granted to a
 * client lasts until it expires or is revoked.
 */
import { grown } from "../../bytes.ts";
import { LEASES_MAX } from "../../limits.ts";
import { assert } from "../../assert.ts";
import { leaseFromWords, leaseHigh, leaseLow } from "../table/lease-id.ts";
import { RecordSet } from "../table/record-set.ts";
import type { RecordRef } from "../table/table.ts";

/**
 * Number of shards in the lease lookup map, because a single large map would cause a long pause on
 * every resize. Must be a power of two.
 */
const LEASE_TABLE_SHARDS = 64;
const NO_SLOT = 0xffff_ffff;

/** How a lease was created, which determines when it is removed. Also the codes used in snapshots. */
export const LEASE_GRANTED = 0;
export const LEASE_IMPLICIT = 1;
/** A granted lease that can no longer be renewed. */
export const LEASE_DRAINING = 2;
/** A granted lease that an outage does not extend, because its holder gives it up at its own deadline in any case. */
export const LEASE_COUNTS_OUTAGES = 3;

/**
 * Each outage counts against a lease for up to its TTL divided by this. A restarted member cannot tell an outage from the
 * idle time before it, so a leader keeps that time shorter (`maxIdleMs`). Replicated.
 */
const OUTAGE_TTL_DIVISOR = 10;

export interface NewLease {
  readonly id: string;
  readonly ttlMs: number;
  readonly dueMs: number;
  /** One of the kinds above. */
  readonly kind: number;
  /** The user who created it (auth/user-quota.ts), if any. */
  readonly principal?: string | undefined;
}

/** A point-in-time copy of the columns. */
export interface LeaseColumns {
  readonly count: number;
  readonly idHigh: Uint32Array;
  readonly idLow: Uint32Array;
  readonly ttlMs: Float64Array;
  readonly dueMs: Float64Array;
  readonly kind: Uint8Array;
  /** Empty if no lease has a principal. */
  readonly principals: readonly (string | undefined)[];
}

interface PrincipalUsage {
  readonly principal: string;
  leases: number;
}

/** The records of a lease's keys. */
export interface LeaseRefs {
  readonly count: number;
  readonly refs: Iterable<RecordRef>;
}

const NO_LEASE_REFS: LeaseRefs = { count: 0, refs: [] };

/** All leases of one state, at most LEASES_MAX. */
export class LeaseTable {
  countWithKeys = 0;
  /** The longest time without an entry that extends no lease if a restart takes it for an outage. */
  maxIdleMs: number = Number.POSITIVE_INFINITY;
  readonly #slotShards: Map<string, number>[] = Array.from({ length: LEASE_TABLE_SHARDS }, () => new Map<string, number>());
  /**
   * A min-heap of slots, ordered by deadline. The first `#size` elements are in use, and the rest
   * are free slots.
   */
  #heap: Uint32Array = new Uint32Array(0);
  #heapIndex: Uint32Array = new Uint32Array(0);
  #idHigh: Uint32Array = new Uint32Array(0);
  #idLow: Uint32Array = new Uint32Array(0);
  #ttlMs: Float64Array = new Float64Array(0);
  #dueMs: Float64Array = new Float64Array(0);
  #kinds: Uint8Array = new Uint8Array(0);
  /** The newest record of the lease's only key, or 0 if it has none or several. */
  #singleRef: Float64Array = new Float64Array(0);
  /** The newest records of the keys, for a lease that has had more than one. */
  readonly #refSets: Map<number, RecordSet> = new Map();
  /** Indexed by slot. Extends only to the highest slot that has had a principal. */
  readonly #principals: (PrincipalUsage | undefined)[] = [];
  readonly #usageByPrincipal: Map<string, PrincipalUsage> = new Map();
  /** The number of leases that an outage extends, by the binary logarithm of their TTL. */
  readonly #extendableCounts = new Uint32Array(64);
  #size = 0;
  /**
   * True during a restore. The table then holds the leases of the final state, so none may be
   * removed while events are replayed.
   */
  #restoring = false;

  get count(): number {
    return this.#size;
  }

  /** Slots are numbered from 0. A lease keeps its slot, so iterating over them may be spread over time. */
  get slotCount(): number {
    return this.#heap.length;
  }

  /** Returns undefined for a free slot. */
  idAt(slot: number): string | undefined {
    return this.#heapIndex[slot] === NO_SLOT ? undefined : leaseFromWords(this.#idHigh[slot]!, this.#idLow[slot]!);
  }

  isImplicitAt(slot: number): boolean {
    return this.#kinds[slot] === LEASE_IMPLICIT;
  }

  isImplicit(id: string): boolean {
    const slot = this.#shard(id).get(id);
    return slot !== undefined && this.isImplicitAt(slot);
  }

  isDraining(id: string): boolean {
    const slot = this.#shard(id).get(id);
    return slot !== undefined && this.#kinds[slot] === LEASE_DRAINING;
  }

  countOf(principal: string): number {
    return this.#usageByPrincipal.get(principal)?.leases ?? 0;
  }

  principalOf(id: string): string | undefined {
    const slot = this.#shard(id).get(id);
    return slot === undefined ? undefined : this.#principals[slot]?.principal;
  }

  has(id: string): boolean {
    return this.#shard(id).has(id);
  }

  /**
   * Returns whether the lease exists and is not due. A due lease counts as expired even though its
   * keys are deleted slightly later.
   */
  isLive(id: string, clockMs: number): boolean {
    const slot = this.#shard(id).get(id);
    return slot !== undefined && this.#dueMs[slot]! > clockMs;
  }

  /** Returns the lease's TTL, or undefined if it does not exist. */
  ttlOf(id: string): number | undefined {
    const slot = this.#shard(id).get(id);
    return slot === undefined ? undefined : this.#ttlMs[slot]!;
  }

  /** Returns the lease's deadline on the lease clock, or undefined if it does not exist. */
  dueOf(id: string): number | undefined {
    const slot = this.#shard(id).get(id);
    return slot === undefined ? undefined : this.#dueMs[slot]!;
  }

  /**
   * Resets a live lease to its full TTL and returns that TTL. Returns 0 if the lease does not exist,
   * is already due or is draining, since such a lease cannot be renewed.
   */
  renew(id: string, clockMs: number): number {
    const slot = this.#shard(id).get(id);
    if (slot === undefined || this.#dueMs[slot]! <= clockMs || this.#kinds[slot] === LEASE_DRAINING) return 0;
    const ttlMs = this.#ttlMs[slot]!;
    this.#dueMs[slot] = leaseDeadline(clockMs, ttlMs);
    this.#siftDown(this.#siftUp(this.#heapIndex[slot]!));
    return ttlMs;
  }

  /** Extends the lease in this slot, if there is one, after an outage. */
  extendAt(slot: number, outageMs: number): void {
    if (this.#heapIndex[slot] === NO_SLOT) return;
    const extensionMs = outageExtensionMs(this.#kinds[slot]!, this.#ttlMs[slot]!, outageMs);
    if (extensionMs === 0) return;
    this.#dueMs[slot] = leaseDeadline(this.#dueMs[slot]!, extensionMs);
    this.#siftDown(this.#heapIndex[slot]!);
  }

  /** Stops the renewals of a granted lease. Returns false if there is no such lease. */
  drain(id: string): boolean {
    const slot = this.#shard(id).get(id);
    if (slot === undefined || this.#kinds[slot] === LEASE_IMPLICIT) return false;
    this.#countExtendable(slot, -1);
    this.#kinds[slot] = LEASE_DRAINING;
    return true;
  }

  /** The earliest deadline, or undefined if there are no leases. */
  get nextDue(): number | undefined {
    return this.#size === 0 ? undefined : this.#dueMs[this.#heap[0]!];
  }

  #countExtendable(slot: number, change: 1 | -1): void {
    if (this.#kinds[slot] !== LEASE_GRANTED) return;
    const counts = this.#extendableCounts;
    if ((counts[Math.floor(Math.log2(Math.max(1, this.#ttlMs[slot]!)))]! += change) > 1) return;
    const shortest = counts.findIndex((count) => count > 0);
    this.maxIdleMs = shortest < 0 ? Number.POSITIVE_INFINITY : 2 ** shortest / OUTAGE_TTL_DIVISOR;
  }

  /** Adds a lease. The ID must be new, and `count` must be below LEASES_MAX. */
  add(lease: NewLease): void {
    assert(!this.has(lease.id) && this.#size < LEASES_MAX, "an added lease must be new and within LEASES_MAX");
    if (this.#size === this.#heap.length) this.#grow();
    const at = this.#size++;
    const slot = this.#heap[at]!;
    this.#heapIndex[slot] = at;
    this.#shard(lease.id).set(lease.id, slot);
    this.#idHigh[slot] = leaseHigh(lease.id);
    this.#idLow[slot] = leaseLow(lease.id);
    this.#ttlMs[slot] = lease.ttlMs;
    this.#dueMs[slot] = lease.dueMs;
    this.#kinds[slot] = lease.kind;
    this.#countExtendable(slot, 1);
    this.#singleRef[slot] = 0;
    this.#siftUp(at);
    if (lease.principal !== undefined) this.#setPrincipal(slot, lease.principal);
  }

  #setPrincipal(slot: number, principal: string): void {
    const usage = this.#usageByPrincipal.get(principal) ?? { principal, leases: 0 };
    if (usage.leases++ === 0) this.#usageByPrincipal.set(principal, usage);
    while (this.#principals.length < slot) this.#principals.push(undefined);
    this.#principals[slot] = usage;
  }

  #clearPrincipal(slot: number): void {
    const usage = this.#principals[slot];
    if (usage === undefined) return;
    this.#principals[slot] = undefined;
    if (--usage.leases === 0) this.#usageByPrincipal.delete(usage.principal);
  }

  /**
   * Attaches a key to a lease. `ref` is the key's newest record and refers to this lease. Does
   * nothing if the lease does not exist.
   */
  attach(id: string, ref: RecordRef): void {
    const slot = this.#shard(id).get(id);
    if (slot === undefined) return;
    const set = this.#refSets.get(slot);
    if (set !== undefined) return set.add(ref);
    const singleRef = this.#singleRef[slot]!;
    if (singleRef === 0) {
      this.#singleRef[slot] = ref;
      this.countWithKeys++;
      return;
    }
    this.#singleRef[slot] = 0;
    const refSet = new RecordSet();
    refSet.add(singleRef);
    refSet.add(ref);
    this.#refSets.set(slot, refSet);
  }

  /**
   * Detaches a key from a lease. `ref` is the record that was just superseded. A lease created by a
   * put is removed with its last key.
   */
  detach(id: string, ref: RecordRef): void {
    const slot = this.#shard(id).get(id);
    if (slot === undefined) return;
    const set = this.#refSets.get(slot);
    if (set === undefined) {
      if (this.#singleRef[slot] !== ref) return;
      this.#singleRef[slot] = 0;
    } else {
      if (!set.delete(ref) || set.size > 0) return;
      this.#refSets.delete(slot);
    }
    this.countWithKeys--;
    if (this.#kinds[slot] === LEASE_IMPLICIT && !this.#restoring) this.#remove(id, slot);
  }

  /** Returns the first lease that is due at this clock reading, or undefined. */
  due(clockMs: number): string | undefined {
    if (this.#size === 0) return undefined;
    const slot = this.#heap[0]!;
    return this.#dueMs[slot]! <= clockMs ? leaseFromWords(this.#idHigh[slot]!, this.#idLow[slot]!) : undefined;
  }

  /** Removes the lease. Returns the newest records of its keys, in no particular order. */
  remove(id: string): LeaseRefs {
    const slot = this.#shard(id).get(id);
    assert(slot !== undefined, "a removed lease must exist");
    const refs = this.#refsOf(slot);
    this.#remove(id, slot);
    return refs;
  }

  /**
   * Returns the newest records of the lease's keys, in no particular order. The result is valid
   * until the next change.
   */
  refs(id: string): LeaseRefs {
    const slot = this.#shard(id).get(id);
    return slot === undefined ? NO_LEASE_REFS : this.#refsOf(slot);
  }

  copyColumns(): LeaseColumns {
    const length = this.#heap.length;
    const principals: (string | undefined)[] = [];
    const columns: LeaseColumns = {
      principals,
      count: this.#size,
      idHigh: new Uint32Array(this.#size),
      idLow: new Uint32Array(this.#size),
      ttlMs: new Float64Array(this.#size),
      dueMs: new Float64Array(this.#size),
      kind: new Uint8Array(this.#size),
    };
    for (let slot = 0, to = 0; slot < length; slot++) {
      if (this.#heapIndex[slot] === NO_SLOT) continue;
      columns.idHigh[to] = this.#idHigh[slot]!;
      columns.idLow[to] = this.#idLow[slot]!;
      columns.ttlMs[to] = this.#ttlMs[slot]!;
      columns.dueMs[to] = this.#dueMs[slot]!;
      columns.kind[to] = this.#kinds[slot]!;
      if (this.#usageByPrincipal.size > 0) principals.push(this.#principals[slot]?.principal);
      to++;
    }
    return columns;
  }

  /**
   * Starts a restore from a snapshot, during which leases are added and keys are attached and
   * detached. finishRestore() completes it.
   */
  beginRestore(): void {
    this.#restoring = true;
  }

  /**
   * Completes a restore. Returns false if a lease created by a put has no keys, which cannot happen
   * in a valid state.
   */
  finishRestore(): boolean {
    this.#restoring = false;
    for (let at = 0; at < this.#size; at++) {
      const slot = this.#heap[at]!;
      if (this.#kinds[slot] === LEASE_IMPLICIT && this.#singleRef[slot] === 0 && !this.#refSets.has(slot)) return false;
    }
    return true;
  }

  #refsOf(slot: number): LeaseRefs {
    const set = this.#refSets.get(slot);
    if (set !== undefined) return { count: set.size, refs: set.values() };
    const singleRef = this.#singleRef[slot]!;
    return singleRef === 0 ? NO_LEASE_REFS : { count: 1, refs: [singleRef] };
  }

  #shard(id: string): Map<string, number> {
    const low = leaseLow(id);
    return this.#slotShards[(low ^ (low >>> 16)) & (LEASE_TABLE_SHARDS - 1)]!;
  }

  #remove(id: string, slot: number): void {
    this.#shard(id).delete(id);
    this.#countExtendable(slot, -1);
    if (this.#usageByPrincipal.size > 0) this.#clearPrincipal(slot);
    if (this.#refSets.delete(slot) || this.#singleRef[slot] !== 0) this.countWithKeys--;
    this.#singleRef[slot] = 0;
    const at = this.#heapIndex[slot]!;
    const last = --this.#size;
    const moved = this.#heap[last]!;
    this.#heap[last] = slot;
    this.#heapIndex[slot] = NO_SLOT;
    if (at === last) return;
    this.#setHeapSlot(moved, at);
    this.#siftDown(this.#siftUp(at));
  }

  #grow(): void {
    const oldLength = this.#heap.length;
    const length = Math.max(16, oldLength * 2);
    this.#heap = grown(this.#heap, length);
    this.#heapIndex = grown(this.#heapIndex, length);
    this.#idHigh = grown(this.#idHigh, length);
    this.#idLow = grown(this.#idLow, length);
    this.#ttlMs = grown(this.#ttlMs, length);
    this.#dueMs = grown(this.#dueMs, length);
    this.#kinds = grown(this.#kinds, length);
    this.#singleRef = grown(this.#singleRef, length);
    for (let slot = oldLength; slot < length; slot++) {
      this.#heap[slot] = slot;
      this.#heapIndex[slot] = NO_SLOT;
    }
  }

  #isEarlier(left: number, right: number): boolean {
    const byDue = this.#dueMs[left]! - this.#dueMs[right]!;
    if (byDue !== 0) return byDue < 0;
    const byHigh = this.#idHigh[left]! - this.#idHigh[right]!;
    return byHigh !== 0 ? byHigh < 0 : this.#idLow[left]! < this.#idLow[right]!;
  }

  #setHeapSlot(slot: number, at: number): void {
    this.#heap[at] = slot;
    this.#heapIndex[slot] = at;
  }

  #siftUp(from: number): number {
    const slot = this.#heap[from]!;
    let at = from;
    while (at > 0) {
      const parent = (at - 1) >>> 1;
      const parentSlot = this.#heap[parent]!;
      if (!this.#isEarlier(slot, parentSlot)) break;
      this.#setHeapSlot(parentSlot, at);
      at = parent;
    }
    this.#setHeapSlot(slot, at);
    return at;
  }

  #siftDown(from: number): void {
    const slot = this.#heap[from]!;
    let at = from;
    for (;;) {
      let child = at * 2 + 1;
      if (child >= this.#size) break;
      if (child + 1 < this.#size && this.#isEarlier(this.#heap[child + 1]!, this.#heap[child]!)) child++;
      const childSlot = this.#heap[child]!;
      if (!this.#isEarlier(childSlot, slot)) break;
      this.#setHeapSlot(childSlot, at);
      at = child;
    }
    this.#setHeapSlot(slot, at);
  }
}

/** Returns how much of an outage does not count against a lease. */
export function outageExtensionMs(kind: number, ttlMs: number, outageMs: number): number {
  return kind === LEASE_GRANTED ? Math.max(0, outageMs - Math.ceil(ttlMs / OUTAGE_TTL_DIVISOR)) : 0;
}

/** Returns the deadline of a lease that is granted or renewed now. */
export function leaseDeadline(clockMs: number, ttlMs: number): number {
  return Math.min(clockMs + ttlMs, Number.MAX_SAFE_INTEGER);
}

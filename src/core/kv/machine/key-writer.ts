/**
 * Put, increment and delete: the one implementation behind both the single-key commands
 * (key-commands.ts) and the operations of a transaction (txn.ts). The callers differ in when they
 * check the preconditions, and in how they encode the results.
 *
 * A write has three steps, so that a transaction can check all of its writes before it applies any:
 * select() and then preparePut() or prepareIncrement(); checkLease(); and apply(). An increment is a
 * put of the sum.
 */
import { assert } from "../../assert.ts";
import { EMPTY_BYTES, mapKeyToBytes, type KeyInterval } from "../../bytes.ts";
import type { Caller } from "../auth/caller.ts";
import { getUserQuota, type UserQuota } from "../auth/user-quota.ts";
import type { RejectionCode, CommandRejection } from "../rejections.ts";
import { leaseDeadline, LEASE_IMPLICIT } from "../state/lease-table.ts";
import type { MvccStore } from "../state/mvcc-store.ts";
import type { RecordRef, Table, TableCursor } from "../table/table.ts";
import { checkNewLease } from "./lease-changes.ts";
import { TXN_COPY_BYTES_PER_RECORD_LOG2 } from "../../limits.ts";
import { LEASE_ORDINAL_MAX } from "../table/lease-id.ts";

/** The command that is writing. The leases of its puts take their IDs from its position in the log. */
export interface WritePosition {
  readonly index: number;
  readonly command: number;
  readonly clockMs: number;
  readonly caller: Caller | undefined;
}

/** Receives each record just before it is deleted, for a caller that wants the previous values. */
export interface PreviousSink {
  addKv(table: Table, ref: RecordRef): void;
}

/** One per state machine. Its fields describe the current write, so a write allocates nothing here. */
export class KeyWriter {
  key: Uint8Array = EMPTY_BYTES;
  /** Empty if the key keeps its value. */
  value: Uint8Array = EMPTY_BYTES;
  ignoreValue = false;
  /** The size of the value that the key keeps, or 0. */
  keptBytes = 0;
  /** The existing lease that the write attaches the key to. */
  lease: string | undefined = undefined;
  /** The new value of an incremented counter. */
  sum = 0;
  /** The number of keys that the current or last range deletion has deleted. */
  deleted = 0;
  readonly #data: MvccStore;
  readonly #position: WritePosition;
  #ttlMs: number | undefined = undefined;
  #ignoreLease = false;
  /** The key's live record, if the write depends on it. */
  #previousRef: RecordRef = 0;
  /** The lease for `#ttlMs`, once its ID has been chosen. */
  #newLeaseId: string | undefined = undefined;
  #quota: UserQuota | undefined = undefined;
  /** How many lease IDs have been chosen since rewind(), and where the search for the next one starts. */
  #newLeaseCount = 0;
  #leaseOrdinal = 0;
  #cursor: TableCursor | undefined = undefined;
  #previousSink: PreviousSink | undefined = undefined;

  constructor(data: MvccStore, position: WritePosition) {
    this.#data = data;
    this.#position = position;
  }

  /** Starts a pass over a command's writes. Every pass chooses the same lease IDs. */
  rewind(): void {
    this.#newLeaseCount = 0;
    this.#leaseOrdinal = 0;
  }

  /** Starts a write. At most one of `lease` and `ttlMs` is set. */
  select(key: Uint8Array, lease: string | undefined, ttlMs: number | undefined): void {
    this.key = key;
    this.lease = lease;
    this.#ttlMs = ttlMs;
    this.#newLeaseId = undefined;
  }

  /** If `value` is undefined, the key keeps its value. Only an existing key can keep its value or lease. */
  preparePut(value: Uint8Array | undefined, ignoreLease: boolean): "keyNotFound" | undefined {
    this.value = value ?? EMPTY_BYTES;
    this.ignoreValue = value === undefined;
    this.#ignoreLease = ignoreLease;
    this.keptBytes = 0;
    if (value !== undefined && !ignoreLease) return undefined;
    this.#previousRef = this.#data.live(this.key);
    if (this.#previousRef === 0) return "keyNotFound";
    if (value === undefined) this.keptBytes = this.#data.table.valueBytes(this.#previousRef);
    return undefined;
  }

  /** An existing key keeps its lease, so an increment does not extend its TTL. */
  prepareIncrement(by: number): RejectionCode | undefined {
    const previous = this.#data.live(this.key);
    const sum = counterSum(this.#data.table, previous, by);
    if (typeof sum === "string") return sum;
    if (previous !== 0) this.select(this.key, undefined, undefined);
    this.sum = sum;
    this.value = mapKeyToBytes(String(sum));
    this.ignoreValue = false;
    this.keptBytes = 0;
    this.#ignoreLease = previous !== 0;
    this.#previousRef = previous;
    return undefined;
  }

  /** Returns why the write cannot have its lease, or undefined. Counts the leases of earlier writes in this pass. */
  checkLease(): CommandRejection | undefined {
    const { lease } = this;
    if (lease !== undefined)
      return this.#data.leases.isLive(lease, this.#position.clockMs) ? undefined : { code: "leaseNotFound", lease };
    if (this.#ttlMs === undefined) return undefined;
    const id = this.#newLeaseId ?? this.#chooseLease();
    return checkNewLease(this.#data, id, this.#quota, this.#newLeaseCount);
  }

  /** Performs the prepared write. Returns the live record that it replaced, or 0. */
  apply(revision: number): RecordRef {
    const data = this.#data;
    const ttlMs = this.#ttlMs;
    let lease = this.#ignoreLease ? data.table.lease(this.#previousRef) : this.lease;
    if (ttlMs !== undefined) {
      lease = this.#newLeaseId ?? this.#chooseLease();
      const dueMs = leaseDeadline(this.#position.clockMs, ttlMs);
      data.leases.add({ id: lease, ttlMs, dueMs, kind: LEASE_IMPLICIT, principal: this.#quota?.owner });
    }
    // Copy a kept value, because the put would invalidate a view of it.
    const value = this.ignoreValue ? data.table.value(this.#previousRef).slice() : this.value;
    return data.put(this.key, value, revision, lease);
  }

  /** Drops the views of an entry that has been applied. */
  release(): void {
    this.key = EMPTY_BYTES;
    this.value = EMPTY_BYTES;
  }

  #chooseLease(): string {
    const data = this.#data;
    const { index, command, caller } = this.#position;
    this.#quota = getUserQuota(data.authStore, caller, "maxLeases");
    this.#newLeaseCount++;
    // Clients may choose lease IDs, and must not make this write fail by doing so.
    do this.#newLeaseId = data.leaseIdOf(index, command, this.#leaseOrdinal++);
    while (this.#leaseOrdinal <= LEASE_ORDINAL_MAX && data.leases.has(this.#newLeaseId));
    return this.#newLeaseId;
  }

  /** Deletes a key if it exists. Returns the number of keys deleted. */
  deleteKey(key: Uint8Array, revision: number, previous: PreviousSink | undefined): number {
    const ref = this.#data.live(key);
    if (ref === 0) return 0;
    this.#deleteRecord(ref, revision, previous);
    return 1;
  }

  get isDeleting(): boolean {
    return this.#cursor !== undefined;
  }

  /** Starts a range deletion. Call deleteSome() while `isDeleting` is true. */
  beginDeletion(interval: KeyInterval, previous: PreviousSink | undefined): void {
    assert(this.#cursor === undefined, "one range is deleted at a time");
    this.#cursor = this.#data.table.cursor(interval, "ascending");
    this.#previousSink = previous;
    this.deleted = 0;
  }

  /** Deletes up to `budget` keys of the range, and returns the remaining budget. */
  deleteSome(initialBudget: number, revision: number): number {
    const cursor = this.#cursor;
    const previous = this.#previousSink;
    assert(cursor !== undefined, "a range deletion has begun");
    for (let budget = initialBudget; budget > 0; budget--) {
      const ref = cursor.next();
      if (ref === 0) {
        this.#cursor = undefined;
        this.#previousSink = undefined;
        return budget - 1;
      }
      if (previous !== undefined) budget -= this.#data.table.valueBytes(ref) >>> TXN_COPY_BYTES_PER_RECORD_LOG2;
      this.#deleteRecord(ref, revision, previous);
      this.deleted++;
    }
    return 0;
  }

  #deleteRecord(ref: RecordRef, revision: number, previous: PreviousSink | undefined): void {
    previous?.addKv(this.#data.table, ref);
    this.#data.delete(ref, revision, "request");
  }
}

// Counters are integers stored as decimal text, such as "42" or "-7", so that any client can read
// and set them. They are restricted to safe integers, for which addition is exact.

const MINUS = 0x2d;
const ZERO = 0x30;
/** The number of digits in the largest safe integer. */
const DIGITS_MAX = 16;

/**
 * Returns a live record's counter plus `by`, or the reason that it cannot be incremented. A `ref`
 * of 0 means a missing key, which counts as 0.
 */
function counterSum(table: Table, ref: RecordRef, by: number): number | "notCounter" | "counterRange" {
  const current = ref === 0 ? 0 : parseCounter(table.value(ref));
  if (current === undefined) return "notCounter";
  return Number.isSafeInteger(current) && Number.isSafeInteger(current + by) ? current + by : "counterRange";
}

function parseCounter(value: Uint8Array): number | undefined {
  const signLength = value[0] === MINUS ? 1 : 0;
  if (value.length === signLength || value.length > signLength + DIGITS_MAX) return undefined;
  let counter = 0;
  for (let i = signLength; i < value.length; i++) {
    const digit = value[i]! - ZERO;
    if (digit < 0 || digit > 9) return undefined;
    counter = counter * 10 + digit;
  }
  // Unlike negation, subtraction never yields negative zero.
  return signLength === 1 ? 0 - counter : counter;
}

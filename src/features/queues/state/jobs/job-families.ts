/**
 * The records that tie a parent job to its children, in any queues. They belong to the parent's queue, and are in its list
 * FAMILIES. A family's ID is a sequence number, so a later job with the parent's ID does not inherit its children.
 *
 *   d FAMILY         f64 the family's ID | f64 the size of its other records. Its rank is the ID, or 0 once the parent is gone.
 *   d FAMILY CHILD   a copy of the child's result or error. Its rank is the ID, plus one, plus its state. CHILD is a reference.
 *
 * A child affects its parent only through such a record, whose creation requires permission on both queues. Whether children are
 * pending is read from the list, so there is no counter that could start a parent early.
 *
 * The rows of a job's log are a second family (job-logs.ts), so they are measured and removed in the same way.
 */
import { ByteWriter, EMPTY_BYTES } from "../../../../core/bytes.ts";
import { isCount } from "../../../../core/count.ts";
import type { RecordRef } from "../../../../core/kv/table/table.ts";
import { beginRecord, HEADER_BYTES, recordBytes, recordKey } from "../../../../core/kv/unversioned/record-format.ts";
import { maxQueueBytes, RESERVE_FACTOR, UNFINISHED_JOBS } from "../policies/queue-budget.ts";
import { beginPlain, FAMILIES, TAG_CHILD, TYPE_CHILD, type JobRecord } from "../records/queue-records.ts";
import type { QueueStore, StoredQueue } from "../records/queue-store.ts";
import { assert } from "../../../../core/assert.ts";
import { CHILD_STATES, type ChildState } from "../../commands/job-commands.ts";

export { CHILD_STATES, type ChildState };

export const FAMILY_ID_BYTES = 8;
const ORPHANED = 0;
/** The result or error was not copied, for lack of space. */
const FLAG_DROPPED = 1;
/** A deleted parent takes this many records with it. Maintenance removes the others. Replicated. */
const INLINE_SWEEP_RECORDS = 8;

export interface ChildRecord {
  readonly reference: Uint8Array;
  readonly value: Uint8Array;
  readonly isDropped: boolean;
}

export function rankOfChildren(family: number, state: ChildState): number {
  return family + 1 + CHILD_STATES.indexOf(state);
}

export class JobFamilies {
  readonly #store: QueueStore;
  readonly #name = new ByteWriter();

  constructor(store: QueueStore) {
    this.#store = store;
  }

  /** Returns the ID of a new family. Its ranks are skipped in the sequence. */
  create(queue: StoredQueue): number {
    const { records } = this.#store;
    const family = records.sequence + 1;
    records.sequence += CHILD_STATES.length;
    this.#saveHead(queue, family, family, 0);
    return family;
  }

  /** Returns the logical size of the children's records. */
  sizeOf(queue: StoredQueue, family: number): number {
    const ref = family === 0 ? 0 : this.#find(queue, family, EMPTY_BYTES);
    return ref === 0 ? 0 : this.#readHead(ref).bytes;
  }

  /** Must follow every change to the size of the family's records. */
  resize(queue: StoredQueue, family: number, growthBytes: number): void {
    assert(family !== 0, "a family is created before its first record");
    if (growthBytes !== 0) this.#saveHead(queue, family, family, this.sizeOf(queue, family) + growthBytes);
  }

  /** Returns what a finished job is charged for its families. */
  chargeOf(queue: StoredQueue, { family, log }: JobRecord): number {
    return Math.min(this.sizeOf(queue, family) + this.sizeOf(queue, log), 2 ** 31);
  }

  /** Returns the first child in this state, or 0. */
  first({ id }: StoredQueue, family: number, state: ChildState): RecordRef {
    const { records } = this.#store;
    const rank = rankOfChildren(family, state);
    const ref = family === 0 ? 0 : records.seek(id + FAMILIES, rank);
    return ref !== 0 && records.header(ref).rank === rank ? ref : 0;
  }

  hasOnePending(queue: StoredQueue, family: number): boolean {
    const first = this.first(queue, family, "pending");
    return first !== 0 && first === this.#store.records.last(queue.id + FAMILIES, rankOfChildren(family, "pending"));
  }

  stateOf(queue: StoredQueue, family: number, child: Uint8Array): ChildState | undefined {
    const ref = family === 0 || child.length === 0 ? 0 : this.#find(queue, family, child);
    return ref === 0 ? undefined : CHILD_STATES[this.#store.records.header(ref).rank - family - 1];
  }

  read(queue: StoredQueue, ref: RecordRef): ChildRecord {
    const { records } = this.#store;
    return {
      reference: this.#store.nameOf(queue, ref).subarray(FAMILY_ID_BYTES),
      value: records.value(ref).subarray(HEADER_BYTES),
      isDropped: records.header(ref).flags === FLAG_DROPPED,
    };
  }

  /** Adds a child, or changes its state. Its end must always be recorded, so a value that does not fit is dropped instead. */
  put(queue: StoredQueue, family: number, child: Uint8Array, state: ChildState, value: Uint8Array = EMPTY_BYTES): void {
    const { records, data, context } = this.#store;
    assert(child.length > 0, "a child has a reference, which tells its record from the head of its family");
    assert(state !== "pending" || value.length === 0, "a pending child has neither a result nor an error");
    const before = this.bytesOf(this.#find(queue, family, child));
    const key = this.#keyOf(queue, family, child);
    const fits =
      value.length === 0 ||
      (value.length <= data.budget.spareBytes(UNFINISHED_JOBS) &&
        this.#store.usedBytes(queue) / RESERVE_FACTOR + value.length <= maxQueueBytes(data.budget, value.length) &&
        (!data.usageCounters.isActive || !data.checkUsageGrowth(key, { keys: 0, bytes: value.length }, context.user)));
    const position = { list: queue.id + FAMILIES, rank: rankOfChildren(family, state), tiebreak: records.sequence + 1 };
    const writer = beginRecord({ type: TYPE_CHILD, flags: fits ? 0 : FLAG_DROPPED, extraBytes: 0, ...position });
    if (fits) writer.raw(value);
    const growth = recordBytes(key.length, writer.length) - before;
    records.put(key, writer.written());
    this.resize(queue, family, growth);
  }

  remove(queue: StoredQueue, family: number, child: Uint8Array): void {
    const ref = this.#find(queue, family, child);
    if (ref === 0) return;
    const bytes = this.bytesOf(ref);
    this.#store.records.delete(ref);
    this.resize(queue, family, -bytes);
  }

  /** Discards the family of a job that has been deleted. */
  drop(queue: StoredQueue, family: number): void {
    if (this.#sweep(queue, family, INLINE_SWEEP_RECORDS)) this.#store.deleteIfPresent(this.#keyOf(queue, family, EMPTY_BYTES));
    else this.#saveHead(queue, family, ORPHANED, 0);
  }

  hasOrphans({ id }: StoredQueue): boolean {
    return this.#store.records.firstRank(id + FAMILIES) === ORPHANED;
  }

  /** Removes up to `maxRecords` records of one family whose parent is gone. */
  sweepOrphans(queue: StoredQueue, maxRecords: number): void {
    if (!this.hasOrphans(queue)) return;
    const { records } = this.#store;
    const head = records.seek(queue.id + FAMILIES);
    if (this.#sweep(queue, this.#readHead(head).family, maxRecords)) records.delete(head);
  }

  /** Returns whether no child is left. */
  #sweep({ id }: StoredQueue, family: number, maxRecords: number): boolean {
    const { records } = this.#store;
    for (let i = 0; ; i++) {
      const ref = records.seek(id + FAMILIES, family + 1);
      if (ref === 0 || records.header(ref).rank > family + CHILD_STATES.length) return true;
      if (i === maxRecords) return false;
      records.delete(ref);
    }
  }

  /** Only a corrupt snapshot has numbers that are no counts. */
  #readHead(ref: RecordRef): { readonly family: number; readonly bytes: number } {
    const reader = this.#store.records.read(ref);
    reader.skip(HEADER_BYTES);
    const family = reader.f64();
    const bytes = reader.f64();
    return { family: isCount(family) ? family : 0, bytes: isCount(bytes) ? bytes : 0 };
  }

  #saveHead(queue: StoredQueue, family: number, rank: number, bytes: number): void {
    const { records } = this.#store;
    const writer = beginPlain(TYPE_CHILD, queue.id + FAMILIES, rank, records.sequence + 1);
    writer.f64(family);
    writer.f64(Math.max(0, bytes));
    records.put(this.#keyOf(queue, family, EMPTY_BYTES), writer.written());
  }

  bytesOf(ref: RecordRef): number {
    const { records } = this.#store;
    return ref === 0 ? 0 : recordBytes(records.key(ref).length, records.value(ref).length);
  }

  #find(queue: StoredQueue, family: number, child: Uint8Array): RecordRef {
    return this.#store.records.find(this.#keyOf(queue, family, child));
  }

  #keyOf({ prefix }: StoredQueue, family: number, child: Uint8Array): Uint8Array {
    const name = this.#name;
    name.length = 0;
    name.f64(family);
    name.raw(child);
    return recordKey(prefix, TAG_CHILD, name.written());
  }
}

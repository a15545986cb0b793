/**
 * Unversioned records, called entries here, that expire at a deadline. A prefix's entries are in its own lists, ordered by
 * (deadline, sequence number). While it has entries, a prefix also has a head record in a shared list of timers, ordered by (time
 * of its next work, prefix ID).
 *
 * An entry past its deadline counts as absent, so the timer may fire late and remove many entries at once.
 */
import { assert } from "../../assert.ts";
import type { ByteWriter } from "../../bytes.ts";
import { isCount } from "../../count.ts";
import type { RecordRef } from "../table/table.ts";
import * as format from "./record-format.ts";
import type { UnversionedStore } from "./unversioned-store.ts";

/** An idle prefix removes its expired entries this much later, so that one log entry removes many. Replicated. */
export const EXPIRY_SLACK_MS = 1_000;
/** The number of entries that one step of maintenance removes, before other prefixes get their turn. Replicated. */
export const EXPIRY_STEP_ENTRIES = 128;

/** The tags and types of one kind of head and entry, and the list of timers whose clock their deadlines refer to. */
export interface ExpiringKind {
  readonly headTag: number;
  readonly headType: number;
  readonly entryTag: number;
  readonly entryType: number;
  readonly timers: number;
  /** The number of consecutive lists that hold a prefix's entries. Entries are removed from the earlier lists first. */
  readonly lists: number;
}

/** The first list of entries, relative to the prefix's ID. */
const ENTRIES = 8;

export class ExpiringEntries {
  readonly #records: UnversionedStore;
  readonly #kind: ExpiringKind;
  readonly #beforeDelete: ((ref: RecordRef) => void) | undefined;

  /** `beforeDelete` is called for each entry that this object deletes. */
  constructor(records: UnversionedStore, kind: ExpiringKind, beforeDelete?: (ref: RecordRef) => void) {
    this.#beforeDelete = beforeDelete;
    this.#records = records;
    this.#kind = kind;
  }

  /** Returns the entry, even if it has expired, or 0. */
  find(prefix: Uint8Array, name: Uint8Array): RecordRef {
    return this.#records.find(format.recordKey(prefix, this.#kind.entryTag, name));
  }

  /** Returns the first list of the prefix's entries, or NO_LIST if it has none. */
  listOf(prefix: Uint8Array): number {
    const ref = this.#findHead(prefix);
    return ref === 0 ? format.NO_LIST : this.#records.header(ref).tiebreak + ENTRIES;
  }

  /**
   * Creates or updates the head, so that its timer covers this deadline, and returns its list. Must be called
   * before an entry is created, or its deadline is brought forward.
   */
  schedule(prefix: Uint8Array, deadline: number): number {
    const records = this.#records;
    const ref = this.#findHead(prefix);
    const header = ref === 0 ? undefined : records.header(ref);
    const id = header?.tiebreak ?? records.createPrefixId();
    // Move the timer only if it is much too late. Otherwise a series of ever earlier deadlines would rewrite the head each time.
    if (header === undefined || header.rank > deadline + 2 * EXPIRY_SLACK_MS)
      records.put(format.recordKey(prefix, this.#kind.headTag), this.#encodeHead(id, deadline + EXPIRY_SLACK_MS));
    return id + ENTRIES;
  }

  /**
   * Schedules the deadline, and starts the value of an entry in the prefix's list at `position`. Its tiebreak is the next
   * sequence number, so it must be the next record that is written.
   */
  begin(prefix: Uint8Array, position: number, deadline: number, userHash = 0, flags = 0): ByteWriter {
    assert(position >= 0 && position < this.#kind.lists, "every entry is in a list of its prefix, or it would never expire");
    const list = this.schedule(prefix, deadline) + position;
    const tiebreak = this.#records.sequence + 1;
    return format.beginRecord({ type: this.#kind.entryType, flags, userHash, extraBytes: 0, list, rank: deadline, tiebreak });
  }

  delete(prefix: Uint8Array, ref: RecordRef): void {
    this.#beforeDelete?.(ref);
    this.#records.delete(ref);
    this.#deleteIfEmpty(this.#findHead(prefix));
  }

  /** Deletes up to `maxEntries` entries whose deadlines are not after `throughMs`. Returns how many were live at `nowMs`. */
  deleteFirst(prefix: Uint8Array, maxEntries: number, throughMs: number, nowMs: number): number {
    const list = this.listOf(prefix);
    const live = list === format.NO_LIST ? 0 : this.#deleteFirst(list, maxEntries, throughMs, nowMs);
    this.#deleteIfEmpty(this.#findHead(prefix));
    return live;
  }

  /** Handles a head whose timer is due. */
  onTimer(ref: RecordRef, nowMs: number): void {
    const id = this.#records.header(ref).tiebreak;
    this.#deleteFirst(id + ENTRIES, EXPIRY_STEP_ENTRIES, nowMs, nowMs);
    if (this.#deleteIfEmpty(ref)) return;
    const first = Math.min(...Array.from({ length: this.#kind.lists }, (_, at) => this.#records.firstRank(id + ENTRIES + at)));
    // A prefix with more work goes behind the others that are due.
    this.#records.replace(ref, this.#encodeHead(id, first <= nowMs ? nowMs : first + EXPIRY_SLACK_MS));
  }

  #deleteFirst(firstList: number, maxEntries: number, throughMs: number, nowMs: number): number {
    const records = this.#records;
    let live = 0;
    for (let list = firstList, deleted = 0; list < firstList + this.#kind.lists; list++)
      for (; deleted < maxEntries; deleted++) {
        const ref = records.seek(list);
        if (ref === 0) break;
        const deadline = records.header(ref).rank;
        if (deadline > throughMs) break;
        if (deadline > nowMs) live++;
        this.#beforeDelete?.(ref);
        records.delete(ref);
      }
    return live;
  }

  #deleteIfEmpty(headRef: RecordRef): boolean {
    if (headRef === 0) return false;
    const list = this.#records.header(headRef).tiebreak + ENTRIES;
    const isEmpty = this.#records.countOf(list, list + this.#kind.lists - 1) === 0;
    if (isEmpty) this.#records.delete(headRef);
    return isEmpty;
  }

  #findHead(prefix: Uint8Array): RecordRef {
    return this.#records.find(format.recordKey(prefix, this.#kind.headTag));
  }

  #encodeHead(id: number, dueAt: number): Uint8Array {
    const { headType: type, timers: list } = this.#kind;
    return format.beginRecord({ type, flags: 0, extraBytes: 0, list, rank: dueAt, tiebreak: id }).written();
  }
}

/** Returns the first list of entries of the prefix with this ID, which is the tiebreak of its head. */
export function firstListOf(id: number): number {
  return id + ENTRIES;
}

/** Returns the position of an entry's list among those of its prefix. */
export function entryListOf(list: number): number {
  return (list % format.LISTS_PER_PREFIX) - ENTRIES;
}

/** Returns which record of this kind a snapshot's record is, if its header is valid. The caller checks an entry's body. */
export function classifyRecord(
  kind: ExpiringKind,
  record: format.SnapshotRecord,
  tag: number | undefined = record.tag,
): "head" | "entry" | undefined {
  const { type, extraBytes, list, rank, tiebreak } = record.header;
  if (extraBytes !== 0 || !isCount(rank) || tiebreak === 0) return undefined;
  const position = entryListOf(list);
  if (tag === kind.entryTag && type === kind.entryType)
    return list > format.LISTS_PER_PREFIX && isCount(position) && position < kind.lists ? "entry" : undefined;
  const isBare = record.nameBytes === 0 && record.valueBytes === format.HEADER_BYTES && tiebreak % format.LISTS_PER_PREFIX === 0;
  return tag === kind.headTag && type === kind.headType && list === kind.timers && isBare ? "head" : undefined;
}

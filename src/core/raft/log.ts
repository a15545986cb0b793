/**
 * A member's view of the Raft log (Raft 5.3). It tracks the term of every index as runs of equal
 * terms, keeps the newest entries in memory, and tracks which entries have been submitted to the
 * disk and which have been persisted. It performs no I/O and does not decide what is committed.
 *
 *   firstIndex - 1 <= lastIndex; terms are known from firstIndex - 1 to lastIndex
 *   entries in memory are contiguous, [memoryFirst, lastIndex], and stay until committed and persisted
 *   persistedIndex <= lastIndex
 */
import { assert } from "../assert.ts";
import type { Entry } from "./entry.ts";
import type { PersistedTo, RecoveredLog } from "./ready.ts";

/** A write that has been submitted to the disk but not yet confirmed. */
interface PendingWrite {
  readonly index: number;
  readonly term: number;
  /**
   * The index through which the log still matches this write and the ones before it. Lowered when
   * later entries overwrite some of theirs.
   */
  validThrough: number;
}

const NO_ENTRIES: readonly Entry[] = [];

export class RaftLog {
  #firstIndex: number;
  #lastIndex: number;
  #persistedIndex: number;
  /** The in-memory entries start at position `#head` of this array. Earlier positions are empty. */
  #entries: (Entry | undefined)[] = [];
  #head = 0;
  #memoryFirst: number;
  #memoryBytes = 0;
  /**
   * Runs of equal terms: #runTerms[i] applies from index #runStarts[i] up to the next start. Both
   * arrays are ascending, and the first run covers firstIndex - 1.
   */
  #runStarts: number[] = [];
  #runTerms: number[] = [];
  /** The index of the first entry not yet submitted to the disk. */
  #unsavedFrom: number;
  /** In-flight writes in submission order. There are as many as the caller leaves unconfirmed. */
  #pendingWrites: PendingWrite[] = [];
  /**
   * All entries through this index are committed and persisted, or were recovered at startup.
   * `#unsettledBytes` is the size of the entries after it.
   */
  #settledIndex: number;
  #unsettledBytes = 0;
  /** The cached result of the last slice(). Followers that are in sync all request the same entries. */
  #cachedSlice: readonly Entry[] = NO_ENTRIES;
  #maxCachedSliceBytes = 0;

  constructor(recovered: RecoveredLog) {
    const { base, firstIndex, lastIndex, terms, tail } = recovered;
    assert(firstIndex >= 1 && firstIndex <= base.lastIncludedIndex + 1, "the recovered log must start at or before its base");
    assert(lastIndex >= base.lastIncludedIndex, "the recovered log must reach its base");
    this.#firstIndex = firstIndex;
    this.#lastIndex = lastIndex;
    this.#persistedIndex = lastIndex;
    this.#settledIndex = lastIndex;
    this.#unsavedFrom = lastIndex + 1;
    this.#memoryFirst = lastIndex + 1 - tail.length;
    for (const run of terms) {
      const last = this.#runStarts.length - 1;
      if (last >= 0) {
        assert(run.index > (this.#runStarts[last] as number), "recovered term runs must be in ascending index order");
        assert(run.term >= (this.#runTerms[last] as number), "recovered terms must not decrease");
        if (run.term === this.#runTerms[last]) continue;
      }
      this.#runStarts.push(run.index);
      this.#runTerms.push(run.term);
    }
    assert(
      this.#runStarts.length > 0 && (this.#runStarts[0] as number) <= firstIndex - 1,
      "the recovered term runs must cover the base",
    );
    assert(
      tail.length > 0 || lastIndex === base.lastIncludedIndex,
      "the recovered tail must include the last entry after the base",
    );
    for (const [i, entry] of tail.entries()) {
      assert(
        entry.index === this.#memoryFirst + i && entry.term === this.termAt(entry.index),
        "the recovered tail must match the term runs",
      );
      this.#entries.push(entry);
      this.#memoryBytes += entry.record.byteLength;
    }
    assert(this.termAt(base.lastIncludedIndex) === base.lastIncludedTerm, "the recovered log must match the term of its base");
  }

  get firstIndex(): number {
    return this.#firstIndex;
  }

  get lastIndex(): number {
    return this.#lastIndex;
  }

  get lastTerm(): number {
    return this.#runTerms[this.#runTerms.length - 1] as number;
  }

  get persistedIndex(): number {
    return this.#persistedIndex;
  }

  /** The first index whose entry is in memory, or lastIndex + 1 if there is none. */
  get memoryFirst(): number {
    return this.#memoryFirst;
  }

  get memoryBytes(): number {
    return this.#memoryBytes;
  }

  /** Total size of the entries that are not yet both committed and persisted. */
  get unsettledBytes(): number {
    return this.#unsettledBytes;
  }

  get hasUnsaved(): boolean {
    return this.#unsavedFrom <= this.#lastIndex;
  }

  /** Returns the term of an index, or undefined below firstIndex - 1 and above lastIndex. */
  termAt(index: number): number | undefined {
    if (!(index >= this.#firstIndex - 1 && index <= this.#lastIndex)) return undefined;
    return this.#runTerms[this.#runOf(index)];
  }

  /** Returns the entry, or undefined if it is not in memory. */
  entryAt(index: number): Entry | undefined {
    if (!(index >= this.#memoryFirst && index <= this.#lastIndex)) return undefined;
    return this.#entries[this.#head + index - this.#memoryFirst];
  }

  /**
   * Returns the largest index at or below `index` whose term is at most `term`.
   *
   * This is the first candidate for a match with a log that has `term` at `index`. Backtracking
   * this way takes one message per conflicting term instead of one per entry (Raft 5.3). An index
   * that this log has already discarded is returned unchanged.
   */
  lastWithTermAtMost(index: number, term: number): number {
    if (index < this.#firstIndex - 1) return index;
    let end = Math.min(index, this.#lastIndex);
    for (let run = this.#runOf(end); run >= 0; run--) {
      if ((this.#runTerms[run] as number) <= term) return Math.max(end, this.#firstIndex - 1);
      end = (this.#runStarts[run] as number) - 1;
    }
    return this.#firstIndex - 2;
  }

  append(entry: Entry): void {
    assert(entry.index === this.#lastIndex + 1, "appended entries must be contiguous");
    assert(entry.term >= this.lastTerm, "terms must not decrease along the log");
    if (entry.term !== this.lastTerm) {
      this.#runStarts.push(entry.index);
      this.#runTerms.push(entry.term);
    }
    this.#entries.push(entry);
    this.#lastIndex = entry.index;
    this.#memoryBytes += entry.record.byteLength;
    this.#unsettledBytes += entry.record.byteLength;
    this.#cachedSlice = NO_ENTRIES;
  }

  /** Removes the entry at `from` and all that follow it. */
  truncate(from: number): void {
    assert(from >= this.#firstIndex && from <= this.#lastIndex, "the truncation index must be within the log");
    const memoryFrom = Math.max(from, this.#memoryFirst);
    for (let index = memoryFrom; index <= this.#lastIndex; index++) {
      const bytes = (this.#entries[this.#head + index - this.#memoryFirst] as Entry).record.byteLength;
      this.#memoryBytes -= bytes;
      if (index > this.#settledIndex) this.#unsettledBytes -= bytes;
    }
    this.#entries.length = this.#head + memoryFrom - this.#memoryFirst;
    this.#memoryFirst = Math.min(this.#memoryFirst, from);
    while ((this.#runStarts[this.#runStarts.length - 1] as number) >= from) {
      this.#runStarts.pop();
      this.#runTerms.pop();
    }
    this.#lastIndex = from - 1;
    this.#persistedIndex = Math.min(this.#persistedIndex, from - 1);
    this.#settledIndex = Math.min(this.#settledIndex, from - 1);
    this.#unsavedFrom = Math.min(this.#unsavedFrom, from);
    // From this index on, the disk will overwrite what these writes contain, even if the new entry
    // has the same index and term.
    for (const write of this.#pendingWrites) write.validThrough = Math.min(write.validThrough, from - 1);
    this.#cachedSlice = NO_ENTRIES;
  }

  /** Returns the entries not yet submitted to the disk, and marks them as submitted. */
  takeUnsaved(): readonly Entry[] {
    if (!this.hasUnsaved) return NO_ENTRIES;
    const entries = this.#copy(this.#unsavedFrom, this.#lastIndex);
    this.#unsavedFrom = this.#lastIndex + 1;
    this.#pendingWrites.push({ index: this.#lastIndex, term: this.lastTerm, validThrough: this.#lastIndex });
    return entries;
  }

  /**
   * Records that the write ending with this entry, and thus every earlier write, has been
   * persisted.
   *
   * Index and term alone do not identify a write:
   *
   * 1. Entry (5, term 2) is submitted to the disk. (5, term 3) overwrites it, and the leader of
   *    term 4 then overwrites that with its own copy of (5, term 2).
   * 2. The disk confirms the first write. The confirmation matches an entry that is in the log
   *    again, but the disk is about to overwrite the confirmed bytes.
   *
   * A confirmation therefore applies to the oldest write that it matches, and only to the part of
   * that write that has not been overwritten since.
   */
  onPersisted({ index, term }: PersistedTo): void {
    const at = this.#pendingWrites.findIndex((write) => write.index === index && write.term === term);
    const write = this.#pendingWrites[at];
    if (write === undefined) return;
    this.#pendingWrites.splice(0, at + 1);
    const through = Math.min(index, write.validThrough);
    if (through > this.#persistedIndex) this.#persistedIndex = through;
  }

  /** Records that all entries through this index are committed and persisted. */
  settle(index: number): void {
    while (this.#settledIndex < index) {
      this.#settledIndex++;
      const entry = this.entryAt(this.#settledIndex);
      assert(entry !== undefined, "an entry must stay in memory until it is committed and persisted");
      this.#unsettledBytes -= entry.record.byteLength;
    }
  }

  /**
   * Evicts entries up to `through` from memory, oldest first, while the in-memory entries exceed
   * `maxBytes`.
   */
  release(through: number, maxBytes: number): void {
    const last = Math.min(through, this.#persistedIndex, this.#settledIndex);
    while (this.#memoryBytes > maxBytes && this.#memoryFirst <= last) this.#dropFirst();
  }

  /** Records that the log on disk now starts after this index. */
  discard(through: number): void {
    if (through < this.#firstIndex) return;
    assert(through < this.#unsavedFrom, "only entries submitted to the disk may be discarded");
    // A snapshot on disk covers these entries, even if their own write is unconfirmed.
    this.#persistedIndex = Math.max(this.#persistedIndex, through);
    this.settle(through);
    this.#firstIndex = through + 1;
    while (this.#memoryFirst <= through && this.#memoryFirst <= this.#lastIndex) this.#dropFirst();
    const first = this.#runOf(through);
    this.#runStarts.splice(0, first);
    this.#runTerms.splice(0, first);
  }

  /** Restarts the log after a snapshot. Nothing of the old log remains, on disk or in memory. */
  reset(base: { readonly index: number; readonly term: number }): void {
    this.#firstIndex = base.index + 1;
    this.#lastIndex = base.index;
    this.#persistedIndex = base.index;
    this.#settledIndex = base.index;
    this.#unsavedFrom = base.index + 1;
    this.#memoryFirst = base.index + 1;
    this.#entries = [];
    this.#head = 0;
    this.#memoryBytes = 0;
    this.#unsettledBytes = 0;
    this.#runStarts = [base.index];
    this.#runTerms = [base.term];
    this.#pendingWrites = [];
    this.#cachedSlice = NO_ENTRIES;
  }

  /**
   * Returns in-memory entries from `from` to at most `through`, limited to `maxBytes` but always
   * including the first entry. The result is empty if `from` is not in memory.
   */
  slice(from: number, through: number, maxBytes: number): readonly Entry[] {
    if (!(from >= this.#memoryFirst)) return NO_ENTRIES;
    const last = Math.min(through, this.#lastIndex);
    if (!(from <= last)) return NO_ENTRIES;
    const cached = this.#cachedSlice;
    if (last === this.#lastIndex && maxBytes === this.#maxCachedSliceBytes && cached[0]?.index === from) return cached;
    let bytes = (this.entryAt(from) as Entry).record.byteLength;
    let end = from;
    while (end < last) {
      bytes += (this.entryAt(end + 1) as Entry).record.byteLength;
      if (bytes > maxBytes) break;
      end++;
    }
    const entries = this.#copy(from, end);
    if (last === this.#lastIndex) {
      this.#cachedSlice = entries;
      this.#maxCachedSliceBytes = maxBytes;
    }
    return entries;
  }

  #copy(from: number, through: number): readonly Entry[] {
    const start = this.#head + from - this.#memoryFirst;
    return this.#entries.slice(start, start + through - from + 1) as Entry[];
  }

  #dropFirst(): void {
    this.#memoryBytes -= (this.#entries[this.#head] as Entry).record.byteLength;
    this.#entries[this.#head] = undefined;
    this.#head++;
    this.#memoryFirst++;
    if (this.#head > 1_024 && this.#head * 2 > this.#entries.length) {
      this.#entries.splice(0, this.#head);
      this.#head = 0;
    }
    if (this.#cachedSlice.length > 0 && (this.#cachedSlice[0] as Entry).index < this.#memoryFirst) this.#cachedSlice = NO_ENTRIES;
  }

  /**
   * Returns the run that contains an index at or above firstIndex - 1. Checks the last run first,
   * since most lookups are for recent entries.
   */
  #runOf(index: number): number {
    let high = this.#runStarts.length - 1;
    if ((this.#runStarts[high] as number) <= index) return high;
    let low = 0;
    while (low < high) {
      const middle = (low + high + 1) >> 1;
      if ((this.#runStarts[middle] as number) <= index) low = middle;
      else high = middle - 1;
    }
    return low;
  }
}

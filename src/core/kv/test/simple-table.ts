/**
 * A reference table, built from a Map of arrays and a sorted key list, that serves every query with
 * a full scan. It is the model for the packed table and the table used in tests of higher layers.
 * It is slow, cannot be shared between threads, and is not shipped.
 */
import { assert } from "../../assert.ts";
import type { DeletionCause, RecordRef, Table, TableCursor } from "../table/table.ts";
import type { KeyInterval } from "../../bytes.ts";

/** Equal to the packed table's RECORD_OVERHEAD_BYTES and EVENT_BYTES. */
const RECORD_BYTES = 64;
const EVENT_BYTES = 16;

interface SimpleRecord {
  readonly ref: RecordRef;
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly revision: number;
  readonly createRevision: number;
  readonly version: number;
  readonly lease: string | undefined;
  readonly cause: DeletionCause | undefined;
}

/**
 * Returns a negative number if `left` sorts first. Bytes compare as unsigned, and a prefix sorts
 * before the longer key.
 */
export function compareKeys(left: Uint8Array, right: Uint8Array): number {
  const shared = Math.min(left.length, right.length);
  for (let i = 0; i < shared; i++) {
    if (left[i] !== right[i]) return left[i]! - right[i]!;
  }
  return left.length - right.length;
}

/** Returns the logical size of all keys and records that a table retains. */
export function retainedBytesOf(table: Table): number {
  const cursor = table.cursor({ start: new Uint8Array(0), end: undefined }, "ascending", 0);
  let bytes = 0;
  for (let newest = cursor.next(); newest !== 0; newest = cursor.next()) {
    bytes += table.keyBytes(newest);
    for (let ref = newest; ref !== 0; ref = table.previous(ref))
      bytes += RECORD_BYTES + (table.deletionCause(ref) === undefined ? table.valueBytes(ref) : table.keyBytes(ref));
  }
  return bytes;
}

export function createSimpleTable(): Table {
  return new SimpleTable();
}

/** Members are protected rather than private so that mutants can be subclasses. */
export class SimpleTable implements Table {
  readonly hashSeed: Table["hashSeed"] = { low: 1, high: 2 };
  protected nextRef = 1;
  protected readonly records: Map<RecordRef, SimpleRecord> = new Map();
  /** Each key's records, oldest first, keyed by Latin-1 string. */
  protected readonly chains: Map<string, SimpleRecord[]> = new Map();
  /** All keys that have a record, in order. */
  protected sorted: Uint8Array[] = [];
  protected eventLog: SimpleRecord[] = [];
  protected lastRevision = 0;
  protected published = 0;
  readonly isBulkLoading = false;
  readonly isTemporary = false;
  firstEvent = 0;

  get endEvent(): number {
    return this.firstEvent + this.eventLog.length;
  }

  get keys(): number {
    let keys = 0;
    for (const chain of this.chains.values()) if (chain.at(-1)!.cause === undefined) keys++;
    return keys;
  }

  get memoryBytes(): number {
    let bytes = 0;
    for (const record of this.records.values()) bytes += sizeOf(record);
    for (const key of this.sorted) bytes += key.length;
    return bytes;
  }

  get historyBytes(): number {
    let bytes = this.eventLog.length * EVENT_BYTES;
    for (const chain of this.chains.values()) {
      for (const record of chain) if (record.cause !== undefined || record !== chain.at(-1)) bytes += sizeOf(record);
    }
    return bytes;
  }

  find(key: Uint8Array): RecordRef {
    return this.chains.get(text(key))?.at(-1)?.ref ?? 0;
  }

  put(key: Uint8Array, value: Uint8Array, revision: number, lease?: string): RecordRef {
    const before = this.liveRecord(key);
    const createRevision = before?.createRevision ?? revision;
    const version = (before?.version ?? 0) + 1;
    return this.append({ key, value, revision, createRevision, version, lease, cause: undefined, event: true });
  }

  delete(previous: RecordRef, revision: number, cause: DeletionCause): RecordRef {
    const { key } = this.at(previous);
    assert(this.liveRecord(key)?.ref === previous, "a deleted key must be live");
    const value = new Uint8Array(0);
    return this.append({ key, value, revision, createRevision: 0, version: 0, lease: undefined, cause, event: true });
  }

  restore(record: {
    readonly key: Uint8Array;
    readonly value: Uint8Array;
    readonly revision: number;
    readonly createRevision: number;
    readonly version: number;
    readonly lease: string | undefined;
  }): RecordRef {
    return this.find(record.key) === 0 ? this.append({ ...record, cause: undefined, event: false }) : 0;
  }

  /** A bulk load changes no result. */
  beginBulkLoad(): void {}

  endBulkLoad(): boolean {
    return true;
  }

  revision(ref: RecordRef): number {
    return this.at(ref).revision;
  }

  createRevision(ref: RecordRef): number {
    return this.at(ref).createRevision;
  }

  version(ref: RecordRef): number {
    return this.at(ref).version;
  }

  lease(ref: RecordRef): string | undefined {
    return this.at(ref).lease;
  }

  deletionCause(ref: RecordRef): DeletionCause | undefined {
    return this.at(ref).cause;
  }

  previous(ref: RecordRef): RecordRef {
    const record = this.at(ref);
    const chain = this.chains.get(text(record.key))!;
    return chain[chain.indexOf(record) - 1]?.ref ?? 0;
  }

  key(ref: RecordRef): Uint8Array {
    return this.at(ref).key.slice();
  }

  copyKeyAndValue(ref: RecordRef, to: DataView, at: number, keysOnly: boolean): void {
    const bytes = new Uint8Array(to.buffer, to.byteOffset + at);
    bytes.set(this.key(ref));
    if (!keysOnly) bytes.set(this.value(ref), this.keyBytes(ref));
  }

  value(ref: RecordRef): Uint8Array {
    return this.at(ref).value.slice();
  }

  keyBytes(ref: RecordRef): number {
    return this.key(ref).length;
  }

  valueBytes(ref: RecordRef): number {
    return this.value(ref).length;
  }

  asOf(ref: RecordRef, revision: number): RecordRef {
    let at = ref;
    while (at !== 0 && this.revision(at) > revision) at = this.previous(at);
    return at;
  }

  cursor(interval: KeyInterval, order: "ascending" | "descending", revision: number = Number.POSITIVE_INFINITY): TableCursor {
    let last: Uint8Array | undefined;
    return {
      next: (): RecordRef => {
        const direction = order === "ascending" ? 1 : -1;
        const isRemaining = (key: Uint8Array): boolean =>
          (last === undefined || direction * compareKeys(key, last) > 0) &&
          contains(interval, key) &&
          (this.liveRecord(key) !== undefined || this.revision(this.find(key)) > revision);
        const key = order === "ascending" ? this.sorted.find(isRemaining) : this.sorted.findLast(isRemaining);
        if (key === undefined) return 0;
        last = key;
        return this.find(key);
      },
    };
  }

  count(interval: KeyInterval): number {
    return this.sorted.filter((key) => contains(interval, key) && this.liveRecord(key) !== undefined).length;
  }

  event(position: number): RecordRef {
    const record = this.eventLog[position - this.firstEvent];
    assert(record !== undefined, "the requested event must be retained");
    return record.ref;
  }

  seekEvent(revision: number): number {
    const position = this.eventLog.findIndex((record) => record.revision >= revision);
    return position < 0 ? this.endEvent : this.firstEvent + position;
  }

  trimMemory(): void {}

  dispose(): void {}

  compact(revision: number, maxRecords: number): boolean {
    for (let count = 0; ; count++) {
      const event = this.eventLog[0];
      if (event === undefined || event.revision > revision) return true;
      if (count >= maxRecords) return false;
      assert(event.revision <= this.published, "only published revisions are compacted");
      this.eventLog.shift();
      this.firstEvent++;
      const chain = this.chains.get(text(event.key))!;
      this.drop(chain[chain.indexOf(event) - 1]);
      if (event.cause !== undefined) this.drop(event);
    }
  }

  publish(revision: number): void {
    assert(revision >= this.published, "the published revision is monotonic");
    this.published = revision;
  }

  protected at(ref: RecordRef): SimpleRecord {
    const record = this.records.get(ref);
    assert(record !== undefined, "the requested record must exist");
    return record;
  }

  protected liveRecord(key: Uint8Array): SimpleRecord | undefined {
    const head = this.chains.get(text(key))?.at(-1);
    return head?.cause === undefined ? head : undefined;
  }

  protected append(record: Omit<SimpleRecord, "ref"> & { readonly event: boolean }): RecordRef {
    assert(record.key.length > 0, "a key is not empty");
    if (record.event) {
      assert(record.revision >= this.lastRevision, "revisions are monotonic");
    }
    this.lastRevision = Math.max(this.lastRevision, record.revision);
    const { revision, createRevision, version, lease, cause } = record;
    const key = record.key.slice();
    const added: SimpleRecord = {
      ref: this.nextRef++,
      key,
      value: record.value.slice(),
      revision,
      createRevision,
      version,
      lease,
      cause,
    };
    this.records.set(added.ref, added);
    const chain = this.chains.get(text(key));
    if (chain === undefined) {
      this.chains.set(text(key), [added]);
      this.sorted.splice(this.sorted.findLastIndex((other) => compareKeys(other, key) < 0) + 1, 0, key);
    } else {
      chain.push(added);
    }
    if (record.event) this.eventLog.push(added);
    return added.ref;
  }

  protected drop(record: SimpleRecord | undefined): void {
    if (record === undefined) return;
    const chain = this.chains.get(text(record.key))!;
    chain.splice(chain.indexOf(record), 1);
    this.records.delete(record.ref);
    if (chain.length > 0) return;
    this.chains.delete(text(record.key));
    this.sorted = this.sorted.filter((key) => compareKeys(key, record.key) !== 0);
  }
}

function sizeOf(record: SimpleRecord): number {
  return RECORD_BYTES + (record.cause === undefined ? record.value : record.key).length;
}

function text(key: Uint8Array): string {
  // Several times faster than spreading a typed array.
  return Reflect.apply(String.fromCharCode, undefined, key) as string;
}

function contains(interval: KeyInterval, key: Uint8Array): boolean {
  return compareKeys(key, interval.start) >= 0 && (interval.end === undefined || compareKeys(key, interval.end) < 0);
}

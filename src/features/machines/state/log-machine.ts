/**
 * Keeps the logs of machines as unversioned records, so that a command creates no revision of the store and leaves no history.
 *
 * An entry has a revision of the machine's own, which exceeds that of the entry before. It also exceeds the store's revision,
 * which format 1 used, and the records' sequence, which a restore advances. So no revision is ever used twice.
 *
 * Entries that a snapshot covers are retained for a while, so that a process that is a little behind need not reload.
 */
import { ByteWriter, mapKeyToBytes } from "../../../core/bytes.ts";
import { MACHINE_HEAD_NAME } from "../../../core/feature-keys.ts";
import type { FeatureMachine, RecordContext, TxnMachine } from "../../../core/kv/state/feature-machine.ts";
import { findLimitExcess } from "../../../core/kv/state/usage-counters.ts";
import type { RecordRef } from "../../../core/kv/table/table.ts";
import { firstListOf } from "../../../core/kv/unversioned/expiring-entries.ts";
import * as format from "../../../core/kv/unversioned/record-format.ts";
import type { UnversionedStore } from "../../../core/kv/unversioned/unversioned-store.ts";
import { PAGE_ENTRIES_MAX, type EntriesLookup, type LogHead, type LogPage, type EntryRecord } from "../commands/log-queries.ts";
import { APPEND_RESULT, type AppendEntryCommand, type MachineLogCommand } from "../commands/machine-log-command.ts";
import { ENTRY_VALUE_OFFSET, LOG_FIELDS, openEntry, TAG_ENTRY, TAG_LOG, TYPE_ENTRY, TYPE_LOG } from "./log-records.ts";
import type { LogFields } from "./log-records.ts";

/** How long an entry that a snapshot covers is retained, and by how much its timer may be late. Replicated. */
const RETENTION_MS = 60_000;
const RETENTION_SLACK_MS = 10_000;
/** A larger log retains no entry that all processes have applied. Those are for read-only ones, which are unknown. Replicated. */
const RETAINED_BYTES_MAX: number = 4 << 20;
/** Nothing is retained while all logs together exceed this fraction of the quota. Replicated. */
const RETAINED_QUOTA_SHARE: number = 1 / 16;
/** Entries that expire in one step. Replicated. */
const EXPIRY_STEP_ENTRIES = 128;
/** A page ends with the entry that reaches this size. */
const PAGE_BYTES = 1 << 20;
const HEAD_NAME = mapKeyToBytes(MACHINE_HEAD_NAME);

interface Log extends LogFields {
  /** The ID of the prefix, or 0 if it has no record. */
  readonly id: number;
  /** When its timer is due, if it has one. */
  readonly dueAt: number | undefined;
}

export class LogMachine implements FeatureMachine<MachineLogCommand>, TxnMachine<MachineLogCommand> {
  readonly recordTypes: readonly number[] = [TYPE_LOG, TYPE_ENTRY];
  readonly spaceKinds: FeatureMachine["spaceKinds"] = [];
  /** Not replicated state. */
  onAppended: ((prefix: Uint8Array) => void) | undefined;
  readonly #context: RecordContext;
  readonly #records: UnversionedStore;
  readonly #writer = new ByteWriter(1_024, true);

  constructor(context: RecordContext) {
    this.#context = context;
    this.#records = context.data.unversioned;
  }

  apply(): void {
    this.#context.reject("malformed");
  }

  checkInTxn(): undefined {}

  growthInTxn(prefix: Uint8Array, command: MachineLogCommand): ReturnType<TxnMachine["growthInTxn"]> {
    if (command.kind !== "appendEntry") return undefined;
    const key = format.recordKey(prefix, TAG_ENTRY, command.name).slice();
    return { key, keys: 1, bytes: key.length + ENTRY_VALUE_OFFSET + command.value.length };
  }

  runInTxn(prefix: Uint8Array, command: MachineLogCommand): boolean | Uint8Array {
    const log = this.#read(prefix);
    if (command.kind === "appendEntry") return this.#append(prefix, log, command);
    if (log.id === 0) return false;
    const snapshotRevision = Math.max(log.snapshotRevision, Math.min(command.snapshotRevision, log.lastRevision));
    this.#write(prefix, { ...log, snapshotRevision, appliedRevision: command.appliedRevision, dueAt: this.#context.windowMs });
    return true;
  }

  #append(prefix: Uint8Array, log: Log, { name, value, lastRevision: expected }: AppendEntryCommand): false | Uint8Array {
    const records = this.#records;
    const { revision: storeRevision, windowMs } = this.#context;
    const { lastRevision } = log;
    if (log.createdAt === 0 || (expected > 0 && lastRevision > expected)) return false;
    if (records.find(format.recordKey(prefix, TAG_ENTRY, name)) !== 0) return false;
    const id = log.id || records.createPrefixId();
    const rank = Math.max(lastRevision, log.orphanedThrough, storeRevision, records.sequence) + 1;
    const writer = format.beginRecord({ type: TYPE_ENTRY, flags: 0, extraBytes: 0, list: firstListOf(id), rank, tiebreak: 0 });
    writer.f64(storeRevision + 1);
    writer.f64(windowMs);
    writer.raw(value);
    records.put(format.recordKey(prefix, TAG_ENTRY, name), writer.written());
    this.#write(prefix, { ...log, id, lastRevision: rank });
    this.onAppended?.(prefix);
    this.#writer.length = 0;
    APPEND_RESULT.write(this.#writer, { revision: rank, previousRevision: lastRevision });
    return this.#writer.written();
  }

  onTimer(ref: RecordRef): void {
    const records = this.#records;
    const { windowMs: nowMs } = this.#context;
    const prefix = format.splitRecordKey(records.key(ref)).prefix.slice();
    const log = this.#read(prefix);
    const list = firstListOf(log.id);
    let { expiredThrough } = log;
    let dueAt: number | undefined = nowMs;
    for (let expired = 0; expired < EXPIRY_STEP_ENTRIES; expired++) {
      const first = records.seek(list);
      if (first === 0 && log.createdAt === 0) return records.delete(ref);
      const entry = first === 0 ? undefined : openEntry(records.read(first));
      if (entry === undefined || entry.revision > Math.max(log.orphanedThrough, log.snapshotRevision)) {
        dueAt = undefined;
        break;
      }
      if (entry.revision > log.orphanedThrough) {
        if (nowMs < entry.windowMs + RETENTION_MS && this.#hasSpaceToRetain(prefix, log, entry.revision)) {
          dueAt = entry.windowMs + RETENTION_MS + RETENTION_SLACK_MS;
          break;
        }
        expiredThrough = entry.revision;
      }
      records.delete(first);
    }
    this.#write(prefix, { ...log, expiredThrough, dueAt });
  }

  /** Retention must not be what makes a write fail, so it also stops at half of a user's or a prefix's limit. */
  #hasSpaceToRetain(prefix: Uint8Array, { id, appliedRevision }: Log, revision: number): boolean {
    const records = this.#records;
    const { budget, usageCounters } = this.#context.data;
    if (revision <= appliedRevision && records.bytesOf(firstListOf(id)) > RETAINED_BYTES_MAX) return false;
    if (records.bytesOfType(TYPE_ENTRY) > budget.share(RETAINED_QUOTA_SHARE)) return false;
    if (budget.headroomBytes < budget.reservedBytes) return false;
    return !usageCounters.isActive || usageCounters.forKey(prefix).every((usage) => findLimitExcess(usage, usage) === undefined);
  }

  headOf(prefix: Uint8Array, countAfter: number | undefined): LogHead {
    const log = this.#read(prefix);
    const list = firstListOf(log.id);
    const first = Math.max(countAfter ?? 0, log.orphanedThrough) + 1;
    const entries = log.id === 0 || countAfter === undefined ? 0 : this.#records.countRank(list, first, Number.POSITIVE_INFINITY);
    const bytes = log.id === 0 ? 0 : this.#records.bytesOf(list);
    return { createdAt: log.createdAt, lastRevision: log.lastRevision, entries, bytes };
  }

  /** The entries are views, which are valid until the next write. */
  pageOf(prefix: Uint8Array, { createdAt, after }: EntriesLookup, maxEntries: number = PAGE_ENTRIES_MAX): LogPage {
    const records = this.#records;
    const log = this.#read(prefix);
    const list = firstListOf(log.id);
    const { lastRevision } = log;
    const entries: EntryRecord[] = [];
    if (lastRevision < after || log.createdAt !== createdAt) {
      // A member that has yet to apply an entry is below its revision. After a restore that lacks the entry, it is above.
      const { revision } = this.#context;
      const isBehind = log.createdAt === createdAt ? Math.max(revision, records.sequence) < after : revision < createdAt;
      return { isLost: !isBehind, lastRevision, entries };
    }
    const isLost =
      after !== lastRevision && after !== log.expiredThrough && (log.id === 0 || records.countRank(list, after) === 0);
    let revision = Math.max(after, log.orphanedThrough);
    for (let bytes = 0, ref; !isLost && revision < lastRevision && bytes < PAGE_BYTES && entries.length < maxEntries;) {
      if ((ref = records.seek(list, revision + 1)) === 0) break;
      entries.push(this.#entryOf(prefix, ref));
      revision = entries.at(-1)!.revision;
      bytes += records.value(ref).length;
    }
    return { isLost, lastRevision, entries };
  }

  /** Returns the last entries, newest first. */
  lastEntriesOf(prefix: Uint8Array, maxEntries: number): EntryRecord[] {
    const { id, orphanedThrough } = this.#read(prefix);
    const entries: EntryRecord[] = [];
    for (let ref; id > 0 && entries.length < maxEntries;) {
      if ((ref = this.#records.last(firstListOf(id), entries.at(-1)?.revision, 0)) === 0) break;
      entries.push(this.#entryOf(prefix, ref));
    }
    return entries.filter(({ revision }) => revision > orphanedThrough);
  }

  #entryOf(prefix: Uint8Array, ref: RecordRef): EntryRecord {
    const records = this.#records;
    const { revision, storeRevision } = openEntry(records.read(ref));
    const name = records.key(ref).subarray(prefix.length + 2);
    return { name, revision, storeRevision, value: records.value(ref).subarray(ENTRY_VALUE_OFFSET) };
  }

  /** Returns the log of the machine that the head key identifies. If the record is that of another, its entries are orphaned. */
  #read(prefix: Uint8Array): Log {
    const { data } = this.#context;
    const writer = this.#writer;
    writer.length = 0;
    writer.raw(prefix);
    writer.raw(HEAD_NAME);
    const head = data.live(writer.written());
    const createdAt = head === 0 ? 0 : data.table.createRevision(head);
    const ref = this.#records.find(format.recordKey(prefix, TAG_LOG));
    const reader = ref === 0 ? undefined : this.#records.read(ref);
    const header = reader && format.openRecord(reader);
    const fields = reader && LOG_FIELDS.read(reader);
    const id = header?.tiebreak ?? 0;
    if (createdAt > 0 && fields?.createdAt === createdAt)
      return { id, dueAt: header!.list === format.NO_LIST ? undefined : header!.rank, ...fields };
    const orphanedThrough = Math.max(fields?.lastRevision ?? 0, fields?.orphanedThrough ?? 0);
    const empty = { lastRevision: createdAt, expiredThrough: createdAt, snapshotRevision: 0, appliedRevision: 0 };
    return { id, dueAt: header && this.#context.windowMs, createdAt, orphanedThrough, ...empty };
  }

  #write(prefix: Uint8Array, log: Log): void {
    const { dueAt } = log;
    const list = dueAt === undefined ? format.NO_LIST : format.WINDOW_TIMERS;
    const writer = format.beginRecord({ type: TYPE_LOG, flags: 0, extraBytes: 0, list, rank: dueAt ?? 0, tiebreak: log.id });
    LOG_FIELDS.write(writer, log);
    this.#records.put(format.recordKey(prefix, TAG_LOG), writer.written());
  }
}

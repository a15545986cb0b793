/**
 * Serializes a state as the portable snapshot stream (snapshots/format.ts), in slices, while writes
 * continue. The stream reflects the state at construction time: the leases are copied, and the
 * compact revision is pinned so that the base and all later events stay readable.
 */
import type { KvMachine } from "../machine/machine.ts";
import { createBootstrapState, raiseBootstrapState, type StateOrigin } from "./bootstrap-state.ts";
import type { SnapshotView } from "../state/snapshot-view.ts";
import { mapKeyToBytes, ByteWriter } from "../../bytes.ts";
import { crc32, type Crc32 } from "../../checksum.ts";
import { writeKv } from "../table/packed-kv.ts";
import { writeCachedResult, writeSession } from "./session-records.ts";
import { CAUSES } from "../table/event-queue.ts";
import * as format from "./format.ts";
import type { RecordRef, Table } from "../table/table.ts";
import { recordsOf } from "../unversioned/unversioned-store.ts";
import { authRecordTexts, leasePrincipalText, writeAuthRecord } from "./auth-records.ts";
import { toBackupView } from "./backup-view.ts";

/**
 * Maximum number of records visited per slice of a snapshot stream, which bounds the pause. A slice
 * can therefore be smaller than requested, or even empty.
 */
const SNAPSHOT_SLICE_RECORDS_MAX = 1_024;

/** Writes a part of the stream, and yields after each record that it has visited. */
type Section = Iterator<void, void>;

export interface SnapshotSerializerOptions {
  /** If false, `hash` is meaningless, and each record is checksummed once instead of twice. Default true. */
  readonly isHashed?: boolean;
  /** For the checksum of the whole stream. */
  readonly crc32?: Crc32;
}

/** Created by readSnapshot(). Call read() until it returns undefined, or cancel(). */
export class SnapshotSerializer {
  readonly #source: SnapshotView;
  readonly #isHashed: boolean;
  readonly #crc32: Crc32;
  readonly #writer: ByteWriter = new ByteWriter(65_536);
  /** The sections that remain to be written. */
  #sections: Section[];
  readonly #preamble: readonly Section[];
  #sent = 0;
  /** The checksum of the stream before the writer's contents. */
  #crc = 0;
  /** The checksum of all records except leases, and the sum of the checksums of the leases. See `hash`. */
  #recordsCrc = 0;
  #leasesSum = 0;
  #baseCount = 0;
  #events = 0;

  constructor(source: SnapshotView, options: SnapshotSerializerOptions = {}) {
    this.#isHashed = options.isHashed ?? true;
    this.#crc32 = options.crc32 ?? crc32;
    this.#source = source;
    this.#preamble = [
      this.#writeHeaderAndLeases(),
      this.#writeEach(source.sessions.sessions, writeSession),
      this.#writeEach(source.sessions.results, writeCachedResult),
      this.#writeEach(authRecordTexts(source), writeAuthRecord),
    ];
    this.#sections = [...this.#preamble, this.#writeBase(), this.#writeEvents(), this.#writeUnversionedAndEnd()];
  }

  /**
   * Returns the next slice in a dedicated ArrayBuffer. It has at most `maxBytes` bytes and may be
   * empty. After the last slice, returns undefined, and the pin has been released.
   *
   * No new record is started after `targetBytes` bytes. Setting it below `maxBytes` means that
   * records are rarely split across slices.
   */
  read(maxBytes: number, targetBytes: number = maxBytes): Uint8Array<ArrayBuffer> | undefined {
    return this.readView(maxBytes, targetBytes)?.slice();
  }

  /** Like read(), but the slice is valid only until the next call. */
  readView(maxBytes: number, targetBytes: number): Uint8Array<ArrayBuffer> | undefined {
    const writer = this.#writer;
    if (this.#sent === writer.length) {
      if (this.#sections.length === 0) return undefined;
      this.#sent = 0;
      writer.length = 0;
      const sections = this.#sections;
      for (let budget = SNAPSHOT_SLICE_RECORDS_MAX; budget > 0 && writer.length < targetBytes && sections.length > 0; budget--)
        if (sections[0]!.next().done === true) sections.shift();
      this.#crc = this.#crc32(writer.written(), this.#crc);
    }
    const slice = writer.written(this.#sent).subarray(0, maxBytes);
    this.#sent += slice.length;
    return slice;
  }

  /**
   * Ends the stream before the first base record, leaving only the leases, sessions, cached results
   * and the auth store. The caller must call it before read(), and cancel() afterward.
   */
  onlyPreamble(): this {
    this.#sections = [...this.#preamble];
    return this;
  }

  cancel(): void {
    this.#sections = [];
    this.#sent = 0;
    this.#writer.length = 0;
    this.#source.pin.release();
  }

  /**
   * The hash of the state, valid once the whole stream has been read. It is identical on members
   * that have applied the same entries. Lease order differs between members, so lease checksums are
   * combined by addition.
   */
  get hash(): number {
    return (this.#recordsCrc ^ Math.imul(this.#leasesSum, 0x9e37_79b1)) >>> 0;
  }

  *#writeHeaderAndLeases(): Section {
    const writer = this.#writer;
    const { revision, compactRevision, clockMs, limits, leases, sessions } = this.#source;
    writer.u32(format.SNAPSHOT_MAGIC);
    writer.u32(format.SNAPSHOT_VERSION);
    for (const number of [revision, compactRevision, clockMs, limits.maxRevisions, limits.maxBytes]) writer.f64(number);
    writer.f64(leases.count);
    writer.f64(sessions.sessions.length);
    this.#hashFrom(0);
    yield;
    for (let at = 0; at < leases.count; at++) {
      const principal = leases.principals[at];
      if (principal !== leases.principals[at - 1]) writeAuthRecord(writer, leasePrincipalText(principal));
      const start = writer.length;
      writer.u8(format.TAG_LEASE);
      writer.u8(leases.kind[at]!);
      writer.u32(leases.idHigh[at]!);
      writer.u32(leases.idLow[at]!);
      writer.f64(leases.ttlMs[at]!);
      writer.f64(leases.dueMs[at]!);
      const crc = crc32(writer.written(start));
      this.#leasesSum = (this.#leasesSum + (principal === undefined ? crc : crc32(mapKeyToBytes(principal), crc))) >>> 0;
      yield;
    }
  }

  *#writeEach<T>(records: Iterable<T>, write: (writer: ByteWriter, record: T) => void): Section {
    for (const record of records) {
      const start = this.#writer.length;
      write(this.#writer, record);
      this.#hashFrom(start);
      yield;
    }
  }

  *#writeBase(): Section {
    const { table, compactRevision } = this.#source;
    // The first change has revision 2, so an uncompacted state has no base.
    if (compactRevision < 2) return;
    for (const ref of recordsOf({ table, sequence: compactRevision })) {
      if (ref !== 0) this.#baseCount++;
      this.#writeKv(format.TAG_BASE, table, ref);
      yield;
    }
  }

  *#writeEvents(): Section {
    const writer = this.#writer;
    const { table, revision, compactRevision } = this.#source;
    for (let position = table.seekEvent(compactRevision + 1); position < table.endEvent; position++) {
      const ref = table.event(position);
      if (table.revision(ref) > revision) return;
      const cause = table.deletionCause(ref);
      if (cause === undefined) this.#writeKv(format.TAG_PUT, table, ref);
      else {
        const start = writer.length;
        writer.u32(format.TAG_DELETE | (CAUSES.indexOf(cause) << 8));
        writer.f64(table.revision(ref));
        writer.bytes(table.key(ref));
        this.#hashFrom(start);
      }
      this.#events++;
      yield;
    }
  }

  *#writeUnversionedAndEnd(): Section {
    const writer = this.#writer;
    const { unversioned, evictable = { table: undefined, sequence: 0 }, pin } = this.#source;
    for (const ref of recordsOf(unversioned)) {
      this.#writeKv(format.TAG_UNVERSIONED, unversioned.table!, ref);
      yield;
    }
    for (const ref of recordsOf(evictable)) {
      this.#writeKv(format.TAG_EVICTABLE, evictable.table!, ref);
      yield;
    }
    // Like the end of any other section, this takes a step, so that the end record can start a new slice.
    yield;
    const crc = this.#crc32(writer.written(), this.#crc);
    writer.u32(format.TAG_END);
    writer.f64(this.#baseCount);
    writer.f64(this.#events);
    writer.u32(crc);
    pin.release();
  }

  /** Writes nothing if `ref` is 0. */
  #writeKv(tag: number, table: Table, ref: RecordRef): void {
    if (ref === 0) return;
    const start = this.#writer.length;
    this.#writer.u8(tag);
    writeKv(this.#writer, table, ref, false);
    this.#hashFrom(start);
  }

  #hashFrom(start: number): void {
    if (this.#isHashed) this.#recordsCrc = crc32(this.#writer.written(start), this.#recordsCrc);
  }
}

/** Starts reading the current state in slices. Must be called between entries. */
export function readSnapshot(machine: Pick<KvMachine, "copy">, options?: SnapshotSerializerOptions): SnapshotSerializer {
  return new SnapshotSerializer(machine.copy(), options);
}

/** Like readSnapshot(), without what stays out of backups. */
export function readBackupSnapshot(machine: Pick<KvMachine, "copy">): SnapshotSerializer {
  return new SnapshotSerializer(toBackupView(machine.copy(false)));
}

/**
 * Starts reading the bootstrap state for a new cluster (bootstrap-state.ts). Must be called between
 * entries.
 */
export function readBootstrapSnapshot(
  machine: KvMachine,
  bumpRevision: number,
  origin?: StateOrigin,
  checksum: Crc32 = crc32,
): SnapshotSerializer {
  return new SnapshotSerializer(createBootstrapState(machine.copy(), bumpRevision, origin), { isHashed: false, crc32: checksum });
}

/** Starts reading a bootstrap state, to which no entry has been applied, as of a higher start revision. */
export function readRaisedSnapshot(machine: KvMachine, revision: number): SnapshotSerializer {
  return new SnapshotSerializer(raiseBootstrapState(machine.copy(), revision), { isHashed: false });
}

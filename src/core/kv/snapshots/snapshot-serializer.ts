/**
 * Serializes a state as the portable snapshot stream (snapshots/format.ts), in slices, while writes
 * continue. The stream reflects the state at construction time: the leases are copied, and the
 * compact revision is pinned so that the base and all later events stay readable.
 */
import type { KvMachine } from "../machine/machine.ts";
import { createBootstrapState, raiseBootstrapState, type StateOrigin } from "./bootstrap-state.ts";
import type { SnapshotView } from "../state/snapshot-view.ts";
import { mapKeyToBytes, ByteWriter } from "../../bytes.ts";
import { crc32 } from "../../checksum.ts";
import { writeKv } from "../table/packed-kv.ts";
import { writeCachedResult, writeSession } from "./session-records.ts";
import { CAUSES } from "../table/event-queue.ts";
import {
  SNAPSHOT_HEADER_BYTES,
  SNAPSHOT_MAGIC,
  SNAPSHOT_VERSION,
  TAG_BASE,
  TAG_DELETE,
  TAG_END,
  TAG_LEASE,
  TAG_PUT,
  TAG_UNVERSIONED,
} from "./format.ts";
import type { RecordRef, Table } from "../table/table.ts";
import { recordsOf } from "../unversioned/unversioned-store.ts";
import { authRecordTexts, leaseOwnerText, writeAuthRecord } from "./auth-records.ts";

/**
 * Maximum number of records visited per slice of a snapshot stream, which bounds the pause. A slice
 * can therefore be smaller than requested, or even empty.
 */
const SNAPSHOT_SLICE_RECORDS_MAX = 1_024;

/** The number of sections before the base records. */
const PREAMBLE_SECTIONS = 5;

/** Created by readSnapshot(). Call read() until it returns undefined, or cancel(). */
export class SnapshotSerializer {
  readonly #source: SnapshotView;
  readonly #isHashed: boolean;
  readonly #writer: ByteWriter = new ByteWriter(65_536);
  /** The sections that remain, in order. Each call writes at most one record, and returns false once its section is complete. */
  #sections: (() => boolean)[];
  #sent = 0;
  #crc = 0;
  /**
   * The checksum of all records except leases, and the sum of the checksums of the leases. See
   * `hash`.
   */
  #recordsCrc = 0;
  #leasesSum = 0;
  #baseCount = 0;
  #events = 0;

  /** Without `isHashed`, `hash` is meaningless, and each record is checksummed once instead of twice. */
  constructor(source: SnapshotView, isHashed = true) {
    this.#isHashed = isHashed;
    this.#source = source;
    const { table, compactRevision, sessions } = source;
    const authTexts = authRecordTexts(source);
    const cursor = table.cursor({ start: new Uint8Array(0), end: undefined }, "ascending", compactRevision);
    const unversioned = recordsOf(source.unversioned);
    let [lease, session, result, event] = [0, 0, 0, table.seekEvent(compactRevision + 1)];
    this.#sections = [
      () => this.#writeHeader(),
      () => this.#writeLease(lease++),
      () => this.#writeHashed(sessions.sessions[session++], writeSession),
      () => this.#writeHashed(sessions.results[result++], writeCachedResult),
      () => this.#writeHashed(authTexts.next().value, writeAuthRecord),
      // The first change has revision 2, so an uncompacted state has no base.
      () => this.#writeBase(compactRevision < 2 ? 0 : cursor.next()),
      () => this.#writeEvent(event < table.endEvent ? table.event(event++) : 0),
      () => this.#writeUnversioned(unversioned.next().value),
      () => this.#writeEnd(),
    ];
  }

  /**
   * Returns the next slice in a dedicated ArrayBuffer. It has at most `maxBytes` bytes and may be
   * empty. After the last slice, returns undefined, and the pin has been released.
   *
   * No new record is started after `targetBytes` bytes. Setting it below `maxBytes` means that
   * records are rarely split across slices.
   */
  read(maxBytes: number, targetBytes: number = maxBytes): Uint8Array<ArrayBuffer> | undefined {
    const writer = this.#writer;
    if (this.#sent === writer.length) {
      if (this.#sections.length === 0) return undefined;
      this.#sent = 0;
      writer.length = 0;
      this.#fill(targetBytes);
    }
    const slice = writer.written(this.#sent).slice(0, maxBytes);
    this.#sent += slice.length;
    return slice;
  }

  /**
   * Ends the stream before the first base record, leaving only the unversioned state: leases,
   * sessions, cached results and the auth store. The caller must not have read yet, and must call cancel() afterward.
   */
  onlyPreamble(): this {
    this.#sections.length = PREAMBLE_SECTIONS;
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

  #fill(maxBytes: number): void {
    const [writer, sections] = [this.#writer, this.#sections];
    for (let budget = SNAPSHOT_SLICE_RECORDS_MAX; budget > 0 && writer.length < maxBytes && sections.length > 0; budget--)
      if (!sections[0]!()) sections.shift();
    // After the end record, nothing reads this checksum any more.
    this.#crc = crc32(writer.written(), this.#crc);
  }

  #writeHeader(): false {
    const writer = this.#writer;
    const source = this.#source;
    writer.reserve(SNAPSHOT_HEADER_BYTES);
    writer.u32(SNAPSHOT_MAGIC);
    writer.u32(SNAPSHOT_VERSION);
    writer.f64(source.revision);
    writer.f64(source.compactRevision);
    writer.f64(source.clockMs);
    writer.f64(source.limits.maxRevisions);
    writer.f64(source.limits.maxBytes);
    writer.f64(source.leases.count);
    writer.f64(source.sessions.sessions.length);
    this.#recordsCrc = crc32(writer.written());
    return false;
  }

  #writeLease(at: number): boolean {
    const writer = this.#writer;
    const { leases } = this.#source;
    if (at >= leases.count) return false;
    const owner = leases.owners[at];
    if (owner !== leases.owners[at - 1]) writeAuthRecord(writer, leaseOwnerText(owner));
    const start = writer.length;
    writer.u8(TAG_LEASE);
    writer.u8(leases.kind[at]!);
    writer.u32(leases.idHigh[at]!);
    writer.u32(leases.idLow[at]!);
    writer.f64(leases.ttlMs[at]!);
    writer.f64(leases.dueMs[at]!);
    const crc = crc32(writer.written(start));
    this.#leasesSum = (this.#leasesSum + (owner === undefined ? crc : crc32(mapKeyToBytes(owner), crc))) >>> 0;
    return true;
  }

  #writeHashed<T>(record: T | undefined, write: (writer: ByteWriter, record: T) => void): boolean {
    if (record === undefined) return false;
    const start = this.#writer.length;
    write(this.#writer, record);
    this.#recordsCrc = crc32(this.#writer.written(start), this.#recordsCrc);
    return true;
  }

  #writeBase(newest: RecordRef): boolean {
    const { table, compactRevision } = this.#source;
    if (newest === 0) return false;
    const ref = table.asOf(newest, compactRevision);
    if (ref === 0 || table.version(ref) === 0) return true;
    this.#writeKv(TAG_BASE, table, ref);
    this.#baseCount++;
    return true;
  }

  #writeEvent(ref: RecordRef): boolean {
    const writer = this.#writer;
    const { table, revision } = this.#source;
    if (ref === 0 || table.revision(ref) > revision) return false;
    const start = writer.length;
    const cause = table.deletionCause(ref);
    if (cause === undefined) this.#writeKv(TAG_PUT, table, ref);
    else {
      writer.u32(TAG_DELETE | (CAUSES.indexOf(cause) << 8));
      writer.f64(table.revision(ref));
      writer.bytes(table.key(ref));
      this.#hashFrom(start);
    }
    this.#events++;
    return true;
  }

  #writeUnversioned(ref: RecordRef | undefined): boolean {
    if (ref !== undefined && ref !== 0) this.#writeKv(TAG_UNVERSIONED, this.#source.unversioned.table!, ref);
    return ref !== undefined;
  }

  #writeKv(tag: number, table: Table, ref: RecordRef): void {
    const start = this.#writer.length;
    this.#writer.u8(tag);
    writeKv(this.#writer, table, ref, false);
    this.#hashFrom(start);
  }

  #hashFrom(start: number): void {
    if (this.#isHashed) this.#recordsCrc = crc32(this.#writer.written(start), this.#recordsCrc);
  }

  #writeEnd(): false {
    const writer = this.#writer;
    const crc = crc32(writer.written(), this.#crc);
    writer.u32(TAG_END);
    writer.f64(this.#baseCount);
    writer.f64(this.#events);
    writer.u32(crc);
    this.#source.pin.release();
    return false;
  }
}

/** Starts reading the current state in slices. Must be called between entries. */
export function readSnapshot(machine: Pick<KvMachine, "copy">): SnapshotSerializer {
  return new SnapshotSerializer(machine.copy());
}

/**
 * Starts reading the bootstrap state for a new cluster (bootstrap-state.ts). Must be called between
 * entries.
 */
export function readBootstrapSnapshot(machine: KvMachine, bumpRevision: number, origin?: StateOrigin): SnapshotSerializer {
  return new SnapshotSerializer(createBootstrapState(machine.copy(), bumpRevision, origin), false);
}

/** Starts reading a bootstrap state, to which no entry has been applied, as of a higher start revision. */
export function readRaisedSnapshot(machine: KvMachine, revision: number): SnapshotSerializer {
  return new SnapshotSerializer(raiseBootstrapState(machine.copy(), revision), false);
}

/**
 * Returns a hash that is identical on members that have applied the same entries. It reads the
 * whole state synchronously, so use it only in tests and checks. Must be called between entries.
 */
export function stateHash(machine: Pick<KvMachine, "copy">): number {
  const serializer = readSnapshot(machine);
  while (serializer.read(65_536) !== undefined);
  return serializer.hash;
}

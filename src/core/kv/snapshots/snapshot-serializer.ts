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
import type { RecordRef, TableCursor } from "../table/table.ts";
import { recordsOf } from "../unversioned/unversioned-store.ts";
import { authRecordTexts, leasePrincipalText, writeAuthRecord } from "./auth-records.ts";

/**
 * Maximum number of records visited per slice of a snapshot stream, which bounds the pause. A slice
 * can therefore be smaller than requested, or even empty.
 */
const SNAPSHOT_SLICE_RECORDS_MAX = 1_024;

type Phase = "header" | "leases" | "sessions" | "results" | "auth" | "base" | "events" | "unversioned" | "end" | "done";

/** Created by readSnapshot(). Call read() until it returns undefined, or cancel(). */
export class SnapshotSerializer {
  readonly #source: SnapshotView;
  readonly #isHashed: boolean;
  readonly #cursor: TableCursor;
  readonly #unversioned: Iterator<RecordRef, undefined>;
  readonly #authTexts: Iterator<string, undefined>;
  readonly #writer: ByteWriter = new ByteWriter(65_536);
  #phase: Phase = "header";
  #isPreambleOnly = false;
  #sent = 0;
  #crc = 0;
  /**
   * The checksum of all records except leases, and the sum of the checksums of the leases. See
   * `hash`.
   */
  #recordsCrc = 0;
  #leasesSum = 0;
  #lease = 0;
  #session = 0;
  #result = 0;
  #baseCount = 0;
  #event: number;
  #events = 0;

  /** Without `isHashed`, `hash` is meaningless, and each record is checksummed once instead of twice. */
  constructor(source: SnapshotView, isHashed = true) {
    this.#isHashed = isHashed;
    this.#source = source;
    this.#authTexts = authRecordTexts(source);
    this.#cursor = source.table.cursor({ start: new Uint8Array(0), end: undefined }, "ascending", source.compactRevision);
    this.#unversioned = recordsOf(source.unversioned);
    this.#event = source.table.seekEvent(source.compactRevision + 1);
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
      if (this.#phase === "done" || this.#isPreambleDone) return undefined;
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
   * sessions, cached results and the auth store. The caller must call cancel() afterward.
   */
  onlyPreamble(): this {
    this.#isPreambleOnly = true;
    return this;
  }

  get #isPreambleDone(): boolean {
    return this.#isPreambleOnly && this.#phase === "base";
  }

  cancel(): void {
    this.#phase = "done";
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
    const writer = this.#writer;
    let digested = 0;
    for (
      let budget = SNAPSHOT_SLICE_RECORDS_MAX;
      budget > 0 && writer.length < maxBytes && this.#phase !== "done" && !this.#isPreambleDone;
      budget--
    ) {
      switch (this.#phase) {
        case "header":
          this.#writeHeader();
          break;
        case "leases":
          this.#writeNextLease();
          break;
        case "sessions":
          this.#writeNext(this.#source.sessions.sessions[this.#session++], writeSession, "results");
          break;
        case "results":
          this.#writeNext(this.#source.sessions.results[this.#result++], writeCachedResult, "auth");
          break;
        case "auth":
          this.#writeNext(this.#authTexts.next().value, writeAuthRecord, "base");
          break;
        case "base":
          this.#writeNextBase();
          break;
        case "events":
          this.#writeNextEvent();
          break;
        case "unversioned":
          this.#writeNextUnversioned();
          break;
        case "end":
          this.#crc = crc32(writer.written(digested), this.#crc);
          this.#writeEnd();
          digested = writer.length;
          break;
      }
    }
    this.#crc = crc32(writer.written(digested), this.#crc);
  }

  #writeHeader(): void {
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
    this.#phase = "leases";
  }

  #writeNextLease(): void {
    const writer = this.#writer;
    const { leases } = this.#source;
    if (this.#lease >= leases.count) {
      this.#phase = "sessions";
      return;
    }
    const at = this.#lease++;
    const principal = leases.principals[at];
    if (principal !== leases.principals[at - 1]) writeAuthRecord(writer, leasePrincipalText(principal));
    const start = writer.length;
    writer.u8(TAG_LEASE);
    writer.u8(leases.kind[at]!);
    writer.u32(leases.idHigh[at]!);
    writer.u32(leases.idLow[at]!);
    writer.f64(leases.ttlMs[at]!);
    writer.f64(leases.dueMs[at]!);
    const crc = crc32(writer.written(start));
    this.#leasesSum = (this.#leasesSum + (principal === undefined ? crc : crc32(mapKeyToBytes(principal), crc))) >>> 0;
  }

  /** Writes and hashes a record, or starts the next phase if there is none. */
  #writeNext<T>(record: T | undefined, write: (writer: ByteWriter, record: T) => void, nextPhase: Phase): void {
    if (record === undefined) {
      this.#phase = nextPhase;
      return;
    }
    const start = this.#writer.length;
    write(this.#writer, record);
    this.#recordsCrc = crc32(this.#writer.written(start), this.#recordsCrc);
  }

  #writeNextBase(): void {
    const writer = this.#writer;
    const { table, compactRevision } = this.#source;
    // The first change has revision 2, so an uncompacted state has no base.
    const newest = compactRevision < 2 ? 0 : this.#cursor.next();
    if (newest === 0) {
      this.#phase = "events";
      return;
    }
    const ref = table.asOf(newest, compactRevision);
    if (ref === 0 || table.version(ref) === 0) return;
    const start = writer.length;
    writer.u8(TAG_BASE);
    writeKv(writer, table, ref, false);
    this.#baseCount++;
    if (this.#isHashed) this.#recordsCrc = crc32(writer.written(start), this.#recordsCrc);
  }

  #writeNextEvent(): void {
    const writer = this.#writer;
    const { table, revision } = this.#source;
    const ref = this.#event < table.endEvent ? table.event(this.#event) : 0;
    if (ref === 0 || table.revision(ref) > revision) {
      this.#phase = "unversioned";
      return;
    }
    const start = writer.length;
    const cause = table.deletionCause(ref);
    if (cause === undefined) {
      writer.u8(TAG_PUT);
      writeKv(writer, table, ref, false);
    } else {
      const key = table.key(ref);
      writer.u32(TAG_DELETE | (CAUSES.indexOf(cause) << 8));
      writer.f64(table.revision(ref));
      writer.u32(key.length);
      writer.raw(key);
    }
    this.#event++;
    this.#events++;
    if (this.#isHashed) this.#recordsCrc = crc32(writer.written(start), this.#recordsCrc);
  }

  #writeNextUnversioned(): void {
    const writer = this.#writer;
    const ref = this.#unversioned.next().value;
    if (ref === undefined) this.#phase = "end";
    if (ref === undefined || ref === 0) return;
    const start = writer.length;
    writer.u8(TAG_UNVERSIONED);
    writeKv(writer, this.#source.unversioned.table!, ref, false);
    if (this.#isHashed) this.#recordsCrc = crc32(writer.written(start), this.#recordsCrc);
  }

  #writeEnd(): void {
    const writer = this.#writer;
    writer.u32(TAG_END);
    writer.f64(this.#baseCount);
    writer.f64(this.#events);
    writer.u32(this.#crc);
    this.#phase = "done";
    this.#source.pin.release();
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

/**
 * Lets a node append to its log in its own thread. This saves two wakings of threads, which are a
 * quarter of a write's time on a quick disk. The price is that the node does nothing else during the
 * sync. So only a member without other members asks for this, and only while its disk is quick.
 *
 * A group holds the records of one sync. The disk thread keeps the log, and lends only the prepared
 * space behind the last group:
 *
 *   1. The node sends a "tail" request behind an append. The answer says where the next group goes.
 *   2. The node writes and syncs groups there, through a descriptor of its own.
 *   3. From time to time another "tail" request reports how far it has written. The disk thread
 *      reads these groups and adds them to its index. Its answer lends further space.
 *   4. Before any other request, a last report ends the loan. So there is one writer at a time.
 *
 * The groups are the same as those of the disk thread, so recovery needs no report.
 */
import type { Entry } from "../../core/raft/entry.ts";
import { FileError, type FileHandle, type FileSystem } from "../../host/file-system.ts";
import {
  GROUP_HEADER_BYTES,
  GroupBuffer,
  RECORD_ENTRY,
  encodeGroup,
  roundUpToSector,
  storedBytes,
  writeRecordHeader,
} from "./log-format.ts";
import { checkThere } from "./segment.ts";

/** The space that is lent: from `offset` up to `end` in the segment that is in use. */
export interface LogTail {
  readonly path: string;
  readonly segment: number;
  readonly nonce: number;
  readonly version: number;
  readonly offset: number;
  readonly end: number;
  /** The number of the last group before `offset`. */
  readonly groupNumber: number;
}

/** Tells the disk thread what was done with the space since the last report. */
export interface TailReport {
  /** The length of the groups that were written and synced, in whole sectors. */
  readonly bytes: number;
  /** The call that has failed while the next group was written. */
  readonly failure?: Pick<FileError, "operation" | "path" | "errno"> | undefined;
}

/** The node's thread needs these to write to the log itself. */
export interface TailHost {
  readonly fileSystem: FileSystem;
  /** Returns monotonic milliseconds. */
  now(): number;
  /** Tells whether the disk thread must make the next write. Only the simulator needs this. */
  refuses?(): boolean;
}

/** Sends a report, and calls `onAnswer` with the space that the disk thread lends now. */
type SendReport = (report: TailReport, onAnswer: (tail: LogTail | undefined) => void) => void;

/** A longer group goes to the disk thread, so that the node can work while it is written. */
const GROUP_BYTES_MAX = 32 << 10;
/** A report is sent after this many bytes. The disk thread reads 256 short groups in a millisecond. */
const REPORT_BYTES = 128 << 10;
/** A disk is quick while the mean of its last syncs is below this. If syncs take longer, two wakings hardly count. */
const QUICK_MS = 1;
/** Each sync has this share in the mean. The mean begins at 2 ms, so a disk needs at least eleven syncs to count as quick. */
const NEWEST_SHARE = 1 / 16;
/** A longer sync counts as this long in the mean. A thread that lost its processor once says little about the disk. */
const COUNTED_MS_MAX = 4;
/** After a sync that took longer than STALL_MS, the disk thread makes all syncs for BACKOFF_MS. */
const STALL_MS = 250;
const BACKOFF_MS = 60_000;

interface Loan {
  readonly tail: LogTail;
  file: FileHandle | undefined;
  offset: number;
  end: number;
  groupNumber: number;
}

/** The node's side of the loan. */
export class LentTail {
  /** The bytes that were written here, and that the disk thread has not yet confirmed to know. */
  unknownBytes = 0;
  /** How long the last write took here, in milliseconds. */
  lastMs = 0;
  readonly #host: TailHost;
  readonly #send: SendReport;
  readonly #buffer = new Uint8Array(GROUP_BYTES_MAX);
  readonly #view = new DataView(this.#buffer.buffer);
  readonly #encoded = new GroupBuffer();
  #loan: Loan | undefined;
  #unreportedBytes = 0;
  /** Counts the ends of loans. An answer to a report from before the last end lends nothing. */
  #ends = 0;
  #meanMs = 2 * QUICK_MS;
  #backoffUntil = Number.NEGATIVE_INFINITY;

  constructor(host: TailHost, send: SendReport) {
    this.#host = host;
    this.#send = send;
  }

  /** Notes how long a sync of the log took, in whichever thread. */
  onSync(ms: number): void {
    this.#meanMs += (Math.min(ms, COUNTED_MS_MAX) - this.#meanMs) * NEWEST_SHARE;
    if (ms > STALL_MS) this.#backOff();
  }

  /** Tells whether records of this length are better written here than in the disk thread. */
  suits(recordBytes: number): boolean {
    if (GROUP_HEADER_BYTES + recordBytes > GROUP_BYTES_MAX || this.#meanMs >= QUICK_MS) return false;
    return this.#host.now() >= this.#backoffUntil && this.#host.refuses?.() !== true;
  }

  /** Asks for the space. At most one request may be under way, and it must be an append. */
  borrow(): void {
    this.#report(undefined);
  }

  /**
   * Writes and syncs entries for which suits() is true. Returns false if they are not durable. Then they
   * must be sent to the disk thread, which also deals with a failure.
   */
  write(entries: readonly Entry[], recordBytes: number): boolean {
    const loan = this.#loan;
    if (loan === undefined) return false;
    const bytes = roundUpToSector(storedBytes(loan.tail.version, GROUP_HEADER_BYTES + recordBytes));
    if (loan.offset + bytes > loan.end) return false;
    const { fileSystem } = this.#host;
    const group = this.#encode(loan, entries);
    const began = this.#host.now();
    try {
      loan.file ??= fileSystem.open(loan.tail.path, "write");
      loan.file.write(group, loan.offset);
      loan.file.dataSync();
      checkThere(fileSystem, loan.tail.path);
    } catch (error) {
      if (!FileError.is(error)) throw error;
      const { operation, path, errno } = error;
      this.#backOff();
      // If the file could not be opened, for example for lack of descriptors, nothing is harmed.
      this.end(loan.file === undefined ? undefined : { operation, path, errno });
      return false;
    }
    this.lastMs = this.#host.now() - began;
    this.onSync(this.lastMs);
    loan.offset += bytes;
    loan.groupNumber++;
    this.unknownBytes += bytes;
    this.#unreportedBytes += bytes;
    if (this.#unreportedBytes >= REPORT_BYTES) this.#report(undefined);
    return true;
  }

  /** Ends the loan, also one that is only asked for. It must be called before any other request is sent. */
  end(failure?: TailReport["failure"]): void {
    if (this.#unreportedBytes > 0 || failure !== undefined) this.#report(failure);
    this.#ends++;
    const file = this.#loan?.file;
    this.#loan = undefined;
    try {
      file?.close();
    } catch (error) {
      // Everything that was acknowledged is synced already. So an error here does no harm.
      if (!FileError.is(error)) throw error;
    }
  }

  #backOff(): void {
    this.#backoffUntil = this.#host.now() + BACKOFF_MS;
  }

  #encode({ tail, offset, groupNumber }: Loan, entries: readonly Entry[]): Uint8Array {
    let at = GROUP_HEADER_BYTES;
    for (const { record } of entries) {
      at = writeRecordHeader(this.#view, at, { kind: RECORD_ENTRY, bytes: record.byteLength });
      this.#buffer.set(record, at);
      at += record.byteLength;
    }
    const place = { segment: tail.segment, nonce: tail.nonce, offset };
    const group = { place, kind: "data", number: groupNumber + 1, version: tail.version } as const;
    return encodeGroup(group, [this.#buffer.subarray(0, at)], this.#encoded);
  }

  #report(failure: TailReport["failure"]): void {
    const bytes = this.#unreportedBytes;
    const ends = this.#ends;
    this.#unreportedBytes = 0;
    this.#send({ bytes, failure }, (tail) => {
      this.unknownBytes -= bytes;
      if (ends !== this.#ends) return;
      if (tail === undefined) this.end();
      else if (this.#loan !== undefined) this.#loan.end = tail.end;
      else this.#loan = { tail, file: undefined, offset: tail.offset, end: tail.end, groupNumber: tail.groupNumber };
    });
  }
}

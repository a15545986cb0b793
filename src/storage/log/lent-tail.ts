/**
 * Inline append: lets a node append to its log from its own thread. This saves two thread wakeups,
 * a quarter of the write latency on a fast disk, but blocks the node during the sync. It is
 * therefore used only in a single-member cluster, and only while the disk is fast.
 *
 * A group holds the records of one sync. The disk thread still owns the log, and grants only the
 * preallocated space after the last group:
 *
 *   1. The node sends a "tail" request after an append. The response says where the next group
 *      goes.
 *   2. The node writes and syncs groups there through its own file descriptor.
 *   3. Periodically, another "tail" request reports how far it has written. The disk thread reads
 *      and indexes those groups, and its response grants more space.
 *   4. Before any other request, a final report ends the grant, so there is only one writer at a
 *      time.
 *
 * The groups are identical to those the disk thread writes, so recovery does not depend on reports.
 */
import type { Entry } from "../../core/raft/entry.ts";
import { FileError, type FileHandle, type FileSystem } from "../../host/file-system.ts";
import {
  GROUP_HEADER_BYTES,
  GroupBuffer,
  LOG_FORMAT_VERSION,
  RECORD_ENTRY,
  encodeGroup,
  roundUpToSector,
  storedBytes,
  writeRecordHeader,
} from "./log-format.ts";
import { checkThere } from "./segment.ts";

/** The space granted for inline appends: from `offset` to `end` in the active segment. */
export interface LogTail {
  readonly path: string;
  readonly segment: number;
  readonly nonce: number;
  readonly offset: number;
  readonly end: number;
  /** The number of the last group before `offset`. */
  readonly groupNumber: number;
}

/** Reports to the disk thread how the space was used since the last report. */
export interface TailReport {
  /** Size of the groups that were written and synced, in whole sectors. */
  readonly bytes: number;
  /** The call that failed while writing the next group. */
  readonly failure?: Pick<FileError, "operation" | "path" | "errno"> | undefined;
}

/** What the node's thread needs for inline appends. */
export interface TailHost {
  readonly fileSystem: FileSystem;
  /** Returns monotonic milliseconds. */
  now(): number;
  /** Returns whether the next write must go through the disk thread. Used only by the simulator. */
  refuses?(): boolean;
}

/** Sends a report, and calls `onAnswer` with the space that the disk thread now grants. */
type SendReport = (report: TailReport, onAnswer: (tail: LogTail | undefined) => void) => void;

/** Larger groups go to the disk thread, so that the node can work while they are written. */
const GROUP_BYTES_MAX = 32 << 10;
/** Bytes between reports. The disk thread reads 256 small groups per millisecond. */
const REPORT_BYTES = 128 << 10;
/**
 * A disk counts as fast while its mean sync latency is below this. With slower syncs, two wakeups
 * are negligible.
 */
const QUICK_MS = 1;
/**
 * Weight of each sync in the moving average. The average starts at 2 ms, so a disk needs at least
 * eleven syncs to count as fast.
 */
const NEWEST_SHARE = 1 / 16;
/** Samples are capped at this value, because a thread that was preempted once says little about the disk. */
const COUNTED_MS_MAX = 4;
/** After a sync slower than STALL_MS, the disk thread performs all syncs for BACKOFF_MS. */
const STALL_MS = 250;
const BACKOFF_MS = 60_000;

interface Loan {
  readonly tail: LogTail;
  file: FileHandle | undefined;
  offset: number;
  end: number;
  groupNumber: number;
}

/** The node's side of inline append. */
export class LentTail {
  /** Bytes written inline that the disk thread has not acknowledged yet. */
  unknownBytes = 0;
  /** Latency of the last inline append, in milliseconds. */
  lastMs = 0;
  readonly #host: TailHost;
  readonly #send: SendReport;
  readonly #buffer = new Uint8Array(GROUP_BYTES_MAX);
  readonly #view = new DataView(this.#buffer.buffer);
  readonly #encoded = new GroupBuffer();
  #loan: Loan | undefined;
  #unreportedBytes = 0;
  /** Counts ended grants, so that the response to a report from an earlier grant is ignored. */
  #ends = 0;
  #meanMs = 2 * QUICK_MS;
  #backoffUntil = Number.NEGATIVE_INFINITY;

  constructor(host: TailHost, send: SendReport) {
    this.#host = host;
    this.#send = send;
  }

  /** Records the latency of a log sync in either thread. */
  onSync(ms: number): void {
    this.#meanMs += (Math.min(ms, COUNTED_MS_MAX) - this.#meanMs) * NEWEST_SHARE;
    if (ms > STALL_MS) this.#backOff();
  }

  /** Returns whether records of this size should be appended inline rather than by the disk thread. */
  suits(recordBytes: number): boolean {
    if (GROUP_HEADER_BYTES + recordBytes > GROUP_BYTES_MAX || this.#meanMs >= QUICK_MS) return false;
    return this.#host.now() >= this.#backoffUntil && this.#host.refuses?.() !== true;
  }

  /** Requests the space. At most one request may be in flight, and it must be an append. */
  borrow(): void {
    this.#report(undefined);
  }

  /**
   * Writes and syncs entries for which suits() is true. Returns false if they are not durable, in
   * which case they must be sent to the disk thread, which also handles any failure.
   */
  write(entries: readonly Entry[], recordBytes: number): boolean {
    const loan = this.#loan;
    if (loan === undefined) return false;
    const bytes = roundUpToSector(storedBytes(LOG_FORMAT_VERSION, GROUP_HEADER_BYTES + recordBytes));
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
      // A failure to open the file, for example for lack of descriptors, does no damage.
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

  /** Ends the grant, even if it is still pending. Must be called before any other request is sent. */
  end(failure?: TailReport["failure"]): void {
    if (this.#unreportedBytes > 0 || failure !== undefined) this.#report(failure);
    this.#ends++;
    const file = this.#loan?.file;
    this.#loan = undefined;
    try {
      file?.close();
    } catch (error) {
      // Everything acknowledged is already synced, so an error here is harmless.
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
    const group = { place, kind: "data", number: groupNumber + 1, version: LOG_FORMAT_VERSION } as const;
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

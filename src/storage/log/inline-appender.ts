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
import { FileError, type FileHandle, type FileSystem } from "../../host/files/file-system.ts";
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
import { LogEndWriter } from "./log-end.ts";
import { VERSION } from "../../version.ts";
import { checkFileExists } from "./segment.ts";
import { withPatience } from "../../host/files/node-busy-files.ts";
import { ignoreFileError } from "../storage-errors.ts";
import { INLINE_APPEND_BACKOFF_MS } from "../limits.ts";

/** Larger groups go to the disk thread, so that the node can work while they are written. */
const INLINE_APPEND_GROUP_BYTES_MAX = 32 << 10;
/** Bytes appended inline between reports to the disk thread, which reads 256 small groups per millisecond. */
const INLINE_APPEND_REPORT_BYTES = 128 << 10;
/**
 * A disk counts as fast while its mean sync latency is below this. With slower syncs, the two
 * wakeups that inline append saves are negligible.
 */
const FAST_DISK_SYNC_MS = 1;
/**
 * Weight of each sync in the moving average of sync latency. The average starts at 2 ms, so a disk
 * needs at least eleven syncs to count as fast.
 */
const SYNC_LATENCY_EWMA_WEIGHT = 1 / 16;
/**
 * Sync latency samples are capped at this value, because a thread that was preempted once says
 * little about the disk.
 */
const SYNC_LATENCY_SAMPLE_MS_MAX = 4;
/** A sync slower than this suspends inline appends for INLINE_APPEND_BACKOFF_MS, because it would block the node. */
const INLINE_APPEND_STALL_MS = 250;

/** The space granted for inline appends: from `offset` to `end` in the active segment. */
export interface InlineGrant {
  readonly path: string;
  readonly segment: number;
  readonly nonce: number;
  readonly offset: number;
  readonly end: number;
  /** The number of the last group before `offset`. */
  readonly groupNumber: number;
}

/** Reports to the disk thread how the space was used since the last report. */
export interface InlineReport {
  /** Size of the groups that were written and synced, in whole sectors. */
  readonly bytes: number;
  /** The call that failed while writing the next group. */
  readonly failure?: Pick<FileError, "operation" | "path" | "errno"> | undefined;
}

/** What the node's thread needs for inline appends. */
export interface InlineAppendHost {
  readonly fileSystem: FileSystem;
  /** Returns monotonic milliseconds. */
  now(): number;
  /** Returns whether the next write must go through the disk thread. Used only by the simulator. */
  forcesDiskThread?(): boolean;
}

/** Sends a report, and calls `onResponse` with the space that the disk thread now grants. */
type SendReport = (report: InlineReport, onResponse: (grant: InlineGrant | undefined) => void) => void;

interface ActiveGrant {
  readonly grant: InlineGrant;
  file: FileHandle | undefined;
  readonly logEnd: LogEndWriter;
  offset: number;
  end: number;
  groupNumber: number;
}

/** The node's side of inline append. */
export class InlineAppender {
  /** Bytes written inline that the disk thread has not acknowledged yet. */
  unacknowledgedBytes = 0;
  /** Latency of the last inline append, in milliseconds. */
  lastLatencyMs = 0;
  readonly #host: InlineAppendHost;
  readonly #send: SendReport;
  readonly #buffer = new Uint8Array(INLINE_APPEND_GROUP_BYTES_MAX);
  readonly #view = new DataView(this.#buffer.buffer);
  readonly #encodeBuffer = new GroupBuffer();
  #activeGrant: ActiveGrant | undefined;
  #unreportedBytes = 0;
  /** Counts ended grants, so that the response to a report from an earlier grant is ignored. */
  #generation = 0;
  #meanSyncMs = 2 * FAST_DISK_SYNC_MS;
  #backoffUntil = Number.NEGATIVE_INFINITY;

  constructor(host: InlineAppendHost, send: SendReport) {
    this.#host = host;
    this.#send = send;
  }

  /** Records the latency of a log sync in either thread. */
  onSync(ms: number): void {
    this.#meanSyncMs += (Math.min(ms, SYNC_LATENCY_SAMPLE_MS_MAX) - this.#meanSyncMs) * SYNC_LATENCY_EWMA_WEIGHT;
    if (ms > INLINE_APPEND_STALL_MS) this.#backOff();
  }

  /** Returns whether records of this size should be appended inline rather than by the disk thread. */
  isEligible(recordBytes: number): boolean {
    if (GROUP_HEADER_BYTES + recordBytes > INLINE_APPEND_GROUP_BYTES_MAX || this.#meanSyncMs >= FAST_DISK_SYNC_MS) return false;
    return this.#host.now() >= this.#backoffUntil && this.#host.forcesDiskThread?.() !== true;
  }

  /** Requests the space. At most one request may be in flight, and it must be an append. */
  requestGrant(): void {
    this.#report(undefined);
  }

  /**
   * Writes and syncs entries for which isEligible() is true. Returns false if they are not durable, in
   * which case they must be sent to the disk thread, which also handles any failure.
   */
  write(entries: readonly Entry[], recordBytes: number): boolean {
    const active = this.#activeGrant;
    if (active === undefined) return false;
    const bytes = roundUpToSector(storedBytes(LOG_FORMAT_VERSION, GROUP_HEADER_BYTES + recordBytes));
    if (active.offset + bytes > active.end) return false;
    const { fileSystem } = this.#host;
    const group = this.#encode(active, entries);
    const startedAt = this.#host.now();
    try {
      active.file ??= withPatience({ waitMs: 0 }, () => fileSystem.open(active.grant.path, "write"));
      active.file.write(group, active.offset);
      active.file.dataSync();
      checkFileExists(fileSystem, active.grant.path);
    } catch (error) {
      if (!FileError.is(error)) throw error;
      const { operation, path, errno } = error;
      this.#backOff();
      // A failure to open the file, for example for lack of descriptors, does no damage.
      this.release(active.file === undefined ? undefined : { operation, path, errno });
      return false;
    }
    this.lastLatencyMs = this.#host.now() - startedAt;
    this.onSync(this.lastLatencyMs);
    active.offset += bytes;
    active.logEnd.write(++active.groupNumber);
    this.unacknowledgedBytes += bytes;
    this.#unreportedBytes += bytes;
    if (this.#unreportedBytes >= INLINE_APPEND_REPORT_BYTES) this.#report(undefined);
    return true;
  }

  /** Ends the grant, even if it is still pending. Must be called before any other request is sent. */
  release(failure?: InlineReport["failure"]): void {
    if (this.#unreportedBytes > 0 || failure !== undefined) this.#report(failure);
    this.#generation++;
    const file = this.#activeGrant?.file;
    this.#activeGrant?.logEnd.close();
    this.#activeGrant = undefined;
    // Everything acknowledged is already synced, so an error here is harmless.
    if (file !== undefined) ignoreFileError(() => file.close());
  }

  #backOff(): void {
    this.#backoffUntil = this.#host.now() + INLINE_APPEND_BACKOFF_MS;
  }

  #encode({ grant, offset, groupNumber }: ActiveGrant, entries: readonly Entry[]): Uint8Array {
    let cursor = GROUP_HEADER_BYTES;
    for (const { record } of entries) {
      cursor = writeRecordHeader(this.#view, cursor, { kind: RECORD_ENTRY, bytes: record.byteLength });
      this.#buffer.set(record, cursor);
      cursor += record.byteLength;
    }
    const position = { segment: grant.segment, nonce: grant.nonce, offset };
    const group = { position, kind: "data", number: groupNumber + 1, version: LOG_FORMAT_VERSION } as const;
    return encodeGroup(group, [this.#buffer.subarray(0, cursor)], this.#encodeBuffer);
  }

  #report(failure: InlineReport["failure"]): void {
    const bytes = this.#unreportedBytes;
    const generation = this.#generation;
    this.#unreportedBytes = 0;
    this.#send({ bytes, failure }, (grant) => {
      this.unacknowledgedBytes -= bytes;
      if (generation !== this.#generation) return;
      if (grant === undefined) this.release();
      else if (this.#activeGrant !== undefined) this.#activeGrant.end = grant.end;
      else this.#activeGrant = this.#activate(grant);
    });
  }

  #activate(grant: InlineGrant): ActiveGrant {
    const { path, offset, end, groupNumber } = grant;
    const location = { fileSystem: this.#host.fileSystem, directory: path.slice(0, path.lastIndexOf("/")) };
    return { grant, file: undefined, logEnd: new LogEndWriter(location, VERSION), offset, end, groupNumber };
  }
}

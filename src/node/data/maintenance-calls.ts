/**
 * Serves hashes, and exports snapshots for snapshot files and the continuous backup.
 * Both are read in slices at one pinned revision while
 * writes continue. They reflect what this node has applied and involve no other member, so a node
 * can still be backed up after quorum loss.
 *
 * The caller pulls a snapshot chunk by chunk, so only the requested chunks are in memory. Between
 * chunks the snapshot pins its revision, which costs memory, so it is aborted if no chunk is
 * requested within SNAPSHOT_EXPORT_IDLE_MS or if it retains too much history (pinned-history.ts). While
 * entries are being applied, a snapshot is throttled to a tenth of this thread's time, so that
 * writers barely notice it.
 */
import { assert } from "../../core/assert.ts";
import { readBackupSnapshot, type SnapshotSerializer } from "../../core/kv/snapshots/snapshot-serializer.ts";
import type { KvHasher } from "../../core/kv/reads/kv-hasher.ts";
import { EngineError, overLimitError } from "../../errors.ts";
import { SnapshotFileWriter } from "../../snapshot-file/snapshot-writer.ts";
import { VERSION } from "../../version.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../host/limits.ts";
import type { CallId } from "../../protocol/messages.ts";
import { readRejectionError } from "./range-reads.ts";
import { queueTimeoutError } from "../call-errors.ts";
import type { ReadContext } from "./read-context.ts";
import type { Call } from "../../protocol/call-table.ts";

/** Maximum number of concurrent exports per node, each of which pins a revision. Further ones are rejected. */
export const SNAPSHOT_EXPORTS_MAX = 4;
/**
 * An export is aborted if its next chunk is not requested within this time, because its pinned
 * revision costs memory.
 */
export const SNAPSHOT_EXPORT_IDLE_MS = 300_000;
/** Maximum number of queued and running hashes. Further ones are rejected. */
const HASHES_MAX = 64;
/**
 * Size of the chunk read per iteration, a few tenths of a millisecond of work. Each chunk
 * crosses two threads, at a fixed cost equivalent to a few tens of kilobytes.
 */
const SNAPSHOT_EXPORT_CHUNK_BYTES = 128 << 10;
/** A chunk ends with a whole record unless it would exceed this size, which bounds the messages that carry it. */
const SNAPSHOT_EXPORT_CHUNK_BYTES_MAX = 256 << 10;
/** Records hashed per iteration for an operator's request, so that writes continue meanwhile. */
const HASH_SLICE_RECORDS = 1_000;
/**
 * Under write load, an export pauses this many milliseconds per millisecond spent on a chunk, which
 * limits it to a tenth of the thread's time.
 */
const SNAPSHOT_EXPORT_PAUSE_FACTOR = 9;
/** Maximum pause between two chunks under write load. */
const SNAPSHOT_EXPORT_PAUSE_MS_MAX = 5;
/** Exports are throttled if the node applied an entry this recently. */
const SNAPSHOT_EXPORT_BUSY_WINDOW_MS = 100;

interface PendingHash {
  readonly call: Call<"hash">;
  readonly deadline: number;
  reader: KvHasher | undefined;
}

interface Snapshot {
  readonly reader: SnapshotSerializer | SnapshotFileWriter;
  readonly pinnedRevision: number;
  isFinished: boolean;
  usedAt: number;
}

interface ChunkRequest {
  readonly call: Call<"snapshot">;
  readonly deadline: number;
}

function snapshotTooSlowError(max: number): EngineError {
  const message = `snapshot aborted: it retained more than ${max} bytes of compacted history`;
  return overLimitError(message, "retainedBytes", max, 0);
}

export class MaintenanceCalls {
  readonly #context: ReadContext;
  /** Only the first is in progress. */
  readonly #hashes: PendingHash[] = [];
  readonly #snapshots = new Map<CallId, Snapshot>();
  /**
   * Snapshots aborted for retaining too much history, with the limit that they exceeded. Each remains
   * until its caller cancels it.
   */
  readonly #abortedSnapshots = new Map<CallId, number>();
  /** Bounded by the limit on callers' pending calls. */
  #chunkRequests: ChunkRequest[] = [];
  /** Under write load, no chunk is read before this time. */
  #pausedUntil = 0;
  #busyUntil = 0;
  #appliedIndex = 0;

  constructor(context: ReadContext) {
    this.#context = context;
  }

  onHash(call: Call<"hash">, now: number): void {
    if (this.#hashes.length >= HASHES_MAX) return this.#reject(call.call, "hashes", HASHES_MAX);
    this.#hashes.push({ call, deadline: now + call.timeoutMs, reader: undefined });
  }

  onSnapshot(call: Call<"snapshot">, now: number): void {
    this.#chunkRequests.push({ call, deadline: now + call.timeoutMs });
  }

  /** Number of snapshots in progress. */
  get snapshots(): number {
    return this.#snapshots.size;
  }

  /** See LongReaders. */
  abortOldest(revision: number, max: number): boolean {
    for (const [id, { isFinished, pinnedRevision }] of this.#snapshots) {
      if (isFinished || pinnedRevision > revision) continue;
      const requests = this.#chunkRequests.filter(({ call }) => call.snapshot === id);
      this.cancel(id);
      this.#abortedSnapshots.set(id, max);
      for (const { call } of requests) this.#context.fail(call.call, snapshotTooSlowError(max));
      return true;
    }
    return false;
  }

  /** Cancels a hash, a chunk request, or the snapshot that this call started along with all its chunks. */
  cancel(id: CallId): void {
    const position = this.#hashes.findIndex(({ call }) => call.call === id);
    if (position >= 0) this.#hashes.splice(position, 1)[0]!.reader?.cancel();
    if (this.#chunkRequests.length > 0)
      this.#chunkRequests = this.#chunkRequests.filter(({ call }) => call.call !== id && call.snapshot !== id);
    this.#abortedSnapshots.delete(id);
    const snapshot = this.#snapshots.get(id);
    if (snapshot === undefined) return;
    this.#snapshots.delete(id);
    if (!snapshot.isFinished) snapshot.reader.cancel();
  }

  /**
   * Does one iteration's work. Returns whether more can be done immediately. A snapshot cannot start
   * in the middle of an entry, so iterations must continue until the entry is applied.
   */
  step(now: number): boolean {
    const isHashing = this.#stepHash();
    return this.#stepSnapshot(now) || isHashing;
  }

  #stepHash(): boolean {
    const pending = this.#hashes[0];
    if (pending === undefined) return false;
    const { call } = pending;
    if (pending.reader === undefined) {
      const hasherOrRejection = this.#context.machine.hash(call.revision === 0 ? undefined : call.revision);
      if ("rejected" in hasherOrRejection) {
        this.#hashes.shift();
        this.#context.fail(call.call, readRejectionError(hasherOrRejection, call.revision));
        return this.#hashes.length > 0;
      }
      pending.reader = hasherOrRejection;
    }
    const { reader } = pending;
    if (!reader.step(HASH_SLICE_RECORDS)) return true;
    this.#hashes.shift();
    const { hash, revision } = reader;
    this.#context.post({ kind: "hash", call: call.call, hash, revision, compactRevision: this.#context.machine.readableFrom });
    return this.#hashes.length > 0;
  }

  #stepSnapshot(now: number): boolean {
    if (this.#chunkRequests.length === 0) return false;
    const { appliedIndex, applying } = this.#context.machine;
    if (appliedIndex !== this.#appliedIndex) this.#busyUntil = now + SNAPSHOT_EXPORT_BUSY_WINDOW_MS;
    this.#appliedIndex = appliedIndex;
    if (this.#isPaused(now)) return false;
    const position = this.#chunkRequests.findIndex(({ call }) => call.snapshot !== 0 || !applying);
    if (position < 0) return false;
    const [{ call }] = this.#chunkRequests.splice(position, 1) as [ChunkRequest];
    if (call.snapshot === 0) this.#startSnapshot(call, now);
    else this.#readChunk(call, now);
    return this.#chunkRequests.length > 0 && !this.#isPaused(now);
  }

  #isPaused(now: number): boolean {
    return now < this.#pausedUntil && now < this.#busyUntil;
  }

  /** The latest time for the next step(). */
  get deadline(): number {
    return this.#chunkRequests.length > 0 ? this.#pausedUntil : Number.POSITIVE_INFINITY;
  }

  #startSnapshot(call: Call<"snapshot">, now: number): void {
    assert(!this.#context.machine.applying, "a snapshot starts between entries");
    if (this.#snapshots.size >= SNAPSHOT_EXPORTS_MAX) return this.#reject(call.call, "snapshots", SNAPSHOT_EXPORTS_MAX);
    const { machine } = this.#context;
    const { revision, compactRevision, appliedIndex: index, clockMs } = machine;
    const { sequence } = machine.unversioned;
    const featureLevel = this.#context.featureLevel();
    const description = { revision, sequence, compactRevision, index, clockMs, featureLevel, writtenBy: VERSION };
    const { etcdClusterId: clusterId } = call;
    const reader =
      clusterId === undefined
        ? readBackupSnapshot(machine)
        : new SnapshotFileWriter(machine.copy(false), { clusterId, ...description });
    this.#snapshots.set(call.call, { reader, pinnedRevision: compactRevision, isFinished: false, usedAt: now });
    this.#context.post({ kind: "snapshot", call: call.call, description, bytes: new Uint8Array(0), last: false });
  }

  #readChunk(call: Call<"snapshot">, now: number): void {
    const snapshot = this.#snapshots.get(call.snapshot);
    const maxRetainedBytes = this.#abortedSnapshots.get(call.snapshot);
    if (maxRetainedBytes !== undefined) return this.#context.fail(call.call, snapshotTooSlowError(maxRetainedBytes));
    if (snapshot === undefined) {
      const timeoutMs = SNAPSHOT_EXPORT_IDLE_MS;
      this.#context.fail(call.call, queueTimeoutError(`snapshot aborted: no chunk was requested for ${timeoutMs} ms`, timeoutMs));
      return;
    }
    snapshot.usedAt = now;
    // A slice can be empty if it scanned many records and included none.
    const startedAt = this.#context.now();
    const bytes = snapshot.isFinished
      ? undefined
      : snapshot.reader.read(SNAPSHOT_EXPORT_CHUNK_BYTES_MAX, SNAPSHOT_EXPORT_CHUNK_BYTES);
    const endedAt = this.#context.now();
    this.#pausedUntil = endedAt + Math.min(SNAPSHOT_EXPORT_PAUSE_MS_MAX, (endedAt - startedAt) * SNAPSHOT_EXPORT_PAUSE_FACTOR);
    if (bytes === undefined) snapshot.isFinished = true;
    this.#context.post({
      kind: "snapshot",
      call: call.call,
      description: undefined,
      bytes: bytes ?? new Uint8Array(0),
      last: bytes === undefined,
      ...(bytes === undefined && "hash" in snapshot.reader ? { stateHash: snapshot.reader.hash } : {}),
    });
  }

  /** Hashes restart, while exports continue on the old state and keep it in memory. */
  onStateReplaced(): void {
    for (const pending of this.#hashes) {
      pending.reader?.cancel();
      pending.reader = undefined;
    }
  }

  /** The latest time for the next expire(). */
  get expireAt(): number {
    let earliest = Number.POSITIVE_INFINITY;
    for (const { deadline } of this.#hashes) earliest = Math.min(earliest, deadline);
    for (const { deadline } of this.#chunkRequests) earliest = Math.min(earliest, deadline);
    for (const { usedAt } of this.#snapshots.values()) earliest = Math.min(earliest, usedAt + SNAPSHOT_EXPORT_IDLE_MS);
    return earliest;
  }

  /** Fails calls that have timed out and aborts idle snapshots. Returns the next deadline. */
  expire(now: number): number {
    if (now < this.expireAt) return this.expireAt;
    for (const { call, deadline } of [...this.#hashes, ...this.#chunkRequests]) {
      if (deadline > now) continue;
      this.cancel(call.call);
      const { timeoutMs } = call;
      this.#context.fail(call.call, queueTimeoutError(`the node did not respond within ${timeoutMs} ms`, timeoutMs));
    }
    for (const [id, { usedAt }] of [...this.#snapshots]) if (usedAt + SNAPSHOT_EXPORT_IDLE_MS <= now) this.cancel(id);
    return this.expireAt;
  }

  failAll(createError: (mayHaveApplied: boolean) => EngineError): void {
    for (const { call } of [...this.#hashes, ...this.#chunkRequests]) {
      this.cancel(call.call);
      this.#context.fail(call.call, createError(false));
    }
    for (const id of [...this.#snapshots.keys()]) this.cancel(id);
  }

  #reject(call: CallId, limit: string, max: number): void {
    const message = `too many concurrent ${limit} on this node (limit ${max})`;
    this.#context.fail(call, overLimitError(message, limit, max, RETRY_AFTER_RESOURCE_MS));
  }
}

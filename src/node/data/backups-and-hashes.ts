/**
 * Serves hashes and backups for operators. Both are read in slices at one pinned revision while
 * writes continue. They reflect what this node has applied and involve no other member, so a node
 * can still be backed up after quorum loss.
 *
 * The caller pulls a backup chunk by chunk, so only the requested chunks are in memory. Between
 * chunks the backup pins its revision, which costs memory, so it is aborted if no chunk is
 * requested within BACKUP_IDLE_MS or if it retains too much history (held-history.ts). While
 * entries are being applied, a backup is throttled to a tenth of this thread's time, so that
 * writers barely notice it.
 */
import { assert } from "../../core/assert.ts";
import { readSnapshot, type SnapshotReading } from "../../core/kv/snapshots/writing.ts";
import type { HashReading } from "../../core/kv/reads/hash.ts";
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import { EngineError, toWire } from "../../errors.ts";
import { BACKUP_SLICE_BYTES_MAX } from "../../storage/backup/format.ts";
import { VERSION } from "../../version.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../host/backoff.ts";
import type { CallId, FromNode, ToNode } from "../context/boundary.ts";
import { readRefusal } from "./ranges.ts";

/** Maximum number of concurrent backups per node. Further ones are rejected. */
export const BACKUPS_MAX = 4;
/** A backup is aborted if its next chunk is not requested within this time. */
export const BACKUP_IDLE_MS = 300_000;
/** Maximum number of queued and running hashes. Further ones are rejected. */
const HASHES_MAX = 64;
/**
 * One chunk per iteration, a few tenths of a millisecond of work. Each chunk crosses two threads,
 * at a fixed cost equivalent to a few tens of kilobytes.
 */
const PIECE_BYTES = 128 << 10;
const HASH_RECORDS = 1_000;
/** Under write load, pause for this many milliseconds per millisecond spent on a chunk. */
const PAUSE_FACTOR = 9;
const PAUSE_MS_MAX = 5;
/** The node counts as under write load if it applied an entry this recently. */
const BUSY_MS = 100;

type HashCall = ToNode & { readonly kind: "hash" };
type BackupCall = ToNode & { readonly kind: "backup" };

interface Hashing {
  readonly call: HashCall;
  readonly deadline: number;
  reading: HashReading | undefined;
}

interface Backup {
  readonly reading: SnapshotReading;
  isOver: boolean;
  usedAt: number;
}

interface Piece {
  readonly call: BackupCall;
  readonly deadline: number;
}

function tooSlow(max: number): EngineError {
  const message = `backup aborted: it retained more than ${max} bytes of compacted history`;
  return new EngineError("OVERLOADED", message, { limit: "heldBytes", max, retryAfterMs: 0 });
}

export interface MaintenanceCallsOptions {
  readonly machine: KvMachine;
  now(): number;
  post(message: FromNode): void;
  /** Returns the cluster's feature level according to this member's log. */
  featureLevel(): number;
}

export class MaintenanceCalls {
  readonly #featureLevel: () => number;
  readonly #post: (message: FromNode) => void;
  readonly #now: () => number;
  #machine: KvMachine;
  /** Only the first is in progress. */
  readonly #hashes: Hashing[] = [];
  readonly #backups = new Map<CallId, Backup>();
  /**
   * Backups aborted for retaining too much history, with the limit that they exceeded. Each remains
   * until its caller cancels it.
   */
  readonly #givenUp = new Map<CallId, number>();
  /** Bounded by the limit on callers' pending calls. */
  #pieces: Piece[] = [];
  /** Under write load, no chunk is read before this time. */
  #pausedUntil = 0;
  #busyUntil = 0;
  #appliedIndex = 0;

  constructor(options: MaintenanceCallsOptions) {
    this.#machine = options.machine;
    this.#now = () => options.now();
    this.#post = (message) => options.post(message);
    this.#featureLevel = () => options.featureLevel();
  }

  onHash(call: HashCall, now: number): void {
    if (this.#hashes.length >= HASHES_MAX) return this.#refuse(call.call, "hashes", HASHES_MAX);
    this.#hashes.push({ call, deadline: now + call.timeoutMs, reading: undefined });
  }

  onBackup(call: BackupCall, now: number): void {
    this.#pieces.push({ call, deadline: now + call.timeoutMs });
  }

  /** Number of backups in progress. */
  get backups(): number {
    return this.#backups.size;
  }

  /** Aborts the oldest backup (held-history.ts). Returns false if there is none. */
  giveUpOldest(max: number): boolean {
    for (const [id, { isOver }] of this.#backups) {
      if (isOver) continue;
      const asked = this.#pieces.filter(({ call }) => call.backup === id);
      this.cancel(id);
      this.#givenUp.set(id, max);
      for (const { call } of asked) this.#fail(call.call, tooSlow(max));
      return true;
    }
    return false;
  }

  /** Cancels a hash, a chunk request, or the backup that this call started along with all its chunks. */
  cancel(id: CallId): void {
    const hash = this.#hashes.findIndex(({ call }) => call.call === id);
    if (hash >= 0) this.#hashes.splice(hash, 1)[0]!.reading?.cancel();
    if (this.#pieces.length > 0) this.#pieces = this.#pieces.filter(({ call }) => call.call !== id && call.backup !== id);
    this.#givenUp.delete(id);
    const backup = this.#backups.get(id);
    if (backup === undefined) return;
    this.#backups.delete(id);
    if (!backup.isOver) backup.reading.cancel();
  }

  /**
   * Does one iteration's work. Returns whether more can be done immediately. A backup cannot start
   * in the middle of an entry, so iterations must continue until the entry is applied.
   */
  step(now: number): boolean {
    const isHashing = this.#stepHash();
    return this.#stepBackup(now) || isHashing;
  }

  #stepHash(): boolean {
    const hashing = this.#hashes[0];
    if (hashing === undefined) return false;
    const { call } = hashing;
    if (hashing.reading === undefined) {
      const begun = this.#machine.hash(call.revision === 0 ? undefined : call.revision);
      if ("refused" in begun) {
        this.#hashes.shift();
        this.#fail(call.call, readRefusal(begun, call.revision));
        return this.#hashes.length > 0;
      }
      hashing.reading = begun;
    }
    const { reading } = hashing;
    if (!reading.step(HASH_RECORDS)) return true;
    this.#hashes.shift();
    const { hash, revision } = reading;
    this.#post({ kind: "hash", call: call.call, hash, revision, compactRevision: this.#machine.readableFrom });
    return this.#hashes.length > 0;
  }

  #stepBackup(now: number): boolean {
    if (this.#pieces.length === 0) return false;
    const { appliedIndex } = this.#machine;
    if (appliedIndex !== this.#appliedIndex) this.#busyUntil = now + BUSY_MS;
    this.#appliedIndex = appliedIndex;
    if (this.#isPaused(now)) return false;
    const { applying } = this.#machine;
    const at = this.#pieces.findIndex(({ call }) => call.backup !== 0 || !applying);
    if (at < 0) return false;
    const [{ call }] = this.#pieces.splice(at, 1) as [Piece];
    if (call.backup === 0) this.#begin(call, now);
    else this.#read(call, now);
    return this.#pieces.length > 0 && !this.#isPaused(now);
  }

  #isPaused(now: number): boolean {
    return now < this.#pausedUntil && now < this.#busyUntil;
  }

  /** The latest time for the next step(). */
  get deadline(): number {
    return this.#pieces.length > 0 ? this.#pausedUntil : Number.POSITIVE_INFINITY;
  }

  #begin(call: BackupCall, now: number): void {
    assert(!this.#machine.applying, "a backup starts between entries");
    if (this.#backups.size >= BACKUPS_MAX) return this.#refuse(call.call, "backups", BACKUPS_MAX);
    const { revision, compactRevision, appliedIndex: index, clockMs } = this.#machine;
    this.#backups.set(call.call, { reading: readSnapshot(this.#machine), isOver: false, usedAt: now });
    const description = { revision, compactRevision, index, clockMs, featureLevel: this.#featureLevel(), writtenBy: VERSION };
    this.#post({ kind: "backup", call: call.call, description, bytes: new Uint8Array(0), last: false });
  }

  #read(call: BackupCall, now: number): void {
    const backup = this.#backups.get(call.backup);
    const heldMax = this.#givenUp.get(call.backup);
    if (heldMax !== undefined) return this.#fail(call.call, tooSlow(heldMax));
    if (backup === undefined) {
      const timeoutMs = BACKUP_IDLE_MS;
      this.#fail(
        call.call,
        new EngineError("TIMEOUT", `backup aborted: no chunk was requested for ${timeoutMs} ms`, {
          timeoutMs,
          waitedFor: "queue",
        }),
      );
      return;
    }
    backup.usedAt = now;
    // A slice can be empty if it scanned many records and included none.
    const began = this.#now();
    const bytes = backup.isOver ? undefined : backup.reading.read(BACKUP_SLICE_BYTES_MAX, PIECE_BYTES);
    const ended = this.#now();
    this.#pausedUntil = ended + Math.min(PAUSE_MS_MAX, (ended - began) * PAUSE_FACTOR);
    if (bytes === undefined) backup.isOver = true;
    this.#post({
      kind: "backup",
      call: call.call,
      description: undefined,
      bytes: bytes ?? new Uint8Array(0),
      last: bytes === undefined,
    });
  }

  /**
   * Called when a snapshot has replaced the state. Hashes restart, while backups continue on the
   * old state and keep it in memory.
   */
  replace(machine: KvMachine): void {
    for (const hashing of this.#hashes) {
      hashing.reading?.cancel();
      hashing.reading = undefined;
    }
    this.#machine = machine;
  }

  /** The latest time for the next expire(). */
  get expireAt(): number {
    let at = Number.POSITIVE_INFINITY;
    for (const { deadline } of this.#hashes) at = Math.min(at, deadline);
    for (const { deadline } of this.#pieces) at = Math.min(at, deadline);
    for (const { usedAt } of this.#backups.values()) at = Math.min(at, usedAt + BACKUP_IDLE_MS);
    return at;
  }

  /** Fails calls that have timed out and aborts idle backups. Returns the next deadline. */
  expire(now: number): number {
    if (now < this.expireAt) return this.expireAt;
    for (const { call, deadline } of [...this.#hashes, ...this.#pieces]) {
      if (deadline > now) continue;
      this.cancel(call.call);
      const { timeoutMs } = call;
      this.#fail(
        call.call,
        new EngineError("TIMEOUT", `the node did not respond within ${timeoutMs} ms`, { timeoutMs, waitedFor: "queue" }),
      );
    }
    for (const [id, { usedAt }] of [...this.#backups]) if (usedAt + BACKUP_IDLE_MS <= now) this.cancel(id);
    return this.expireAt;
  }

  failAll(make: (mayHaveApplied: boolean) => EngineError): void {
    for (const { call } of [...this.#hashes, ...this.#pieces]) {
      this.cancel(call.call);
      this.#fail(call.call, make(false));
    }
    for (const id of [...this.#backups.keys()]) this.cancel(id);
  }

  #refuse(call: CallId, limit: string, max: number): void {
    this.#fail(
      call,
      new EngineError("OVERLOADED", `too many concurrent ${limit} on this node (limit ${max})`, {
        limit,
        max,
        retryAfterMs: RETRY_AFTER_RESOURCE_MS,
      }),
    );
  }

  #fail(call: CallId, error: EngineError): void {
    this.#post({ kind: "failed", call, error: toWire(error) });
  }
}

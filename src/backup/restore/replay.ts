/**
 * Rebuilds a state from a base and increments. The entries go straight into the state machine, whose only
 * clock is the one in the entries, so leases expire exactly where they did in the cluster.
 */
import { assert } from "../../core/assert.ts";
import { FEATURE_LEVEL_MIN, isSupportedLevel } from "../../core/feature-levels.ts";
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import { SnapshotFault, SnapshotRestorer } from "../../core/kv/snapshots/snapshot-restorer.ts";
import { readBackupSnapshot } from "../../core/kv/snapshots/snapshot-serializer.ts";
import { decodeEntry } from "../../core/raft/entry.ts";
import { EngineError } from "../../errors.ts";
import { readCommands } from "../../node/consensus/applier.ts";
import { failedEntryError } from "../../node/consensus/failed-entry.ts";
import { BACKUP_REPLAY_SLICE_BYTES, BACKUP_REPLAY_SLICE_RECORDS } from "../limits.ts";
import { planTail, tailPrefix } from "../log-tail.ts";
import { corruptObjectError } from "../object-codec.ts";
import { fingerprintOf, hasSameData, type Upload } from "../timeline.ts";
import { backupNotFoundError, type BackupReader, type DownloadedPart } from "./backup-reader.ts";
import type { RestorePlan } from "./restore-plan.ts";
import type { BackupTarget } from "../../client/backup-access.ts";
import { zlibCrc32 } from "../../host/node-builtins.ts";
import { createSeededTable } from "../../core/kv/table/packed-table.ts";

const RESTORE_COMMAND = "d-engine snapshot restore BACKUP_URL --data-dir NEW_DIRECTORY";

export interface ReplayedState {
  readonly kv: KvMachine;
  readonly featureLevel: number;
  /** From the metadata of the last object. */
  readonly clockId?: string | undefined;
}

/** Rejects with CORRUPT, INCOMPATIBLE, NOT_FOUND, ABORTED, or a bucket's error. */
export async function replayPlan(
  reader: BackupReader,
  { timeline, chain }: RestorePlan,
  target: BackupTarget,
): Promise<ReplayedState> {
  const replay = new Replay(reader, target);
  let clockId: string | undefined;
  for await (const part of reader.download(timeline, chain)) {
    await replay.add(part);
    ({ clockId } = part.metadata);
  }
  assert(replay.kv !== undefined, "a plan has a complete base");
  return { kv: replay.kv, featureLevel: replay.featureLevel, clockId };
}

/**
 * Continues a state with the tail of a cluster that will never commit again. `names` is a listing of its objects. Rejects like
 * replayPlan().
 */
export async function replayTail(
  reader: BackupReader,
  state: ReplayedState,
  names: readonly string[],
  beforeEntry: number = Number.POSITIVE_INFINITY,
): Promise<ReplayedState> {
  const { kv } = state;
  const ranges = planTail(names, kv.appliedIndex);
  if (ranges === undefined) throw backupNotFoundError("tail", `the backup lacks entries after ${kv.appliedIndex}`);
  let { featureLevel } = state;
  for await (const { name, last, payload } of reader.downloadEach(ranges)) {
    for (let offset = 0; kv.appliedIndex < Math.min(last, beforeEntry - 1);) {
      const entry = decodeEntry(payload, offset);
      if (entry === undefined || entry.index > kv.appliedIndex + 1 || !isSupportedLevel(entry.featureLevel))
        throw corruptObjectError(name, `entry ${kv.appliedIndex + 1}`, "other data");
      offset += entry.record.byteLength;
      const { index, term, clockMs } = entry;
      if (index <= kv.appliedIndex) continue;
      try {
        kv.begin({ index, term, clockMs, ...readCommands(entry) }, false);
        while (!kv.step(BACKUP_REPLAY_SLICE_RECORDS));
      } catch (error) {
        throw failedEntryError(index, error, RESTORE_COMMAND);
      }
      featureLevel = Math.max(featureLevel, entry.featureLevel);
    }
    do await reader.pause();
    while (!kv.maintain(BACKUP_REPLAY_SLICE_RECORDS));
  }
  return { ...state, featureLevel };
}

/**
 * Like replayPlan() with `beforeEntry`. An entry that no member could apply is in no increment, and neither are those just before
 * it, so this continues with the tail if that has the entry. `lastEntry` is the last one that the backup knows of.
 *
 * `isSynchronous` is whether the cluster's newest heartbeat promises the tail. Otherwise the tail may be a deposed leader's,
 * whose successor has committed other entries at the same indexes.
 */
export async function replayBefore(
  reader: BackupReader,
  plan: RestorePlan,
  beforeEntry: number,
  { isSynchronous }: { readonly isSynchronous: boolean },
): Promise<ReplayedState & { readonly lastEntry: number }> {
  const { clusterId, uploads } = plan.timeline;
  const state = await replayPlan(reader, plan, { beforeEntry });
  const names = (await reader.list(tailPrefix(clusterId))).map(({ name }) => name);
  const tailEnd = planTail(names, state.kv.appliedIndex)?.at(-1)?.last ?? 0;
  const lastEntry = uploads.reduce((highest, { last }) => Math.max(highest, last), Math.max(tailEnd, beforeEntry));
  if (!isSynchronous || tailEnd < beforeEntry) return { ...state, lastEntry };
  return { ...(await replayTail(reader, state, names, beforeEntry)), lastEntry };
}

/** Returns the hash of a whole state, which is the same on every member that has applied the same entries. */
export async function hashState(reader: BackupReader, kv: KvMachine): Promise<number> {
  const serializer = readBackupSnapshot(kv);
  while (serializer.read(BACKUP_REPLAY_SLICE_BYTES) !== undefined) await reader.pause();
  return serializer.hash;
}

/** Takes the parts of one chain, in order. */
export class Replay {
  /** Undefined until the base is complete. */
  kv: KvMachine | undefined;
  featureLevel: number = FEATURE_LEVEL_MIN;
  /** Called after each entry. */
  onEntry: ((kv: KvMachine) => Promise<void> | undefined) | undefined;
  readonly #reader: BackupReader;
  readonly #target: BackupTarget;
  readonly #restorer: SnapshotRestorer;
  #isAtTarget = false;
  /** The increment being read, and the index of its next entry. */
  #increment: Upload | undefined;
  #nextIndex = 0;

  constructor(reader: BackupReader, target: BackupTarget) {
    this.#reader = reader;
    this.#target = target;
    const table = createSeededTable(reader.options.random, { isTemporary: true });
    this.#restorer = new SnapshotRestorer({ table, crc32: zlibCrc32 });
  }

  async add(part: DownloadedPart): Promise<void> {
    const { name, upload, isLast } = part;
    await (upload.kind === "base" ? this.#addBase(part) : this.#addEntries(part));
    if (!isLast || this.#isAtTarget) return;
    const { appliedIndex, revision, unversioned, clockMs } = this.kv!;
    const { sequence } = unversioned;
    if (
      appliedIndex !== upload.last ||
      !hasSameData({ revision, sequence }, upload) ||
      fingerprintOf(clockMs) !== upload.fingerprint
    )
      throw corruptObjectError(
        name,
        `revision ${upload.revision} and sequence ${upload.sequence} at entry ${upload.last}`,
        `revision ${revision} and sequence ${sequence} at entry ${appliedIndex}`,
      );
  }

  async #addBase({ name, upload, isLast, metadata, payload }: DownloadedPart): Promise<void> {
    assert(this.kv === undefined, "a chain has one base");
    for (let offset = 0; offset < payload.byteLength; offset += BACKUP_REPLAY_SLICE_BYTES) {
      const fault = this.#restorer.write(payload.subarray(offset, offset + BACKUP_REPLAY_SLICE_BYTES));
      if (fault !== undefined) throw corruptObjectError(name, "a valid snapshot stream", fault.reason);
      await this.#reader.pause();
    }
    if (!isLast) return;
    while (!this.#restorer.buildIndexes()) await this.#reader.pause();
    const kv = this.#restorer.finish({ index: upload.last, term: 1 });
    if (kv instanceof SnapshotFault) throw corruptObjectError(name, "a valid snapshot stream", kv.reason);
    this.kv = kv;
    this.featureLevel = metadata.featureLevel;
  }

  async #addEntries({ name, upload, metadata, payload }: DownloadedPart): Promise<void> {
    const { kv } = this;
    assert(kv !== undefined, "increments follow a complete base");
    const { toRevision = Number.POSITIVE_INFINITY, toTimeMs, beforeEntry } = this.#target;
    const checkLink = (index: number, fingerprint: string | undefined): void => {
      if (index === kv.appliedIndex && fingerprint !== fingerprintOf(kv.clockMs))
        throw corruptObjectError(name, `the history through entry ${index}`, "that of another copy of the cluster");
    };
    if (upload !== this.#increment) {
      this.#increment = upload;
      this.#nextIndex = upload.first;
      checkLink(upload.first - 1, metadata.follows);
    }
    // Only the last increment can pass the target revision, so only it is applied one command at a time.
    const records = upload.revision >= toRevision ? 1 : BACKUP_REPLAY_SLICE_RECORDS;
    let pausedAt = 0;
    for (let offset = 0; offset < payload.byteLength && !this.#isAtTarget;) {
      const entry = decodeEntry(payload, offset);
      if (entry?.index !== this.#nextIndex++ || !isSupportedLevel(entry.featureLevel))
        throw corruptObjectError(name, `entry ${this.#nextIndex - 1}`, "other data");
      offset += entry.record.byteLength;
      const { index, term, clockMs } = entry;
      if (index <= kv.appliedIndex) {
        checkLink(index, fingerprintOf(clockMs));
        continue;
      }
      assert(index === kv.appliedIndex + 1, "a chain has no gaps");
      const machineEntry = { index, term, clockMs, ...readCommands(entry) };
      const timeMs = toTimeMs === undefined ? undefined : kv.timeOfEntry(machineEntry);
      this.#isAtTarget = index === beforeEntry || (timeMs !== undefined && timeMs > toTimeMs!);
      if (this.#isAtTarget) break;
      const revisionBefore = kv.revision;
      try {
        kv.begin(machineEntry, false);
        while (!kv.step(records)) if (kv.revision === toRevision) kv.skipRestOfEntry();
      } catch (error) {
        throw failedEntryError(index, error, RESTORE_COMMAND);
      }
      if (toTimeMs !== undefined && timeMs === undefined && kv.revision > revisionBefore) throw untimedError(kv.revision);
      this.#isAtTarget = kv.revision === toRevision;
      this.featureLevel = Math.max(this.featureLevel, entry.featureLevel);
      await this.onEntry?.(kv);
      if (offset - pausedAt < BACKUP_REPLAY_SLICE_BYTES && offset < payload.byteLength) continue;
      pausedAt = offset;
      do await this.#reader.pause();
      while (!kv.maintain(BACKUP_REPLAY_SLICE_RECORDS));
    }
  }
}

function untimedError(revision: number): EngineError {
  const message = `revision ${revision} has no timestamp; restore to a revision instead`;
  return new EngineError("UNSUPPORTED", message, { feature: "timestamps", server: "backup" });
}

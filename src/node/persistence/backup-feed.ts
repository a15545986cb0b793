/**
 * The node's side of continuous backup (src/backup). It gives the uploader the applied position and the
 * committed entries, and relays the uploader's reports to the other members. Every member therefore shows the
 * backup's status, and retains the entries that it would upload as the next leader.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Entry } from "../../core/raft/entry.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { toWire, type EngineError } from "../../errors.ts";
import type { BackupPosition, BackupReport } from "../../protocol/backup-messages.ts";
import type { Call } from "../../protocol/call-table.ts";
import type { CallId } from "../../protocol/messages.ts";
import type { PolledComponent } from "../context/node-component.ts";
import type { NodeContext } from "../context/node-context.ts";
import { decodeBackupReport, encodeBackupReport } from "../frames/backup-frames.ts";
import type { EncodedBackupStatus } from "../../protocol/diagnostics-messages.ts";
import { ByteWriter } from "../../core/bytes.ts";

/** The uploader reports every second. After this long without a report, no member is running the continuous backup. */
const BACKUP_REPORT_STALE_MS = 30_000;

export class BackupFeed implements PolledComponent {
  readonly #context: NodeContext;
  readonly #isBetweenEntries: () => boolean;
  /** Position requests that wait for the current entry to be applied. */
  readonly #waiting = new Set<CallId>();
  #report: BackupReport | undefined;
  /** When the last report arrived, or else when the local uploader started. */
  #reportedAt: number | undefined;
  #hasUploader = false;
  #snapshotIndex = 0;

  constructor(context: NodeContext, isBetweenEntries: () => boolean) {
    this.#context = context;
    this.#isBetweenEntries = isBetweenEntries;
  }

  /** The index through which the backup no longer needs the log. Undefined if retaining the log would not help it. */
  get discardableIndex(): number | undefined {
    const { storage } = this.#context;
    const index = this.#report?.cursor?.index;
    if (index === undefined || index + 1 < storage.firstIndex || storage.full || this.#isStale) return undefined;
    // After a restart, the uploader compares the last uploaded entry with the log.
    return Math.max(0, index - 1);
  }

  /**
   * Whether a healthy backup still lacks entries that a follower has skipped by receiving a snapshot. If that follower became the
   * leader, it could not upload them.
   */
  get lagsSnapshot(): boolean {
    const { cursor, status } = this.#report ?? {};
    return cursor !== undefined && cursor.index < this.#snapshotIndex && status?.error === undefined && !this.#isStale;
  }

  /** Whether a successor could not replay the writes of a synchronous backup, because it has never had a base. */
  get awaitsBase(): boolean {
    const { restorableRevision, lastSuccessAtMs } = this.#report?.status ?? {};
    return this.#context.raft?.backedUpIndex !== undefined && restorableRevision === undefined && lastSuccessAtMs === undefined;
  }

  get lastReport(): BackupReport | undefined {
    return this.#report;
  }

  onSendingSnapshot(lastIncludedIndex: number): void {
    this.#snapshotIndex = lastIncludedIndex;
  }

  get #isStale(): boolean {
    return this.#reportedAt !== undefined && this.#context.environment.clock.now() > this.#reportedAt + BACKUP_REPORT_STALE_MS;
  }

  /** Returns the last reported status, and an error if this member expects reports but gets none. */
  inspect(): { readonly backup?: EncodedBackupStatus; readonly backupError?: string } {
    const backup = this.#report?.status;
    if (!this.#isStale) return backup === undefined ? {} : { backup };
    if (!this.#hasUploader) return {};
    const error = "no member is uploading; the cluster needs a leader that has the backup settings";
    return backup === undefined ? { backupError: error } : { backup: { ...backup, error } };
  }

  /**
   * Returns the age of the oldest write that the backup lacks. It is underestimated if that revision has been compacted.
   * Unversioned records have no timestamps, so they count from when the backup last had all of them.
   */
  lag(): { readonly backupLagMs?: number } {
    const { state, environment } = this.#context;
    const status = this.#report?.status;
    // A failing backup that has no base lacks every write.
    const restorable = status?.restorableRevision ?? (status?.error === undefined ? undefined : 1);
    if (restorable === undefined) return {};
    const { unversioned, readableFrom } = state.kv;
    const nowMs = environment.clock.wallNow();
    const keysMs = state.kv.timeOf(Math.max(restorable + 1, readableFrom)) ?? nowMs;
    const lacksRecords = unversioned.sequence > (this.#report?.restorableSequence ?? 0);
    const recordsMs = (lacksRecords && (status?.restorableAtMs ?? unversioned.firstWriteAtMs)) || nowMs;
    return { backupLagMs: Math.max(0, Math.round(nowMs - Math.min(keysMs, recordsMs))) };
  }

  onPositionCall({ call }: Call<"backupPosition">, now: number): void {
    this.#hasUploader = true;
    this.#reportedAt ??= now;
    if (this.#context.raft?.role === "leader") this.#waiting.add(call);
    else this.#respond(call, undefined);
  }

  isIdle(): boolean {
    return this.#waiting.size === 0;
  }

  poll(raft: Raft): void {
    if (!this.#isBetweenEntries()) return;
    const position = this.#position(raft);
    for (const call of this.#waiting) this.#respond(call, position);
    this.#waiting.clear();
  }

  #position(raft: Raft): BackupPosition | undefined {
    const { state, identity, environment } = this.#context;
    const { kv } = state;
    if (raft.role !== "leader" || raft.termAt(kv.appliedIndex) !== raft.term) return undefined;
    if (identity.phase !== "active" || identity.isDiverged === true) return undefined;
    const { appliedIndex: index, clockMs, revision } = kv;
    const timeMs = kv.lastWriteAtMs ?? Math.max(0, Math.floor(environment.clock.wallNow()));
    const { featureLevel } = raft.configurationAt(index);
    const { sequence } = kv.unversioned;
    const { term, configurationIndex, tiebreakStore: ledgerId } = raft;
    const isSynchronous = raft.backedUpIndex !== undefined;
    const cluster = { clusterId: identity.clusterId, term, featureLevel, configurationIndex, isSynchronous, ledgerId };
    return { ...cluster, index, clockMs, revision, sequence, timeMs, snapshotIndex: this.#snapshotIndex };
  }

  #respond(call: CallId, position: BackupPosition | undefined): void {
    const { raft, storage, identity, post } = this.#context;
    const canLead = raft?.role === "follower" && raft.configuration.incoming.includes(raft.id);
    const candidate = canLead && !storage.full && identity.isDiverged !== true ? raft.id : undefined;
    post({ kind: "backupPosition", call, position, report: this.#report, candidate });
  }

  /** Responds with one chunk of entries, or with none if the log no longer has the first. */
  onEntriesCall({ call, from, through, maxBytes }: Call<"backupEntries">): void {
    const { raft, storage, post, defer } = this.#context;
    const respond = (entries: readonly Entry[]): void => {
      const writer = new ByteWriter(entries.reduce((sum, { record }) => sum + record.byteLength, 0));
      for (const { record } of entries) writer.raw(record);
      post({ kind: "backupEntries", call, bytes: writer.take(), count: entries.length });
    };
    if (raft === undefined || through > raft.commitIndex) return respond([]);
    const inMemory = raft.entries(from, through, maxBytes);
    if (inMemory.length > 0 || from < storage.firstIndex) return respond(inMemory);
    // Later entries may be committed without being on this member's disk yet.
    storage.read({ from, through: Math.min(through, raft.persistedIndex), maxBytes }).then(
      (entries) => defer(() => respond(entries)),
      // The entries were discarded meanwhile. Storage reports its own failures.
      () => defer(() => respond([])),
    );
  }

  onLocalReport({ report }: Call<"backupReport">, now: number): void {
    const { raft, send } = this.#context;
    if (raft?.role !== "leader" || raft.term !== report.term) return;
    this.#report = report;
    this.#reportedAt = now;
    const frame = encodeBackupReport(report);
    for (const { id } of raft.configuration.members) if (id !== raft.id) send(id, "urgent", frame);
  }

  onPeerReport(from: MemberId, frame: Uint8Array, raft: Raft, now: number): void {
    const report = decodeBackupReport(frame);
    if (from !== raft.leader || report?.term !== raft.term) return;
    this.#report = report;
    this.#reportedAt = now;
  }

  cancel(call: CallId): void {
    this.#waiting.delete(call);
  }

  failAll(createError: (mayHaveApplied: boolean) => EngineError): void {
    for (const call of this.#waiting) this.#context.post({ kind: "failed", call, error: toWire(createError(false)) });
    this.#waiting.clear();
  }
}

/**
 * The key in which a schedule records its last occurrence (docs/formats.md). Every write is
 * conditional on the record that the writer last saw and on lock ownership.
 *
 * A backup may lack the claims of runs that have started, so a record from another cluster is not trusted, unless it has this
 * cluster's ancestor. The cluster's ID alone would not do: it changes at each scale to zero, which loses nothing.
 */
import { assert } from "../../../core/assert.ts";
import { EngineError } from "../../../errors.ts";
import { decodeJson } from "../../../host/text.ts";
import type { KeyValue } from "../../../client/kv.ts";
import { isOutage } from "../../../client/scope/feature-errors.ts";
import type { FeatureHost } from "../../../client/scope/scope.ts";
import type { TaskTenure } from "./task-tenure.ts";
import type { Timetable } from "../../../host/time/timetable.ts";
import { RunLog } from "./run-log.ts";
import { OUTAGE_RETRY_DELAY_MS } from "../../../client/limits.ts";
import { lastRunKey, pausedKey } from "./task-keys.ts";
import { migrateTask, rc4RunLogKey } from "./task-migration.ts";

/** Both are timestamps, and confirmed <= claimed. */
export interface ScheduleMarks {
  /** Occurrences up to here may be started only by the replica that claimed them. */
  readonly claimed: number;
  /** Every occurrence up to here was started or reported. */
  readonly confirmed: number;
}

/** What this replica knows about its schedule before reading the record. */
export interface ScheduleOrigin {
  readonly timetable: Timetable;
  /** When schedule() was called. */
  readonly since: number;
  /** The cluster ID at that time, or "" if unknown. */
  readonly clusterId: string;
  /** The `confirmed` mark that this replica last saw, in any tenure. */
  lastConfirmed: number | undefined;
}

interface StoredRecord extends ScheduleMarks {
  readonly timetable?: Timetable;
  readonly cluster?: string;
  /** The `ancestorId` of the writer's cluster, if it has one. */
  readonly ancestor?: string;
}

export class ScheduleRecord {
  /** The stored timetable, if it differs from this replica's. */
  otherTimetable: Timetable | undefined;
  /** Whether the stored record comes from a backup that may lack later claims. */
  isRestored = false;
  /** Whether an operator had paused the schedule at the last write. */
  isPaused = false;
  /** Loaded by open(). Its changes are stored with each write. */
  readonly runLog: RunLog;
  #isLogLoaded = false;
  readonly #tenure: TaskTenure;
  readonly #host: FeatureHost;
  readonly #origin: ScheduleOrigin;
  readonly #key: string;
  #marks: ScheduleMarks;
  /** 0 until the key is known to exist. */
  #modRevision = 0;

  constructor(tenure: TaskTenure, host: FeatureHost, origin: ScheduleOrigin) {
    this.#tenure = tenure;
    this.#host = host;
    this.#origin = origin;
    this.runLog = new RunLog(tenure.holder, host.clock, origin.timetable);
    this.#key = lastRunKey(tenure.holder.request.name);
    // A restored backup may predate the record, so after a restore the schedule starts from the current time.
    const isRestored = origin.clusterId !== "" && origin.clusterId !== host.clusterId();
    const since = isRestored ? Math.floor(host.clock.wallNow()) : origin.since;
    this.#marks = { claimed: since, confirmed: since };
  }

  get marks(): ScheduleMarks {
    return this.#marks;
  }

  /** Creates the record or reads the existing one. */
  async open(hasStoodBy: boolean): Promise<void> {
    const { lastConfirmed } = this.#origin;
    if (hasStoodBy || lastConfirmed !== undefined) {
      // If the record is missing now, it may have been deleted, and past occurrences may already have run.
      const claimed = Math.floor(this.#host.clock.wallNow());
      this.#marks = { claimed, confirmed: Math.min(claimed, Math.max(this.#marks.confirmed, lastConfirmed ?? 0)) };
    }
    await this.write(this.#marks);
    this.runLog.flush();
  }

  /**
   * Resolves with false if the record has changed since it was last seen, in which case `marks` is
   * updated. Retries through outages until the tenure ends.
   */
  async write(marks: ScheduleMarks): Promise<boolean> {
    assert(marks.confirmed <= marks.claimed, "an occurrence is claimed before it is confirmed");
    for (;;) {
      try {
        const isWritten = await this.#tryWrite(marks);
        this.#origin.lastConfirmed = this.#marks.confirmed;
        return isWritten;
      } catch (error) {
        if (!isOutage(error) || this.#tenure.hasEnded()) throw error;
        await this.#tenure.cancellation.sleep(this.#host.clock, OUTAGE_RETRY_DELAY_MS);
      }
    }
  }

  async #tryWrite(marks: ScheduleMarks): Promise<boolean> {
    const { holder } = this.#tenure;
    const key = this.#key;
    const value = JSON.stringify({
      ...marks,
      token: holder.token,
      timetable: this.#origin.timetable,
      cluster: this.#host.clusterId(),
      ancestor: this.#host.ancestorId(),
    });
    const logWrite = this.#isLogLoaded ? this.runLog.pendingWrite() : undefined;
    const { name } = holder.request;
    // The first write also reads the run log, and requires that nothing is left to migrate.
    const logKeys = this.#isLogLoaded ? [] : [this.runLog.key, rc4RunLogKey(name)];
    const reads = [pausedKey(name), ...logKeys].map((each) => ({ get: each }));
    const result = await holder.txn({
      compare: [
        { key, modRevision: this.#modRevision },
        ...(this.#isLogLoaded ? [] : [{ key: rc4RunLogKey(name), exists: false }]),
      ],
      success: [...reads, { put: key, value }, ...(logWrite === undefined ? [] : [logWrite.put])],
      failure: [...reads, { get: key }],
    });
    const kvs = result.results as readonly (KeyValue | undefined)[];
    if (!this.#isLogLoaded && kvs[2] !== undefined) {
      await migrateTask(holder, name);
      return await this.#tryWrite(marks);
    }
    this.isPaused = kvs[0] !== undefined;
    if (!this.#isLogLoaded) this.runLog.load(kvs[1]?.value);
    this.#isLogLoaded = true;
    if (result.succeeded) {
      logWrite?.onStored();
      this.#marks = marks;
      this.#modRevision = result.revision;
      this.otherTimetable = undefined;
      this.isRestored = false;
      return true;
    }
    const stored = kvs.at(-1);
    this.#modRevision = stored?.modRevision ?? 0;
    if (stored !== undefined) this.#adopt(parseRecord(stored));
    // An earlier attempt may have been applied with its response lost. The fencing token proves
    // that it was ours.
    return stored?.text() === value;
  }

  #adopt({ claimed, confirmed, timetable = {}, cluster, ancestor }: StoredRecord): void {
    this.otherTimetable = JSON.stringify(timetable) === JSON.stringify(this.#origin.timetable) ? undefined : timetable;
    this.isRestored = cluster !== this.#host.clusterId() && ![cluster, ancestor].includes(this.#host.ancestorId());
    // After a restore, any occurrence since the backup may already have run in the old cluster.
    this.#marks = { claimed: this.isRestored ? Math.max(claimed, Math.floor(this.#host.clock.wallNow())) : claimed, confirmed };
  }
}

function parseRecord({ key, value }: KeyValue): StoredRecord {
  const record = (decodeJson(value) ?? {}) as StoredRecord;
  const { claimed, confirmed } = record;
  if (Number.isSafeInteger(claimed) && Number.isSafeInteger(confirmed) && confirmed <= claimed) return record;
  const details = { resource: key, found: "an unrelated value", supported: "a schedule record" };
  throw new EngineError("INCOMPATIBLE", `key ${key} is not a schedule record; delete it or rename the task`, details);
}

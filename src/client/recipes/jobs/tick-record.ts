/**
 * The key in which a schedule remembers its last tick (docs/formats.md). Each write compares the
 * record that its writer has last seen, and the ownership of the lock.
 */
import { EngineError } from "../../../errors.ts";
import { decodeJson } from "../../../host/text.ts";
import type { KeyValue } from "../../kv.ts";
import { isOutage, OUTAGE_PAUSE_MS } from "../failures.ts";
import type { RecipeHost } from "../scope.ts";
import type { JobTurn } from "./job-turn.ts";
import type { Timetable } from "./ticks.ts";

/** Both are instants, and confirmed <= claimed. */
export interface TickMarks {
  /** A tick up to here may be started only by the replica that has claimed it. */
  readonly claimed: number;
  /** Each tick up to here was started or reported. */
  readonly confirmed: number;
}

/** What this replica knows about its schedule before it has read the record. */
export interface ScheduleOrigin {
  readonly timetable: Timetable;
  /** The instant of the call of schedule(). */
  readonly since: number;
  /** The cluster at that instant, or "" if it was unknown. */
  readonly clusterId: string;
}

interface StoredRecord extends TickMarks {
  readonly timetable?: Timetable;
  readonly cluster?: string;
}

export class TickRecord {
  /** The timetable of the stored record, while it is not this replica's. */
  otherTimetable: Timetable | undefined;
  /** True while the stored record is that of another cluster. */
  isRestored = false;
  readonly #turn: JobTurn;
  readonly #host: RecipeHost;
  readonly #origin: ScheduleOrigin;
  readonly #key: string;
  #marks: TickMarks;
  /** It is 0 while the key is not known to exist. */
  #modRevision = 0;

  constructor(turn: JobTurn, host: RecipeHost, origin: ScheduleOrigin) {
    this.#turn = turn;
    this.#host = host;
    this.#origin = origin;
    // Below NAME/, so that the permission for the lock covers it. It has no lease, so it is no candidate.
    this.#key = `${turn.holder.request.name}/last-tick`;
    // A backup may be older than the record.
    const isRestored = origin.clusterId !== "" && origin.clusterId !== host.clusterId();
    const since = isRestored ? Math.floor(host.clock.wallNow()) : origin.since;
    this.#marks = { claimed: since, confirmed: since };
  }

  get marks(): TickMarks {
    return this.#marks;
  }

  /** Creates the record, or reads the one that is there. */
  async open(): Promise<void> {
    await this.write(this.#marks);
  }

  /**
   * Resolves with false if the record is not the one last seen. `marks` then has the present one.
   * It tries again through an outage, until the turn is over.
   */
  async write(marks: TickMarks): Promise<boolean> {
    for (;;) {
      try {
        return await this.#tryWrite(marks);
      } catch (error) {
        if (!isOutage(error) || this.#turn.isOver()) throw error;
        await this.#turn.ending.sleep(this.#host.clock, OUTAGE_PAUSE_MS);
      }
    }
  }

  async #tryWrite(marks: TickMarks): Promise<boolean> {
    const { holder } = this.#turn;
    const key = this.#key;
    const value = JSON.stringify({
      ...marks,
      token: holder.token,
      timetable: this.#origin.timetable,
      cluster: this.#host.clusterId(),
    });
    const result = await holder.txn({
      compare: [{ key, modRevision: this.#modRevision }],
      success: [{ put: key, value }],
      failure: [{ get: key }],
    });
    if (result.succeeded) {
      this.#marks = marks;
      this.#modRevision = result.revision;
      this.otherTimetable = undefined;
      this.isRestored = false;
      return true;
    }
    const [found] = result.results;
    this.#modRevision = found?.modRevision ?? 0;
    if (found !== undefined) this.#adopt(recordOf(found));
    // An earlier try may have applied without an answer. The token shows that it was this holder's.
    return found?.text() === value;
  }

  #adopt({ claimed, confirmed, timetable = {}, cluster }: StoredRecord): void {
    this.otherTimetable = JSON.stringify(timetable) === JSON.stringify(this.#origin.timetable) ? undefined : timetable;
    this.isRestored = cluster !== this.#host.clusterId();
    // After a restore, any tick since the backup may have run in the old cluster.
    this.#marks = { claimed: this.isRestored ? Math.max(claimed, Math.floor(this.#host.clock.wallNow())) : claimed, confirmed };
  }
}

function recordOf({ key, value }: KeyValue): StoredRecord {
  const record = (decodeJson(value) ?? {}) as StoredRecord;
  const { claimed, confirmed } = record;
  if (Number.isSafeInteger(claimed) && Number.isSafeInteger(confirmed) && confirmed <= claimed) return record;
  const details = { what: key, found: "another value", supported: "the record of a schedule" };
  throw new EngineError("INCOMPATIBLE", `the key ${key} is not the record of a schedule: delete it, or rename the job`, details);
}

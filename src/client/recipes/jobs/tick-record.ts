/**
 * The key in which a schedule remembers its last tick (docs/formats.md). Each write compares the
 * record that its writer has last seen, and the ownership of the lock.
 */
import { EngineError } from "../../../errors.ts";
import type { Clock } from "../../../host/clock.ts";
import { decodeJson } from "../../../host/text.ts";
import type { KeyValue } from "../../kv.ts";
import { isOutage, OUTAGE_PAUSE_MS } from "../failures.ts";
import type { JobTurn } from "./job-turn.ts";

/** Both are instants, and confirmed <= claimed. */
export interface TickMarks {
  /** A tick up to here may be started only by the replica that has claimed it. */
  readonly claimed: number;
  /** Each tick up to here was started or reported. */
  readonly confirmed: number;
}

export class TickRecord {
  readonly #turn: JobTurn;
  readonly #clock: Clock;
  readonly #key: string;
  #marks: TickMarks;
  /** It is 0 while the key is not known to exist. */
  #modRevision = 0;

  /** `since` is where a schedule begins that has no record yet. */
  constructor(turn: JobTurn, clock: Clock, since: number) {
    this.#turn = turn;
    this.#clock = clock;
    // The key is not below NAME/, where etcd's own clients would take it for a holder.
    this.#key = `${turn.holder.request.name}.last-tick`;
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
        await this.#turn.ending.sleep(this.#clock, OUTAGE_PAUSE_MS);
      }
    }
  }

  async #tryWrite(marks: TickMarks): Promise<boolean> {
    const { holder } = this.#turn;
    const key = this.#key;
    const value = JSON.stringify({ ...marks, token: holder.token });
    const result = await holder.txn({
      compare: [{ key, modRevision: this.#modRevision }],
      success: [{ put: key, value }],
      failure: [{ get: key }],
    });
    if (result.succeeded) {
      this.#marks = marks;
      this.#modRevision = result.revision;
      return true;
    }
    const [found] = result.results;
    this.#modRevision = found?.modRevision ?? 0;
    if (found !== undefined) this.#marks = marksOf(found);
    // An earlier try may have applied without an answer. The token shows that it was this holder's.
    return found?.text() === value;
  }
}

function marksOf({ key, value }: KeyValue): TickMarks {
  const { claimed, confirmed } = (decodeJson(value) ?? {}) as TickMarks;
  if (Number.isSafeInteger(claimed) && Number.isSafeInteger(confirmed) && confirmed <= claimed) return { claimed, confirmed };
  const details = { what: key, found: "another value", supported: "the record of a schedule" };
  throw new EngineError("INCOMPATIBLE", `the key ${key} is not the record of a schedule: delete it, or rename the job`, details);
}

/**
 * Deduplicates session commands: decides whether the state machine applies a command, and how much
 * of its result the session caches. A command applied in slices is in progress until the machine
 * starts the next one.
 */
import { FLAG_RESULT_CUT, RESULT_HEADER_BYTES, type ResultWriter } from "../results/result.ts";
import type { BatchSession } from "../../batch.ts";
import { OP_SESSION_CLOSE, OP_SESSION_OPEN, OP_TXN, type CommandReader } from "../commands/command.ts";
import type { RefusalCode } from "../refusals.ts";
import { ANSWER_BYTES_KEPT_MAX } from "../limits.ts";
import {
  KEPT_BYTES,
  KEPT_NOT,
  SESSION_ANSWERED,
  SESSION_APPLY,
  SESSION_GONE,
  SESSION_MALFORMED,
  type SessionTable,
} from "../state/session-table.ts";

/** The result flag that carries the command's outcome. The other flags describe the result's body. */
const ENDED_FLAGS = 2;
/** The command belongs to no session. */
const SESSION_NONE = -1;
const NO_BODY = new Uint8Array(0);

/** Handles session commands. One per state machine. */
export class SessionApplying {
  /** Whether a session command is being applied and its result must be cached. */
  isUnderWay = false;
  #isPlain = false;
  #isWanted = false;
  #clockMs = 0;
  #batch: BatchSession | undefined = undefined;
  #isBatchBegun = false;
  readonly #table: SessionTable;
  readonly #results: ResultWriter;

  constructor(table: SessionTable, results: ResultWriter) {
    this.#table = table;
    this.#results = results;
  }

  /**
   * Starts an entry. `batch` holds the session and sequence numbers of its commands, and `isWanted`
   * is whether a caller is waiting for the results.
   */
  beginEntry(batch: BatchSession | undefined, clockMs: number, isWanted: boolean): void {
    this.#batch = batch;
    this.#isBatchBegun = false;
    this.#clockMs = clockMs;
    this.#isWanted = isWanted;
    this.#table.expire(clockMs);
  }

  /**
   * Returns whether the command should be applied. If not, its result is written here, provided
   * that a caller is waiting.
   *
   * `place` is the command's position in its batch. `isPlain` means that only the result's revision
   * needs to be cached, unless the command is rejected.
   */
  begin(command: CommandReader, place: number, isPlain: boolean, revision: number): boolean {
    const table = this.#table;
    const results = this.#results;
    const verdict = this.#judge(command, place);
    if (verdict === SESSION_APPLY) {
      this.isUnderWay = true;
      this.#isPlain = isPlain;
      results.beginAnswer(this.#isWanted, isPlain);
      return true;
    }
    if (verdict === SESSION_NONE) return true;
    if (!this.#isWanted) return false;
    if (verdict === SESSION_ANSWERED) this.#repeat(table);
    else results.refuse(command.op, revision, refusalOf(verdict), undefined);
    return false;
  }

  /** Finishes the current command and caches its result in the session. */
  end(op: number, revision: number): void {
    const table = this.#table;
    const results = this.#results;
    this.isUnderWay = false;
    // A rejection is larger than a plain result, so the length distinguishes them.
    if (this.#isPlain && results.answerBytes <= RESULT_HEADER_BYTES) {
      table.rememberRevision(op, revision);
      return;
    }
    const answer = results.answer();
    const flags = answer[6]!;
    const bytes = answer.length - RESULT_HEADER_BYTES;
    const isKept = bytes <= ANSWER_BYTES_KEPT_MAX && (flags & FLAG_RESULT_CUT) === 0;
    if (!isKept) table.remember(op, answer[4]!, (flags & ENDED_FLAGS) | KEPT_NOT, revision);
    else if (bytes === 0) table.remember(op, answer[4]!, flags, revision);
    else table.remember(op, answer[4]!, flags, revision, answer.slice(RESULT_HEADER_BYTES));
    results.endAnswer(this.#isWanted);
  }

  #judge(command: CommandReader, place: number): number {
    const table = this.#table;
    const batch = this.#batch;
    if (batch === undefined || command.op === OP_SESSION_OPEN || command.op === OP_SESSION_CLOSE) return SESSION_NONE;
    // The first command of a batch validated the session. The rest need only a sequence check.
    if (this.#isBatchBegun && table.isLast(batch.high, batch.low)) return table.beginNext(batch.sequence + place);
    const verdict = table.begin(place === 0 ? batch : { ...batch, sequence: batch.sequence + place }, this.#clockMs);
    this.#isBatchBegun = verdict !== SESSION_GONE && verdict !== SESSION_MALFORMED;
    return verdict;
  }

  #repeat(table: SessionTable): void {
    const { answeredOp: op, answeredRefusal: refusal, answeredFlags: flags, answeredRevision: revision, answeredBytes } = table;
    const isLost = refusal === 0 && (flags & KEPT_NOT) !== 0;
    // The caller of a transaction must still learn which branch was taken, and so whether it has written.
    if (isLost && op === OP_TXN) this.#results.repeat(op, 0, (flags & ENDED_FLAGS) | FLAG_RESULT_CUT, revision, NO_BODY);
    else if (isLost) this.#results.refuse(op, revision, "answerNotKept", undefined, revision);
    else
      this.#results.repeat(
        op,
        refusal,
        flags & ~(KEPT_BYTES | KEPT_NOT),
        revision,
        (flags & KEPT_BYTES) === 0 ? NO_BODY : answeredBytes,
      );
  }
}

function refusalOf(verdict: number): RefusalCode {
  return verdict === SESSION_GONE ? "sessionGone" : verdict === SESSION_MALFORMED ? "malformed" : "sessionWindow";
}

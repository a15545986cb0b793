/**
 * Deduplicates session commands: decides whether the state machine applies a command, and how much
 * of its result the session caches. A command applied in slices is in progress until the machine
 * starts the next one.
 */
import { FLAG_RESULT_TRUNCATED, RESULT_HEADER_BYTES, type ResultWriter } from "../results/result.ts";
import type { BatchSession } from "../../batch.ts";
import type { CommandReader } from "../commands/command.ts";
import type { RejectionCode } from "../rejections.ts";
import { CACHED_RESULT_BYTES_MAX, RESULT_BYTES_GUARANTEED } from "../../limits.ts";
import {
  FLAG_BODY_CACHED,
  FLAG_BODY_DROPPED,
  SESSION_DUPLICATE,
  SESSION_APPLY,
  SESSION_NOT_FOUND,
  SESSION_MALFORMED,
  type SessionTable,
} from "../state/session-table.ts";
import { OP_SESSION_CLOSE, OP_SESSION_OPEN, OP_TXN } from "../commands/command-header.ts";
import { EMPTY_BYTES } from "../../bytes.ts";

/** The result flag that carries the command's outcome. The other flags describe the result's body. */
const OUTCOME_FLAGS = 2;
/** The command belongs to no session. */
const SESSION_NONE = -1;

/** Handles session commands. One per state machine. */
export class SessionDeduplicator {
  /** Whether a session command is being applied and its result must be cached. */
  isInProgress = false;
  #isPlain = false;
  #hasWaiter = false;
  #clockMs = 0;
  #batch: BatchSession | undefined = undefined;
  #isBatchValidated = false;
  /** Results up to RESULT_BYTES_GUARANTEED are always cached. The entry's larger ones are cached while this budget lasts. */
  #budgetBytes = 0;
  readonly #table: SessionTable;
  readonly #results: ResultWriter;

  constructor(table: SessionTable, results: ResultWriter) {
    this.#table = table;
    this.#results = results;
  }

  /**
   * Starts an entry. `batch` holds the session and sequence numbers of its commands, and `hasWaiter`
   * is whether a caller is waiting for the results.
   */
  beginEntry(batch: BatchSession | undefined, clockMs: number, hasWaiter: boolean): void {
    this.#budgetBytes = CACHED_RESULT_BYTES_MAX;
    this.#batch = batch;
    this.#isBatchValidated = false;
    this.#clockMs = clockMs;
    this.#hasWaiter = hasWaiter;
    this.#table.expire(clockMs);
  }

  /**
   * Returns whether the command should be applied. If not, its result is written here, provided
   * that a caller is waiting.
   *
   * `position` is the command's position in its batch. `isPlain` means that only the result's revision
   * needs to be cached, unless the command is rejected.
   */
  begin(command: CommandReader, position: number, isPlain: boolean, revision: number): boolean {
    const table = this.#table;
    const results = this.#results;
    const verdict = this.#check(command, position);
    if (verdict === SESSION_APPLY) {
      this.isInProgress = true;
      this.#isPlain = isPlain;
      if (isPlain) results.beginPlainResult();
      else if (this.#hasWaiter) results.beginResult(this.#maxCachedBytes());
      else results.beginCachedResult(this.#maxCachedBytes());
      return true;
    }
    if (verdict === SESSION_NONE) return true;
    if (!this.#hasWaiter) return false;
    if (verdict === SESSION_DUPLICATE) this.#replay(table);
    else results.reject(command.op, revision, { code: verdictToRejectionCode(verdict) });
    return false;
  }

  /** Finishes the current command and caches its result in the session. */
  end(op: number, revision: number): void {
    const table = this.#table;
    const results = this.#results;
    this.isInProgress = false;
    // A rejection is larger than a plain result, so the length distinguishes them.
    if (this.#isPlain && results.resultBytes <= RESULT_HEADER_BYTES) return table.cacheResult(op, 0, 0, revision);
    const result = results.currentResult();
    const flags = result[6]!;
    const bytes = result.length - RESULT_HEADER_BYTES;
    const isCached = bytes <= this.#maxCachedBytes() && (flags & FLAG_RESULT_TRUNCATED) === 0;
    // The size of a result that is not cached differs between members, so it must not affect the budget.
    if (!isCached) this.#budgetBytes = 0;
    else if (bytes > RESULT_BYTES_GUARANTEED) this.#budgetBytes -= bytes;
    if (!isCached) table.cacheResult(op, result[4]!, (flags & OUTCOME_FLAGS) | FLAG_BODY_DROPPED, revision);
    else if (bytes === 0) table.cacheResult(op, result[4]!, flags, revision);
    else table.cacheResult(op, result[4]!, flags, revision, result.slice(RESULT_HEADER_BYTES));
    results.endResult(this.#hasWaiter);
  }

  /** Not a getter, because V8 reads a private one through a runtime call, and this runs for every command. */
  #maxCachedBytes(): number {
    return Math.max(RESULT_BYTES_GUARANTEED, this.#budgetBytes);
  }

  #check(command: CommandReader, position: number): number {
    const table = this.#table;
    const batch = this.#batch;
    if (batch === undefined || command.op === OP_SESSION_OPEN || command.op === OP_SESSION_CLOSE) return SESSION_NONE;
    // The first command of a batch validated the session. The rest need only a sequence check.
    if (this.#isBatchValidated && table.isLast(batch.high, batch.low)) return table.beginNext(batch.sequence + position);
    const verdict = table.begin(position === 0 ? batch : { ...batch, sequence: batch.sequence + position }, this.#clockMs);
    this.#isBatchValidated = verdict !== SESSION_NOT_FOUND && verdict !== SESSION_MALFORMED;
    return verdict;
  }

  #replay(table: SessionTable): void {
    const { op, rejection, flags, revision, bytes } = table.cachedResult();
    const body = (flags & FLAG_BODY_CACHED) === 0 ? EMPTY_BYTES : bytes;
    const isLost = rejection === 0 && ((flags & FLAG_BODY_DROPPED) !== 0 || !this.#results.hasSpaceFor(bytes.length));
    // The caller of a transaction must still learn which branch was taken, and so whether it has written.
    if (isLost && op === OP_TXN)
      this.#results.replay(op, 0, (flags & OUTCOME_FLAGS) | FLAG_RESULT_TRUNCATED, revision, EMPTY_BYTES);
    else if (isLost) this.#results.reject(op, revision, { code: "resultNotCached", revision });
    else this.#results.replay(op, rejection, flags & ~(FLAG_BODY_CACHED | FLAG_BODY_DROPPED), revision, body);
  }
}

function verdictToRejectionCode(verdict: number): RejectionCode {
  return verdict === SESSION_NOT_FOUND ? "sessionNotFound" : verdict === SESSION_MALFORMED ? "malformed" : "sessionWindow";
}

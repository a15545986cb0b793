/**
 * The extent and terms of a log, against which all log implementations validate calls. A write must not
 * leave a gap, regress to a lower term, or replace entries at or below the base, which are committed.
 */
import type { SnapshotMeta } from "../../core/raft/message.ts";
import { EngineError, invalidArgument } from "../../errors.ts";
import type { LogWrite } from "../storage.ts";
import { TermRuns } from "./term-runs.ts";

export class LogBounds {
  /** Undefined until the log is bootstrapped. */
  base: SnapshotMeta | undefined;
  firstIndex = 0;
  lastIndex = 0;
  terms: TermRuns = new TermRuns([]);

  /** Returns the error for an invalid write, or undefined. */
  checkWrite({ vote, entries }: LogWrite): EngineError | undefined {
    const { base, lastIndex } = this;
    if (base === undefined) return invalidArgument("write", "log has no base yet");
    if (vote !== undefined && !(Number.isSafeInteger(vote.term) && vote.term >= 0))
      return invalidArgument("vote", `invalid term ${vote.term}`);
    const first = entries[0];
    if (first === undefined) return undefined;
    if (first.index > lastIndex + 1)
      return invalidArgument("entries", `entry ${first.index} after entry ${lastIndex} leaves a gap`);
    if (first.index <= base.lastIncludedIndex) {
      return invalidArgument("entries", `entry ${first.index} is at or below the base index ${base.lastIncludedIndex}`);
    }
    let term = this.terms.at(first.index - 1);
    let index = first.index;
    for (const entry of entries) {
      if (entry.index !== index) return invalidArgument("entries", `expected entry ${index}, got ${entry.index}`);
      if (entry.term < term)
        return invalidArgument("entries", `entry ${index} has term ${entry.term}, lower than the previous entry's term ${term}`);
      term = entry.term;
      index++;
    }
    return undefined;
  }

  recordWrite({ entries }: LogWrite): void {
    let term: number | undefined;
    for (const entry of entries) {
      if (entry.term !== term) this.terms.append(entry.index, entry.term);
      term = entry.term;
      this.lastIndex = entry.index;
    }
  }

  /** Advances the base and keeps the entries. Throws INVALID_ARGUMENT unless the log contains the new base. */
  setBase(base: SnapshotMeta): void {
    const { lastIncludedIndex: index, lastIncludedTerm: term } = base;
    const isInLog = this.base !== undefined && index >= this.base.lastIncludedIndex && index <= this.lastIndex;
    if (!isInLog || this.terms.at(index) !== term)
      throw invalidArgument("resetLog", `log does not contain entry ${index}, or already has a newer base`);
    this.base = base;
  }

  reset(base: SnapshotMeta): void {
    this.base = base;
    this.firstIndex = base.lastIncludedIndex + 1;
    this.lastIndex = base.lastIncludedIndex;
    this.terms = new TermRuns([{ index: base.lastIncludedIndex, term: base.lastIncludedTerm }]);
  }

  discardBefore(firstIndex: number): void {
    this.firstIndex = firstIndex;
    this.terms.discardBefore(firstIndex);
  }
}

/** Throws INVALID_ARGUMENT unless the log contains these entries. No log has an entry 0. */
export function checkLogRange(log: Pick<LogBounds, "firstIndex" | "lastIndex">, from: number, through: number): void {
  const isRange = Number.isSafeInteger(from) && Number.isSafeInteger(through) && from > 0 && from <= through;
  if (!isRange || from < log.firstIndex || through > log.lastIndex)
    throw invalidArgument("range", `entries ${from} to ${through} are outside the log (${log.firstIndex} to ${log.lastIndex})`);
}

/**
 * Write validation shared by all log implementations. A write must not leave a gap, regress to a
 * lower term, or replace entries at or below the base, which are committed.
 */
import type { SnapshotMeta } from "../../core/raft/message.ts";
import { EngineError, invalidArgument } from "../../errors.ts";
import type { LogWrite } from "../storage.ts";
import type { TermRuns } from "./term-runs.ts";

/** Returns the error for an invalid write, or undefined. `log` is undefined while the log has no base. */
export function checkLogWrite(
  log: { readonly base: SnapshotMeta; readonly lastIndex: number; readonly terms: TermRuns } | undefined,
  write: LogWrite,
): EngineError | undefined {
  if (log === undefined) return invalidArgument("write", "log has no base yet");
  const { vote, entries } = write;
  if (vote !== undefined && !(Number.isSafeInteger(vote.term) && vote.term >= 0))
    return invalidArgument("vote", `invalid term ${vote.term}`);
  const first = entries[0];
  if (first === undefined) return undefined;
  const { base, lastIndex } = log;
  if (first.index > lastIndex + 1)
    return invalidArgument("entries", `entry ${first.index} after entry ${lastIndex} leaves a gap`);
  if (first.index <= base.lastIncludedIndex) {
    return invalidArgument("entries", `entry ${first.index} is at or below the base index ${base.lastIncludedIndex}`);
  }
  let term = log.terms.at(first.index - 1);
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

/** Adds the terms of the written entries to `terms`. */
export function recordTerms(terms: TermRuns, write: LogWrite): void {
  let term: number | undefined;
  for (const entry of write.entries) {
    if (entry.term !== term) terms.append(entry.index, entry.term);
    term = entry.term;
  }
}

/** Runs one command on a state, and leaves it to the caller whether its changes take effect. */
import { types } from "node:util";
import { EngineError, messageOf } from "../../../errors.ts";
import { bestEffort } from "../../../host/best-effort.ts";
import type { MachineCommand } from "../api.ts";
import type { LoggedContext, StagedActions } from "./command-context.ts";
import type { MachineOutcome } from "./idempotency-table.ts";
import { hashInSteps, runSteps } from "./encodable-state.ts";
import { copyValue, detachError, isObjectValue } from "./machine-values.ts";
import type { StateJournal } from "./state-journal.ts";
import { hashPrimitive, mixHash } from "./write-hash.ts";

export const NO_RESULT: MachineOutcome = { isError: false, value: undefined };

export interface CommandRun {
  readonly outcome: MachineOutcome;
  readonly hasThrown: boolean;
  /** Prepared, unless the command has thrown. It must be committed or rolled back. */
  readonly journal: StateJournal | undefined;
  readonly staged: StagedActions | undefined;
  /** The objects that the command has reached, without those that only the copy of its result has. */
  readonly reachedObjects: number;
}

/** Never throws. The outcome has a copy of the result only if `wantsResult` is set. */
export function startCommand(
  command: MachineCommand<object, unknown>,
  [root, journal]: readonly [root: object, journal: StateJournal | undefined],
  readInput: () => unknown,
  context: LoggedContext,
  wantsResult: boolean,
): CommandRun {
  try {
    const result = command(journal?.wrap(root) ?? root, readInput(), context);
    const reachedObjects = journal?.cost ?? 0;
    if (isObjectValue(result) && types.isPromise(result)) {
      result.catch(() => {}); // The error below is the one that matters.
      throw new TypeError("the command returned a promise, but it must be synchronous");
    }
    const outcome = wantsResult ? copyResult(result) : NO_RESULT;
    journal?.prepare();
    return { outcome, hasThrown: false, journal, staged: context.staged, reachedObjects };
  } catch (error) {
    const outcome = { isError: true, value: wantsResult ? detachError(error) : error };
    return { outcome, hasThrown: true, journal, staged: context.staged, reachedObjects: 0 };
  }
}

/** Hashes the changes and the result of a run. The text of an error can differ between runtimes and builds, and is left out. */
export function hashRun({ outcome: { isError, value }, hasThrown, journal }: CommandRun): number {
  if (hasThrown) return 1;
  const hash = journal?.hash ?? 0;
  return isError ? hash : isObjectValue(value) ? mixHash(hash, runSteps(hashInSteps(value))) : hashPrimitive(hash, value);
}

/** Describes a run, for the comparison with another in the same process. */
export function describeRun(run: CommandRun): string {
  return run.hasThrown ? `threw ${bestEffort(() => messageOf(run.outcome.value))}` : `${hashRun(run)} ${run.staged?.hash}`;
}

/** Only some processes copy a result, so a failure to do so must not fail the command. */
function copyResult(result: unknown): MachineOutcome {
  try {
    return { isError: false, value: copyValue(result) };
  } catch (error) {
    return { isError: true, value: uncopyableResultError(error), wasApplied: true };
  }
}

export function uncopyableResultError(cause: unknown): EngineError {
  const reason = `the command was applied, but its result cannot be returned: ${messageOf(cause)}`;
  return new EngineError("INVALID_ARGUMENT", reason, { argument: "definition", reason }, { mayHaveApplied: true });
}

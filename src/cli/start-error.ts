/** Words the errors of `serve` in the spelling of its settings. */
import { EngineError, spelledMessageOf, type OptionNames } from "../errors.ts";
import { spellOption } from "../options/option-names.ts";
import { findSetting } from "../options/server-settings.ts";
import { EXIT, ExitError, toExitError } from "./exit.ts";

/**
 * Returns the error to exit with. No request has reached the engine yet, so nothing can have been
 * applied.
 */
export function toStartupError(error: unknown, names: OptionNames): unknown {
  if (!EngineError.is(error)) return error;
  const code = error.mayHaveApplied ? EXIT.rejected : toExitError(error, false).code;
  if (error.code !== "INVALID_ARGUMENT") return new ExitError(code, error.message, { cause: error });
  const { argument } = error.details;
  const setting = findSetting(spellOption(argument, "file"));
  // The numbers in the reason have no unit.
  const needsUnit = setting?.kind === "duration" && setting.bareUnitMs === undefined;
  const withUnit = needsUnit ? { ...names, [argument]: `${names[argument]}, in milliseconds` } : names;
  return new ExitError(code, spelledMessageOf(error, withUnit), { cause: error });
}

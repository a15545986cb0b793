/** Parses the Go-style durations of flags and settings: "300ms", "5s", "1h30m". */
import { parseDuration } from "../host/time-text.ts";
import { usageError } from "./exit.ts";

/** Returns milliseconds. `settingName` names the setting in the error. Throws ExitError (usage). */
export function parseDurationMs(text: string, settingName: string): number {
  const ms = parseDuration(text);
  if (ms === undefined) throw usageError(`${settingName} must be a duration such as 300ms or 1h30m, not ${JSON.stringify(text)}`);
  return ms;
}

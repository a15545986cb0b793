/** Parses Go-style durations: "300ms", "5s", "1h30m". */
import { usageError } from "./exit.ts";

const UNIT_MS: Readonly<Record<string, number>> = { ns: 1e-6, us: 1e-3, µs: 1e-3, ms: 1, s: 1000, m: 60_000, h: 3_600_000 };

/** Returns milliseconds. `settingName` names the setting in the error. Throws ExitError (usage). */
export function parseDurationMs(text: string, settingName: string): number {
  let ms = 0;
  let matched = "";
  for (const [part, count, unit] of text.matchAll(/(\d+(?:\.\d+)?)(ns|us|µs|ms|s|m|h)/g)) {
    ms += Number(count) * (UNIT_MS[unit ?? ""] ?? Number.NaN);
    matched += part;
  }
  if (matched !== text || text === "" || !Number.isSafeInteger(Math.ceil(ms)))
    throw usageError(`${settingName} must be a duration such as 300ms or 1h30m, not ${JSON.stringify(text)}`);
  return ms;
}

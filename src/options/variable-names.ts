/** The one list of `D_ENGINE_*` names. A typo in one of them could start a separate cluster, or an empty store. */
import { closestMatch } from "../host/closest-match.ts";
import { settingName } from "./option-names.ts";
import { OPTION_ROWS } from "./option-table.ts";
import { SETTINGS } from "./server-settings.ts";
import { SettingError, spellingsOf, variableName } from "./setting.ts";

/** What the CLI reads besides the settings of `serve`, and what it passes to the commands that it runs. */
const CLI_NAMES: readonly string[] = [
  ...["config-file", "endpoints", "output", "user", "password", "token"],
  ...["lock-key", "lock-token", "job-id", "job-name", "job-group", "job-attempt", "job-token"],
];
/** The variables of d-engine's own test runner. */
const TEST_PREFIX = "D_ENGINE_TEST_";

/** Throws SettingError, which names the nearest known variable. */
export function checkVariableNames(variables: Iterable<string>): void {
  const known = new Set([...SETTINGS.flatMap(spellingsOf), ...CLI_NAMES].map((name) => variableName(name)));
  for (const variable of variables) {
    if (known.has(variable) || variable.startsWith(TEST_PREFIX)) continue;
    const [option] =
      OPTION_ROWS.find(([path, { scope }]) => scope === "process" && variableName(settingName(path)) === variable) ?? [];
    if (option !== undefined)
      throw new SettingError(`there is no variable ${variable}; pass the option ${option} to Engine.open`);
    throw new SettingError(
      `unknown environment variable ${variable}; did you mean ${findNearest(variable)}? Rename it, or unset it`,
    );
  }
}

function findNearest(variable: string): string {
  const input = variable.slice(variableName("").length).toLowerCase().replaceAll("_", "-");
  const names = [...SETTINGS.flatMap((each) => (each.ignoredReason === undefined ? spellingsOf(each) : [])), ...CLI_NAMES];
  // A missing or extra word is a likelier mistake than many wrong letters.
  const nearest =
    names.find((name) => name === input) ??
    names.find((name) => name.endsWith(`-${input}`)) ??
    names.find((name) => name.replaceAll("-", "").endsWith(input) && input.length > 4) ??
    names.find((name) => input.endsWith(`-${name}`)) ??
    names.find((name) => name.startsWith(`${input}-`)) ??
    closestMatch(input, names, 1) ??
    names.findLast((name) => input.startsWith(`${name}-`)) ??
    closestMatch(input, names, Number.MAX_SAFE_INTEGER);
  return variableName(nearest!);
}

/** The settings that Engine.open reads from `D_ENGINE_*` variables, and `d-engine serve` also from flags and a file. */
import { HISTORY_MS_DEFAULT } from "./limits.ts";
import { settingName } from "./option-names.ts";
import { defaultValue, OPTION_ROWS, type OptionPath, type OptionRow } from "./option-table.ts";
import type { Setting, SettingValue } from "./setting.ts";
import { toDurationText } from "./setting-values.ts";

function toSettings(option: OptionPath, { type, help, defaultText, etcd, isSecret }: OptionRow): readonly Setting[] {
  if (help === undefined) return [];
  const name = settingName(option);
  if (isSecret)
    return [
      { name: `${name}-file`, option, kind: "path", value: "FILE", help },
      { name, option, kind: "text", isSecret, help: `The contents of ${name}-file` },
    ];
  const setting = { ...type.syntax!, name, option, aliases: etcd };
  if (defaultText !== undefined) return [{ ...setting, help: `${help}. Default: ${defaultText}` }];
  // A switch is off unless it is given.
  const fallback = setting.kind === "flag" ? undefined : (defaultValue({}, option) as SettingValue | undefined);
  return [{ ...setting, help, defaultValue: fallback }];
}

/** Settings of etcd whose values have no counterpart in a single option. */
const ETCD_SETTINGS: readonly Setting[] = [
  {
    name: "initial-cluster-state",
    kind: "text",
    choices: ["new", "existing"],
    help: "Initial cluster state. With existing, a member that has no data joins the existing cluster",
    defaultValue: "new",
  },
  {
    name: "auto-compaction-mode",
    kind: "text",
    choices: ["periodic", "revision"],
    help: "Interpret auto-compaction-retention as a duration or as a number of revisions",
    defaultValue: "periodic",
  },
  {
    name: "auto-compaction-retention",
    kind: "text",
    value: "TIME|COUNT",
    help: "History to retain: 30m, 2h, 2 (hours), or a number of revisions. 0 retains all history",
    defaultValue: toDurationText(HISTORY_MS_DEFAULT),
  },
];

export const MEMBER_SETTINGS: readonly Setting[] = [
  ...OPTION_ROWS.flatMap(([option, row]) => toSettings(option, row)),
  ...ETCD_SETTINGS,
];

/** Maps settings to the options of Engine.open. peer-settings.ts completes those that hold addresses. */
import { HOUR_MS } from "../host/time/time-units.ts";
import type { HistoryOptions, OpenOptions } from "./engine-options.ts";
import { HISTORY_REVISIONS_MIN_DEFAULT } from "./limits.ts";
import { settingName } from "./option-names.ts";
import { rowsIn, type OptionPath } from "./option-table.ts";
import { SettingError } from "./setting.ts";
import { parseDurationMs, quoteValue } from "./setting-values.ts";
import type { SettingsReader } from "./settings-reader.ts";

/** Returns the options of a group that the settings have, or undefined if they have none. Throws SettingError. */
export function readOptionGroup(settings: SettingsReader, group: OptionPath | ""): object | undefined {
  const entries = rowsIn(group).flatMap(([option, { type, help }]) => {
    const name = settingName(option);
    const read = type.read ?? (() => settings.value(name));
    const value = help === undefined ? readOptionGroup(settings, option) : read(settings, name);
    return value === undefined ? [] : [[option.split(".").at(-1)!, value] as const];
  });
  return entries.length === 0 ? undefined : Object.fromEntries(entries);
}

type OptionsOfSettings = Omit<OpenOptions, "dataDir" | "peer" | "bootstrap" | "join"> & { readonly dataDir?: string };

/** `code` are the options that will be merged with the result. Throws SettingError. */
export function parseMemberOptions(settings: SettingsReader, code: OpenOptions = {}): OptionsOfSettings {
  const { peer: _peer, bootstrap: _bootstrap, join: _join, ...options }: OpenOptions = readOptionGroup(settings, "") ?? {};
  const { audit, backup } = options;
  // An operator could otherwise assume that the audit log or the backup is on.
  if (audit !== undefined && (audit.to ?? code.audit?.to) === undefined)
    throw new SettingError(`audit log settings require ${settings.nameOf("audit-to")}`);
  if (backup !== undefined && (backup.url ?? code.backup?.url ?? code.backup?.store) === undefined)
    throw new SettingError(`backup settings require ${settings.nameOf("backup-url")}`);
  return {
    ...(options as OptionsOfSettings),
    history: withAutoCompaction(options.history as HistoryOptions | undefined, settings),
  };
}

function withAutoCompaction(history: HistoryOptions | undefined, settings: SettingsReader): OpenOptions["history"] {
  const ofEtcd = parseAutoCompaction(settings);
  if (history === undefined) return ofEtcd;
  if (ofEtcd !== "forever") return { ...ofEtcd, ...history };
  const retention = settings.nameOf("auto-compaction-retention");
  throw new SettingError(`${retention} 0 retains all history, so it cannot be combined with a limit on the history`);
}

/** As in etcd, a bare number is hours, or revisions if auto-compaction-mode says so. */
function parseAutoCompaction(settings: SettingsReader): HistoryOptions | "forever" | undefined {
  const retention = settings.text("auto-compaction-retention");
  if (retention === undefined) return undefined;
  const name = settings.nameOf("auto-compaction-retention");
  if (/^0+[a-z]*$/.test(retention)) return "forever";
  if (settings.text("auto-compaction-mode") === "revision") {
    if (!/^\d+$/.test(retention)) throw new SettingError(`${name} must be a number of revisions, not ${quoteValue(retention)}`);
    const revisions = Number(retention);
    if (!Number.isSafeInteger(revisions)) throw new SettingError(`${name} ${retention} is too large`);
    return {
      maxAgeMs: Number.POSITIVE_INFINITY,
      minRevisions: Math.min(revisions, HISTORY_REVISIONS_MIN_DEFAULT),
      maxRevisions: revisions,
    };
  }
  const maxAgeMs = parseDurationMs(retention, name, HOUR_MS);
  return maxAgeMs === 0 ? "forever" : { maxAgeMs };
}

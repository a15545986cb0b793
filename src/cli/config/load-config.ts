/**
 * Merges settings from a file, the environment and flags, in increasing order of precedence. This
 * module knows the settings' types but not their meaning.
 */
import path from "node:path";
import { closestMatch } from "../../host/closest-match.ts";
import { DISCOVERY_PEER_PORT } from "../../options/limits.ts";
import { environmentNames, findSetting, isObsoleteVariable, SETTINGS } from "../../options/server-settings.ts";
import {
  SettingError,
  spellingsOf,
  variableName,
  type Config,
  type ConfigEntry,
  type Notice,
  type SettingValue,
} from "../../options/setting.ts";
import { matchesBuiltInBehavior, parseSettingValue } from "../../options/setting-values.ts";
import { findVariables, isServiceLink } from "../../options/variables.ts";
import type { CommandLine, ProcessIo } from "../command.ts";
import { usageError } from "../exit.ts";
import { readConfigFile } from "./config-file.ts";

export const DEFAULT_SOURCE = "default";
/** The name of a member that has none, as in etcd. */
const UNNAMED = "default";

export interface NoticedConfig {
  readonly config: Config;
  readonly notices: readonly Notice[];
}

/**
 * Throws SettingError or ExitError (usage), naming the source of the invalid value. An empty value counts as unset,
 * except after --data-dir.
 */
export function loadConfig(line: CommandLine, environment: ProcessIo["environment"]): NoticedConfig {
  const config = new Map<string, ConfigEntry>();
  // An option applies its own default, which may depend on other options.
  for (const { name, option, defaultValue } of SETTINGS)
    if (defaultValue !== undefined && option === undefined) set(config, name, defaultValue, DEFAULT_SOURCE);
  const variables = findVariables(environment);
  const file = line.text("config-file") || variables.get("D_ENGINE_CONFIG_FILE") || environment["ETCD_CONFIG_FILE"];
  if (file) for (const [name, value] of readConfigFile(file)) set(config, name, value, path.basename(file));
  const notices = [...unknownEtcdVariables(environment)];
  // Our variables come last so that they override etcd's.
  for (const prefix of ["ETCD_", "D_ENGINE_"]) {
    for (const setting of SETTINGS) {
      for (const name of environmentNames(setting)) {
        const text = prefix === "ETCD_" ? environment[name] : variables.get(name);
        if (!name.startsWith(prefix) || text === undefined || text.trim() === "" || isServiceLink(name, text)) continue;
        try {
          const spelling = spellingsOf(setting).find((each) => variableName(each, prefix) === name)!;
          const other = config.get(setting.name)?.source;
          if (other?.startsWith(prefix) === true)
            notices.push({ level: "warn", text: `${other} is ignored, because ${name} is set too` });
          set(config, spelling, parseSettingValue(setting, text, name), name);
        } catch (error) {
          if (!(error instanceof SettingError && isObsoleteVariable(name))) throw error;
          notices.push({ level: "warn", text: `${error.message}; the variable is ignored, as in etcd 3.7` });
        }
      }
    }
  }
  for (const setting of SETTINGS) {
    for (const name of spellingsOf(setting)) {
      if (!line.has(name)) continue;
      const text = setting.kind === "flag" ? String(line.flag(name)) : (line.text(name) ?? "");
      if (text !== "") set(config, name, parseSettingValue(setting, text, `--${name}`), "flag");
    }
  }
  // Either mistake would start an empty store. etcd accepts --config as a relic, and ignores it.
  if (line.has("config")) throw usageError("--config has no effect; use --config-file");
  if (line.text("data-dir") === "") throw usageError("--data-dir is empty; is a shell variable unset?");
  // The default retention is a duration, which this mode cannot read.
  if (
    config.get("auto-compaction-mode")?.value === "revision" &&
    config.get("auto-compaction-retention")?.source === DEFAULT_SOURCE
  )
    config.delete("auto-compaction-retention");
  if (!config.has("data-dir"))
    set(config, "data-dir", defaultDataDir(String(config.get("name")?.value ?? UNNAMED)), DEFAULT_SOURCE);
  if (config.has("discovery")) applyDiscoveryDefaults(config);
  else if (!config.has("name")) set(config, "name", UNNAMED, DEFAULT_SOURCE);
  return { config, notices: [...notices, ...ignoredSettingNotices(config)] };
}

function set(config: Map<string, ConfigEntry>, spelling: string, value: SettingValue, source: string): void {
  const { name } = findSetting(spelling)!;
  config.set(name, spelling === name ? { value, source } : { value, source, alias: spelling });
}

/** Returns a copy in which these settings have the given source. */
export function withSettings(config: Config, source: string, values: Readonly<Record<string, SettingValue>>): Config {
  return new Map([...config, ...Object.entries(values).map(([name, value]) => [name, { value, source }] as const)]);
}

function applyDiscoveryDefaults(config: Map<string, ConfigEntry>): void {
  if (/^https?:/.test(String(config.get("discovery")!.value)))
    throw usageError(
      "discovery: an HTTP URL is not supported: d-engine does not use a discovery service. Use s3://BUCKET/PREFIX or dns:NAME",
    );
  if (config.has("peer-listen")) return;
  if (!["peer-join-key", "peer-join-key-file", "peer-tls-cert-file"].some((name) => config.has(name)))
    throw usageError(
      "discovery requires peer-join-key-file or peer-tls-cert-file, because the peer port is open to other machines",
    );
  config.set("peer-listen", { value: [`https://0.0.0.0:${DISCOVERY_PEER_PORT}`], source: DEFAULT_SOURCE });
}

/**
 * Returns a per-member default directory, because setups such as etcd's Procfile start several
 * members in one working directory.
 */
function defaultDataDir(name: string): string {
  return name === UNNAMED ? "data" : `data-${name.replaceAll(/[/\\]/g, "_")}`;
}

/** As in etcd, these only warn, because other tools use the prefix too. runCommand() rejects our own unknown variables. */
function unknownEtcdVariables(environment: ProcessIo["environment"]): readonly Notice[] {
  const known = SETTINGS.flatMap(environmentNames);
  return Object.entries(environment).flatMap(([name, value = ""]) => {
    const isSetting = /^ETCD_(?!WATCH_|CONFIG_FILE$|UNSUPPORTED_ARCH$)/.test(name) && !isServiceLink(name, value);
    if (!isSetting || known.includes(name)) return [];
    const ours = name.replace(/^ETCD_/, "D_ENGINE_");
    const suggestion = known.includes(ours) ? ours : closestMatch(name, known);
    /**
     * @message unrecognized environment variable
     * An `ETCD_` variable is probably misspelled, and has no effect. Use the name that the message suggests.
     */
    const text = `unrecognized environment variable ${name}${suggestion === undefined ? "" : `; did you mean ${suggestion}?`}`;
    return [{ level: "warn", text }];
  });
}

/** Returns notices about settings that have no effect, grouped by reason. */
function ignoredSettingNotices(config: Config): readonly Notice[] {
  const names = new Map<string, string[]>();
  for (const [name, { value, source }] of config) {
    const setting = findSetting(name);
    if (setting?.ignoredReason === undefined || matchesBuiltInBehavior(setting, String(value))) continue;
    names.getOrInsert(setting.ignoredReason, []).push(`${name} (${source})`);
  }
  return [...names].map(([reason, settingNames]) => ({
    level: "info",
    text: `${settingNames.join(", ")} ${settingNames.length === 1 ? "is" : "are"} ignored: ${reason}`,
  }));
}

/**
 * Merges settings from a file, the environment and flags, in increasing order of precedence. This
 * module knows the settings' types but not their meaning.
 */
import { statSync } from "node:fs";
import path from "node:path";
import type * as Toml from "smol-toml";
import type * as Yaml from "yaml";
import loadPackage from "../load-package.cts";
import {
  isServiceLink,
  matchesBuiltInBehavior,
  parseSettingValue,
  spellingsOf,
  toWholeMs,
  variableName,
  type Config,
  type ConfigEntry,
  type Notice,
  type Setting,
  type SettingValue,
  SettingError,
} from "../../engine/settings/setting.ts";
import { DISCOVERY_PEER_PORT } from "../../engine/limits.ts";
import { closestMatch } from "../../host/closest-match.ts";
import { ExitError, usageError, errnoOf } from "../exit.ts";
import { environmentNames, findSetting, SETTINGS, isObsoleteVariable } from "./settings.ts";
import { readFileSync } from "../../host/files/node-files.ts";
import type { CommandLine, ProcessIo } from "../command.ts";

/** Maximum size of a configuration file. A larger file is assumed to have been named by mistake. */
const CONFIG_FILE_BYTES_MAX = 1 << 20;
/** Variables with our prefix or etcd's that are not server settings. */
const NON_SETTING_VARIABLES = new Set([
  "D_ENGINE_CONFIG_FILE",
  "D_ENGINE_ENDPOINTS",
  "D_ENGINE_OUTPUT",
  "D_ENGINE_USER",
  "D_ENGINE_PASSWORD",
  "D_ENGINE_TOKEN",
  "D_ENGINE_LOCK_KEY",
  "D_ENGINE_LOCK_TOKEN",
  "ETCD_CONFIG_FILE",
  "ETCD_UNSUPPORTED_ARCH",
]);
export const DEFAULT_SOURCE = "default";
const NANOSECONDS_IN_MS = 1e6;

export interface NoticedConfig {
  readonly config: Config;
  readonly notices: readonly Notice[];
}

/**
 * Throws SettingError or ExitError (usage), naming the source of the invalid value. In every source, an empty value
 * counts as unset.
 */
export function loadConfig(line: CommandLine, environment: ProcessIo["environment"]): NoticedConfig {
  const config = new Map<string, ConfigEntry>();
  for (const setting of SETTINGS) {
    const { name, defaultValue } = setting;
    if (defaultValue !== undefined) set(config, name, parseSettingValue(setting, String(defaultValue), name), DEFAULT_SOURCE);
  }
  const file = line.text("config-file") || environment["D_ENGINE_CONFIG_FILE"] || environment["ETCD_CONFIG_FILE"];
  if (file) readConfigFile(file, config);
  const notices = [...unknownVariables(environment)];
  // Our variables come last so that they override etcd's.
  for (const prefix of ["ETCD_", "D_ENGINE_"]) {
    for (const setting of SETTINGS) {
      for (const name of environmentNames(setting)) {
        const text = name.startsWith(prefix) ? environment[name] : undefined;
        if (text === undefined || text === "") continue;
        try {
          const spelling = spellingsOf(setting).find((each) => variableName(each, prefix) === name)!;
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
  if (!config.has("data-dir"))
    config.set("data-dir", { value: defaultDataDir(String(config.get("name")?.value)), source: DEFAULT_SOURCE });
  if (config.has("discovery")) applyDiscoveryDefaults(config);
  return { config, notices: [...notices, ...ignoredSettingNotices(config)] };
}

function set(config: Map<string, ConfigEntry>, spelling: string, value: SettingValue, source: string): void {
  const { name } = findSetting(spelling)!;
  config.set(name, spelling === name ? { value, source } : { value, source, alias: spelling });
}

/** Rewrites a message about the settings, outside quoted values and paths, with the names of etcd that the operator has used. */
export function withGivenNames(text: string, config: Config): string {
  return text.replaceAll(/"[^"]*"|[\w/\\-]+/g, (word) => config.get(word)?.alias ?? word);
}

/** Returns a copy in which these settings have the given source. */
export function withSettings(config: Config, source: string, values: Readonly<Record<string, SettingValue>>): Config {
  return new Map([...config, ...Object.entries(values).map(([name, value]) => [name, { value, source }] as const)]);
}

/** A setting that is deleted here gets its default from Engine.open. */
function applyDiscoveryDefaults(config: Map<string, ConfigEntry>): void {
  if (/^https?:/.test(String(config.get("discovery")!.value)))
    throw usageError(
      "discovery: an HTTP URL is not supported: d-engine does not use a discovery service. Use s3://BUCKET/PREFIX or dns:NAME",
    );
  for (const name of ["name", "if-wiped", "peer-replace-after", "peer-remove-after"])
    if (config.get(name)?.source === DEFAULT_SOURCE) config.delete(name);
  if (!config.has("leave-on-stop")) config.set("leave-on-stop", { value: true, source: DEFAULT_SOURCE });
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
  return name === DEFAULT_SOURCE ? "data" : `data-${name.replaceAll(/[/\\]/g, "_")}`;
}

const didYouMean = (suggestion: string | undefined): string => (suggestion === undefined ? "" : `; did you mean ${suggestion}?`);

function unknownVariables(environment: ProcessIo["environment"]): readonly Notice[] {
  const known = SETTINGS.flatMap(environmentNames);
  return Object.keys(environment).flatMap((name) => {
    const hasKnownPrefix = name.startsWith("D_ENGINE_") || (name.startsWith("ETCD_") && !name.startsWith("ETCD_WATCH_"));
    if (!hasKnownPrefix || NON_SETTING_VARIABLES.has(name) || known.includes(name) || isServiceLink(name)) return [];
    const ours = name.replace(/^ETCD_/, "D_ENGINE_");
    const suggestion = known.includes(ours) ? ours : closestMatch(name, known);
    /**
     * @message unrecognized environment variable
     * A variable is probably misspelled, and has no effect. Use the name that the message suggests.
     */
    return [{ level: "warn", text: `unrecognized environment variable ${name}${didYouMean(suggestion)}` }];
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

function readConfigFile(file: string, config: Map<string, ConfigEntry>): void {
  let parsed: unknown;
  try {
    if (statSync(file).size > CONFIG_FILE_BYTES_MAX)
      throw usageError(`configuration file ${file} exceeds ${CONFIG_FILE_BYTES_MAX >> 20} MiB`);
    parsed = parseFile(file, readFileSync(file, "utf8"));
  } catch (cause) {
    if (cause instanceof ExitError) throw cause;
    throw usageError(`failed to read configuration file ${file}: ${errnoOf(cause)}`);
  }
  if (parsed === null || parsed === undefined) return;
  if (typeof parsed !== "object" || Array.isArray(parsed))
    throw usageError(`${file}: expected a mapping of settings, as in "name: value"`);
  const names = SETTINGS.flatMap(spellingsOf);
  for (const [name, value] of flattenSections(parsed as Record<string, unknown>)) {
    const setting = findSetting(name);
    if (setting === undefined) throw usageError(`${file}: unknown setting ${name}${didYouMean(closestMatch(name, names))}`);
    // etcd's sample configuration has settings without a value, such as "discovery:".
    if (value === null || value === "") continue;
    if (name !== setting.name && Object.hasOwn(parsed, setting.name))
      throw usageError(`${file}: ${name} is etcd's name for ${setting.name}; keep only one of them`);
    set(config, name, parseFileValue(setting, value, `${file}: ${name}`), path.basename(file));
  }
}

/**
 * The nested sections of etcd's configuration file, each with a function that maps its keys to
 * setting names.
 */
const SECTIONS: Readonly<Record<string, (name: string) => string>> = {
  "client-transport-security": (name) => (name.startsWith("allowed-") ? `client-cert-${name}` : name),
  "peer-transport-security": (name) => (name.startsWith("allowed-") ? `peer-cert-${name}` : `peer-${name}`),
  "socket-options": (name) => `socket-${name}`,
};

function flattenSections(file: Record<string, unknown>): readonly (readonly [string, unknown])[] {
  return Object.entries(file).flatMap(([name, value]): (readonly [string, unknown])[] => {
    const toSettingName = Object.hasOwn(SECTIONS, name) ? SECTIONS[name] : undefined;
    if (toSettingName === undefined) return [[name, value]];
    if (value === null) return [];
    if (typeof value !== "object" || Array.isArray(value)) throw usageError(`${name}: expected a mapping of nested settings`);
    return Object.entries(value).map(([key, nestedValue]) => [toSettingName(key), nestedValue] as const);
  });
}

function parseFileValue(setting: Setting, value: unknown, origin: string): SettingValue {
  if (Array.isArray(value) && value.every((item) => typeof item === "string"))
    return setting.kind === "list" ? value : parseSettingValue(setting, value.join(","), origin);
  // Go reads a bare number as nanoseconds where it expects a duration.
  if (setting.kind === "duration" && typeof value === "number" && value >= 0) return toWholeMs(value / NANOSECONDS_IN_MS);
  if (typeof value === "number" || typeof value === "string" || typeof value === "boolean")
    return parseSettingValue(setting, String(value), origin);
  throw usageError(`${origin}: invalid value ${JSON.stringify(value)}`);
}

/**
 * Parses TOML or YAML. Throws ExitError (usage). The parser is loaded lazily, because most servers
 * have no configuration file and `yaml` alone has more than 70 modules.
 */
function parseFile(file: string, text: string): unknown {
  const load = loadPackage as (name: string) => unknown;
  const parser = /\.toml$/i.test(file) ? (load("smol-toml") as typeof Toml) : (load("yaml") as typeof Yaml);
  try {
    return (parser.parse as (text: string) => unknown)(text);
  } catch (cause) {
    const isSyntaxError = cause instanceof ("TomlError" in parser ? parser.TomlError : parser.YAMLParseError);
    throw isSyntaxError ? usageError(`${file}: ${cause.message}`) : cause;
  }
}

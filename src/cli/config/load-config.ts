/**
 * Merges settings from a file, the environment and flags, in increasing order of precedence. This
 * module knows the settings' types but not their meaning.
 */
import { readFileSync, statSync } from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";
import type * as Toml from "smol-toml";
import type * as Yaml from "yaml";
import { flagValue, nearest, type CommandLine } from "../command-line.ts";
import { durationMs } from "../duration.ts";
import { ExitError, usageError } from "../exit.ts";
import { environmentNames, settingNamed, SETTINGS, type Setting } from "./settings.ts";

export type SettingValue = string | number | boolean | readonly string[];

export interface Given {
  readonly value: SettingValue;
  /** For example "flag", "ETCD_NAME" or "etcd.yml". */
  readonly source: string;
}

/** Settings by name. An unset setting has its default or is absent. */
export type Config = ReadonlyMap<string, Given>;

/** A notice about the settings, for the operator. */
export interface Remark {
  readonly level: "info" | "warn";
  readonly text: string;
}

/** Variables with our prefix or etcd's that are not server settings. */
const OTHER_NAMES = new Set([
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
const FILE_BYTES_MAX = 1 << 20;
export const DEFAULT = "default";
const NANOSECONDS_IN_MS = 1e6;

/**
 * Throws ExitError (usage), naming the source of the invalid value. In every source, an empty value
 * counts as unset.
 */
export function loadConfig(
  line: CommandLine,
  environment: Readonly<Record<string, string | undefined>>,
): { readonly config: Config; readonly remarks: readonly Remark[] } {
  const config = new Map<string, Given>();
  for (const setting of SETTINGS)
    if (setting.otherwise !== undefined)
      config.set(setting.name, { value: fromText(setting, String(setting.otherwise), setting.name), source: DEFAULT });
  const file = line.text("config-file") ?? environment["D_ENGINE_CONFIG_FILE"] ?? environment["ETCD_CONFIG_FILE"];
  if (file !== undefined) readConfigFile(file, config);
  // Our variables come last so that they override etcd's.
  for (const prefix of ["ETCD_", "D_ENGINE_"]) {
    for (const setting of SETTINGS) {
      for (const name of environmentNames(setting)) {
        const text = name.startsWith(prefix) ? environment[name] : undefined;
        if (text !== undefined && text !== "") config.set(setting.name, { value: fromText(setting, text, name), source: name });
      }
    }
  }
  for (const setting of SETTINGS) {
    for (const name of [setting.name, ...(setting.also ?? [])]) {
      if (!line.has(name)) continue;
      const text = setting.kind === "flag" ? String(line.flag(name)) : (line.text(name) ?? "");
      if (text !== "") config.set(setting.name, { value: fromText(setting, text, `--${name}`), source: "flag" });
    }
  }
  if (!config.has("data-dir"))
    config.set("data-dir", { value: ownDirectory(String(config.get("name")?.value)), source: DEFAULT });
  return { config, remarks: [...unknownVariables(environment), ...idleSettings(config)] };
}

/**
 * Returns a per-member default directory, because setups such as etcd's Procfile start several
 * members in one working directory.
 */
function ownDirectory(name: string): string {
  return name === DEFAULT ? "data" : `data-${name.replaceAll(/[/\\]/g, "_")}`;
}

function unknownVariables(environment: Readonly<Record<string, string | undefined>>): readonly Remark[] {
  const known = SETTINGS.flatMap(environmentNames);
  return Object.keys(environment).flatMap((name) => {
    const isOurs = name.startsWith("D_ENGINE_") || (name.startsWith("ETCD_") && !name.startsWith("ETCD_WATCH_"));
    if (!isOurs || OTHER_NAMES.has(name) || known.includes(name)) return [];
    const near = nearest(name, known);
    return [
      { level: "warn", text: `unrecognized environment variable ${name}${near === undefined ? "" : `; did you mean ${near}?`}` },
    ];
  });
}

/** Returns notices about settings that have no effect, grouped by reason. */
function idleSettings(config: Config): readonly Remark[] {
  const names = new Map<string, string[]>();
  for (const [name, { value, source }] of config) {
    const setting = settingNamed(name);
    if (setting?.without === undefined || isUsual(setting, String(value))) continue;
    names.set(setting.without, [...(names.get(setting.without) ?? []), `${name} (${source})`]);
  }
  return [...names].map(([without, which]) => ({
    level: "info",
    text: `${which.join(", ")} ${which.length === 1 ? "is" : "are"} ignored: ${without}`,
  }));
}

/** Returns whether an ignored setting's value matches what this server does anyway. */
function isUsual({ kind, usual = [] }: Setting, text: string): boolean {
  return text === "" || usual.includes(kind === "flag" ? String(flagValue(text)) : text);
}

function readConfigFile(file: string, config: Map<string, Given>): void {
  const source = path.basename(file);
  let found: unknown;
  try {
    if (statSync(file).size > FILE_BYTES_MAX) throw usageError(`configuration file ${file} exceeds ${FILE_BYTES_MAX >> 20} MiB`);
    const text = readFileSync(file, "utf8");
    found = parseFile(file, text);
  } catch (cause) {
    if (cause instanceof ExitError) throw cause;
    throw usageError(`failed to read configuration file ${file}: ${(cause as NodeJS.ErrnoException).code ?? String(cause)}`);
  }
  if (found === null || found === undefined) return;
  if (typeof found !== "object" || Array.isArray(found))
    throw usageError(`${file}: expected a mapping of settings, as in "name: value"`);
  for (const [name, value] of flattened(found as Record<string, unknown>)) {
    const setting = settingNamed(name);
    if (setting === undefined) {
      const near = nearest(
        name,
        SETTINGS.map((each) => each.name),
      );
      throw usageError(`${file}: unknown setting ${name}${near === undefined ? "" : `; did you mean ${near}?`}`);
    }
    // etcd's sample configuration has settings without a value, such as "discovery:".
    if (value === null || value === "") continue;
    config.set(setting.name, { value: fromFile(setting, value, `${file}: ${name}`), source });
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

function flattened(file: Record<string, unknown>): readonly (readonly [string, unknown])[] {
  return Object.entries(file).flatMap(([name, value]): (readonly [string, unknown])[] => {
    const nameOf = Object.hasOwn(SECTIONS, name) ? SECTIONS[name] : undefined;
    if (nameOf === undefined) return [[name, value]];
    if (value === null) return [];
    if (typeof value !== "object" || Array.isArray(value)) throw usageError(`${name}: expected a mapping of nested settings`);
    return Object.entries(value).map(([inner, its]) => [nameOf(inner), its] as const);
  });
}

function fromFile(setting: Setting, value: unknown, where: string): SettingValue {
  if (Array.isArray(value) && value.every((each) => typeof each === "string"))
    return setting.kind === "list" ? value : fromText(setting, value.join(","), where);
  // Go reads a bare number as nanoseconds where it expects a duration.
  if (setting.kind === "duration" && typeof value === "number" && value >= 0) return value / NANOSECONDS_IN_MS;
  if (typeof value === "number" || typeof value === "string" || typeof value === "boolean")
    return fromText(setting, String(value), where);
  throw usageError(`${where}: invalid value ${JSON.stringify(value)}`);
}

function fromText(setting: Setting, given: string, where: string): SettingValue {
  const { kind, choices, synonyms = {} } = setting;
  const text = Object.hasOwn(synonyms, given) ? (synonyms[given] ?? "") : given;
  if (setting.isStrict === true && !isUsual(setting, text))
    throw usageError(`${where}: ${JSON.stringify(text)} is not supported: ${setting.without ?? ""}`);
  if (choices?.includes(text) === false)
    throw usageError(`${where} must be one of ${choices.join(", ")}, not ${JSON.stringify(text)}`);
  switch (kind) {
    case "flag": {
      const value = flagValue(text);
      if (value === undefined) throw usageError(`${where} must be true or false, not ${JSON.stringify(text)}`);
      return value;
    }
    case "number": {
      const value = Number(text);
      if (!/^-?\d+$/.test(text) || !Number.isSafeInteger(value))
        throw usageError(`${where} must be an integer, not ${JSON.stringify(text)}`);
      return value;
    }
    case "milliseconds":
      return /^\d{1,12}$/.test(text) ? Number(text) : durationMs(text, where);
    case "duration":
      return text === "0" ? 0 : durationMs(text, where);
    case "list":
      return text
        .split(",")
        .map((each) => each.trim())
        .filter((each) => each !== "");
    default:
      return text;
  }
}

/**
 * Parses TOML or YAML. Throws ExitError (usage). The parser is loaded lazily, because most servers
 * have no configuration file and `yaml` alone has more than 70 modules.
 */
function parseFile(file: string, text: string): unknown {
  const load = createRequire(import.meta.url);
  const parser = /\.toml$/i.test(file) ? (load("smol-toml") as typeof Toml) : (load("yaml") as typeof Yaml);
  try {
    return (parser.parse as (text: string) => unknown)(text);
  } catch (cause) {
    const isMistake = cause instanceof ("TomlError" in parser ? parser.TomlError : parser.YAMLParseError);
    throw isMistake ? usageError(`${file}: ${cause.message}`) : cause;
  }
}

/** Describes settings, and parses their values from text. This module knows their types but not their meaning. */
import { parseDuration } from "../../host/time/time-text.ts";

/**
 * "milliseconds" is a bare number, like etcd's heartbeat-interval, or a value with a unit.
 * "duration" is a value with a unit, such as 5s; in a file, a bare number is nanoseconds, as in
 * etcd. "ignored" takes any value or none, because etcd ignores the flag too.
 */
export type SettingKind = "text" | "number" | "flag" | "milliseconds" | "duration" | "list" | "ignored";

export interface Setting {
  readonly name: string;
  readonly kind: SettingKind;
  readonly help: string;
  /** The placeholder in the usage text. */
  readonly value?: string | undefined;
  readonly choices?: readonly string[];
  /** Other values that etcd accepts, each mapped to one of `choices`. */
  readonly synonyms?: Readonly<Record<string, string>>;
  readonly defaultValue?: string | number | boolean | undefined;
  /** Why the setting has no effect here. Included in the log message. */
  readonly ignoredReason?: string;
  /** With `ignoredReason`: values that match what this server does anyway, and are not logged. */
  readonly equivalentValues?: readonly string[];
  /** With `ignoredReason`: only `equivalentValues` are accepted. */
  readonly isStrict?: true;
  /** A secret has no flag, because other users can read a command line, and is never printed. */
  readonly isSecret?: true;
  /** The names that etcd has for it. */
  readonly aliases?: readonly string[] | undefined;
}

type Default = Setting["defaultValue"];
type Constructor<Details extends unknown[] = []> = (
  name: string,
  ...details: [...Details, help: string, defaultValue?: Default]
) => Setting;

const withPlaceholder =
  (kind: SettingKind): Constructor<[value: string]> =>
  (name, value, help, defaultValue) => ({ name, kind, value, help, defaultValue });
const plain =
  (fields: Omit<Setting, "name" | "help">): Constructor =>
  (name, help, defaultValue) => ({ name, ...fields, help, defaultValue });

/** The rows of the tables of settings. */
export const SETTING_CONSTRUCTORS: Record<"text" | "list" | "number", Constructor<[value: string]>> &
  Record<"flag" | "file" | "secret" | "duration" | "milliseconds", Constructor> &
  Record<"choice", Constructor<[choices: readonly string[]]>> = {
  text: withPlaceholder("text"),
  list: withPlaceholder("list"),
  number: withPlaceholder("number"),
  flag: plain({ kind: "flag" }),
  file: plain({ kind: "text", value: "FILE" }),
  secret: plain({ kind: "text", isSecret: true }),
  duration: plain({ kind: "duration" }),
  milliseconds: plain({ kind: "milliseconds", value: "MS" }),
  choice: (name, choices, help, defaultValue) => ({ name, kind: "text", choices, help, defaultValue }),
};

export type SettingValue = string | number | boolean | readonly string[];

export interface ConfigEntry {
  readonly value: SettingValue;
  /** For example "flag", "ETCD_NAME" or "etcd.yml". */
  readonly source: string;
  /** The name of etcd under which it was given, if any. */
  readonly alias?: string;
}

/** Settings by name. An unset setting has its default or is absent. */
export type Config = ReadonlyMap<string, ConfigEntry>;

/** A notice about the settings, for the operator. */
export interface Notice {
  readonly level: "info" | "warn";
  readonly text: string;
}

/** An invalid setting. The CLI reports it as a usage error, and Engine.open as INVALID_ARGUMENT. */
export class SettingError extends Error {}

/**
 * Returns the setting of an option of Engine.open, such as peer-replace-after for `peer.replaceAfterMs`. A setting whose value is
 * the path of a file has "-file" appended.
 */
export const settingName = (option: string): string =>
  option
    .replace(/Ms$/, "")
    .replaceAll(/\.|(?=[A-Z])/g, "-")
    .toLowerCase();

/** Returns the names of a setting in increasing order of precedence, so that ours overrides etcd's. */
export const spellingsOf = ({ name, aliases = [] }: Setting): readonly string[] => [...aliases, name];

/** Returns a setting's environment variable, such as D_ENGINE_DATA_DIR for data-dir. */
export const variableName = (setting: string, prefix = "D_ENGINE_"): string =>
  prefix + setting.toUpperCase().replaceAll("-", "_");

/** Returns whether Kubernetes may have set this variable for a Service whose name starts with "d-engine" or "etcd". */
export const isServiceLink = (variable: string): boolean =>
  /_(?:SERVICE_HOST|SERVICE_PORT_\w+|PORT|PORT_\d+_\w+)$/.test(variable);

/** Accepts the values that Go programs accept. Returns undefined for any other. */
export const parseBooleanFlag = (text: string): boolean | undefined =>
  /^(?:1|t|T|true|TRUE|True)$/.test(text) ? true : /^(?:0|f|F|false|FALSE|False)$/.test(text) ? false : undefined;

/** Returns whether an ignored setting's value matches what this server does anyway. */
export function matchesBuiltInBehavior({ kind, equivalentValues = [] }: Setting, text: string): boolean {
  return text === "" || equivalentValues.includes(kind === "flag" ? String(parseBooleanFlag(text)) : text);
}

/** Rounds to the resolution of timers. A positive duration stays positive, because 0 often means "never" or "the default". */
export const toWholeMs = (ms: number): number => (ms === 0 ? 0 : Math.max(1, Math.round(ms)));

/** Writes a default as an operator would, such as "10m". */
export function toDurationText(ms: number): string {
  const unit = ["d", "h", "m", "s"].find((each) => Number.isInteger(ms / parseDuration(`1${each}`)!)) ?? "ms";
  return `${ms / parseDuration(`1${unit}`)!}${unit}`;
}

/** Parses a Go-style duration, such as "300ms" or "1h30m", to whole milliseconds. Throws SettingError. */
export function parseDurationMs(text: string, origin: string): number {
  const ms = parseDuration(text);
  if (ms === undefined)
    throw new SettingError(`${origin} must be a duration such as 300ms or 1h30m, not ${JSON.stringify(text)}`);
  return toWholeMs(ms);
}

/** Throws SettingError, which names `origin`. */
export function parseSettingValue(setting: Setting, input: string, origin: string): SettingValue {
  const { kind, choices, synonyms = {} } = setting;
  const text = Object.hasOwn(synonyms, input) ? (synonyms[input] ?? "") : input;
  if (setting.isStrict === true && !matchesBuiltInBehavior(setting, text))
    throw new SettingError(`${origin}: ${JSON.stringify(text)} is not supported: ${setting.ignoredReason ?? ""}`);
  if (choices?.includes(text) === false)
    throw new SettingError(`${origin} must be one of ${choices.join(", ")}, not ${JSON.stringify(text)}`);
  switch (kind) {
    case "flag": {
      const value = parseBooleanFlag(text);
      if (value === undefined) throw new SettingError(`${origin} must be true or false, not ${JSON.stringify(text)}`);
      return value;
    }
    case "number": {
      const value = Number(text);
      if (!/^-?\d+$/.test(text) || !Number.isSafeInteger(value))
        throw new SettingError(`${origin} must be an integer, not ${JSON.stringify(text)}`);
      return value;
    }
    case "milliseconds":
      return /^\d{1,12}$/.test(text) ? Number(text) : parseDurationMs(text, origin);
    case "duration":
      return parseDurationMs(text, origin);
    case "list":
      return text
        .split(",")
        .map((item) => item.trim())
        .filter((item) => item !== "");
    default:
      return text;
  }
}

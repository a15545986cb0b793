/** Describes settings: what a variable, a flag or a key of a configuration file sets. setting-values.ts parses their values. */

/**
 * A "mapping" is a list of NAME=VALUE, which a file may write as a mapping. "ignored" takes any value or none, because etcd
 * ignores the flag too.
 */
type SettingKind = "text" | "path" | "number" | "size" | "flag" | "duration" | "list" | "mapping" | "ignored";

export interface SettingSyntax {
  readonly kind: SettingKind;
  /** The placeholder in the usage text. */
  readonly value?: string | undefined;
  readonly choices?: readonly string[];
  /** Other values that etcd accepts, each mapped to one of `choices`. */
  readonly synonyms?: Readonly<Record<string, string>>;
  /** The unit of a duration that has none, if etcd defines one. */
  readonly bareUnitMs?: number | undefined;
}

export type SettingValue = string | number | boolean | readonly string[];

export interface Setting extends SettingSyntax {
  readonly name: string;
  readonly help: string;
  /** The path of the option of Engine.open that it sets. That option's default applies. */
  readonly option?: string;
  readonly defaultValue?: SettingValue | undefined;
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

export interface ConfigEntry {
  readonly value: SettingValue;
  /** For example "flag", "ETCD_NAME" or "etcd.yml". */
  readonly source: string;
  /** The name of etcd under which it was given, if any. */
  readonly alias?: string;
}

/** Settings by name. */
export type Config = ReadonlyMap<string, ConfigEntry>;

/** A notice about the settings, for the operator. */
export interface Notice {
  readonly level: "info" | "warn";
  readonly text: string;
}

/** An invalid setting. The CLI reports it as a usage error, and Engine.open as INVALID_ARGUMENT. */
export class SettingError extends Error {}

/** Returns the names of a setting in increasing order of precedence, so that ours overrides etcd's. */
export const spellingsOf = ({ name, aliases = [] }: Setting): readonly string[] => [...aliases, name];

/** Returns a setting's environment variable, such as D_ENGINE_DATA_DIR for data-dir. */
export const variableName = (setting: string, prefix = "D_ENGINE_"): string =>
  prefix + setting.toUpperCase().replaceAll("-", "_");

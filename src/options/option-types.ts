/** The types of the rows in option-table.ts: how a value is checked, and how a setting spells it. */
import { checkChoice, checkFlag, checkNonEmptyString, checkNumber } from "../client/validation.ts";
import { invalidArgument } from "../errors.ts";
import type { SettingSyntax } from "./setting.ts";
import type { SettingsReader } from "./settings-reader.ts";
import { findPathProblem } from "./setting-values.ts";

/** Throws INVALID_ARGUMENT for the option at `path`. The value is not undefined, and may have any type. */
type Check = (value: never, path: string) => void;

export interface OptionType {
  /** Absent if the value is checked together with the options that it depends on, when they are resolved. */
  readonly check?: Check | undefined;
  readonly syntax?: SettingSyntax;
  /** Whether the name of the setting ends in "-file". */
  readonly isFile?: true;
  /** Returns the option's value, if that is not simply the value of the setting `name`. Throws SettingError. */
  readonly read?: (settings: SettingsReader, name: string) => unknown;
}

interface NumberRange {
  readonly min: number;
  readonly max?: number;
  /** Whether a larger setting is lowered to `max` with a warning, because etcd's deployments have such values. */
  readonly isClamped?: true;
}

function numeric(syntax: SettingSyntax, { min, max = Number.MAX_SAFE_INTEGER, isClamped }: NumberRange): OptionType {
  return {
    syntax,
    check: (value: number, path) => checkNumber(value, path, { min, max, integer: syntax.kind !== "duration" }),
    read: (settings, name) => settings.number(name, isClamped ? { max } : {}),
  };
}

export const OPTION_TYPES = {
  boolean: (): OptionType => ({ syntax: { kind: "flag" }, check: checkFlag, read: (all, name) => all.flag(name) || undefined }),
  count: (range: NumberRange): OptionType => numeric({ kind: "number", value: "COUNT" }, range),
  size: (range: NumberRange): OptionType => numeric({ kind: "size", value: "SIZE" }, range),
  /** `bareUnitMs` is the unit that etcd defines for a number without one. */
  duration: (range: NumberRange, bareUnitMs?: number): OptionType => numeric({ kind: "duration", bareUnitMs }, range),
  /** A duration that may be Infinity, which a setting spells as 0. */
  durationOrNever: (min: number): OptionType => ({
    syntax: { kind: "duration" },
    check: (value: number, path) => checkNumber(value === Infinity ? min : value, path, { min, integer: false }),
    read: (settings, name) => (settings.number(name) === 0 ? Infinity : settings.number(name)),
  }),
  choice: (...choices: string[]): OptionType => ({
    syntax: { kind: "text", choices },
    check: (value: string, path) => checkChoice(value, path, choices),
  }),
  text: (value: string, check?: Check): OptionType => ({ syntax: { kind: "text", value }, check }),
  list: (value: string, check?: Check): OptionType => ({ syntax: { kind: "list", value }, check }),
  /** An empty list in a setting allows everything, as in etcd. */
  allowList: (value: string, check: Check): OptionType => ({
    syntax: { kind: "list", value },
    check,
    read: (settings, name) => settings.allowList(name),
  }),
  /** The path of something that is created if it is missing. */
  path: (value: string): OptionType => ({
    syntax: { kind: "path", value },
    check: (path: string, option) => {
      const problem = findPathProblem(checkNonEmptyString(path, option));
      if (problem !== undefined) throw invalidArgument(option, problem);
    },
  }),
  /** A path or PEM, which is checked when it is read. */
  pem: (): OptionType => ({ syntax: { kind: "path", value: "FILE" }, isFile: true }),
} as const;

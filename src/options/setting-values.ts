/** Parses and prints the values of settings. The same rules apply to variables, flags and configuration files. */
import { fileURLToPath } from "node:url";
import { bestEffort } from "../host/best-effort.ts";
import { parseDuration } from "../host/time/time-text.ts";
import { isPem } from "../host/tls/node-pem.ts";
import { maskPostgresPasswords } from "../postgres/connection.ts";
import { SettingError, type Setting, type SettingValue } from "./setting.ts";

/** An error quotes at most this much of a value. */
const QUOTED_LENGTH_MAX = 200;
const SIZE_UNITS: readonly string[] = ["", "k", "m", "g", "t"];

/** Quotes a value for an error. It masks passwords in URLs, and whatever may be a key that has ended up in the wrong setting. */
export function quoteValue(text: string): string {
  const masked = maskPostgresPasswords(text.slice(0, 4_096))
    .replaceAll(/(?<=^|\/\/)[^/\s]*@/g, "***@")
    .replaceAll(/(?<![\w+/=-])(?!\/)(?=[\w+/=-]*\d)[\w+/=-]{32,}/g, "***");
  return JSON.stringify(masked.length > QUOTED_LENGTH_MAX ? `${masked.slice(0, QUOTED_LENGTH_MAX)}...` : masked);
}

/** Accepts the values of Go programs and of YAML. Returns undefined for any other. */
export const parseBooleanFlag = (text: string): boolean | undefined =>
  /^(?:1|t|true|y|yes|on)$/i.test(text) ? true : /^(?:0|f|false|n|no|off)$/i.test(text) ? false : undefined;

/** Splits at commas, and drops empty items and the whitespace around each. */
export const parseList = (text: string): string[] =>
  text
    .split(/[,\n]/)
    .map((item) => item.trim())
    .filter((item) => item !== "");

/** Returns whether an ignored setting's value matches what this server does anyway. */
export function matchesBuiltInBehavior({ kind, equivalentValues = [] }: Setting, text: string): boolean {
  return text === "" || equivalentValues.includes(kind === "flag" ? String(parseBooleanFlag(text)) : text);
}

/** Rounds to the resolution of timers. A positive duration stays positive, because 0 often means "never" or "the default". */
const toWholeMs = (ms: number): number => (ms === 0 ? 0 : Math.max(1, Math.round(ms)));

/** Writes a duration as an operator would, such as "10m". */
export function toDurationText(ms: number): string {
  const unit = ms === 0 ? "s" : (["d", "h", "m", "s"].find((each) => Number.isInteger(ms / parseDuration(`1${each}`)!)) ?? "ms");
  return `${ms / parseDuration(`1${unit}`)!}${unit}`;
}

/** Returns a value in the form that parseSettingValue() reads. */
export function toSettingText({ kind }: Setting, value: SettingValue): string {
  return kind === "duration" ? toDurationText(value as number) : String(value);
}

/** Parses a duration such as "300ms" or "1h 30m" to whole milliseconds. Throws SettingError. */
export function parseDurationMs(text: string, origin: string, bareUnitMs?: number): number {
  const isBare = /^(?:\d{1,19}|\d(?:\.\d+)?e\+\d\d)$/.test(text);
  const ms = isBare && bareUnitMs !== undefined ? Number(text) * bareUnitMs : parseDuration(text);
  if (ms !== undefined && ms <= Number.MAX_SAFE_INTEGER) return toWholeMs(ms);
  const advice = isBare ? `; add a unit, as in ${text}s or ${text}d` : "";
  throw new SettingError(`${origin} must be a duration such as 300ms or 1h30m, not ${quoteValue(text)}${advice}`);
}

/**
 * Accepts separators between groups of three digits. A decimal point needs an exponent, because "1.000" means 1 or 1,000.
 * Helm writes large numbers in that form, as in 2.147483648e+09.
 */
function parseInteger(text: string): number {
  const isNumber = /^[+-]?(?:\d+(?:(?:\.\d+)?e\+?\d+)?|[1-9]\d{0,2}(?:[,_]\d{3})+)$/i.test(text);
  return isNumber ? Number(text.replaceAll(/[,_]/g, "")) : Number.NaN;
}

/** "MiB" and Kubernetes' "Mi" are powers of 1,024, and "MB" of 1,000. "M" is rejected, because programs disagree about it. */
function parseSize(text: string): number {
  const [, count = "", prefix = "", suffix = ""] = /^(\d+(?:\.\d+)?) ?([kmgt]?)(ib?|b)$/i.exec(text) ?? [];
  if (count === "") return parseInteger(text);
  return Math.round(Number(count) * (/i/i.test(suffix) ? 1_024 : 1_000) ** SIZE_UNITS.indexOf(prefix.toLowerCase()));
}

/**
 * Returns why a path is probably not the one that was meant, or undefined. Shells, env files and service managers differ in what
 * they strip and expand. The reason does not quote the path, which may be a key that was given in place of its file.
 */
export function findPathProblem(path: string): string | undefined {
  if (/[\r\n]/.test(path))
    return "has a line break or carriage return; remove it, or save the file that sets it with LF line ends";
  if (/^\s|\s$|\p{Cc}/u.test(path)) return "starts or ends with whitespace, or has a control character; remove it";
  if (/^["'“‘]|["'”’]$/.test(path))
    return "starts or ends with a quote, which nothing has removed; write the path without quotes";
  if (/^(?:~|\$[\w{(]|%\w+%)/.test(path)) return "starts with ~ or a variable, which nothing has expanded; write the full path";
  if (/^file:(?!\/\/)/i.test(path)) return 'would be a relative path that starts with "file:"; remove that prefix';
  return undefined;
}

/** Returns the path that a path or a file:// URL names. Throws SettingError, which names `origin`. */
export function parsePath(text: string, origin: string): string {
  const problem = findPathProblem(text);
  if (problem !== undefined) throw new SettingError(`${origin} ${problem}`);
  return bestEffort(() => fileURLToPath(text)) ?? text;
}

/** Throws SettingError, which names `origin`. */
export function parseSettingValue(setting: Setting, input: string, origin: string): SettingValue {
  const { kind, choices, synonyms = {} } = setting;
  const text = input.trim();
  const mustBe = (expected: string): SettingError => new SettingError(`${origin} must be ${expected}, not ${quoteValue(text)}`);
  if (setting.isStrict === true && !matchesBuiltInBehavior(setting, text))
    throw new SettingError(`${origin}: ${quoteValue(text)} is not supported: ${setting.ignoredReason ?? ""}`);
  if (choices !== undefined) {
    const lowercase = text.toLowerCase();
    const choice = Object.hasOwn(synonyms, lowercase)
      ? synonyms[lowercase]
      : choices.find((each) => each.toLowerCase() === lowercase);
    if (choice === undefined) throw mustBe(`one of ${choices.join(", ")}`);
    return choice;
  }
  switch (kind) {
    case "flag": {
      const value = parseBooleanFlag(text);
      if (value === undefined) throw mustBe("true or false");
      return value;
    }
    case "number":
      if (!Number.isSafeInteger(parseInteger(text))) throw mustBe("an integer");
      return parseInteger(text);
    case "size":
      if (!Number.isSafeInteger(parseSize(text))) throw mustBe("a number of bytes, or a size such as 512MiB or 2GB");
      return parseSize(text);
    case "duration":
      return parseDurationMs(text, origin, setting.bareUnitMs);
    case "list":
      return parseList(text);
    case "path":
      return isPem(input) ? input : parsePath(input, origin);
    default:
      // Whitespace alone, as from a template without a value, must not pass for an unset setting.
      if (text === "") throw new SettingError(`${origin} is blank; give it a value, or remove it`);
      return text;
  }
}

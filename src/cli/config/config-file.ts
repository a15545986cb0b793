/** Reads the settings in a YAML or TOML file. No error quotes the file, because it may hold keys. */
import type * as Toml from "smol-toml";
import type * as Yaml from "yaml";
import { isPlainRecord } from "../../client/validation.ts";
import { closestMatch } from "../../host/closest-match.ts";
import { readTextFile } from "../../host/files/node-text-file.ts";
import { findSetting, isEtcdName, SETTINGS } from "../../options/server-settings.ts";
import { spellingsOf, type Setting, type SettingValue } from "../../options/setting.ts";
import { parseSettingValue, quoteValue } from "../../options/setting-values.ts";
import { blameUsage, usageError } from "../exit.ts";
import loadPackage from "../load-package.cts";

/** Go reads a number as nanoseconds where it expects a duration. */
const NANOSECOND_MS = 1e-6;
const MEMBER_LISTS: readonly string[] = ["bootstrap", "join"];

/** The parsers are loaded lazily, because most servers have no configuration file and `yaml` alone has more than 70 modules. */
const load = loadPackage as (name: string) => unknown;

/** Returns each setting under the name that the file gives it. Throws SettingError or ExitError (usage). */
export function readConfigFile(file: string): ReadonlyMap<string, SettingValue> {
  const text = blameUsage(`failed to read configuration file ${file}`, () => readTextFile(file).replaceAll(/\r\n?/g, "\n"));
  const parsed = blameUsage(file, () => (/\.toml$/i.test(file) ? parseToml(text) : parseYaml(text))) ?? {};
  if (!isPlainRecord(parsed)) throw usageError(`${file}: expected a mapping of settings, as in "name: value"`);
  const values = new Map<string, SettingValue>();
  const given = new Map<Setting, string>();
  for (const [name, value] of flattenSections(parsed)) {
    const setting = findSetting(name);
    if (setting === undefined) {
      const nearest = closestMatch(name.toLowerCase(), SETTINGS.flatMap(spellingsOf));
      // Without a space after the colon, the name has the value too.
      const shown = quoteValue(name.split(/[:=\s]/)[0]!).slice(1, -1);
      throw usageError(`${file}: unknown setting ${shown}${nearest === undefined ? "" : `; did you mean ${nearest}?`}`);
    }
    // etcd's sample configuration has settings without a value, such as "discovery:".
    if (value === null || value === "") continue;
    // A template writes [] or {} for no members. For other lists, that overrides a default.
    if (MEMBER_LISTS.includes(setting.name) && typeof value === "object" && Object.keys(value).length === 0) continue;
    if (given.has(setting))
      throw usageError(`${file}: ${given.get(setting)} and ${name} are the same setting; keep only one of them`);
    given.set(setting, name);
    const bareUnitMs = setting.bareUnitMs ?? (isEtcdName(name) ? NANOSECOND_MS : undefined);
    values.set(name, parseFileValue({ ...setting, bareUnitMs }, value, `${file}: ${name}`));
  }
  return values;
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
  const toText = (scalar: unknown): string => {
    if (typeof scalar === "string" || typeof scalar === "bigint" || typeof scalar === "boolean") return String(scalar);
    if (typeof scalar === "number" && (setting.kind === "number" || setting.kind === "size")) return String(scalar);
    // TOML has already turned 1.10 into 1.1.
    const isRetyped = typeof scalar === "number" || scalar instanceof Date;
    throw usageError(`${origin}: invalid value; ${isRetyped ? "put it in quotes" : "expected no nested list or mapping here"}`);
  };
  const toItems = (item: unknown): readonly string[] =>
    setting.kind === "mapping" && isPlainRecord(item)
      ? Object.entries(item).flatMap(([name, urls]) => [urls].flat().map((url) => `${name}=${toText(url ?? "")}`))
      : [toText(item)];
  const items = [value].flat().flatMap(toItems);
  // The items of a list may contain commas.
  if (Array.isArray(value) && setting.kind === "list") return items;
  if (items.length !== 1 && setting.kind !== "mapping" && setting.ignoredReason === undefined)
    throw usageError(`${origin}: invalid value; expected one value, not a list`);
  return parseSettingValue(setting, items.join(","), origin);
}

/** Every scalar but null stays text, so that `name: 01` is not the number 1. */
function parseYaml(text: string): unknown {
  const { parseDocument } = load("yaml") as typeof Yaml;
  const document = parseDocument(text, { schema: "failsafe", customTags: ["null"], logLevel: "error" });
  const [problem] = [...document.errors, ...document.warnings];
  if (problem !== undefined) {
    const { line = 1, col = 1 } = problem.linePos?.[0] ?? {};
    throw syntaxError(text, line, col, `invalid YAML (${problem.code.toLowerCase().replaceAll("_", " ")})`);
  }
  try {
    return document.toJS();
  } catch {
    throw new SyntaxError("invalid YAML (unresolved alias); put a value that starts with * in quotes");
  }
}

function parseToml(text: string): unknown {
  const { parse, TomlError } = load("smol-toml") as typeof Toml;
  try {
    return parse(text, { integersAsBigInt: true });
  } catch (error) {
    if (!(error instanceof TomlError)) throw error;
    // The lines after the first quote the file.
    throw syntaxError(text, error.line, error.column, error.message.split("\n")[0]!);
  }
}

function syntaxError(text: string, line: number, column: number, reason: string): SyntaxError {
  // Text that is copied from a web page has these, and nobody can see them.
  const hint = text.split("\n")[line - 1]?.includes("\u00A0") === true ? "; replace the no-break space on that line" : "";
  return new SyntaxError(`line ${line}, column ${column}: ${reason}${hint}`);
}

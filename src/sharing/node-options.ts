/** Compares the options of an attaching process with those of the process that runs the node. */
import type { LogRecord } from "../client/settings.ts";
import type { EngineOptions } from "../options/engine-options.ts";
import { invalidArgument } from "../errors.ts";
import { defaultValue, givenValue, OPTION_ROWS } from "../options/option-table.ts";
import { digestOption } from "../protocol/processes/option-digest.ts";

/** Options by path, such as "peer.listen". */
export type NodeOptionValues = Readonly<Record<string, string>>;

/** Omits the options that mean the same as their defaults. The options must be valid. */
export function describeNodeOptions(options: EngineOptions): NodeOptionValues {
  return Object.fromEntries(
    OPTION_ROWS.flatMap(([option, { scope = "process", compareAs }]) => {
      const given = scope === "process" ? undefined : givenValue(options, option);
      const value = given === undefined || compareAs === undefined ? given : compareAs(given as never);
      return value === undefined || value === defaultValue(options, option) ? [] : [[option, describeValue(option, value)]];
    }),
  );
}

function describeValue(name: string, value: unknown): string {
  try {
    return JSON.stringify(value, sortFields);
  } catch {
    throw invalidArgument(name, "must not contain circular references, unless `exclusive` is set");
  }
}

function sortFields(_field: string, value: unknown): unknown {
  if (typeof value === "bigint") return { bigint: String(value) };
  if (typeof value !== "object" || value === null || Array.isArray(value)) return value;
  return Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)));
}

export interface OptionsOfProcess {
  readonly name: string | undefined;
  readonly options: NodeOptionValues;
}

/** Throws INVALID_ARGUMENT if they conflict, and otherwise returns a warning if they differ. The host's values are digests. */
export function compareNodeOptions(own: OptionsOfProcess, host: OptionsOfProcess, pid: number): LogRecord | undefined {
  const names = [...new Set([...Object.keys(own.options), ...Object.keys(host.options)])].sort();
  // A process without `recordStore` keeps whichever the directory has, so it agrees with any.
  const isInherited = (name: string): boolean => name === "recordStore" && own.options[name] === undefined;
  const differing = names.filter(
    (name) => (own.options[name] && digestOption(own.options[name])) !== host.options[name] && !isInherited(name),
  );
  const conflicts = differing.filter(
    (name) =>
      OPTION_ROWS.some(([option, { scope }]) => option === name && scope === "member") &&
      (name !== "recordStore" || name in host.options),
  );
  // Discovery adds a suffix to a name that another replica has.
  if (own.name !== undefined && own.name !== host.name && own.name !== host.name?.replace(/-[0-9a-f]{6}$/, ""))
    conflicts.unshift("name");
  if (conflicts.length > 0)
    throw invalidArgument(
      conflicts[0]!,
      `process ${pid} already runs the node of this data directory with a different ${conflicts.join(", ")}; ` +
        "pass the same options, or stop every process before you change them",
    );
  if (differing.length === 0) return undefined;
  /**
   * @message options differ from those of the process that runs the node
   * The listed options have no effect until this process takes over. Pass the same options everywhere.
   */
  const message = "options differ from those of the process that runs the node, and apply only after a takeover";
  return { level: "warn", message, fields: { options: differing.join(", "), pid } };
}

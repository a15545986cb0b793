/** Compares the options of an attaching process with those of the process that runs the node. */
import type { LogRecord } from "../client/settings.ts";
import type { EngineOptions } from "../engine/options/engine-options.ts";
import { invalidArgument } from "../errors.ts";
import { isObjectStore } from "../backup/options.ts";
import { digestOption } from "../protocol/processes/option-digest.ts";
import { isPostgresConnection } from "../postgres/connection.ts";

/** Options by path, such as "peer.listen". */
export type NodeOptionValues = Readonly<Record<string, string>>;

/** These affect only the caller's own engine. `name` is compared with the member's, which is stored with the data. */
const PER_PROCESS: ReadonlySet<string> = new Set([
  "dataDir",
  "name",
  "waitForDirMs",
  "exclusive",
  "buildStep",
  "thread",
  "workerUrl",
  "log",
  "signal",
  "consistency",
  "allowConsistencyOverride",
  "leaseTtlMs",
  "releaseOnExit",
  "timeoutMs",
  "closeTimeoutMs",
  "limits.maxPendingCalls",
]);
/** A takeover must not change who the member is, whom it trusts, or where its data and records go. */
const IDENTITY_OR_SECURITY: ReadonlySet<string> = new Set([
  "peer.listen",
  "peer.advertise",
  "peer.tls",
  "peer.joinKey",
  "peer.insecure",
  "bootstrapToken",
  "discovery",
  "role",
  "recordStore",
  "unsafeNoFsync",
  "audit",
  "backup.url",
  "backup.store",
  "backup.encryptionKey",
]);
const GROUPS: ReadonlySet<string> = new Set(["peer", "limits", "backup"]);
/** Values that mean the same as an omitted option. */
const DEFAULTS: ReadonlySet<unknown> = new Set([undefined, false, "voter", "fail", "wait"]);

/** The options must be valid. */
export function describeNodeOptions(options: EngineOptions): NodeOptionValues {
  const entries = Object.entries(options).flatMap(([name, value]: [string, unknown]): [string, unknown][] =>
    GROUPS.has(name) ? Object.entries(value ?? {}).map(([field, inner]) => [`${name}.${field}`, inner]) : [[name, value]],
  );
  return Object.fromEntries(
    entries
      // A pool or a store has circular references, and state that differs between processes.
      .map(([name, each]) => [name, isObjectStore(each) ? each.url : isPostgresConnection(each) ? "postgres:" : each] as const)
      .filter(([name, value]) => !PER_PROCESS.has(name) && !DEFAULTS.has(value) && typeof value !== "function")
      .map(([name, value]) => [name, describeValue(name, value)]),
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
    (name) => IDENTITY_OR_SECURITY.has(name) && (name !== "recordStore" || name in host.options),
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

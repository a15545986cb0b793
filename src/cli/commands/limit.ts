/** Commands for user and prefix limits. */
import { Option } from "commander";
import type { LimitTarget, LimitStatus, UsageLimits } from "../../client/auth.ts";
import { LIMIT_NAMES } from "../../core/kv/auth/usage-limits.ts";
import { EngineError } from "../../errors.ts";
import { USER_LEASES_MAX, USER_SESSIONS_MAX, USER_SCANS_MAX } from "../../core/limits.ts";
import { parseInteger, type CommandLine, type CliCommand, type ProcessIo } from "../command.ts";
import { EXIT, ExitError, usageError, negativeError, toExitError } from "../exit.ts";
import { jsonBytes, formatBytes, escapeControlChars, formatSize, formatTable } from "../output.ts";
import { withClient, type ClientUse } from "../client.ts";
import { serverCommand } from "../connection.ts";

/** In the order of LIMIT_NAMES. */
const LIMIT_OPTIONS: readonly Option[] = [
  new Option("--max-bytes <n>", "Maximum total size of keys and values, in bytes"),
  new Option("--max-keys <n>", "Maximum number of keys"),
  new Option("--max-watches <n>", "Maximum number of watches per member"),
  new Option("--max-operations-per-second <n>", "Maximum number of operations per second per member"),
  new Option("--max-leases <n>", `Maximum number of leases. Users only. Default: ${USER_LEASES_MAX}`),
  new Option("--max-sessions <n>", `Maximum number of connect() sessions. Users only. Default: ${USER_SESSIONS_MAX}`),
  new Option("--max-scans <n>", `Maximum number of open scans per member. Users only. Default: ${USER_SCANS_MAX}`),
].map((option) => option.argParser(parseInteger));

/** Reports errors with the API's messages, because etcd has no limits and so no messages for them. */
function withLimits<T>(line: CommandLine, io: ProcessIo, use: ClientUse<T>): Promise<T> {
  return withClient(line, io, (client, signal) =>
    use(client, signal).catch((error: unknown) => {
      if (EngineError.is(error, "UNSUPPORTED"))
        throw new ExitError(EXIT.rejected, "user and prefix limits require a d-engine server");
      if (EngineError.is(error, "NOT_FOUND")) throw negativeError(`${describeSubject(parseSubject(line))} not found`);
      throw EngineError.is(error, "UNAUTHENTICATED") ? error : toExitError(error, true);
    }),
  );
}

function parseSubject(line: CommandLine): LimitTarget {
  const kind = line.positional("kind");
  if (kind !== "user" && kind !== "prefix") throw usageError(`KIND must be user or prefix, not ${JSON.stringify(kind)}`);
  return kind === "user" ? { user: line.nonEmptyPositional("name") } : { prefix: line.nonEmptyPositional("name") };
}

function describeSubject(subject: LimitTarget): string {
  if ("user" in subject) return `user ${escapeControlChars(subject.user)}`;
  return `prefix ${escapeControlChars(typeof subject.prefix === "string" ? subject.prefix : formatBytes(subject.prefix))}`;
}

/** Returns a row for each user or prefix: its name, and its limits and usage. */
export function limitRows(statuses: readonly LimitStatus[]): string[][] {
  return statuses.map(({ target, limits, used }) => {
    const { maxBytes, maxKeys, maxWatches, maxOperationsPerSecond: rate, maxLeases, maxSessions, maxScans } = limits;
    const parts = [
      maxBytes !== undefined && `${used.bytes === undefined ? "?" : formatSize(used.bytes)} of ${formatSize(maxBytes)}`,
      maxKeys !== undefined && `${used.keys ?? "?"} of ${maxKeys} keys`,
      maxWatches !== undefined && `${used.watches} of ${maxWatches} watches`,
      rate !== undefined && `${rate} operations per second (${used.operations} admitted, ${used.rejectedOperations} rejected)`,
      maxLeases !== undefined && `${used.leases ?? "?"} of ${maxLeases} leases`,
      maxSessions !== undefined && `${used.sessions ?? "?"} of ${maxSessions} sessions`,
      maxScans !== undefined && `${maxScans} scans`,
    ];
    return [describeSubject(target), parts.filter((part) => part !== false).join(", ")];
  });
}

export function limitsJson(statuses: readonly LimitStatus[]): unknown {
  return statuses.map(({ target, ...rest }) => ({
    target: "user" in target || typeof target.prefix === "string" ? target : { prefix: jsonBytes(target.prefix) },
    ...rest,
  }));
}

const limitSet = serverCommand("limit set <kind> <name>")
  .description("Replace all limits on a user or prefix. KIND is user or prefix.")
  .notes("An omitted limit reverts to its default, or to unlimited. A user's usage includes all keys that the user may write.")
  .addOptions(LIMIT_OPTIONS)
  .runs(async (line, io) => {
    const subject = parseSubject(line);
    if (!LIMIT_OPTIONS.some((option) => line.has(option.name())))
      throw usageError("specify a limit, such as --max-bytes or --max-keys");
    const userOnlyOption = ["max-leases", "max-sessions", "max-scans"].find((name) => line.has(name));
    if (userOnlyOption !== undefined && !("user" in subject))
      throw usageError(`--${userOnlyOption} applies only to users, not to prefixes`);
    const limits: UsageLimits = Object.fromEntries(LIMIT_NAMES.map((name, i) => [name, line.number(LIMIT_OPTIONS[i]!.name())]));
    await withLimits(line, io, (client, signal) => client.auth.setLimits(subject, limits, { signal }));
    return { json: { target: subject, limits }, text: `limits set for ${describeSubject(subject)}\n` };
  });

const limitDelete = serverCommand("limit delete <kind> <name>")
  .description("Remove all limits on a user or prefix. KIND is user or prefix.")
  .runs(async (line, io) => {
    const subject = parseSubject(line);
    await withLimits(line, io, (client, signal) => client.auth.setLimits(subject, {}, { signal }));
    return { json: { target: subject }, text: `limits removed for ${describeSubject(subject)}\n` };
  });

const limitList = serverCommand("limit list")
  .description("List the limits and usage of users and prefixes. Users without the root role see only their own.")
  .notes("Watch and operation counts are those of the responding member.")
  .runs(async (line, io) => {
    const limits = await withLimits(line, io, (client, signal) => client.auth.listLimits({ signal }));
    return { json: limitsJson(limits), text: formatTable(limitRows(limits)) };
  });

export const limitCommands: readonly CliCommand[] = [limitSet, limitDelete, limitList];

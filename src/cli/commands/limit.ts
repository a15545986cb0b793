/** Commands for user and prefix limits. etcd has no RPCs for them, so they use the connect() protocol. */
import { Option } from "commander";
import { unpackRemoteResponse, type RemoteResponse } from "../../wire/remote-protocol.ts";
import type { MessageInit } from "../../wire/schema/messages.ts";
import type { LimitTarget, LimitStatus, UsageLimits } from "../../client/auth.ts";
import { createLimitsChange } from "../../client/auth/auth-calls.ts";
import { toLimitStatuses } from "../../client/calls/limit-errors.ts";
import { rejectionError } from "../../client/calls/rejection-errors.ts";
import { BATCH_PREFIX_BYTES } from "../../core/batch.ts";
import { LIMIT_NAMES } from "../../core/kv/auth/usage-limits.ts";
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { ResultReader } from "../../core/kv/results/result.ts";
import { FEATURE_LEVEL } from "../../core/feature-levels.ts";
import { fromWire } from "../../errors.ts";
import { GrpcStatus, RpcError } from "../../rpc/index.ts";
import { USER_LEASES_MAX, USER_SESSIONS_MAX, USER_SCANS_MAX } from "../../core/limits.ts";
import { type CommandLine, parseInteger } from "../command-line.ts";
import type { CliCommand, ProcessIo } from "../command.ts";
import { EXIT, ExitError, usageError } from "../exit.ts";
import { jsonBytes, formatBytes, escapeControlChars, formatSize, formatTable } from "../output.ts";
import type { Remote } from "../remote.ts";
import { withTimeoutSignal } from "../timeout-signal.ts";
import { authChangeCommand, requireName } from "./role.ts";
import { remoteCommand } from "../result-command.ts";

/**
 * Extra time for the response to a `limit` command to arrive. The member itself responds within the
 * call's timeout.
 */
const LIMIT_RESPONSE_GRACE_MS = 500;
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

/** Sends one request on a dedicated stream and resolves to the response. */
async function sendRequest<K extends RemoteResponse["kind"]>(
  { remote, io }: { readonly remote: Remote; readonly io: ProcessIo },
  request: MessageInit<"d_engine.remote.Request">,
  kind: K,
): Promise<RemoteResponse & { readonly kind: K }> {
  const signal = withTimeoutSignal(io.signal, remote.timeoutMs + LIMIT_RESPONSE_GRACE_MS);
  const requestWithId = { ...request, id: 1, timeout_ms: remote.timeoutMs };
  try {
    for await (const message of remote.stream("d_engine.remote.Remote", "Calls", requestWithId, { signal })) {
      const response = unpackRemoteResponse(message);
      if (response.kind === "failed") throw fromWire(response.error);
      if (response.kind === kind) return response as RemoteResponse & { readonly kind: K };
    }
  } catch (error) {
    if (RpcError.is(error) && error.code === GrpcStatus.UNIMPLEMENTED)
      throw new ExitError(EXIT.rejected, "user and prefix limits require a d-engine server", { cause: error });
    if (!signal.aborted || io.signal.aborted) throw error;
  }
  const isWrite = kind === "written";
  throw new ExitError(
    isWrite ? EXIT.mayHaveApplied : EXIT.unavailable,
    `no response from the server${isWrite ? " (the change may have been applied)" : ""}`,
  );
}

export async function inspectMember(
  remote: Remote,
  io: ProcessIo,
): Promise<(RemoteResponse & { readonly kind: "inspect" })["inspection"]> {
  return (await sendRequest({ remote, io }, { inspect: true }, "inspect")).inspection;
}

async function setLimits(remote: Remote, io: ProcessIo, subject: LimitTarget, limits: UsageLimits): Promise<void> {
  const batch = new CommandBatch(256, undefined, FEATURE_LEVEL);
  batch.changeAuth(createLimitsChange(subject, limits));
  const write = { commands: batch.finish().subarray(BATCH_PREFIX_BYTES) };
  const reader = new ResultReader((await sendRequest({ remote, io }, { write }, "written")).results);
  if (!reader.next() || reader.rejection === undefined) return;
  if (reader.rejection.code === "userNotFound") throw new ExitError(EXIT.negative, `${describeSubject(subject)} not found`);
  throw rejectionError(reader.rejection);
}

function parseSubject(line: CommandLine): LimitTarget {
  const kind = line.positional("kind");
  if (kind !== "user" && kind !== "prefix") throw usageError(`KIND must be user or prefix, not ${JSON.stringify(kind)}`);
  return kind === "user" ? { user: requireName(line, "name") } : { prefix: requireName(line, "name") };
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

const limitSet = authChangeCommand("limit set <kind> <name>")
  .description("Replace all limits on a user or prefix. KIND is user or prefix.")
  .notes("An omitted limit reverts to its default, or to unlimited. A user's usage includes all keys that the user may write.")
  .addOptions(LIMIT_OPTIONS)
  .runs(async (remote, line, io) => {
    const subject = parseSubject(line);
    if (!LIMIT_OPTIONS.some((option) => line.has(option.name())))
      throw usageError("specify a limit, such as --max-bytes or --max-keys");
    const userOnlyOption = ["max-leases", "max-sessions", "max-scans"].find((name) => line.has(name));
    if (userOnlyOption !== undefined && !("user" in subject))
      throw usageError(`--${userOnlyOption} applies only to users, not to prefixes`);
    const limits: UsageLimits = Object.fromEntries(LIMIT_NAMES.map((name, i) => [name, line.number(LIMIT_OPTIONS[i]!.name())]));
    await setLimits(remote, io, subject, limits);
    return { json: { target: subject, limits }, text: `limits set for ${describeSubject(subject)}` };
  });

const limitDelete = authChangeCommand("limit delete <kind> <name>")
  .description("Remove all limits on a user or prefix. KIND is user or prefix.")
  .runs(async (remote, line, io) => {
    const subject = parseSubject(line);
    await setLimits(remote, io, subject, {});
    return { json: { target: subject }, text: `limits removed for ${describeSubject(subject)}` };
  });

const limitList: CliCommand = remoteCommand("limit list")
  .description("List the limits and usage of users and prefixes. Users without the root role see only their own.")
  .notes("Watch and operation counts are those of the responding member.")
  .runs(async (remote, _line, io) => {
    // A linearizable call, so that the member has applied all earlier limit changes.
    await remote.call("etcdserverpb.Auth", "AuthStatus", {});
    const limits = toLimitStatuses((await inspectMember(remote, io)).limits);
    return { json: limitsJson(limits), text: formatTable(limitRows(limits)) };
  });

export const limitCommands: readonly CliCommand[] = [limitSet, limitDelete, limitList];

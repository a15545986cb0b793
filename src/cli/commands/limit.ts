/** Commands for user and prefix limits. etcd has no RPCs for them, so they use the connect() protocol. */
import { unpackAnswer, type RemoteAnswer } from "../../api/remote/protocol.ts";
import type { MessageInit } from "../../api/schema/messages.ts";
import type { LimitsOf, LimitStatus, UsageLimits } from "../../client/auth.ts";
import { limitsChange } from "../../client/auth/auth-calls.ts";
import { limitStatusesOf } from "../../client/calls/limit-errors.ts";
import { refusalError } from "../../client/calls/refusal-errors.ts";
import { BATCH_PREFIX_BYTES } from "../../core/batch.ts";
import { LIMIT_NAMES } from "../../core/kv/accounts/account-limits.ts";
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { ResultReader } from "../../core/kv/results/result.ts";
import { FEATURE_LEVEL } from "../../core/levels.ts";
import { fromWire } from "../../errors.ts";
import { GrpcStatus, RpcError } from "../../rpc/index.ts";
import { USER_LEASES_MAX, USER_SESSIONS_MAX, USER_SCANS_MAX } from "../../core/kv/limits.ts";
import type { CommandLine, OptionSpec, WordSpec } from "../command-line.ts";
import { printAnswer, type ProgramCommand, type World } from "../command.ts";
import { EXIT, ExitError, usageError } from "../exit.ts";
import { jsonBytes, shown, shownOnTerminal, size, table } from "../output.ts";
import { ASKING_OPTIONS, withRemote, type Remote } from "../remote.ts";
import { withTimeLimit } from "../time-limit.ts";
import { accountsCommand, nameOf } from "./role.ts";

const SUBJECT_WORDS: readonly WordSpec[] = [{ name: "kind" }, { name: "name" }];
/** In the order of LIMIT_NAMES. */
const LIMIT_OPTIONS: readonly OptionSpec[] = [
  { name: "bytes", kind: "number", value: "N", help: "Maximum total size of keys and values, in bytes" },
  { name: "keys", kind: "number", value: "N", help: "Maximum number of keys" },
  { name: "watches", kind: "number", value: "N", help: "Maximum number of watches per member" },
  { name: "operations", kind: "number", value: "N", help: "Maximum operations per second per member" },
  { name: "leases", kind: "number", value: "N", help: `Allows a user this many leases (default: ${USER_LEASES_MAX})` },
  {
    name: "sessions",
    kind: "number",
    value: "N",
    help: `Allows a user this many sessions of connect() (default: ${USER_SESSIONS_MAX})`,
  },
  {
    name: "scans",
    kind: "number",
    value: "N",
    help: `Allows a user this many open scans on each member (default: ${USER_SCANS_MAX})`,
  },
];
/** Extra time for the response to arrive. The member itself responds within the call's timeout. */
const GRACE_MS = 500;

/** Sends one request on a dedicated stream and resolves to the response. */
async function ask<K extends RemoteAnswer["kind"]>(
  { remote, world }: { readonly remote: Remote; readonly world: World },
  request: MessageInit<"d_engine.remote.Request">,
  kind: K,
): Promise<RemoteAnswer & { readonly kind: K }> {
  const signal = withTimeLimit(world.signal, remote.timeoutMs + GRACE_MS);
  const numbered = { ...request, id: 1, timeout_ms: remote.timeoutMs };
  try {
    for await (const message of remote.stream("d_engine.remote.Remote", "Calls", numbered, { signal })) {
      const answer = unpackAnswer(message);
      if (answer.kind === "failed") throw fromWire(answer.error);
      if (answer.kind === kind) return answer as RemoteAnswer & { readonly kind: K };
    }
  } catch (error) {
    if (RpcError.is(error) && error.code === GrpcStatus.UNIMPLEMENTED)
      throw new ExitError(EXIT.refused, "user and prefix limits require a d-engine server", { cause: error });
    if (!signal.aborted || world.signal.aborted) throw error;
  }
  const isWrite = kind === "written";
  throw new ExitError(
    isWrite ? EXIT.mayHaveApplied : EXIT.unavailable,
    `no response from the server${isWrite ? " (the change may have been applied)" : ""}`,
  );
}

/** Resolves to the limits visible to the user, as currently known to the serving member. */
export async function readLimits(remote: Remote, world: World): Promise<readonly LimitStatus[]> {
  const { inspection } = await ask({ remote, world }, { inspect: true }, "inspect");
  return limitStatusesOf(inspection.limits);
}

async function setLimits(remote: Remote, world: World, of: LimitsOf, limits: UsageLimits): Promise<void> {
  const batch = new CommandBatch(256, undefined, FEATURE_LEVEL);
  batch.changeAccounts(limitsChange(of, limits));
  const write = { commands: batch.finish().subarray(BATCH_PREFIX_BYTES) };
  const reader = new ResultReader((await ask({ remote, world }, { write }, "written")).results);
  if (!reader.next() || reader.refusal === undefined) return;
  if (reader.refusal.code === "userNotFound") throw new ExitError(EXIT.no, `${describe(of)} not found`);
  throw refusalError(reader.refusal);
}

function subjectOf(line: CommandLine): LimitsOf {
  const kind = line.word("kind");
  if (kind !== "user" && kind !== "prefix") throw usageError(`KIND must be user or prefix, not ${JSON.stringify(kind)}`);
  return kind === "user" ? { user: nameOf(line, "name") } : { prefix: nameOf(line, "name") };
}

function describe(of: LimitsOf): string {
  if ("user" in of) return `user ${shownOnTerminal(of.user)}`;
  return `prefix ${shownOnTerminal(typeof of.prefix === "string" ? of.prefix : shown(of.prefix))}`;
}

/** Returns a row for each user or prefix: its name, and its limits and usage. */
export function limitRows(statuses: readonly LimitStatus[]): string[][] {
  return statuses.map(({ of, limits, used }) => {
    const { bytesMax, keysMax, watchesMax, operationsPerSecondMax: rate, leasesMax, sessionsMax, scansMax } = limits;
    const parts = [
      bytesMax !== undefined && `${used.bytes === undefined ? "?" : size(used.bytes)} of ${size(bytesMax)}`,
      keysMax !== undefined && `${used.keys ?? "?"} of ${keysMax} keys`,
      watchesMax !== undefined && `${used.watches} of ${watchesMax} watches`,
      rate !== undefined && `${rate} operations per second (${used.operations} admitted, ${used.refusedOperations} rejected)`,
      leasesMax !== undefined && `${used.leases ?? "?"} of ${leasesMax} leases`,
      sessionsMax !== undefined && `${used.sessions ?? "?"} of ${sessionsMax} sessions`,
      scansMax !== undefined && `${scansMax} scans`,
    ];
    return [describe(of), parts.filter((part) => part !== false).join(", ")];
  });
}

export function limitsJson(statuses: readonly LimitStatus[]): unknown {
  return statuses.map(({ of, ...rest }) => ({
    of: "user" in of || typeof of.prefix === "string" ? of : { prefix: jsonBytes(of.prefix) },
    ...rest,
  }));
}

const limitSet = accountsCommand(
  {
    name: "limit set",
    summary: "Replace all limits on a user or prefix. KIND is user or prefix.",
    words: SUBJECT_WORDS,
    options: LIMIT_OPTIONS,
    notes: [
      "An omitted limit reverts to its default, or to unlimited. A user's usage includes all keys that the user may write.",
    ],
  },
  async (remote, line, world) => {
    const of = subjectOf(line);
    const choices = "user" in of ? "--watches, --operations, --leases, --sessions or --scans" : "--watches or --operations";
    if (!LIMIT_OPTIONS.some(({ name }) => line.has(name))) throw usageError(`specify --bytes, --keys, ${choices}`);
    const ofUsers = ["leases", "sessions", "scans"].find((name) => line.has(name));
    if (ofUsers !== undefined && !("user" in of)) throw usageError(`--${ofUsers} applies only to users, not to prefixes`);
    const limits: UsageLimits = Object.fromEntries(LIMIT_NAMES.map((name, at) => [name, line.number(LIMIT_OPTIONS[at]!.name)]));
    await setLimits(remote, world, of, limits);
    return { json: { of, limits }, text: `limits set for ${describe(of)}` };
  },
);

const limitDelete = accountsCommand(
  { name: "limit delete", summary: "Remove all limits on a user or prefix. KIND is user or prefix.", words: SUBJECT_WORDS },
  async (remote, line, world) => {
    const of = subjectOf(line);
    await setLimits(remote, world, of, {});
    return { json: { of }, text: `limits removed for ${describe(of)}` };
  },
);

const limitList: ProgramCommand = {
  spec: {
    name: "limit list",
    summary: "List the limits and usage of users and prefixes. Users without the root role see only their own.",
    words: [],
    options: ASKING_OPTIONS,
    notes: ["Watch and operation counts are those of the responding member."],
  },
  run: (line, world) =>
    withRemote(line, world, async (remote) => {
      // A linearizable call, so that the member has applied all earlier limit changes.
      await remote.call("etcdserverpb.Auth", "AuthStatus", {});
      const limits = await readLimits(remote, world);
      await printAnswer(line, world, limitsJson(limits), table(limitRows(limits)));
      return EXIT.done;
    }),
};

export const limitCommands: readonly ProgramCommand[] = [limitSet, limitDelete, limitList];

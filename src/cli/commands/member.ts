/** The `member` commands show and change cluster membership. */
import { isPermissionDeniedError } from "../../wire/auth-errors.ts";
import { GrpcStatus, RpcError } from "../../rpc/index.ts";
import { REQUEST_OPTIONS, type Remote, withRemote } from "../remote.ts";
import { NO_ID, type ProtoMessage } from "../../wire/schema/messages.ts";
import type { CommandLine } from "../command-line.ts";
import { isJson, CliCommand, type ProcessIo, defineCommand } from "../command.ts";
import { EXIT, usageError } from "../exit.ts";
import { formatTable } from "../output.ts";
import { abortableSleep } from "../abortable-sleep.ts";

/** How long `member list --watch` keeps reconnecting after the server is lost, which covers a server restart. */
const MEMBER_WATCH_RECONNECT_TIMEOUT_MS = 30_000;
/** Delay between the reconnection attempts of `member list --watch`. */
const MEMBER_WATCH_RECONNECT_INTERVAL_MS = 200;

type Member = ProtoMessage<"etcdserverpb.Member">;
type MemberList = { readonly members: readonly Member[] };
/** Alarm action and alarm type values in etcd's API. */
const ALARM_DEACTIVATE = 2;
const ALARM_CORRUPT = 2;

/**
 * Resolves a member ID or name. An argument that could be either is treated as a name if a member
 * has that name, unless it is also the ID of a different member.
 */
export async function resolveMemberId(remote: Remote, nameOrId: string): Promise<string> {
  // A full ID needs no lookup, so it also works where the member list is out of date.
  if (/^[0-9a-f]{16}$/.test(nameOrId)) return nameOrId;
  const { members } = await remote.call("etcdserverpb.Cluster", "MemberList", {});
  const id = /^[0-9a-f]{1,16}$/.test(nameOrId) ? nameOrId.padStart(16, "0") : undefined;
  const matches = members.filter(({ ID, name }) => ID === id || (name === nameOrId && name !== ""));
  if (matches.length > 1)
    throw usageError(
      `${JSON.stringify(nameOrId)} matches several members; specify one of these IDs: ${matches.map(({ ID }) => ID).join(", ")}`,
    );
  const resolved = matches[0]?.ID ?? id;
  if (resolved !== undefined) return resolved;
  const names = members.flatMap(({ name }) => name || []).toSorted();
  throw usageError(`no member has the ID or name ${JSON.stringify(nameOrId)}; the members are ${names.join(", ")}`);
}

/** `unreachable` is undefined if it is unknown. */
async function printMembers(
  members: readonly Member[],
  line: CommandLine,
  io: ProcessIo,
  unreachable?: readonly string[],
): Promise<void> {
  if (isJson(line, io)) {
    const json = members.map(({ ID, name, peerURLs, clientURLs, isLearner }) => ({
      id: ID,
      name,
      peerUrls: peerURLs,
      clientUrls: clientURLs,
      role: isLearner ? "learner" : "voter",
      reachable: unreachable && !unreachable.includes(ID),
    }));
    return io.print(`${JSON.stringify(json)}\n`);
  }
  const rows = members.map(({ ID, name, peerURLs, clientURLs, isLearner }) => [
    ID,
    name,
    `${isLearner ? "learner" : "voter"}${unreachable?.includes(ID) === true ? " (unreachable)" : ""}`,
    peerURLs.join(",") || "none",
    clientURLs.join(","),
  ]);
  return io.print(formatTable([["id", "name", "role", "peer urls", "client urls"], ...rows]));
}

/**
 * Lists the members, and marks those that the server cannot reach. This needs no quorum, because it is most useful after quorum
 * loss.
 */
async function listMembers(remote: Remote, line: CommandLine, io: ProcessIo): Promise<void> {
  // etcd allows Status only to root.
  const status = await remote.call("etcdserverpb.Maintenance", "Status", {}).catch((error: unknown) => {
    if (!isPermissionDeniedError(error)) throw error;
  });
  const hasLeader = status?.leader !== NO_ID;
  const { members } = await remote.call("etcdserverpb.Cluster", "MemberList", { linearizable: hasLeader });
  if (!hasLeader) io.printStderr("this server has no leader; the member list may be stale");
  const listed = members.map((member) =>
    status?.membersWithoutPeerUrls.includes(member.ID) === true ? { ...member, peerURLs: [] } : member,
  );
  // etcd reports neither feature levels nor unreachable members.
  await printMembers(listed, line, io, status?.featureLevels === undefined ? undefined : status.unreachableMembers);
}

/** Prints the members now and after each change, until interrupted. */
async function watchMembers(remote: Remote, line: CommandLine, io: ProcessIo): Promise<void> {
  const { signal } = io;
  /** When the server was lost. Undefined before the first response and while connected. */
  let lostAt: number | undefined;
  let hasPrinted = false;
  while (!signal.aborted) {
    try {
      for await (const _ of remote.stream("d_engine.client.RaftClientService", "WatchMembership", {}, { signal })) {
        if (hasPrinted && !isJson(line, io)) await io.print("\n");
        await listMembers(remote, line, io);
        hasPrinted = true;
        lostAt = undefined;
      }
    } catch (error) {
      if (signal.aborted) return;
      lostAt ??= performance.now();
      const isUnavailable = RpcError.is(error) && error.code === GrpcStatus.UNAVAILABLE;
      if (!isUnavailable || !hasPrinted || performance.now() - lostAt > MEMBER_WATCH_RECONNECT_TIMEOUT_MS) throw error;
      await abortableSleep(MEMBER_WATCH_RECONNECT_INTERVAL_MS, signal);
    }
  }
}

const selectedId = (remote: Remote, line: CommandLine): Promise<string> => resolveMemberId(remote, line.positional("name-or-id"));

type MemberChange = (remote: Remote, line: CommandLine) => Promise<MemberList>;

function memberCommand(usage: string): CliCommand<MemberChange> {
  return new CliCommand<MemberChange>(usage, (change) => async (line, io) => {
    const { members } = await withRemote(line, io, (remote) => change(remote, line));
    await printMembers(members, line, io);
    return EXIT.ok;
  }).addOptions(REQUEST_OPTIONS);
}

/** Makes a membership change that etcd's API does not offer. */
async function changeMember(remote: Remote, change: string, id: string, replacement?: string): Promise<MemberList> {
  await remote.call("d_engine.server.cluster.ClusterManagementService", "ChangeMember", {
    change,
    id: await resolveMemberId(remote, id),
    by: replacement === undefined ? NO_ID : await resolveMemberId(remote, replacement),
  });
  return remote.call("etcdserverpb.Cluster", "MemberList", {});
}

/**
 * Uses etcd's MemberRemove only against a real etcd, because that RPC does not report why a removal was
 * rejected. Lists the members first, since the server may be the member being removed.
 */
async function removeMember(remote: Remote, id: string): Promise<MemberList> {
  const { members } = await remote.call("etcdserverpb.Cluster", "MemberList", { linearizable: true });
  try {
    await remote.call("d_engine.server.cluster.ClusterManagementService", "ChangeMember", { change: "remove", id });
    return { members: members.filter(({ ID }) => ID !== id) };
  } catch (error) {
    if (!RpcError.is(error) || error.code !== GrpcStatus.UNIMPLEMENTED) throw error;
    return remote.call("etcdserverpb.Cluster", "MemberRemove", { ID: id });
  }
}

export const memberCommands: readonly CliCommand[] = [
  defineCommand("member list", REQUEST_OPTIONS)
    .description("List the members, marking those that the server cannot reach.")
    .option("--watch", "Print the list again after each change, until interrupted")
    .runs(async (line, io) => {
      await withRemote(line, io, (remote) => (line.flag("watch") ? watchMembers : listMembers)(remote, line, io));
      return EXIT.ok;
    }),
  memberCommand("member add <url>")
    .description("Add a member to the cluster. URL is its peer URL.")
    .notes(
      "Then start it: d-engine serve --listen-peer-urls URL --join URL-OF-ANOTHER. The first node to join from URL becomes the member.",
    )
    .option("--learner", "Add the member as a non-voting learner")
    .runs((remote, line) =>
      remote.call("etcdserverpb.Cluster", "MemberAdd", { peerURLs: [line.positional("url")], isLearner: line.flag("learner") }),
    ),
  memberCommand("member remove <name-or-id>")
    .description("Remove a member from the cluster.")
    .runs(async (remote, line) => removeMember(remote, await selectedId(remote, line))),
  memberCommand("member demote <name-or-id>")
    .description("Demote a voter to a learner.")
    .runs((remote, line) => changeMember(remote, "demote", line.positional("name-or-id"))),
  memberCommand("member replace <name-or-id> <by>")
    .description("Remove a member and promote the learner BY in its place.")
    .runs((remote, line) => changeMember(remote, "replace", line.positional("name-or-id"), line.positional("by"))),
  memberCommand("member promote <name-or-id>")
    .description("Promote a learner to a voter.")
    .runs(async (remote, line) => remote.call("etcdserverpb.Cluster", "MemberPromote", { ID: await selectedId(remote, line) })),
  memberCommand("member repair <name-or-id>")
    .description("Resynchronize a diverged member (CORRUPT alarm) from the leader and wait for completion.")
    .notes("The repair continues after --timeout elapses. Run the command again to keep waiting.")
    .runs(async (remote, line) => {
      await remote.call("etcdserverpb.Maintenance", "Alarm", {
        action: ALARM_DEACTIVATE,
        memberID: await selectedId(remote, line),
        alarm: ALARM_CORRUPT,
      });
      return remote.call("etcdserverpb.Cluster", "MemberList", {});
    }),
  memberCommand("member update <name-or-id> <url>")
    .description("Update the peer URL of a member.")
    .runs(async (remote, line) =>
      remote.call("etcdserverpb.Cluster", "MemberUpdate", {
        ID: await selectedId(remote, line),
        peerURLs: [line.positional("url")],
      }),
    ),
];

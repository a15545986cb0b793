/** Commands that show and change the cluster: its members, its leader and its feature level. */
import { GrpcStatus } from "../../rpc/index.ts";
import { withRemote, ignorePermissionDenied, hasRpcStatus, remoteCommand, type Remote } from "../remote.ts";
import { NO_ID, type ProtoMessage } from "../../wire/schema/messages.ts";
import { isJson, CliCommand, printResult, type CommandLine, type ProcessIo, type CommandResult, type Run } from "../command.ts";
import { EXIT, usageError, ExitError, type ExitCode } from "../exit.ts";
import { formatTable } from "../output.ts";
import { callEachEndpoint } from "./endpoint.ts";
import { REQUEST_OPTIONS } from "../connection.ts";
import { abortableSleep } from "../waiting.ts";
import { MEMBER_WATCH_RECONNECT_INTERVAL_MS } from "../limits.ts";

/** How long `member list --watch` keeps reconnecting after the server is lost, which covers a server restart. */
const MEMBER_WATCH_RECONNECT_TIMEOUT_MS = 30_000;

type MemberList = Pick<ProtoMessage<"etcdserverpb.MemberListResponse">, "members">;
const CLUSTER_SERVICE = "d_engine.server.cluster.ClusterManagementService";
/** Alarm action and alarm type values in etcd's API. */
const ALARM_DEACTIVATE = 2;
const ALARM_CORRUPT = 2;

/**
 * Resolves a member ID or name. An argument that could be either is treated as a name if a member
 * has that name, unless it is also the ID of a different member.
 */
async function resolveMemberId(remote: Remote, nameOrId: string): Promise<string> {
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
function describeMembers({ members }: MemberList, unreachable?: readonly string[]): CommandResult {
  const json = members.map(({ ID, name, peerURLs, clientURLs, isLearner }) => ({
    id: ID,
    name,
    peerUrls: peerURLs,
    clientUrls: clientURLs,
    role: isLearner ? "learner" : "voter",
    reachable: unreachable && !unreachable.includes(ID),
  }));
  const rows = json.map(({ id, name, peerUrls, clientUrls, role, reachable }) => {
    return [id, name, reachable === false ? `${role} (unreachable)` : role, peerUrls.join(",") || "none", clientUrls.join(",")];
  });
  return { json, text: formatTable([["id", "name", "role", "peer urls", "client urls"], ...rows]) };
}

/**
 * Lists the members, and marks those that the server cannot reach. This needs no quorum, because it is most useful after quorum
 * loss.
 */
async function listMembers(remote: Remote, io: ProcessIo): Promise<CommandResult> {
  // etcd allows Status only to root.
  const status = await remote.call("etcdserverpb.Maintenance", "Status", {}).catch(ignorePermissionDenied);
  const hasLeader = status?.leader !== NO_ID;
  const { members } = await remote.call("etcdserverpb.Cluster", "MemberList", { linearizable: hasLeader });
  if (!hasLeader) io.printStderr("this server has no leader; the member list may be stale");
  const listed = members.map((member) =>
    status?.membersWithoutPeerUrls.includes(member.ID) === true ? { ...member, peerURLs: [] } : member,
  );
  // etcd reports neither feature levels nor unreachable members.
  return describeMembers({ members: listed }, status?.featureLevels === undefined ? undefined : status.unreachableMembers);
}

/** Prints the members now and after each change, until interrupted. */
async function watchMembers(remote: Remote, line: CommandLine, io: ProcessIo): Promise<ExitCode> {
  const { signal } = io;
  /** When the server was lost. Undefined before the first response and while connected. */
  let lostAt: number | undefined;
  let hasPrinted = false;
  while (!signal.aborted) {
    try {
      for await (const _ of remote.stream("d_engine.client.RaftClientService", "WatchMembership", {})) {
        if (hasPrinted && !isJson(line, io)) await io.print("\n");
        const { json, text } = await listMembers(remote, io);
        await printResult(line, io, json, text);
        hasPrinted = true;
        lostAt = undefined;
      }
    } catch (error) {
      if (signal.aborted) break;
      lostAt ??= performance.now();
      const isUnavailable = hasRpcStatus(error, GrpcStatus.UNAVAILABLE);
      if (!isUnavailable || !hasPrinted || performance.now() - lostAt > MEMBER_WATCH_RECONNECT_TIMEOUT_MS) throw error;
      await abortableSleep(MEMBER_WATCH_RECONNECT_INTERVAL_MS, signal);
    }
  }
  return EXIT.ok;
}

const selectedId = (remote: Remote, line: CommandLine): Promise<string> => resolveMemberId(remote, line.positional("name-or-id"));

type MemberChange = (remote: Remote, line: CommandLine) => Promise<MemberList>;

function memberCommand(usage: string): CliCommand<MemberChange> {
  const toRun =
    (change: MemberChange): Run =>
    (line, io) =>
      withRemote(line, io, async (remote) => describeMembers(await change(remote, line)));
  return new CliCommand(usage, toRun).addOptions(REQUEST_OPTIONS);
}

/** Makes a membership change that etcd's API does not offer. `by` names a replacement. */
async function changeMember(remote: Remote, line: CommandLine, change: string, by?: string): Promise<MemberList> {
  const id = await selectedId(remote, line);
  await remote.call(CLUSTER_SERVICE, "ChangeMember", {
    change,
    id,
    by: by === undefined ? NO_ID : await resolveMemberId(remote, by),
  });
  return remote.call("etcdserverpb.Cluster", "MemberList", {});
}

/** Resolves with false if the server is a real etcd. Its own calls for these changes do not report why one was rejected. */
async function tryChangeMember(remote: Remote, change: "remove" | "moveLeader", id: string): Promise<boolean> {
  try {
    await remote.call(CLUSTER_SERVICE, "ChangeMember", { change, id });
    return true;
  } catch (error) {
    if (hasRpcStatus(error, GrpcStatus.UNIMPLEMENTED)) return false;
    throw error;
  }
}

export const memberCommands: readonly CliCommand[] = [
  remoteCommand("member list")
    .description("List the members, marking those that the server cannot reach.")
    .option("--watch", "Print the list again after each change, until interrupted")
    .runs((remote, line, io) => (line.flag("watch") ? watchMembers(remote, line, io) : listMembers(remote, io))),
  memberCommand("member add <url>")
    .description("Add a member to the cluster. URL is its peer URL.")
    .notes(
      "Then start it: d-engine serve --peer-listen URL --join URL-OF-ANOTHER. " +
        "The first node to join from URL becomes the member.",
    )
    .option("--learner", "Add the member as a non-voting learner")
    .runs((remote, line) =>
      remote.call("etcdserverpb.Cluster", "MemberAdd", { peerURLs: [line.positional("url")], isLearner: line.flag("learner") }),
    ),
  memberCommand("member remove <name-or-id>")
    .description("Remove a member from the cluster.")
    .runs(async (remote, line) => {
      const id = await selectedId(remote, line);
      // List the members first, since the server may be the member being removed.
      const { members } = await remote.call("etcdserverpb.Cluster", "MemberList", { linearizable: true });
      if (await tryChangeMember(remote, "remove", id)) return { members: members.filter(({ ID }) => ID !== id) };
      return remote.call("etcdserverpb.Cluster", "MemberRemove", { ID: id });
    }),
  memberCommand("member demote <name-or-id>")
    .description("Demote a voter to a learner.")
    .runs((remote, line) => changeMember(remote, line, "demote")),
  memberCommand("member replace <name-or-id> <by>")
    .description("Remove a member and promote the learner BY in its place.")
    .runs((remote, line) => changeMember(remote, line, "replace", line.positional("by"))),
  memberCommand("member promote <name-or-id>")
    .description("Promote a learner to a voter.")
    .runs(async (remote, line) => remote.call("etcdserverpb.Cluster", "MemberPromote", { ID: await selectedId(remote, line) })),
  memberCommand("member repair <name-or-id>")
    .description("Resynchronize a diverged member (CORRUPT alarm) from the leader and wait for completion.")
    .notes("The repair continues after --timeout elapses. Run the command again to keep waiting.")
    .runs(async (remote, line) => {
      const memberID = await selectedId(remote, line);
      await remote.call("etcdserverpb.Maintenance", "Alarm", { action: ALARM_DEACTIVATE, memberID, alarm: ALARM_CORRUPT });
      return remote.call("etcdserverpb.Cluster", "MemberList", {});
    }),
  memberCommand("member update <name-or-id> <url>")
    .description("Update the peer URL of a member.")
    .runs(async (remote, line) => {
      const request = { ID: await selectedId(remote, line), peerURLs: [line.positional("url")] };
      return remote.call("etcdserverpb.Cluster", "MemberUpdate", request);
    }),
];

export const moveLeader: CliCommand = remoteCommand("move-leader <name-or-id>")
  .description("Transfer leadership to a voter. It stays away from the old leader for an hour, unless you move it back.")
  .runs(async (remote, line, io) => {
    const id = await selectedId(remote, line);
    const { members } = await remote.call("etcdserverpb.Cluster", "MemberList", {});
    const name = members.find(({ ID }) => ID === id)?.name;
    if (!(await tryChangeMember(remote, "moveLeader", id))) await moveEtcdLeader(id, line, io);
    return { json: { leader: id }, text: `leadership transferred to ${name ? `${name} (${id})` : id}\n` };
  });

/** In etcd, only the leader accepts the request. */
async function moveEtcdLeader(targetID: string, line: CommandLine, io: ProcessIo): Promise<void> {
  const results = await callEachEndpoint(line, io, (remote) => remote.call("etcdserverpb.Maintenance", "Status", {}));
  const leader = results.find(({ response }) => response !== undefined && response.leader === response.header?.member_id);
  if (leader === undefined)
    throw new ExitError(EXIT.rejected, "none of the reachable endpoints is the leader; list all members in --endpoints");
  await withRemote(line, io, (remote) => remote.call("etcdserverpb.Maintenance", "MoveLeader", { targetID }), [leader.endpoint]);
}

export const upgradeFinish: CliCommand = remoteCommand("upgrade finish")
  .description("Enable the new features of the version that all members run. After this, no member can be downgraded.")
  .runs(async (remote) => {
    const { feature_level: featureLevel } = await remote.call(CLUSTER_SERVICE, "FinishUpgrade", {});
    return { json: { featureLevel }, text: `cluster is at feature level ${featureLevel}\n` };
  });

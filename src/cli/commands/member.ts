/** The `member` commands show and change cluster membership. */
import { isDenied } from "../../api/refused-logins.ts";
import { GrpcStatus, RpcError } from "../../rpc/index.ts";
import { ASKING_OPTIONS, remoteOf, type Remote } from "../remote.ts";
import { NO_ID, type ProtoMessage } from "../../api/schema/messages.ts";
import type { CommandLine } from "../command-line.ts";
import { isJson, type ProgramCommand, type World } from "../command.ts";
import { EXIT, usageError } from "../exit.ts";
import { table } from "../output.ts";
import { pause } from "../pause.ts";

type Member = ProtoMessage<"etcdserverpb.Member">;
/** Alarm action and alarm type values in etcd's API. */
const DEACTIVATE = 2;
const CORRUPT = 2;
export const MEMBER_NOTE = "Specify a member by name or ID.";

/**
 * Resolves a member's id or name. A word that could be either is a name if a member has that name,
 * unless it is also the id of a different member.
 */
export async function memberId(remote: Remote, word: string): Promise<string> {
  // A full id needs no lookup, so it also works where the member list is out of date.
  if (/^[0-9a-f]{16}$/.test(word)) return word;
  const { members } = await remote.call("etcdserverpb.Cluster", "MemberList", {});
  const id = /^[0-9a-f]{1,16}$/.test(word) ? word.padStart(16, "0") : undefined;
  const matches = members.filter(({ ID, name }) => ID === id || (name === word && name !== ""));
  if (matches.length > 1)
    throw usageError(
      `${JSON.stringify(word)} matches several members; specify one of these IDs: ${matches.map(({ ID }) => ID).join(", ")}`,
    );
  const found = matches[0]?.ID ?? id;
  if (found !== undefined) return found;
  const names = members.flatMap(({ name }) => name || []).toSorted();
  throw usageError(`no member has the ID or name ${JSON.stringify(word)}; the members are ${names.join(", ")}`);
}

/** `unreachable` is undefined if it is unknown. */
async function showMembers(
  members: readonly Member[],
  line: CommandLine,
  world: World,
  unreachable?: readonly string[],
): Promise<void> {
  if (isJson(line, world)) {
    const shown = members.map(({ ID, name, peerURLs, clientURLs, isLearner }) => ({
      id: ID,
      name,
      peerUrls: peerURLs,
      clientUrls: clientURLs,
      role: isLearner ? "learner" : "voter",
      reachable: unreachable && !unreachable.includes(ID),
    }));
    return world.print(`${JSON.stringify(shown)}\n`);
  }
  const rows = members.map(({ ID, name, peerURLs, clientURLs, isLearner }) => [
    ID,
    name,
    `${isLearner ? "learner" : "voter"}${unreachable?.includes(ID) === true ? " (unreachable)" : ""}`,
    peerURLs.join(","),
    clientURLs.join(","),
  ]);
  return world.print(table([["id", "name", "role", "peer urls", "client urls"], ...rows]));
}

/** Lists the members, and marks those that the server cannot reach. That matters most after quorum loss, so it works then too. */
async function listMembers(remote: Remote, line: CommandLine, world: World): Promise<void> {
  // etcd allows Status only to root.
  const status = await remote.call("etcdserverpb.Maintenance", "Status", {}).catch((error: unknown) => {
    if (!isDenied(error)) throw error;
  });
  const hasLeader = status?.leader !== NO_ID;
  const { members } = await remote.call("etcdserverpb.Cluster", "MemberList", { linearizable: hasLeader });
  if (!hasLeader) world.say("this server has no leader; the member list may be stale");
  // etcd reports neither feature levels nor unreachable members.
  await showMembers(members, line, world, status?.featureLevels === undefined ? undefined : status.unreachableMembers);
}

/** How long to keep reconnecting after the server is lost. */
const RESUME_MS = 30_000;
const RETRY_MS = 200;

/** Prints the members now and after each change, until interrupted. */
async function followMembers(remote: Remote, line: CommandLine, world: World): Promise<void> {
  const { signal } = world;
  /** When the server was lost. Undefined before the first response and while connected. */
  let lostAt: number | undefined;
  let hasShown = false;
  while (!signal.aborted) {
    try {
      for await (const _ of remote.stream("d_engine.client.RaftClientService", "WatchMembership", {}, { signal })) {
        if (hasShown && !isJson(line, world)) await world.print("\n");
        await listMembers(remote, line, world);
        hasShown = true;
        lostAt = undefined;
      }
    } catch (error) {
      if (signal.aborted) return;
      lostAt ??= performance.now();
      const isGone = RpcError.is(error) && error.code === GrpcStatus.UNAVAILABLE;
      if (!isGone || !hasShown || performance.now() - lostAt > RESUME_MS) throw error;
      await pause(RETRY_MS, signal);
    }
  }
}

const memberCommand = (
  spec: Pick<ProgramCommand["spec"], "name" | "summary" | "words"> & Partial<Pick<ProgramCommand["spec"], "options" | "notes">>,
  ask: (remote: Remote, line: CommandLine) => Promise<{ readonly members: readonly Member[] }>,
): ProgramCommand => ({
  spec: {
    ...spec,
    notes: [...(spec.notes ?? []), ...(spec.words[0]?.name === "member" ? [MEMBER_NOTE] : [])],
    options: [...(spec.options ?? []), ...ASKING_OPTIONS],
  },
  run: async (line, world) => {
    const remote = remoteOf(line, world);
    try {
      await showMembers((await ask(remote, line)).members, line, world);
      return EXIT.done;
    } finally {
      await remote.close();
    }
  },
});

/** Makes a membership change that etcd's API does not offer. */
async function changeMember(
  remote: Remote,
  change: string,
  id: string,
  by?: string,
): Promise<{ readonly members: readonly Member[] }> {
  await remote.call("d_engine.server.cluster.ClusterManagementService", "ChangeMember", {
    change,
    id: await memberId(remote, id),
    by: by === undefined ? NO_ID : await memberId(remote, by),
  });
  return remote.call("etcdserverpb.Cluster", "MemberList", {});
}

/**
 * Uses etcd's RPC only against a real etcd, because it gives no reason for a rejection. Lists the
 * members first, since the server may be the member being removed.
 */
async function removeMember(remote: Remote, id: string): Promise<{ readonly members: readonly Member[] }> {
  const { members } = await remote.call("etcdserverpb.Cluster", "MemberList", { linearizable: true });
  try {
    await remote.call("d_engine.server.cluster.ClusterManagementService", "ChangeMember", { change: "remove", id });
    return { members: members.filter(({ ID }) => ID !== id) };
  } catch (error) {
    if (!RpcError.is(error) || error.code !== GrpcStatus.UNIMPLEMENTED) throw error;
    return remote.call("etcdserverpb.Cluster", "MemberRemove", { ID: id });
  }
}

export const memberCommands: readonly ProgramCommand[] = [
  {
    spec: {
      name: "member list",
      summary: "List the members, marking those that the server cannot reach.",
      words: [],
      options: [
        { name: "watch", kind: "flag", help: "Print the list again after each change, until interrupted" },
        ...ASKING_OPTIONS,
      ],
    },
    run: async (line, world) => {
      const remote = remoteOf(line, world);
      try {
        if (line.flag("watch")) await followMembers(remote, line, world);
        else await listMembers(remote, line, world);
        return EXIT.done;
      } finally {
        await remote.close();
      }
    },
  },
  memberCommand(
    {
      name: "member add",
      summary: "Add a member to the cluster. URL is its peer URL.",
      words: [{ name: "url" }],
      options: [{ name: "learner", kind: "flag", help: "Add the member as a non-voting learner" }],
      notes: [
        "Then start it: d-engine serve --listen-peer-urls URL --join URL-OF-ANOTHER. The first node to join from URL becomes the member.",
      ],
    },
    (remote, line) =>
      remote.call("etcdserverpb.Cluster", "MemberAdd", { peerURLs: [line.word("url")], isLearner: line.flag("learner") }),
  ),
  memberCommand(
    { name: "member remove", summary: "Remove a member from the cluster.", words: [{ name: "member" }] },
    async (remote, line) => removeMember(remote, await memberId(remote, line.word("member"))),
  ),
  memberCommand({ name: "member demote", summary: "Demote a voter to a learner.", words: [{ name: "member" }] }, (remote, line) =>
    changeMember(remote, "demote", line.word("member")),
  ),
  memberCommand(
    {
      name: "member replace",
      summary: "Remove a member and promote the learner BY in its place.",
      words: [{ name: "member" }, { name: "by" }],
    },
    (remote, line) => changeMember(remote, "replace", line.word("member"), line.word("by")),
  ),
  memberCommand(
    { name: "member lead", summary: "Transfer leadership to a voter.", words: [{ name: "member" }] },
    (remote, line) => changeMember(remote, "moveLeader", line.word("member")),
  ),
  memberCommand(
    { name: "member promote", summary: "Promote a learner to a voter.", words: [{ name: "member" }] },
    async (remote, line) =>
      remote.call("etcdserverpb.Cluster", "MemberPromote", { ID: await memberId(remote, line.word("member")) }),
  ),
  memberCommand(
    {
      name: "member repair",
      summary: "Resynchronize a diverged member (CORRUPT alarm) from the leader and wait for completion.",
      words: [{ name: "member" }],
      notes: ["The repair continues after --timeout elapses. Run the command again to keep waiting."],
    },
    async (remote, line) => {
      await remote.call("etcdserverpb.Maintenance", "Alarm", {
        action: DEACTIVATE,
        memberID: await memberId(remote, line.word("member")),
        alarm: CORRUPT,
      });
      return remote.call("etcdserverpb.Cluster", "MemberList", {});
    },
  ),
  memberCommand(
    {
      name: "member update",
      summary: "Update the peer URL of a member.",
      words: [{ name: "member" }, { name: "url" }],
    },
    async (remote, line) =>
      remote.call("etcdserverpb.Cluster", "MemberUpdate", {
        ID: await memberId(remote, line.word("member")),
        peerURLs: [line.word("url")],
      }),
  ),
];

/** The `member` commands show and change the members of a cluster. */
import { GrpcStatus, RpcError } from "../../rpc/index.ts";
import { ASKING_OPTIONS, remoteOf, type Remote } from "../remote.ts";
import type { ProtoMessage } from "../../api/schema/messages.ts";
import type { CommandLine } from "../command-line.ts";
import { isJson, type ProgramCommand, type World } from "../command.ts";
import { EXIT, usageError } from "../exit.ts";
import { table } from "../output.ts";
import { pause } from "../pause.ts";

type Member = ProtoMessage<"etcdserverpb.Member">;
/** The numbers of an action and of an alarm in etcd's API. */
const DEACTIVATE = 2;
const CORRUPT = 2;
/** Accepts 1 to 16 hex digits. */
export function memberId(text: string): string {
  if (!/^[0-9a-f]{1,16}$/.test(text))
    throw usageError(`a member's ID must be 1 to 16 lower-case hex digits, not ${JSON.stringify(text)}`);
  return text.padStart(16, "0");
}

async function showMembers(members: readonly Member[], line: CommandLine, world: World): Promise<void> {
  if (isJson(line, world)) {
    const shown = members.map(({ ID, name, peerURLs, clientURLs, isLearner }) => ({
      id: ID,
      name,
      peerUrls: peerURLs,
      clientUrls: clientURLs,
      role: isLearner ? "learner" : "voter",
    }));
    return world.print(`${JSON.stringify(shown)}\n`);
  }
  const rows = members.map(({ ID, name, peerURLs, clientURLs, isLearner }) => [
    ID,
    name,
    isLearner ? "learner" : "voter",
    peerURLs.join(","),
    clientURLs.join(","),
  ]);
  return world.print(table([["id", "name", "role", "members reach it at", "clients reach it at"], ...rows]));
}

/** If the server is lost, another one is looked for during this time. */
const RESUME_MS = 30_000;
const RETRY_MS = 200;

/** Shows the members now and after each change, until a signal. */
async function followMembers(remote: Remote, line: CommandLine, world: World): Promise<void> {
  const { signal } = world;
  /** When the server was lost. Undefined before the first answer, and while a server answers. */
  let lostAt: number | undefined;
  let hasShown = false;
  while (!signal.aborted) {
    try {
      for await (const _ of remote.stream("d_engine.client.RaftClientService", "WatchMembership", {}, { signal })) {
        const { members } = await remote.call("etcdserverpb.Cluster", "MemberList", { linearizable: true });
        if (hasShown && !isJson(line, world)) await world.print("\n");
        await showMembers(members, line, world);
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
  spec: { ...spec, options: [...(spec.options ?? []), ...ASKING_OPTIONS] },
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

/** Makes a change that etcd does not have. */
async function changeMember(
  remote: Remote,
  change: string,
  id: string,
  by = "0",
): Promise<{ readonly members: readonly Member[] }> {
  await remote.call("d_engine.server.cluster.ClusterManagementService", "ChangeMember", {
    change,
    id: memberId(id),
    by: memberId(by),
  });
  return remote.call("etcdserverpb.Cluster", "MemberList", {});
}

/**
 * Uses etcd's call only with a real etcd, because it does not tell why it refuses. The members are
 * listed first, because the server may be the member that goes.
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
      summary: "Shows the members.",
      words: [],
      options: [{ name: "watch", kind: "flag", help: "Shows them again after each change, until a signal" }, ...ASKING_OPTIONS],
    },
    run: async (line, world) => {
      const remote = remoteOf(line, world);
      try {
        if (line.flag("watch")) await followMembers(remote, line, world);
        else
          await showMembers(
            (await remote.call("etcdserverpb.Cluster", "MemberList", { linearizable: true })).members,
            line,
            world,
          );
        return EXIT.done;
      } finally {
        await remote.close();
      }
    },
  },
  memberCommand(
    {
      name: "member add",
      summary: "Adds a member. The other members will reach it at URL.",
      words: [{ name: "url" }],
      options: [{ name: "learner", kind: "flag", help: "Adds a learner, which does not vote" }],
      notes: [
        "Then start the member: d-engine serve --listen-peer-urls URL --join URL-OF-ANOTHER. The first one that joins from URL becomes the member.",
      ],
    },
    (remote, line) =>
      remote.call("etcdserverpb.Cluster", "MemberAdd", { peerURLs: [line.word("url")], isLearner: line.flag("learner") }),
  ),
  memberCommand({ name: "member remove", summary: "Removes a member.", words: [{ name: "id" }] }, (remote, line) =>
    removeMember(remote, memberId(line.word("id"))),
  ),
  memberCommand({ name: "member demote", summary: "Makes a voter a learner.", words: [{ name: "id" }] }, (remote, line) =>
    changeMember(remote, "demote", line.word("id")),
  ),
  memberCommand(
    {
      name: "member replace",
      summary: "Removes a member, and gives its vote to the learner BY.",
      words: [{ name: "id" }, { name: "by" }],
    },
    (remote, line) => changeMember(remote, "replace", line.word("id"), line.word("by")),
  ),
  memberCommand({ name: "member lead", summary: "Makes a voter the leader.", words: [{ name: "id" }] }, (remote, line) =>
    changeMember(remote, "moveLeader", line.word("id")),
  ),
  memberCommand({ name: "member promote", summary: "Makes a learner a voter.", words: [{ name: "id" }] }, (remote, line) =>
    remote.call("etcdserverpb.Cluster", "MemberPromote", { ID: memberId(line.word("id")) }),
  ),
  memberCommand(
    {
      name: "member repair",
      summary: "Lets a member with wrong data (alarm CORRUPT) fetch everything from the leader, and waits for it.",
      words: [{ name: "id" }],
      notes: ["If it takes longer than --timeout, the member goes on. Run the command again to wait for it."],
    },
    async (remote, line) => {
      await remote.call("etcdserverpb.Maintenance", "Alarm", {
        action: DEACTIVATE,
        memberID: memberId(line.word("id")),
        alarm: CORRUPT,
      });
      return remote.call("etcdserverpb.Cluster", "MemberList", {});
    },
  ),
  memberCommand(
    {
      name: "member update",
      summary: "Changes the URL at which the other members reach a member.",
      words: [{ name: "id" }, { name: "url" }],
    },
    (remote, line) =>
      remote.call("etcdserverpb.Cluster", "MemberUpdate", { ID: memberId(line.word("id")), peerURLs: [line.word("url")] }),
  ),
];

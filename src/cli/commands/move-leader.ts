/** `move-leader` transfers leadership to another voter. */
import { ASKING_OPTIONS, withRemote } from "../remote.ts";
import { atEach } from "./endpoint.ts";
import { MEMBER_NOTE, memberId } from "./member.ts";
import { printAnswer, type ProgramCommand } from "../command.ts";
import { EXIT } from "../exit.ts";

export const moveLeader: ProgramCommand = {
  spec: {
    name: "move-leader",
    summary: "Transfer leadership to a voter.",
    words: [{ name: "member" }],
    options: ASKING_OPTIONS,
    notes: [MEMBER_NOTE],
  },
  run: async (line, world) => {
    const target = await withRemote(line, world, (remote) => memberId(remote, line.word("member")));
    // Only the leader can transfer leadership, so find it first.
    const found = await atEach(line, world, async (remote) => {
      const status = await remote.call("etcdserverpb.Maintenance", "Status", {});
      return status.leader === status.header?.member_id;
    });
    const leader = found.find(({ answer }) => answer === true)?.endpoint;
    const endpoints = leader === undefined ? undefined : [leader];
    await withRemote(
      line,
      world,
      (remote) => remote.call("etcdserverpb.Maintenance", "MoveLeader", { targetID: target }),
      endpoints,
    );
    await printAnswer(line, world, { leader: target }, `leadership transferred to ${target}\n`);
    return EXIT.done;
  },
};

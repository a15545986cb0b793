/** `move-leader` makes another voter the leader. */
import { ASKING_OPTIONS, withRemote } from "../remote.ts";
import { atEach } from "./endpoint.ts";
import { memberId } from "./member.ts";
import { printAnswer, type ProgramCommand } from "../command.ts";
import { EXIT } from "../exit.ts";

export const moveLeader: ProgramCommand = {
  spec: { name: "move-leader", summary: "Makes the member ID the leader.", words: [{ name: "id" }], options: ASKING_OPTIONS },
  run: async (line, world) => {
    const target = memberId(line.word("id"));
    // Only the leader can hand over its leadership, so the command looks for it.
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
    await printAnswer(line, world, { leader: target }, `${target} leads\n`);
    return EXIT.done;
  },
};

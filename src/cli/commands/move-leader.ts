/** `move-leader` transfers leadership to another voter. */
import { REQUEST_OPTIONS, withRemote } from "../remote.ts";
import { callEachEndpoint } from "./endpoint.ts";
import { MEMBER_NOTE, resolveMemberId } from "./member.ts";
import { printResult, type CliCommand } from "../command.ts";
import { EXIT, ExitError } from "../exit.ts";

export const moveLeader: CliCommand = {
  spec: {
    name: "move-leader",
    summary: "Transfer leadership to a voter.",
    positionals: [{ name: "member" }],
    options: REQUEST_OPTIONS,
    notes: [MEMBER_NOTE],
  },
  run: async (line, io) => {
    const target = await withRemote(line, io, (remote) => resolveMemberId(remote, line.positional("member")));
    // Only the leader can transfer leadership, so find it first.
    const results = await callEachEndpoint(line, io, async (remote) => {
      const status = await remote.call("etcdserverpb.Maintenance", "Status", {});
      return status.leader === status.header?.member_id;
    });
    const leader = results.find(({ response: isLeader }) => isLeader === true)?.endpoint;
    if (leader === undefined && results.some(({ response: isLeader }) => isLeader === false))
      throw new ExitError(
        EXIT.rejected,
        "none of the reachable endpoints is the leader; list all members in --endpoints, or use d-engine member lead, which works through any member",
      );
    const endpoints = leader === undefined ? undefined : [leader];
    await withRemote(
      line,
      io,
      (remote) => remote.call("etcdserverpb.Maintenance", "MoveLeader", { targetID: target }),
      endpoints,
    );
    await printResult(line, io, { leader: target }, `leadership transferred to ${target}\n`);
    return EXIT.ok;
  },
};

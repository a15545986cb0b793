/** `move-leader` transfers leadership to another voter. */
import { withRemote } from "../remote.ts";
import { callEachEndpoint } from "./endpoint.ts";
import { resolveMemberId } from "./member.ts";
import type { CliCommand, ProcessIo } from "../command.ts";
import { EXIT, ExitError } from "../exit.ts";
import { remoteCommand } from "../result-command.ts";
import { RpcError, GrpcStatus } from "../../rpc/index.ts";
import type { CommandLine } from "../command-line.ts";

export const moveLeader: CliCommand = remoteCommand("move-leader <name-or-id>")
  .description("Transfer leadership to a voter.")
  .runs(async (remote, line, io) => {
    const id = await resolveMemberId(remote, line.positional("name-or-id"));
    try {
      await remote.call("d_engine.server.cluster.ClusterManagementService", "ChangeMember", { change: "moveLeader", id });
    } catch (error) {
      if (!RpcError.is(error) || error.code !== GrpcStatus.UNIMPLEMENTED) throw error;
      await moveEtcdLeader(id, line, io);
    }
    return { json: { leader: id }, text: `leadership transferred to ${id}\n` };
  });

/** In etcd, only the leader accepts the request. */
async function moveEtcdLeader(targetID: string, line: CommandLine, io: ProcessIo): Promise<void> {
  const results = await callEachEndpoint(line, io, (remote) => remote.call("etcdserverpb.Maintenance", "Status", {}));
  const leader = results.find(({ response }) => response !== undefined && response.leader === response.header?.member_id);
  if (leader === undefined)
    throw new ExitError(EXIT.rejected, "none of the reachable endpoints is the leader; list all members in --endpoints");
  await withRemote(line, io, (remote) => remote.call("etcdserverpb.Maintenance", "MoveLeader", { targetID }), [leader.endpoint]);
}

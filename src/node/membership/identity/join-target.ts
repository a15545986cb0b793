/** Checks that the `join` of a member that already has a cluster does not lead to another one. */
import type { RecoveredLog } from "../../../core/raft/ready.ts";
import { incompatibleError, spellerOf } from "../../../errors.ts";
import { endpointsOverlap } from "../../../host/network/address.ts";
import type { Environment } from "../../context/environment.ts";
import type { Identity } from "../../context/node-context.ts";
import type { NodeOptions } from "../../context/node-options.ts";
import { otherClusterQuery } from "../../frames/join-frames.ts";
import { lastConfiguration } from "./member-recovery.ts";

/**
 * Rejects with INCOMPATIBLE if `join` lists no known member, and every address that responds is in another cluster. An address
 * that does not respond proves nothing, because members leave and move, and must not keep this one from restarting.
 */
export async function checkJoinedCluster(
  { clusterId }: Identity,
  log: RecoveredLog | undefined,
  options: NodeOptions,
  { probeAddress }: Environment,
): Promise<void> {
  const { join, discovered, electionTimeoutMs } = options;
  if (log === undefined || discovered !== undefined || probeAddress === undefined) return;
  const members = lastConfiguration(log)?.members ?? [];
  if (join.some((address) => members.some(({ peerAddress }) => endpointsOverlap(peerAddress, address)))) return;
  const probe = { request: otherClusterQuery.encode(clusterId), connectMs: electionTimeoutMs, responseMs: electionTimeoutMs };
  const outcomes = await Promise.all(join.map((address) => probeAddress({ address, ...probe })));
  const responses = outcomes.flat().filter((outcome) => typeof outcome !== "string");
  if (responses.length === 0 || !responses.every((response) => otherClusterQuery.isYes(response))) return;
  const message =
    `the data directory belongs to cluster ${clusterId}, but ${join.join(", ")} belongs to another. ` +
    `To join that cluster, use an empty directory. To stay in this one, correct or remove ${spellerOf(options)("join")}`;
  throw incompatibleError(message, "cluster", `cluster ${clusterId}`, "the cluster to join");
}

/** What a voter says when its process exits before it has left or sealed its cluster. */
import type { NodeStatus } from "../../protocol/messages.ts";
import { isOnlyVoter } from "./member-departure.ts";

interface RecoveryPolicy {
  readonly recoversAutomatically: boolean;
}

/** Returns undefined for a learner, on which nothing depends. */
export function describeUnsealedExit(status: NodeStatus, reason: string, policy: RecoveryPolicy): string | undefined {
  const { members } = status.members;
  if (!members.some(({ id, role }) => id === status.memberId && role === "voter")) return undefined;
  const event = isOnlyVoter(status)
    ? `the last replica is exiting without sealing its cluster (${reason}). A`
    : `this replica is exiting without handing over its vote (${reason}). The others continue if they can. If none does, a`;
  return `${event} start with this data directory loses nothing. ${describeStartOnEmptyDisk(status, policy)}`;
}

function describeStartOnEmptyDisk({ clusterId, ledgerRequests }: NodeStatus, { recoversAutomatically }: RecoveryPolicy): string {
  // A follower knows only that its cluster needs the lease, for which there is no other reason.
  const needsLease = (ledgerRequests?.clusterLease ?? "unneeded") !== "unneeded";
  if (ledgerRequests?.isBackupSynchronous === true || (needsLease && !recoversAutomatically))
    return "So does a start on an empty disk, after a few seconds, because the backup has every write";
  const loss = "loses the writes that are not in a backup";
  if (recoversAutomatically) return `A start on an empty disk recovers by itself in about a minute, and ${loss}`;
  return `A start on an empty disk waits until you set D_ENGINE_ABANDON_CLUSTER=${clusterId}, which ${loss}`;
}

/** The alarms and warnings of a member, for its status and its diagnostics. */
import { dateOf } from "../host/time/clock.ts";
import { unencryptedBackupWarning } from "./backup-messages.ts";
import { POSSIBLE_COPY_ADVICE, type Recovery, type Redundancy } from "./ledger-messages.ts";
import type { MembersState, NodeInspection, NodeStatus } from "./messages.ts";
import { createWarning, type StatusWarning } from "./warning-codes.ts";

/** The status warns of a recovery for this long, three days, so that someone sees it after a weekend. */
const RECOVERY_WARNING_MS = 259_200_000;
export const NO_SPACE_ALARM = "NOSPACE";
export const CORRUPT_ALARM = "CORRUPT";

export function collectAlarms({ state }: NodeStatus, { isFull }: NodeInspection): readonly string[] {
  return [...(isFull ? [NO_SPACE_ALARM] : []), ...(state.kind === "corrupt" ? [CORRUPT_ALARM] : [])];
}

const otherWarning = (message: string): StatusWarning => ({ code: "other", message });

export function collectWarnings(
  { state, members: { members } }: NodeStatus,
  { laggingLearners, peerPortWarning, backup, backupError = backup?.error, redundancy }: NodeInspection,
): readonly StatusWarning[] {
  const warnings = laggingLearners.map((name) => otherWarning(`learner ${name} is not catching up`));
  if (redundancy !== undefined) warnings.push(...describeRedundancy(redundancy, members));
  if (state.kind === "starting")
    warnings.push(otherWarning(`this node has not ${state.phase === "joining" ? "joined its cluster" : "caught up"} yet`));
  if (peerPortWarning !== undefined) warnings.push(otherWarning(peerPortWarning));
  if (backupError !== undefined) warnings.push(createWarning("backupFailing", `: ${backupError}`));
  const unencrypted = backup && unencryptedBackupWarning(backup);
  if (unencrypted !== undefined) warnings.push(otherWarning(unencrypted));
  return warnings;
}

/**
 * @message this member cannot serve as the leader
 * The member was started without the `discovery` option that its cluster depends on. Restart it with that option.
 */
export const NEEDS_DISCOVERY: string =
  'this member cannot serve as the leader, because its cluster is new, has one voter, or uses ifQuorumLost: "recover". ' +
  "Restart it with the cluster's `discovery` option";

function* describeRedundancy(redundancy: Redundancy, members: MembersState["members"]): Iterable<StatusWarning> {
  const { copies, failuresTolerated, isDiscovered, probation, ledgerProblem, needsClusterLease, recovery } = redundancy;
  const voters = members.filter(({ role }) => role === "voter");
  if (copies === 1 && (members.length > 1 || isDiscovered)) {
    const reason = voters.length === 1 ? `${voters[0]!.name} is the only voter` : "the other voter has lost the tiebreak";
    const places = redundancy.isBackupSynchronous === true ? "one disk and in the backup" : "one disk only";
    yield createWarning("noRedundancy", `: writes are on ${places}, because ${reason}`);
  } else if (voters.length === 2 && failuresTolerated === 0) {
    const remedy =
      ledgerProblem === undefined
        ? "; three voters, or two with a discovery bucket, tolerate one failure"
        : " until the discovery bucket works again";
    yield createWarning("noRedundancy", `: a quorum needs both voters${remedy}`);
  }
  for (const { name, remainingMs } of probation)
    yield {
      code: "probation",
      message:
        `learner ${name} is on probation, ` +
        `and must stay up for another ${Math.ceil(remainingMs / 1_000)} s before it enlarges the quorum`,
    };
  if (ledgerProblem !== undefined)
    yield createWarning("bucketFailing", `${needsClusterLease ? ", and the cluster stops without it" : ""}: ${ledgerProblem}`);
  if (redundancy.latencyWarning !== undefined) yield redundancy.latencyWarning;
  if (redundancy.tableAdvice !== undefined) yield createWarning("misplacedTable", `: ${redundancy.tableAdvice}`);
  if (redundancy.unsafeRegions?.length) yield describeUnsafeRegions(redundancy.unsafeRegions);
  yield* redundancy.unsafeSettings ?? [];
  if (needsClusterLease && !isDiscovered) yield otherWarning(NEEDS_DISCOVERY);
  if (recovery !== undefined && recovery.ageMs < RECOVERY_WARNING_MS) yield describeRecovery(recovery);
}

export function describeUnsafeRegions(regions: readonly string[]): StatusWarning {
  return createWarning(
    "unsafeRegions",
    `: the replicas span the regions ${regions.join(", ")}, ` +
      "and Tigris's global (default) and dual-region buckets check conditional writes only within a region. " +
      "Run all replicas in one region, or use a single-region or multi-region bucket and add consistent=true to its URL",
  );
}

/** Says what a recovery may have lost. */
export function describeRecovery(recovery: Recovery): StatusWarning {
  const { lostCluster, source, revision, lastWriteAtMs, recoveredAtMs, restoredToMs } = recovery;
  const time = (ms: number): string => dateOf(ms).toISOString();
  if (restoredToMs !== undefined)
    return otherWarning(`restored the backup to ${time(restoredToMs)}, in place of cluster ${lostCluster}`);
  const end = `revision ${revision}${lastWriteAtMs === undefined ? "" : ` (${time(lastWriteAtMs)})`}`;
  if (recovery.isAfterFailover === true)
    return createWarning(
      "failover",
      `, or was restored or copied. This cluster continues from the seal of ${lostCluster}; ` +
        `if the service ran again after ${end}, those writes are lost. ${POSSIBLE_COPY_ADVICE}`,
    );
  const origin = source === "backup" ? "the backup" : "a replica's copy";
  const loss =
    source === "none" ? "; no copy survived, so all of its data is lost" : ` from ${origin}; any write after ${end} is lost`;
  return createWarning("recovery", ` ${lostCluster} at ${time(recoveredAtMs)}${loss}`);
}

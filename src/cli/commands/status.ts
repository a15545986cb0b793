/** `status` shows an operator's summary of the cluster. */
import { isPermissionDeniedError } from "../../wire/auth-errors.ts";
import type { ProtoMessage } from "../../wire/schema/messages.ts";
import type { Remote } from "../remote.ts";
import { statusJson } from "./endpoint.ts";
import type { CliCommand } from "../command.ts";
import { EXIT, ExitError } from "../exit.ts";
import { formatAge, formatSize, formatTable } from "../output.ts";
import { toLimitStatuses } from "../../client/calls/limit-errors.ts";
import { withDates } from "../../client/cluster/with-dates.ts";
import type { BackupStatus } from "../../client/cluster.ts";
import { inspectMember, limitRows, limitsJson } from "./limit.ts";
import { remoteCommand } from "../result-command.ts";

/** Shows the feature level and any members that hold back an upgrade. A real etcd has no feature level. */
function featureLevelRows(levels: ProtoMessage<"etcdserverpb.FeatureLevels"> | undefined): readonly string[][] {
  if (levels === undefined) return [];
  const level = ["level", `feature level ${levels.cluster}`];
  if (levels.cluster === levels.newest) return [level];
  const outdated = levels.heldBackBy.join(", ");
  return [
    level,
    ["upgrade", outdated === "" ? "ready to finish: run d-engine upgrade finish" : `blocked by an older version on ${outdated}`],
  ];
}

function formatBackup({ url, restorableRevision, restorableAt, lastSuccessAt }: BackupStatus): string {
  if (restorableRevision === undefined) return `${url}, nothing restorable yet`;
  const through = `revision ${restorableRevision} and ${new Date(restorableAt ?? 0).toISOString()}`;
  return `${url}, restorable through ${through}, last success ${new Date(lastSuccessAt ?? 0).toISOString()}`;
}

/** Resolves to undefined if the user may not read all keys. */
async function countKeys(remote: Remote): Promise<number | undefined> {
  const request = { key: Uint8Array.of(0), range_end: Uint8Array.of(0), count_only: true, serializable: true };
  try {
    return (await remote.call("etcdserverpb.KV", "Range", request)).count;
  } catch (error) {
    if (isPermissionDeniedError(error)) return undefined;
    throw error;
  }
}

export const status: CliCommand = remoteCommand("status")
  .description("Show the cluster's members, leader, revision and size.")
  .runs(async (remote, _line, io) => {
    const response = await remote.call("etcdserverpb.Maintenance", "Status", {});
    // A node without a cluster has no members or keys, but can report what it is waiting for.
    if (!/[^0]/.test(response.header?.cluster_id ?? ""))
      throw new ExitError(EXIT.unavailable, [...response.errors, ...response.warnings].join("; "));
    const { members } = await remote.call("etcdserverpb.Cluster", "MemberList", {});
    const revision = response.header?.revision ?? 0;
    // A member that has not caught up since it started reports no revision, and serves no reads.
    const unknownText = revision === 0 ? "unknown until this member has caught up" : undefined;
    const count = unknownText === undefined ? await countKeys(remote) : undefined;
    // A real etcd has neither feature levels nor limits.
    const inspection =
      unknownText !== undefined || response.featureLevels === undefined ? undefined : await inspectMember(remote, io);
    const limits = toLimitStatuses(inspection?.limits ?? []);
    const { compactRevision, oldestRevisionAgeMs } = inspection ?? {};
    const backup = inspection?.backup && withDates<BackupStatus>(inspection.backup);
    const leader = members.find(({ ID }) => ID === response.leader);
    const json = {
      ...statusJson(response),
      compactRevision,
      oldestRevisionAgeMs,
      backup,
      keys: count,
      members: members.map(({ ID, name }) => ({ id: ID, name })),
      limits: limits.length === 0 ? undefined : limitsJson(limits),
    };
    const quota = response.dbSizeQuota > 0 ? ` of ${formatSize(response.dbSizeQuota)}` : "";
    const text = formatTable([
      // The first write has revision 2, so revision 1 means that nothing has ever been written.
      ["cluster", `${response.header?.cluster_id ?? ""}${Number(revision) === 1 ? ", new and empty" : ""}`],
      ["leader", leader === undefined ? "none" : `${leader.name} (${leader.ID}), term ${response.raftTerm}`],
      [
        "members",
        members
          .map(({ ID, name, isLearner }) => (name === "" ? `${ID} (not started)` : isLearner ? `${name} (learner)` : name))
          .toSorted()
          .join(", "),
      ],
      ["revision", unknownText ?? String(revision)],
      ...(oldestRevisionAgeMs === undefined
        ? []
        : [["history", `from revision ${compactRevision}, about ${formatAge(oldestRevisionAgeMs)} old`]]),
      ["keys", String(count ?? unknownText ?? "unknown (permission denied)")],
      ["data", unknownText ?? `${formatSize(response.dbSizeInUse)}${quota}`],
      ["on disk", formatSize(response.diskBytes || response.dbSize)],
      ["alarms", response.errors.length === 0 ? "none" : response.errors.join(", ")],
      ...(backup === undefined ? [] : [["backup", formatBackup(backup)]]),
      ...featureLevelRows(response.featureLevels),
      ...limitRows(limits).map((row) => ["limit", row.join(": ")]),
      ...response.warnings.map((warning) => ["warning", warning]),
    ]);
    return { json, text };
  });

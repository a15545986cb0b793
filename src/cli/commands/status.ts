/** `status` shows an operator's summary of the cluster. */
import type { ProtoMessage } from "../../wire/schema/messages.ts";
import { remoteCommand, ignorePermissionDenied } from "../remote.ts";
import { statusJson } from "./endpoint.ts";
import type { CliCommand } from "../command.ts";
import { EXIT, ExitError } from "../exit.ts";
import { formatAge, formatSize, formatTable } from "../output.ts";
import type { BackupStatus } from "../../client/cluster.ts";
import { limitRows, limitsJson } from "./limit.ts";
import { withClient } from "../client.ts";
import { ZERO_KEY } from "../key-range.ts";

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

export const status: CliCommand = remoteCommand("status")
  .description("Show the cluster's members, leader, revision and size.")
  .runs(async (remote, line, io) => {
    const response = await remote.call("etcdserverpb.Maintenance", "Status", {});
    // A node without a cluster has no members or keys, but can report what it is waiting for.
    if (!/[^0]/.test(response.header?.cluster_id ?? ""))
      throw new ExitError(EXIT.unavailable, [...response.errors, ...response.warnings].join("; "));
    const { members } = await remote.call("etcdserverpb.Cluster", "MemberList", {});
    const revision = response.header?.revision ?? 0;
    // A member that has not caught up since it started reports no revision, and serves no reads.
    const unknownText = revision === 0 ? "unknown until this member has caught up" : undefined;
    const allKeys = { key: ZERO_KEY, range_end: ZERO_KEY, count_only: true, serializable: true };
    const keys =
      revision === 0 ? undefined : await remote.call("etcdserverpb.KV", "Range", allKeys).catch(ignorePermissionDenied);
    // A real etcd has neither feature levels nor these details.
    const hasDetails = revision !== 0 && response.featureLevels !== undefined;
    const details = hasDetails
      ? await withClient(line, io, (client, signal) => client.maintenance.status({ signal }))
      : undefined;
    const { compactRevision, oldestRevisionAgeMs, backup, limits = [] } = details ?? {};
    const leader = members.find(({ ID }) => ID === response.leader);
    const json = {
      ...statusJson(response),
      compactRevision,
      oldestRevisionAgeMs,
      backup,
      keys: keys?.count,
      members: members.map(({ ID, name }) => ({ id: ID, name })),
      limits: limits.length === 0 ? undefined : limitsJson(limits),
    };
    const quota = response.dbSizeQuota > 0 ? ` of ${formatSize(response.dbSizeQuota)}` : "";
    // The first write to a key has revision 2. Jobs, sessions, rate limits and caches create no revisions.
    const isNew = revision === 1 && (details === undefined || details.dataBytes + details.cacheBytes === 0);
    const text = formatTable([
      ["cluster", `${response.header?.cluster_id ?? ""}${isNew ? ", new and empty" : ""}`],
      ["leader", leader === undefined ? "none" : `${leader.name} (${leader.ID}), term ${response.raftTerm}`],
      [
        "members",
        members
          .map(({ ID, name, isLearner }) => (name === "" ? `${ID} (not started)` : isLearner ? `${name} (learner)` : name))
          .toSorted()
          .join(", "),
      ],
      ["revision", unknownText ?? revision],
      ...(oldestRevisionAgeMs === undefined
        ? []
        : [["history", `from revision ${compactRevision}, about ${formatAge(oldestRevisionAgeMs)} old`]]),
      ["keys", keys?.count ?? unknownText ?? "unknown (permission denied)"],
      ["data", unknownText ?? `${formatSize(response.dbSizeInUse)}${quota}`],
      ["on disk", formatSize(response.diskBytes || response.dbSize)],
      ...(response.recordStore === "" ? [] : [["record store", response.recordStore]]),
      ["alarms", response.errors.length === 0 ? "none" : response.errors.join(", ")],
      ...(backup === undefined ? [] : [["backup", formatBackup(backup)]]),
      ...featureLevelRows(response.featureLevels),
      ...limitRows(limits).map((row) => ["limit", row.join(": ")]),
      ...response.warnings.map((warning) => ["warning", warning]),
    ]);
    return { json, text };
  });

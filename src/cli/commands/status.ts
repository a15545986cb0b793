/** `status` shows an operator's summary of the cluster. */
import { isDenied } from "../../api/refused-logins.ts";
import type { ProtoMessage } from "../../api/schema/messages.ts";
import { ASKING_OPTIONS, withRemote, type Remote } from "../remote.ts";
import { statusJson } from "./endpoint.ts";
import { isJson, type ProgramCommand } from "../command.ts";
import { EXIT, ExitError } from "../exit.ts";
import { size, table } from "../output.ts";
import { limitRows, limitsJson, readLimits } from "./limit.ts";

/** Shows the feature level and any members that hold back an upgrade. A real etcd has no feature level. */
function levelRows(levels: ProtoMessage<"etcdserverpb.FeatureLevels"> | undefined): readonly string[][] {
  if (levels === undefined) return [];
  const level = ["level", `feature level ${levels.cluster}`];
  if (levels.cluster === levels.newest) return [level];
  const older = levels.heldBackBy.join(", ");
  return [
    level,
    ["upgrade", older === "" ? "ready to finish: run d-engine upgrade finish" : `blocked by an older version on ${older}`],
  ];
}

/** Resolves to undefined if the user may not read all keys. */
async function countKeys(remote: Remote): Promise<number | undefined> {
  const request = { key: Uint8Array.of(0), range_end: Uint8Array.of(0), count_only: true, serializable: true };
  try {
    return (await remote.call("etcdserverpb.KV", "Range", request)).count;
  } catch (error) {
    if (isDenied(error)) return undefined;
    throw error;
  }
}

export const status: ProgramCommand = {
  spec: {
    name: "status",
    summary: "Show the cluster's members, leader, revision and size.",
    words: [],
    options: ASKING_OPTIONS,
  },
  run: async (line, world) => {
    return withRemote(line, world, async (remote) => {
      const answer = await remote.call("etcdserverpb.Maintenance", "Status", {});
      // A node without a cluster has no members or keys, but can report what it is waiting for.
      if (!/[^0]/.test(answer.header?.cluster_id ?? ""))
        throw new ExitError(EXIT.unavailable, [...answer.errors, ...answer.warnings].join("; "));
      const { members } = await remote.call("etcdserverpb.Cluster", "MemberList", {});
      const revision = answer.header?.revision ?? 0;
      // A member that has not caught up since it started reports no revision, and serves no reads.
      const unknown = revision === 0 ? "unknown until this member has caught up" : undefined;
      const count = unknown === undefined ? await countKeys(remote) : undefined;
      // A real etcd has neither feature levels nor limits.
      const limits = unknown !== undefined || answer.featureLevels === undefined ? [] : await readLimits(remote, world);
      const leader = members.find(({ ID }) => ID === answer.leader);
      if (isJson(line, world)) {
        const { endpoint: __, ...node } = statusJson({ endpoint: "", answer }) as Record<string, unknown>;
        await world.print(
          `${JSON.stringify({ ...node, keys: count, members: members.map(({ ID, name }) => ({ id: ID, name })), limits: limits.length === 0 ? undefined : limitsJson(limits) })}\n`,
        );
      } else {
        const quota = answer.dbSizeQuota > 0 ? ` of ${size(answer.dbSizeQuota)}` : "";
        await world.print(
          table([
            // The first write has revision 2.
            ["cluster", `${answer.header?.cluster_id ?? ""}${Number(revision) === 1 ? ", new and empty" : ""}`],
            ["leader", leader === undefined ? "none" : `${leader.name} (${leader.ID}), term ${answer.raftTerm}`],
            [
              "members",
              members
                .map(({ ID, name, isLearner }) => (name === "" ? `${ID} (not started)` : isLearner ? `${name} (learner)` : name))
                .toSorted()
                .join(", "),
            ],
            ["revision", unknown ?? String(revision)],
            ["keys", String(count ?? unknown ?? "unknown (permission denied)")],
            ["data", unknown ?? `${size(answer.dbSizeInUse)}${quota}`],
            ["on disk", size(answer.diskBytes || answer.dbSize)],
            ["alarms", answer.errors.length === 0 ? "none" : answer.errors.join(", ")],
            ...levelRows(answer.featureLevels),
            ...limitRows(limits).map((row) => ["limit", row.join(": ")]),
            ...answer.warnings.map((warning) => ["warning", warning]),
          ]),
        );
      }
      return EXIT.done;
    });
  },
};

/**
 * The Maintenance service. Responses describe the member that serves the call. Methods that the
 * engine does not support return UNIMPLEMENTED.
 */
import { EngineError } from "../../errors.ts";
import type { CallContext } from "../../rpc/index.ts";
import { SERVER_REQUEST_TIMEOUT_MS } from "../limits.ts";
import { ETCD_ERRORS, etcdError, unimplemented } from "../grpc/etcd-errors.ts";
import type { ServiceHandlers } from "../grpc/handlers.ts";
import { LOCAL_STATUS_HEADER } from "../../wire/schema/metadata.ts";
import { NO_ID, type MessageInit } from "../../wire/schema/messages.ts";
import type { ServiceContext } from "../grpc/service-context.ts";
import { ETCD_CLUSTER_VERSION, ETCD_VERSION } from "../grpc/versions.ts";
import { throwMembershipError } from "./cluster.ts";
import { hashKv, snapshot } from "./snapshots-and-hashes.ts";

const ALARM_NONE = 0;
const ALARM_NOSPACE = 1;
const ALARM_CORRUPT = 2;

export function maintenanceService(context: ServiceContext): ServiceHandlers<"etcdserverpb.Maintenance"> {
  return {
    Alarm: async (request, call, caller) => {
      context.admit(call);
      const { action, alarm: alarmType, memberID } = request;
      if (action === 0) {
        const alarms = activeAlarms(context).filter(({ alarm: kind }) => alarmType === ALARM_NONE || kind === alarmType);
        return { header: context.header(), alarms };
      }
      // Clients cannot raise an alarm. They can request that one be disarmed, but it persists as long
      // as its cause does.
      if (action === 1 && alarmType !== ALARM_NONE) throw unimplemented("raising an alarm");
      // A divergence alarm clears once the member has fetched the correct data.
      if (action === 2 && alarmType === ALARM_CORRUPT && memberID !== NO_ID) {
        await context.backend
          .clientFor(caller)
          .cluster.repair(memberID, { timeoutMs: SERVER_REQUEST_TIMEOUT_MS })
          .catch(throwMembershipError);
      }
      return { header: context.header() };
    },
    Status: (_request, call) => status(context, call),
    // Compaction has already returned the space to the quota, and files are rewritten in the background.
    Defragment: () => ({}),
    Hash: () => hashKv(context, { revision: 0 }).then(({ hash }) => ({ header: context.header(), hash })),
    HashKV: (request) => hashKv(context, request),
    Snapshot: (_request, call) => snapshot(context, call),
    MoveLeader: async (request, call, caller) => {
      context.admit(call);
      const { backend } = context;
      const node = backend.node;
      // etcd clients locate the leader and send it this call. Other members must reject it.
      if (node.role !== "leader") throw etcdError("notLeader");
      const target = node.members.members.find(({ id }) => id === request.targetID);
      if (target === undefined || target.role === "learner") throw etcdError("badTransferee");
      try {
        await backend.clientFor(caller).cluster.moveLeader(target.id, { timeoutMs: SERVER_REQUEST_TIMEOUT_MS });
        return {};
      } catch (error) {
        if (EngineError.is(error, "REJECTED")) throw etcdError("badTransferee");
        throw EngineError.is(error, "TIMEOUT") ? etcdError("transferTimedOut") : error;
      }
    },
    Downgrade: (request) => {
      const { action, version } = request;
      // No downgrade is ever in progress, and canceling nothing is not an error.
      if (action === 2) return { header: context.header(), version: ETCD_CLUSTER_VERSION };
      if (action !== 0 && action !== 1) throw etcdError("unknownMethod");
      if (!/^\d+\.\d+(\.\d+)?$/.test(version)) throw etcdError("wrongDowngradeVersion");
      const [major, minor] = ETCD_CLUSTER_VERSION.split(".");
      if (!version.startsWith(`${major}.${Number(minor) - 1}`)) throw etcdError("invalidDowngradeVersion");
      throw unimplemented("Downgrade");
    },
  };
}

/** Returns the active alarms of all members, as far as this member knows. Alarms clear automatically. */
function activeAlarms({ backend: { node } }: ServiceContext): MessageInit<"etcdserverpb.AlarmMember">[] {
  return [
    ...node.spaceAlarms.map((memberID) => ({ memberID, alarm: ALARM_NOSPACE })),
    ...node.corruptMembers.map((memberID) => ({ memberID, alarm: ALARM_CORRUPT })),
  ];
}

async function status(context: ServiceContext, call: CallContext): Promise<MessageInit<"etcdserverpb.StatusResponse">> {
  const { backend } = context;
  if (call.header(LOCAL_STATUS_HEADER) !== "true") await waitUntilCaughtUp(context);
  const sizes = await sizesAndWarnings(context);
  const node = backend.node;
  const errors = activeAlarms(context).map(({ memberID, alarm: kind }) => {
    const id = BigInt(`0x${memberID ?? NO_ID}`);
    return `memberID:${id} alarm:${kind === ALARM_NOSPACE ? "NOSPACE" : "CORRUPT"} `;
  });
  if (node.leader === undefined) errors.unshift(ETCD_ERRORS.noLeader[1]);
  // Before bootstrap there is no cluster ID, and the warnings list the peers that the member is
  // waiting for.
  const header = backend.clusterId === "" ? { member_id: backend.memberId } : context.header();
  return {
    header,
    version: ETCD_VERSION,
    leader: node.leader,
    raftTerm: node.term,
    errors,
    isLearner: node.role === "learner",
    storageVersion: ETCD_VERSION,
    unreachableMembers: node.unreachableMembers,
    membersWithoutPeerUrls: node.members.members.flatMap(({ id, peerAddress }) => (peerAddress === "" ? id : [])),
    ...sizes,
  };
}

/**
 * Waits until a restarted member may report its revision, as an eventual read does. A member that
 * cannot catch up by waiting reports its condition immediately, without a revision.
 */
async function waitUntilCaughtUp({ backend }: ServiceContext): Promise<void> {
  const { node } = backend;
  if (node.hasCaughtUp || backend.clusterId === "" || !node.live || node.corrupt || node.full) return;
  await backend.get(Uint8Array.of(0), "eventual");
}

/**
 * Returns the sizes and log indexes for Status, and warnings about what is not an error yet. As in etcd, `dbSize` is
 * what counts against the quota, and excludes the WAL. It is never 0, because clients divide by it.
 */
export async function sizesAndWarnings(context: ServiceContext): Promise<MessageInit<"etcdserverpb.StatusResponse">> {
  const status = await context.backend.status();
  const { dataBytes, maxDataBytes, diskBytes, certificates, peerProblems, featureLevels } = status;
  const warnings = [
    ...status.warnings,
    ...certificates.flatMap(({ use, warning }) => (warning === undefined ? [] : [`certificate for ${use}: ${warning}`])),
    ...peerProblems.map((problem) => `no connection to ${problem}`),
  ];
  const dbSize = Math.max(1, dataBytes);
  const indexes = { raftIndex: status.commitIndex, raftAppliedIndex: status.appliedIndex };
  return { ...indexes, dbSize, dbSizeInUse: dbSize, dbSizeQuota: maxDataBytes, diskBytes, warnings, featureLevels };
}

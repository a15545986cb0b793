/**
 * The Maintenance service. Responses describe the member that serves the call. Methods that the
 * engine does not support return UNIMPLEMENTED.
 */
import { EngineError } from "../../errors.ts";
import type { CallContext } from "../../rpc/index.ts";
import { SERVER_CALL_OPTIONS } from "../limits.ts";
import { ETCD_ERRORS, etcdError } from "../grpc/etcd-errors.ts";
import type { ServiceHandlers, ServiceStream } from "../grpc/handlers.ts";
import { NO_ID, type MessageInit } from "../../wire/schema/messages.ts";
import type { ServiceContext } from "../grpc/service-context.ts";
import { ETCD_CLUSTER_VERSION, ETCD_VERSION } from "../grpc/versions.ts";
import { throwMembershipError } from "./cluster.ts";
import { LocalMaintenance } from "../../client/cluster/maintenance.ts";
import { RpcError, GrpcStatus } from "../../rpc/grpc/status.ts";
import type { Backend } from "../grpc/backend.ts";
import { fieldPrefix } from "../grpc/kv-responses.ts";
import { databaseBytes } from "../../snapshot-file/format.ts";
import { encodeProto } from "../../wire/codec/message-codec.ts";
import { LOCAL_STATUS_HEADER } from "../../wire/schema/services.ts";

/** Timeout of Hash and HashKV. Hashing the whole store may take longer than SERVER_REQUEST_TIMEOUT_MS. */
const HASH_RPC_TIMEOUT_MS = 60_000;
const SNAPSHOT_BLOB_TAG = 0x1a;
const ALARM_NONE = 0;
const ALARM_NOSPACE = 1;
const ALARM_CORRUPT = 2;

export function maintenanceService(context: ServiceContext): ServiceHandlers<"etcdserverpb.Maintenance"> {
  const { backend } = context;
  return {
    Alarm: async ({ action, alarm: alarmType, memberID }, call, caller) => {
      context.checkLeader(call);
      if (action === 0) {
        const alarms = activeAlarms(backend).filter(({ alarm: kind }) => alarmType === ALARM_NONE || kind === alarmType);
        return { header: context.header(), alarms };
      }
      // Clients cannot raise an alarm. They can request that one be disarmed, but it persists as long
      // as its cause does.
      if (action === 1 && alarmType !== ALARM_NONE) throw unimplemented("raising an alarm");
      // A divergence alarm clears once the member has fetched the correct data.
      if (action === 2 && alarmType === ALARM_CORRUPT && memberID !== NO_ID)
        await backend.clientFor(caller).cluster.repair(memberID, SERVER_CALL_OPTIONS).catch(throwMembershipError);
      return { header: context.header() };
    },
    Status: (_request, call) => status(context, call),
    // Compaction has already returned the space to the quota, and files are rewritten in the background.
    Defragment: () => ({}),
    Hash: () => hashKv(context, 0).then(({ hash }) => ({ header: context.header(), hash })),
    HashKV: ({ revision }) => hashKv(context, revision),
    Snapshot: (_request, call) => snapshot(backend, call),
    MoveLeader: async (request, call, caller) => {
      context.checkLeader(call);
      // etcd clients locate the leader and send it this call. Other members must reject it.
      if (backend.node.role !== "leader") throw etcdError("notLeader");
      const target = backend.members.members.find(({ id }) => id === request.targetID);
      if (target === undefined || target.role === "learner") throw etcdError("badTransferee");
      try {
        await backend.clientFor(caller).cluster.moveLeader(target.id, SERVER_CALL_OPTIONS);
        return {};
      } catch (error) {
        if (EngineError.is(error, "REJECTED")) throw etcdError("badTransferee");
        throw EngineError.is(error, "TIMEOUT") ? etcdError("transferTimedOut") : error;
      }
    },
    Downgrade: ({ action, version }) => {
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
function activeAlarms({ node, client, isCorrupt }: Backend): { readonly memberID: string; readonly alarm: number }[] {
  const list = (alarm: number, hasOwn: boolean, others: readonly string[]) =>
    (hasOwn ? [node.memberId, ...others] : others).map((memberID) => ({ memberID, alarm }));
  return [
    ...list(ALARM_NOSPACE, client.state.kind === "full", node.spaceAlarms),
    ...list(ALARM_CORRUPT, isCorrupt, node.corruptMembers),
  ];
}

function unimplemented(feature: string): RpcError {
  return new RpcError(GrpcStatus.UNIMPLEMENTED, `${feature} is not supported by this server`);
}

async function status(context: ServiceContext, call: CallContext): Promise<MessageInit<"etcdserverpb.StatusResponse">> {
  const { backend } = context;
  const { client, internals } = backend;
  if (call.header(LOCAL_STATUS_HEADER) !== "true") await waitUntilCaughtUp(backend);
  // Unlike client.maintenance.status(), this has no user names or prefixes.
  const report = await new LocalMaintenance(internals.context, internals.status).readStatus({});
  const { node } = backend;
  const errors = activeAlarms(backend).map(
    ({ memberID, alarm }) => `memberID:${BigInt(`0x${memberID}`)} alarm:${alarm === ALARM_NOSPACE ? "NOSPACE" : "CORRUPT"} `,
  );
  if (node.leader === undefined) errors.unshift(ETCD_ERRORS.noLeader[1]);
  // As in etcd, this is what counts against the quota, and excludes the WAL. It is never 0, because clients divide by it.
  const dbSize = Math.max(1, report.dataBytes);
  return {
    // Before bootstrap there is no cluster ID, and the warnings list the peers that the member is waiting for.
    header: client.clusterId === "" ? { member_id: client.memberId } : context.header(),
    version: ETCD_VERSION,
    leader: node.leader,
    raftTerm: node.term,
    raftIndex: report.commitIndex,
    raftAppliedIndex: report.appliedIndex,
    errors,
    warnings: [
      ...report.warnings,
      ...report.certificates.flatMap(({ use, warning }) => (warning === undefined ? [] : `certificate for ${use}: ${warning}`)),
      ...report.peerProblems.map((problem) => `no connection to ${problem}`),
    ],
    isLearner: node.role === "learner",
    storageVersion: ETCD_VERSION,
    unreachableMembers: node.unreachableMembers?.filter((id) => node.members.members.some((member) => member.id === id)),
    membersWithoutPeerUrls: backend.members.members.flatMap(({ id, peerAddress }) => (peerAddress === "" ? id : [])),
    dbSize,
    dbSizeInUse: dbSize,
    dbSizeQuota: report.maxDataBytes,
    diskBytes: report.diskBytes,
    recordStore: report.recordStore,
    featureLevels: report.featureLevels,
  };
}

/**
 * Waits until a restarted member may report its revision, as an eventual read does. A member that
 * cannot catch up by waiting reports its condition immediately, without a revision.
 */
async function waitUntilCaughtUp(backend: Backend): Promise<void> {
  const { client } = backend;
  if (backend.node.hasCaughtUp === true || client.clusterId === "") return;
  if (client.health().live && !backend.isCorrupt && client.state.kind !== "full") await backend.get(Uint8Array.of(0), "eventual");
}

/** Returns the hash at a revision. 0 means this member's latest applied revision. */
async function hashKv(context: ServiceContext, at: number): Promise<MessageInit<"etcdserverpb.HashKVResponse">> {
  const options = { timeoutMs: HASH_RPC_TIMEOUT_MS, revision: at > 0 ? at : undefined };
  const { backend } = context;
  const { hash, revision, compactRevision } = await backend.client.maintenance.hash(options);
  // The hash's revision may be ahead of backend.revision(), and the header must not be behind it.
  const header = context.header(Math.max(revision, backend.revision()));
  return {
    header,
    // The hash of an empty store is 0, and JSON omits a field that is 0.
    hash: hash || 1,
    compact_revision: compactRevision > 1 ? compactRevision : -1,
    hash_revision: revision,
  };
}

/**
 * Streams a snapshot. As in etcd, the remaining byte count excludes the digest, which is the last message.
 * Messages carry up to 256 KiB, because splitting them into etcd's 32 KiB makes a save a sixth slower.
 */
async function snapshot(backend: Backend, call: ServiceStream<"etcdserverpb.SnapshotResponse">): Promise<void> {
  let remainingBytes: number | undefined;
  for await (const blob of backend.client.maintenance.snapshot()) {
    remainingBytes ??= databaseBytes(blob);
    remainingBytes = Math.max(0, remainingBytes - blob.byteLength);
    const fields = { remaining_bytes: remainingBytes, version: ETCD_VERSION };
    // The blob is sent as the last field, so that it is not copied.
    call.sendParts(encodeProto("etcdserverpb.SnapshotResponse", fields), fieldPrefix(SNAPSHOT_BLOB_TAG, blob.byteLength), blob);
    await call.writable();
  }
}

/**
 * The metrics of an engine. They have etcd's names where dashboards expect them. A server adds
 * those of its calls and its process (server/metrics.ts). An application has its own for the
 * process.
 */
import type { CertificateStatus, NodeInspection } from "../../node/context/boundary.ts";
import type { AuditLog } from "../audit/audit-log.ts";
import type { Calls } from "../calls/calls.ts";
import type { EngineStatus } from "../cluster/state-and-members.ts";
import type { LocalReads } from "../data/reads.ts";
import { counter, gauge, histogram, labelled, metric, type MetricSample } from "./metrics-text.ts";

/** The metrics must not wait long for a node that does not answer. */
const INSPECTION_MS = 1_000;
const DROPPED_HELP = "Lines for which the audit log had no room.";

/** Never rejects. If the node does not answer, the values that only it knows are left out. */
export async function engineMetrics(calls: Calls, status: EngineStatus, reads: LocalReads, audit?: AuditLog): Promise<string> {
  const node = await inspect(calls).catch(() => undefined);
  return [
    ...memberMetrics(status, reads),
    ...nodeMetrics(node),
    ...certificateMetrics(node?.certificates ?? []),
    ...peerMetrics(status.node.memberId, node?.peers ?? []),
    ...(audit === undefined ? [] : [counter("d_engine_audit_dropped_lines_total", DROPPED_HELP, audit.droppedLines)]),
  ].join("");
}

async function inspect(calls: Calls): Promise<NodeInspection> {
  return (await calls.inspect(INSPECTION_MS).reply).inspection;
}

/** Returns the values that this thread knows without asking the node. */
function memberMetrics({ node, state: { value: state } }: EngineStatus, reads: LocalReads): string[] {
  const { commitIndex, appliedIndex } = reads.indexes();
  const server_id = hexOf(node.memberId);
  const isCorrupt = state.kind === "corrupt" || (state.kind === "failed" && state.error.code === "CORRUPT");
  return [
    gauge("etcd_server_has_leader", "1 if a leader is known, otherwise 0.", node.leader !== undefined),
    gauge("etcd_server_is_leader", "1 if this member is the leader, otherwise 0.", node.role === "leader"),
    gauge("etcd_server_is_learner", "1 if this member is a learner, otherwise 0.", node.role === "learner"),
    gauge("etcd_server_proposals_committed_total", "The index of the last committed entry.", commitIndex),
    gauge("etcd_server_proposals_applied_total", "The index of the last applied entry.", appliedIndex),
    gauge("etcd_debugging_mvcc_current_revision", "The revision of the data on this member.", reads.revision()),
    metric("gauge", "etcd_debugging_server_alarms", "1 while this member has the alarm, otherwise 0.", [
      { labels: { server_id, alarm_type: "NOSPACE" }, value: Number(state.kind === "full") },
      { labels: { server_id, alarm_type: "CORRUPT" }, value: Number(isCorrupt) },
    ]),
    labelled("etcd_server_id", "Always 1. The label names this member.", { server_id }),
  ];
}

/** Returns the values that the node is asked for. They are all from one of its turns. */
function nodeMetrics(node: NodeInspection | undefined): string[] {
  const pending = "Batches of writes from this member's callers that are not answered yet.";
  const size = "The size of the data and its history, as the quota counts it.";
  const times = (name: string, help: string, kind: "sync" | "commit"): string =>
    metric("histogram", name, help, node?.diskTimes === undefined ? [] : histogram(name, node.diskTimes[kind], {}));
  return [
    counter("etcd_server_leader_changes_seen_total", "How many times a new leader was found.", node?.leaderChanges),
    gauge("etcd_server_proposals_pending", pending, node?.proposalsPending),
    counter(
      "etcd_server_proposals_failed_total",
      "Writes that timed out, or were rejected for lack of a quorum or of space.",
      node?.proposalsFailed,
    ),
    gauge("etcd_server_quota_backend_bytes", "The quota on the data, in bytes.", node?.dataBytesMax),
    // Etcd's alerts compare this size with the quota. Older dashboards know it by the second name.
    gauge("etcd_mvcc_db_total_size_in_bytes", size, node?.dataBytes),
    gauge("etcd_debugging_mvcc_db_total_size_in_bytes", size, node?.dataBytes),
    gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "The same size: nothing has to be defragmented.", node?.dataBytes),
    gauge("etcd_debugging_mvcc_keys_total", "The number of keys.", node?.keys),
    gauge("etcd_debugging_mvcc_compact_revision", "The first revision that can be read.", node?.compactRevision),
    gauge("etcd_debugging_mvcc_watcher_total", "The number of watches.", node?.watches),
    gauge("d_engine_disk_bytes", "The size of the files of the log and the state.", node?.diskBytes),
    times("etcd_disk_wal_fsync_duration_seconds", "How long fdatasync of the log took.", "sync"),
    times("etcd_disk_backend_commit_duration_seconds", "How long a batch for the record store took to write.", "commit"),
  ];
}

/**
 * Returns one value for the certificates that members are shown, and one for those of clients.
 * Several servers may each have a certificate for clients.
 */
function certificateMetrics(certificates: readonly CertificateStatus[]): string[] {
  const byUse = (read: (shown: readonly CertificateStatus[]) => number): MetricSample[] =>
    [...new Set(certificates.map(({ use }) => use))].map((use) => ({
      labels: { use },
      value: read(certificates.filter((each) => each.use === use)),
    }));
  const ends = byUse((shown) => Math.floor(Math.min(...shown.map(({ expiresAtMs }) => expiresAtMs)) / 1e3));
  const warnings = byUse((shown) => Number(shown.some(({ warning }) => warning !== undefined)));
  const expiry = "When a certificate expires, in seconds since 1970.";
  return [
    metric("gauge", "d_engine_certificate_expiration_timestamp_seconds", expiry, ends),
    metric("gauge", "d_engine_certificate_warning", "1 if a certificate expires soon or its new files are invalid.", warnings),
  ];
}

/** Returns what this member knows of its links to the other members. */
function peerMetrics(own: string, peers: NodeInspection["peers"]): string[] {
  const counted = (name: string, help: string, field: "sentBytes" | "receivedBytes" | "sendFailures"): string => {
    const label = field === "receivedBytes" ? "From" : "To";
    const samples = peers.map((peer) => ({ labels: { [label]: hexOf(peer.member) }, value: peer[field] }));
    return metric("counter", name, help, samples);
  };
  const links = peers.map(({ member, isUp }) => ({ labels: { Local: hexOf(own), Remote: hexOf(member) }, value: Number(isUp) }));
  const failures = "Messages to the member that were dropped because the link was down or full.";
  const name = "etcd_network_peer_round_trip_time_seconds";
  const pings = peers.flatMap(({ member, roundTrips }) => histogram(name, roundTrips, { To: hexOf(member) }));
  return [
    metric("gauge", "etcd_network_active_peers", "1 if the link to the member is up, otherwise 0.", links),
    counted("etcd_network_peer_sent_bytes_total", "Bytes that were sent to the member.", "sentBytes"),
    counted("etcd_network_peer_received_bytes_total", "Bytes that were received from the member.", "receivedBytes"),
    counted("etcd_network_peer_sent_failures_total", failures, "sendFailures"),
    metric("histogram", name, "How long the member took to answer a ping.", pings),
  ];
}

/** Returns a member's id as etcd's metrics write it. */
function hexOf(id: string): string {
  return id.replace(/^0+/, "");
}

/**
 * Engine metrics, using etcd's names where dashboards expect them. A server adds request and
 * process metrics (server/metrics.ts); an embedding application provides its own process metrics.
 */
import type { Redundancy } from "../../protocol/ledger-messages.ts";
import type { EncodedCertificateStatus, NodeInspection } from "../../protocol/messages.ts";
import type { AuditLog } from "../audit/audit-log.ts";
import type { Calls } from "../../client/calls/calls.ts";
import type { StatusTracker } from "../../client/cluster/status-tracker.ts";
import type { LocalReads } from "../../client/data/reads.ts";
import { counter, gauge, histogram, infoGauge, metric, type MetricSample } from "./prometheus-format.ts";
import { METRICS_INSPECT_TIMEOUT_MS } from "../limits.ts";

const DROPPED_HELP = "Total number of audit records dropped because the buffer was full.";

/** Never rejects. If the node does not respond, the metrics that depend on it are omitted. */
export async function engineMetrics(calls: Calls, status: StatusTracker, reads: LocalReads, audit?: AuditLog): Promise<string> {
  const node = await inspect(calls).catch(() => undefined);
  return [
    ...memberMetrics(status, reads, node),
    ...nodeMetrics(node),
    ...channelMetrics(node?.channels),
    ...redundancyMetrics(node?.redundancy),
    ...backupMetrics(node),
    ...certificateMetrics(node?.certificates ?? []),
    ...peerMetrics(status.node.memberId, node?.peers ?? []),
    ...(audit === undefined ? [] : [counter("d_engine_audit_dropped_lines_total", DROPPED_HELP, audit.droppedLines)]),
  ].join("");
}

async function inspect(calls: Calls): Promise<NodeInspection> {
  return (await calls.inspect(METRICS_INSPECT_TIMEOUT_MS).reply).inspection;
}

/** Returns the metrics available on this thread without querying the node. */
function memberMetrics(status: StatusTracker, reads: LocalReads, inspection?: NodeInspection): string[] {
  const { node } = status;
  const state = status.state.value;
  // An engine in another process has no shared memory to read the indexes from.
  const { commitIndex, appliedIndex } = inspection ?? reads.indexes();
  const server_id = formatMemberIdLabel(node.memberId);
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
    infoGauge("etcd_server_id", "Always 1. The label is this member's ID.", { server_id }),
  ];
}

function channelMetrics(stats: NodeInspection["channels"]): string[] {
  return [
    gauge("d_engine_channel_subscriptions", "The number of subscriptions on this member.", stats?.subscriptions),
    counter("d_engine_channel_published_total", "Total number of messages published on this member.", stats?.publishedMessages),
    counter("d_engine_channel_delivered_total", "Total number of messages handed to subscribers.", stats?.deliveredMessages),
    counter("d_engine_channel_gaps_total", "Total number of gaps that this member has reported to subscribers.", stats?.gaps),
    gauge("d_engine_channel_backlog_bytes", "Memory of the messages that wait for subscribers.", stats?.backlogBytes),
  ];
}

function redundancyMetrics(redundancy: Redundancy | undefined): string[] {
  const { failuresTolerated, copies, probation, recovery } = redundancy ?? {};
  return [
    gauge("d_engine_failures_tolerated", "How many of the configured voters the cluster can do without.", failuresTolerated),
    gauge("d_engine_write_copies", "The number of disks that a write is on when it is acknowledged.", copies),
    gauge("d_engine_learners_on_probation", "The number of learners that may not enlarge the quorum yet.", probation?.length),
    gauge(
      "d_engine_backup_synchronous",
      "1 on a lone leader or that of a new cluster, while it acknowledges only writes that the backup has.",
      redundancy && Number(redundancy.isBackupSynchronous === true),
    ),
    gauge(
      "d_engine_recovery_timestamp_seconds",
      "When this cluster replaced one that had vanished, possibly without its last writes, or 0.",
      redundancy && (recovery?.recoveredAtMs ?? 0) / 1_000,
    ),
  ];
}

/** Returns the metrics queried from the node, all sampled in one iteration of its loop. */
function nodeMetrics(node: NodeInspection | undefined): string[] {
  const pendingHelp = "Number of pending write batches from this member's clients.";
  const sizeHelp = "Size of the data and its history in bytes, as counted against the quota.";
  const diskHistogram = (name: string, help: string, kind: "sync" | "commit"): string =>
    metric("histogram", name, help, node?.diskTimes === undefined ? [] : histogram(name, node.diskTimes[kind], {}));
  return [
    counter("etcd_server_leader_changes_seen_total", "Total number of leader changes seen.", node?.leaderChanges),
    gauge("etcd_server_proposals_pending", pendingHelp, node?.proposalsPending),
    counter(
      "etcd_server_proposals_failed_total",
      "Writes that timed out, or were rejected for lack of a quorum or of space.",
      node?.proposalsFailed,
    ),
    counter(
      "d_engine_slow_requests_total",
      "Total number of batches of calls that took at least slowRequestMs.",
      node?.slowRequestCount,
    ),
    metric(
      "gauge",
      "d_engine_event_loop_delay_seconds",
      "Longest event-loop delay of the thread in the last minute. For the disk thread, the longest WAL write.",
      (node?.threads ?? []).map(({ thread, delayMs }) => ({ labels: { thread }, value: delayMs / 1e3 })),
    ),
    // As in etcd, this is the size at which writes are rejected. Otherwise no alert would fire before that.
    gauge(
      "etcd_server_quota_backend_bytes",
      "Storage quota in bytes, less the unused space that is reserved for jobs, sessions and counters.",
      node && node.maxDataBytes - (node.reservedBytes ?? 0),
    ),
    // etcd's alerts compare this size with the quota. Older dashboards use the second name.
    gauge("etcd_mvcc_db_total_size_in_bytes", sizeHelp, node?.dataBytes),
    gauge("etcd_debugging_mvcc_db_total_size_in_bytes", sizeHelp, node?.dataBytes),
    gauge(
      "etcd_mvcc_db_total_size_in_use_in_bytes",
      "Size of the data in use in bytes. Equal to the total size, because there is no fragmentation.",
      node?.dataBytes,
    ),
    gauge(
      "d_engine_pool_index_bytes",
      "The space that the indexes of keys take from jobs, sessions, rate limits and caches.",
      node?.poolIndexBytes,
    ),
    gauge("etcd_debugging_mvcc_keys_total", "The number of keys.", node?.keys),
    gauge("etcd_debugging_mvcc_compact_revision", "The oldest revision that has not been compacted.", node?.compactRevision),
    gauge(
      "d_engine_oldest_revision_age_seconds",
      "Estimated age of the oldest revision that has not been compacted.",
      node?.oldestRevisionAgeMs === undefined ? undefined : node.oldestRevisionAgeMs / 1e3,
    ),
    gauge("etcd_debugging_mvcc_watcher_total", "The number of watches.", node?.watches),
    gauge("d_engine_disk_bytes", "Size of the WAL and the record store on disk in bytes.", node?.diskBytes),
    metric(
      "gauge",
      "d_engine_record_store_info",
      "The storage backend that holds the log and the state.",
      node?.recordStore === undefined ? [] : [{ labels: { name: node.recordStore }, value: 1 }],
    ),
    diskHistogram("etcd_disk_wal_fsync_duration_seconds", "Latency of WAL fdatasync calls.", "sync"),
    diskHistogram("etcd_disk_backend_commit_duration_seconds", "Latency of batch writes to the record store.", "commit"),
  ];
}

/** Returns nothing unless the cluster has a continuous backup. */
function backupMetrics(node: NodeInspection | undefined): string[] {
  if (node?.backup === undefined && node?.backupError === undefined) return [];
  const { backup, backupLagMs = 0 } = node;
  const { restorableRevision = 0, lastSuccessAtMs = 0 } = backup ?? {};
  const isFailing = backup === undefined || backup.error !== undefined;
  const revisionHelp = "The newest revision that can be restored, or 0 if there is none.";
  const successHelp = "When the backup last advanced, as a Unix timestamp.";
  return [
    gauge("d_engine_backup_failing", "1 while the continuous backup is failing, otherwise 0.", isFailing),
    gauge("d_engine_backup_restorable_revision", revisionHelp, restorableRevision),
    gauge("d_engine_backup_last_success_timestamp_seconds", successHelp, lastSuccessAtMs / 1e3),
    gauge("d_engine_backup_lag_seconds", "Age of the oldest write that the backup lacks.", backupLagMs / 1e3),
  ];
}

/**
 * Returns one sample for peer certificates and one for client-facing certificates, of which each
 * server may have its own.
 */
function certificateMetrics(certificates: readonly EncodedCertificateStatus[]): string[] {
  const byUse = (read: (statuses: readonly EncodedCertificateStatus[]) => number): MetricSample[] =>
    [...new Set(certificates.map(({ use }) => use))].map((use) => ({
      labels: { use },
      value: read(certificates.filter((certificate) => certificate.use === use)),
    }));
  const expirySamples = byUse((statuses) => Math.floor(Math.min(...statuses.map(({ expiresAtMs }) => expiresAtMs)) / 1e3));
  const warningSamples = byUse((statuses) => Number(statuses.some(({ warning }) => warning !== undefined)));
  const warningHelp = "1 if a certificate expires soon or its new files are invalid.";
  const expiryHelp = "Certificate expiration time as a Unix timestamp.";
  return [
    metric("gauge", "d_engine_certificate_expiration_timestamp_seconds", expiryHelp, expirySamples),
    metric("gauge", "d_engine_certificate_warning", warningHelp, warningSamples),
  ];
}

/** Returns metrics for this member's peer connections. */
function peerMetrics(localId: string, peers: NodeInspection["peers"]): string[] {
  const peerCounter = (name: string, help: string, field: "sentBytes" | "receivedBytes" | "sendFailures"): string => {
    const label = field === "receivedBytes" ? "From" : "To";
    const samples = peers.map((peer) => ({ labels: { [label]: formatMemberIdLabel(peer.member) }, value: peer[field] }));
    return metric("counter", name, help, samples);
  };
  const activePeers = peers.map(({ member, isUp }) => ({
    labels: { Local: formatMemberIdLabel(localId), Remote: formatMemberIdLabel(member) },
    value: Number(isUp),
  }));
  const failuresHelp = "Total number of messages to the peer dropped because the connection was down or congested.";
  const name = "etcd_network_peer_round_trip_time_seconds";
  const roundTripSamples = peers.flatMap(({ member, roundTrips }) =>
    histogram(name, roundTrips, { To: formatMemberIdLabel(member) }),
  );
  return [
    metric("gauge", "etcd_network_active_peers", "1 if the peer is connected, otherwise 0.", activePeers),
    peerCounter("etcd_network_peer_sent_bytes_total", "Total number of bytes sent to the peer.", "sentBytes"),
    peerCounter("etcd_network_peer_received_bytes_total", "Total number of bytes received from the peer.", "receivedBytes"),
    peerCounter("etcd_network_peer_sent_failures_total", failuresHelp, "sendFailures"),
    metric("histogram", name, "Round-trip time to the peer.", roundTripSamples),
  ];
}

/** Formats a member ID as etcd's metrics do. */
function formatMemberIdLabel(id: string): string {
  return id.replace(/^0+/, "");
}

/**
 * Every metric of etcd 3.4 to 3.7, and this server's equivalent. The table in docs/reference/metrics.md
 * is generated from this one.
 */

/** Metrics that share an explanation. */
export interface MetricsRow {
  readonly names: readonly string[];
  /**
   * What this server has instead, or why it has nothing. Undefined means that it has them under the
   * same names.
   */
  readonly instead?: string;
}

/** The metrics that etcd's own alert rules and dashboards use (contrib/mixin in its repository). */
export const MIXIN_METRICS: readonly string[] = [
  "etcd_disk_backend_commit_duration_seconds",
  "etcd_disk_wal_fsync_duration_seconds",
  "etcd_mvcc_db_total_size_in_bytes",
  "etcd_mvcc_db_total_size_in_use_in_bytes",
  "etcd_network_client_grpc_received_bytes_total",
  "etcd_network_client_grpc_sent_bytes_total",
  "etcd_network_peer_received_bytes_total",
  "etcd_network_peer_round_trip_time_seconds",
  "etcd_network_peer_sent_bytes_total",
  "etcd_network_peer_sent_failures_total",
  "etcd_server_has_leader",
  "etcd_server_leader_changes_seen_total",
  "etcd_server_proposals_applied_total",
  "etcd_server_proposals_committed_total",
  "etcd_server_proposals_failed_total",
  "etcd_server_proposals_pending",
  "etcd_server_quota_backend_bytes",
  "grpc_server_handled_total",
  "grpc_server_handling_seconds",
  "grpc_server_started_total",
  "process_resident_memory_bytes",
];

export const METRICS_ROWS: readonly MetricsRow[] = [
  {
    names: [
      ...MIXIN_METRICS,
      "etcd_cluster_version",
      "etcd_debugging_mvcc_compact_revision",
      "etcd_debugging_mvcc_current_revision",
      "etcd_debugging_mvcc_db_total_size_in_bytes",
      "etcd_debugging_mvcc_keys_total",
      "etcd_debugging_mvcc_watcher_total",
      "etcd_debugging_server_alarms",
      "etcd_network_active_peers",
      "etcd_server_id",
      "etcd_server_is_leader",
      "etcd_server_is_learner",
      "etcd_server_version",
      "os_fd_limit",
      "os_fd_used",
      "process_cpu_seconds_total",
      "process_max_fds",
      "process_open_fds",
      "process_start_time_seconds",
    ].toSorted(),
  },
  {
    names: [
      "etcd_debugging_lease_granted_total",
      "etcd_debugging_lease_revoked_total",
      "etcd_debugging_mvcc_delete_total",
      "etcd_debugging_mvcc_put_total",
      "etcd_debugging_mvcc_range_total",
      "etcd_debugging_mvcc_txn_total",
      "etcd_mvcc_delete_total",
      "etcd_mvcc_put_total",
      "etcd_mvcc_range_total",
      "etcd_mvcc_txn_total",
      "etcd_network_server_stream_failures_total",
    ],
    instead: "the sum over all members of `grpc_server_handled_total` for the method",
  },
  {
    names: ["etcd_server_client_requests_total", "grpc_server_msg_received_total", "grpc_server_msg_sent_total"],
    instead: "`grpc_server_started_total`",
  },
  {
    names: ["etcd_debugging_mvcc_watch_stream_total"],
    instead: '`grpc_server_started_total` minus `grpc_server_handled_total`, with `grpc_service="etcdserverpb.Watch"`',
  },
  {
    names: [
      "etcd_mvcc_hash_duration_seconds",
      "etcd_mvcc_hash_rev_duration_seconds",
      "etcd_server_apply_duration_seconds",
      "etcd_server_range_duration_seconds",
      "etcd_server_read_indexes_failed_total",
      "etcd_server_request_duration_seconds",
      "etcd_server_slow_apply_total",
      "etcd_server_slow_read_indexes_total",
    ],
    instead: "`grpc_server_handling_seconds` for the method",
  },
  {
    names: [
      "etcd_network_disconnected_peers_total",
      "etcd_network_known_peers",
      "etcd_network_peer_received_failures_total",
      "etcd_server_heartbeat_send_failures_total",
    ],
    instead: "`etcd_network_active_peers` and `etcd_network_peer_sent_failures_total`, which have one series per peer",
  },
  {
    names: [
      "etcd_server_health_failures",
      "etcd_server_health_success",
      "etcd_server_healthcheck",
      "etcd_server_healthchecks_total",
    ],
    instead: "the paths `/health`, `/livez` and `/readyz`",
  },
  {
    names: ["etcd_debugging_mvcc_total_put_size_in_bytes", "etcd_disk_wal_write_bytes_total"],
    instead: "`etcd_mvcc_db_total_size_in_bytes`, and `d_engine_disk_bytes` for the files",
  },
  {
    names: [
      "etcd_debugging_disk_backend_commit_rebalance_duration_seconds",
      "etcd_debugging_disk_backend_commit_spill_duration_seconds",
      "etcd_debugging_disk_backend_commit_write_duration_seconds",
      "etcd_disk_wal_write_duration_seconds",
      "etcd_mvcc_db_open_read_transactions",
    ],
    instead:
      "absent: they measure parts of etcd's storage. " +
      "`etcd_disk_backend_commit_duration_seconds` and `etcd_disk_wal_fsync_duration_seconds` report the total durations",
  },
  {
    names: [
      "etcd_debugging_snap_save_marshalling_duration_seconds",
      "etcd_debugging_snap_save_total_duration_seconds",
      "etcd_disk_backend_snapshot_duration_seconds",
      "etcd_network_snapshot_receive_failures",
      "etcd_network_snapshot_receive_inflights_total",
      "etcd_network_snapshot_receive_success",
      "etcd_network_snapshot_receive_total_duration_seconds",
      "etcd_network_snapshot_send_failures",
      "etcd_network_snapshot_send_inflights_total",
      "etcd_network_snapshot_send_success",
      "etcd_network_snapshot_send_total_duration_seconds",
      "etcd_server_snapshot_apply_in_progress_total",
      "etcd_snap_db_fsync_duration_seconds",
      "etcd_snap_db_save_total_duration_seconds",
      "etcd_snap_fsync_duration_seconds",
    ],
    instead: "absent: the state is written as records, and streamed from memory to a lagging member",
  },
  {
    names: [
      "etcd_debugging_mvcc_db_compaction_keys_total",
      "etcd_debugging_mvcc_db_compaction_last",
      "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
      "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
      "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
      "etcd_disk_backend_defrag_duration_seconds",
      "etcd_disk_defrag_inflight",
    ],
    instead: "absent: compaction does not pause, and defragmentation is unnecessary",
  },
  {
    names: [
      "etcd_debugging_lease_renewed_total",
      "etcd_debugging_lease_ttl_total",
      "etcd_debugging_mvcc_events_total",
      "etcd_debugging_mvcc_pending_events_total",
      "etcd_debugging_mvcc_slow_watcher_total",
      "etcd_debugging_server_lease_expired_total",
      "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds",
      "etcd_debugging_server_watch_send_loop_progress_duration_seconds",
      "etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds",
      "etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds",
    ],
    instead: "absent",
  },
  {
    names: [
      "etcd_debugging_auth_revision",
      "etcd_server_feature_enabled",
      "etcd_server_learner_promote_failures",
      "etcd_server_learner_promote_successes",
    ],
    instead: "absent: AuthStatus returns the auth revision, there are no feature gates, and promotions are logged",
  },
  {
    names: [
      "etcd_debugging_store_expires_total",
      "etcd_debugging_store_reads_failed_total",
      "etcd_debugging_store_reads_total",
      "etcd_debugging_store_watch_requests_total",
      "etcd_debugging_store_watchers",
      "etcd_debugging_store_writes_failed_total",
      "etcd_debugging_store_writes_total",
      "etcd_http_failed_total",
      "etcd_http_received_total",
      "etcd_http_successful_duration_seconds",
    ],
    instead: "absent: they belong to etcd's v2 API, which this server does not implement",
  },
  {
    names: [
      "etcd_grpc_proxy_cache_hits_total",
      "etcd_grpc_proxy_cache_keys_total",
      "etcd_grpc_proxy_cache_misses_total",
      "etcd_grpc_proxy_events_coalescing_total",
      "etcd_grpc_proxy_watchers_coalescing_total",
      "etcd_proxy_dropped_total",
      "etcd_proxy_handled_total",
      "etcd_proxy_handling_duration_seconds",
      "etcd_proxy_requests_total",
    ],
    instead: "absent: they belong to etcd's proxies",
  },
  {
    names: [
      "etcd_server_go_version",
      "go_gc_duration_seconds",
      "go_gc_gogc_percent",
      "go_gc_gomemlimit_bytes",
      "go_goroutines",
      "go_info",
      "go_memstats_alloc_bytes",
      "go_memstats_alloc_bytes_total",
      "go_memstats_buck_hash_sys_bytes",
      "go_memstats_frees_total",
      "go_memstats_gc_cpu_fraction",
      "go_memstats_gc_sys_bytes",
      "go_memstats_heap_alloc_bytes",
      "go_memstats_heap_idle_bytes",
      "go_memstats_heap_inuse_bytes",
      "go_memstats_heap_objects",
      "go_memstats_heap_released_bytes",
      "go_memstats_heap_sys_bytes",
      "go_memstats_last_gc_time_seconds",
      "go_memstats_lookups_total",
      "go_memstats_mallocs_total",
      "go_memstats_mcache_inuse_bytes",
      "go_memstats_mcache_sys_bytes",
      "go_memstats_mspan_inuse_bytes",
      "go_memstats_mspan_sys_bytes",
      "go_memstats_next_gc_bytes",
      "go_memstats_other_sys_bytes",
      "go_memstats_stack_inuse_bytes",
      "go_memstats_stack_sys_bytes",
      "go_memstats_sys_bytes",
      "go_sched_gomaxprocs_threads",
      "go_threads",
      "process_network_receive_bytes_total",
      "process_network_transmit_bytes_total",
      "process_virtual_memory_bytes",
      "process_virtual_memory_max_bytes",
      "promhttp_metric_handler_requests_in_flight",
      "promhttp_metric_handler_requests_total",
    ],
    instead: "absent: they belong to the Go runtime and its Prometheus client",
  },
];

/** Returns the metric names, without the suffixes that the text format adds. */
export function parseMetricNames(text: string): string[] {
  return [...text.matchAll(/^# TYPE (\S+)/gm)].map(([, name]) => name!);
}

# Prometheus alerting rules. They expect one scrape job per cluster, with "d-engine" in its name, and a scrape
# interval of at most 30 seconds. See docs/monitoring.md.
groups:
  - name: d-engine-cluster
    rules:
      - alert: DEngineMemberDown
        expr: up{job=~".*d-engine.*"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped."
          description: "Restart the member. If it is gone for good, run `d-engine member remove`."

      - alert: DEngineNoLeader
        expr: etcd_server_has_leader{job=~".*d-engine.*"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no leader, so its writes and linearizable reads fail."
          description: "Restart or reconnect a majority of the voters. `d-engine doctor` lists the unreachable ones."

      - alert: DEngineSingleCopy
        # A deployment that has had only one voter for an hour is left alone.
        expr: max by (job) (d_engine_write_copies{job=~".*d-engine.*"}) == 1 and max by (job) (max_over_time(d_engine_write_copies[60m])) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has lost a voter, and its writes are on one disk only."
          description: "Start another replica. If the remaining one fails first, the cluster stops."

      - alert: DEnginePeerConnectionDown
        expr: etcd_network_active_peers{job=~".*d-engine.*"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not connected to member {{ $labels.Remote }}."
          description: "Run `d-engine doctor` against this member to see why."

      - alert: DEngineFrequentLeaderChanges
        expr: max by (job) (increase(etcd_server_leader_changes_seen_total{job=~".*d-engine.*"}[15m])) > 5
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The leader of {{ $labels.job }} changed more than five times in 15 minutes."
          description: "Check `d-engine event list`, the network and CPU throttling, or raise --election-timeout."

      - alert: DEngineWritesFailing
        expr: rate(etcd_server_proposals_failed_total{job=~".*d-engine.*"}[2m]) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Writes through {{ $labels.instance }} keep timing out or being rejected."
          description: "Run `d-engine doctor` to check the quorum, the disks and the quota."

      - alert: DEngineSlowRequests
        expr: rate(d_engine_slow_requests_total{job=~".*d-engine.*"}[2m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps logging slow requests."
          description: "Run `d-engine slow-request list` to see where the time goes."

  - name: d-engine-resources
    rules:
      - alert: DEngineSlowDisk
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~".*d-engine.*"}[2m])) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "WAL syncs on {{ $labels.instance }} take {{ $value | humanizeDuration }} at p99."
          description: "Put the data directory on an SSD that no other busy process uses, or raise the volume's IOPS limit."

      - alert: DEngineEventLoopBlocked
        expr: d_engine_event_loop_delay_seconds{job=~".*d-engine.*", thread!="disk"} >= 1
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.thread }} thread of {{ $labels.instance }} keeps being blocked for over a second."
          description: "Check for CPU throttling and swapping, and move long synchronous work to a worker thread."

      - alert: DEngineFileDescriptorsNearlyExhausted
        expr: process_open_fds{job=~".*d-engine.*"} / process_max_fds{job=~".*d-engine.*"} >= 0.8
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors."
          description: "Raise the hard limit (LimitNOFILE in systemd, --ulimit nofile in Docker), and restart the member."

      - alert: DEngineQuotaNearlyFull
        expr: etcd_mvcc_db_total_size_in_bytes{job=~".*d-engine.*"} / etcd_server_quota_backend_bytes{job=~".*d-engine.*"} >= 0.92
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its quota."
          description: "Find large prefixes with `d-engine tree` and delete keys, or raise --limits-max-data-bytes on every member."

      - alert: DEngineAlarm
        expr: etcd_debugging_server_alarms{job=~".*d-engine.*"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has the alarm {{ $labels.alarm_type }}."
          description: "For NOSPACE, delete keys or free disk space. For CORRUPT, check the member's log, disk and memory."

      - alert: DEngineCertificateWarning
        expr: d_engine_certificate_warning{job=~".*d-engine.*"} == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The certificate that {{ $labels.instance }} presents to {{ $labels.use }} expires soon, or its new files are invalid."
          description: "Replace the certificate files. The member reloads them without a restart."

      - alert: DEngineBackupFailing
        expr: max by (job) (d_engine_backup_failing{job=~".*d-engine.*"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The continuous backup of {{ $labels.job }} is failing."
          description: "Run `d-engine doctor` to see the error."

      - alert: DEngineBackupStale
        expr: max by (job) (d_engine_backup_lag_seconds{job=~".*d-engine.*"}) >= 600
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The backup of {{ $labels.job }} lacks the writes of the last {{ $value | humanizeDuration }}."
          description: "Check that the leader can write to the bucket, and that --backup-interval is below ten minutes."

  - name: d-engine-tasks-and-queues
    rules:
      - alert: DEngineTaskFailing
        expr: max by (job, kind) (d_engine_tasks_failing{job=~".*d-engine.*"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The last run of a {{ $labels.kind }} in {{ $labels.job }} failed."
          description: "The metric d_engine_task_consecutive_failures has its name. `d-engine schedule list` shows a schedule's error."

      - alert: DEngineQueueHasFailedJobs
        expr: max by (job, prefix, queue) (d_engine_queue_jobs{job=~".*d-engine.*", state="failed"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The queue {{ $labels.queue }} has jobs that have exhausted their attempts."
          description: "Inspect them with `d-engine queue`, and retry or remove them."

      - alert: DEngineQueueIsBehind
        expr: max by (job, prefix, queue) (d_engine_queue_oldest_waiting_job_age_seconds{job=~".*d-engine.*"} and d_engine_queue_paused{job=~".*d-engine.*"} == 0) > 15 * 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A job of the queue {{ $labels.queue }} has been waiting for more than 15 minutes."
          description: "Add workers or raise its limits. `d-engine queue list-groups` shows whether a group is paused or at its limit."

      - alert: DEngineQueueSkipsOccurrences
        expr: max by (job, prefix, queue) (increase(d_engine_queue_schedule_skips_total{job=~".*d-engine.*"}[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "A schedule of the queue {{ $labels.queue }} has skipped an occurrence."
          description: "`d-engine queue list-schedules` shows which one, and why. If its last job hangs, cancel that job."

      - alert: DEngineQueueHasNoWorkers
        expr: max by (job, prefix, queue) (d_engine_queue_jobs{job=~".*d-engine.*", state="waiting"} and ignoring (state) d_engine_queue_workers{job=~".*d-engine.*"} == 0) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The queue {{ $labels.queue }} has waiting jobs and no workers."
          description: "Start a worker for it."

      - alert: DEngineOutboxIsBehind
        expr: max by (job, outbox) (d_engine_outbox_lag_seconds{job=~".*d-engine.*"}) > 2 * 60
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A row of the outbox {{ $labels.outbox }} has been waiting for more than two minutes to become a job."
          description: "If d_engine_outbox_held_rows is above 0, the outbox's errors name the full queue or the invalid row. Otherwise run `d-engine doctor`."

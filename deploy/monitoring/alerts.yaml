# Alert rules for Prometheus. Each summary states the problem and what to do.
groups:
  - name: codeq
    rules:
      - alert: CodeqTargetDown
        # Matches every job whose targets have exported codeq metrics within the last day, whatever its name.
        expr: up == 0 and on (job) group by (job) (last_over_time(codeq_build_info[1d]))
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not respond: check that its process runs, and read the end of its log"
      - alert: CodeqNoLeader
        expr: min by (instance, group) (codeq_raft_has_leader) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} knows no leader of shard {{ $labels.group }}: run `codeq member list` and start the nodes that are down"
      - alert: CodeqQuorumAtRisk
        expr: min by (job) (codeq_raft_failure_tolerance) == 0 and on (job) count by (job) (count by (job, member) (codeq_member_healthy)) >= 3
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the cluster has no fault tolerance: run `codeq member list` and start the node that is down"
      - alert: CodeqLeaderFlapping
        expr: max by (job) (increase(codeq_raft_leader_changes_total[15m])) >= 4
        labels: { severity: warning }
        annotations:
          summary: "the leader changed at least four times in 15 minutes: read the causes in `codeq cluster elections`; check disks and network"
      - alert: CodeqMemberUnhealthy
        expr: min by (job, member) (codeq_member_healthy) == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.member }} is down or unhealthy: read the reason in `codeq member list`; start the node, or check its disk and network"
      - alert: CodeqOutageLong
        # Prometheus 3 stores the bucket boundary 3 as 3.0, Prometheus 2 as 3.
        expr: sum by (job) (increase(codeq_raft_outage_seconds_count[15m])) - on (job) sum by (job) (increase(codeq_raft_outage_seconds_bucket{le=~"3|3.0"}[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "a change of leader interrupted writes for more than 3 s: read the cause in `codeq cluster elections`"
      - alert: CodeqPeerLagging
        expr: max by (job, group) (codeq_raft_applied_index) - on (job, group) group_right min by (job, group, instance) (codeq_raft_applied_index) > 10000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is more than 10,000 entries behind in shard {{ $labels.group }}: check its disk and network"
      - alert: CodeqSlowSync
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(codeq_wal_sync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "1 % of the syncs on {{ $labels.instance }} take more than 0.1 s and delay writes: check its disk"
      - alert: CodeqRefusing
        expr: rate(codeq_requests_refused_total[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses requests because it is overloaded: reduce the number of concurrent requests, or use faster disks"
      - alert: CodeqSpaceLow
        expr: max by (job) (codeq_alarms{kind="space-low"}) > 0
        labels: { severity: critical }
        annotations:
          summary: "a member has little free disk space: find it with `codeq status` and free disk space, before the cluster refuses new tasks"
      - alert: CodeqBackupOld
        expr: max by (job) (codeq_alarms{kind="backup-old"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the latest automatic backup is older than two intervals: look for backup.failed in the leader's log"
      - alert: CodeqDataDamaged
        expr: max by (job) (codeq_alarms{kind=~"data-damaged|replicas-differ"}) > 0
        labels: { severity: critical }
        annotations:
          summary: "a member has damaged data: find it with `codeq status`, and follow docs/operate/failures.md#data-is-damaged"
      - alert: CodeqMemberIll
        expr: max by (job, kind) (codeq_alarms{kind=~"disk-hung|node-stalling|slow-storage|log-incomplete|link-broken|clock-skew|output-blocked|duty-failed"}) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "a member has the alarm {{ $labels.kind }}: `codeq status` names it and says what to do"
      - alert: CodeqTimeWrong
        expr: max by (job) (codeq_alarms{kind="cluster-time"}) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "the cluster's time differs from the clocks of its nodes: follow docs/operate/failures.md#a-clock-is-wrong"
      - alert: CodeqMemberRebuilt
        expr: sum by (instance) (increase(codeq_rebuilds_total[1h])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has replaced a damaged checkpoint: check its disk"
      - alert: CodeqScheduleBlocked
        expr: sum by (job) (codeq_schedules_blocked) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "a schedule cannot create its tasks: read the reason in the leader's log"
      - alert: CodeqMemoryLow
        expr: max by (job) (codeq_alarms{kind="memory-low"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "a member uses more than 60 % of its memory budget: add workers, purge queues or add memory, before the cluster refuses new tasks"
      - alert: CodeqMemoryFull
        expr: max by (job) (codeq_alarms{kind="memory-critical"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "the cluster refuses new tasks because a member is near its memory budget: add workers, purge queues or add memory"
      - alert: CodeqLimitReached
        expr: max by (job) (codeq_alarms{kind="limit-reached"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "a limit of a shard refuses new work: codeq status names it, and codeq usage shows which tenant has reached it"
      - alert: CodeqQuotaReached
        expr: max by (job) (codeq_alarms{kind="quota-reached"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "a quota keeps refusing a tenant: the log names it (queue.quota.reached), and codeq usage shows what fills it"
      - alert: CodeqDiskFilling
        expr: predict_linear(codeq_disk_free_bytes[1h], 6 * 3600) < 0 and codeq_disk_free_bytes / codeq_disk_size_bytes < 0.4
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "the disk of {{ $labels.instance }} will be full within 6 hours: enlarge it, or shorten the retention"
      - alert: CodeqConnectionsHigh
        expr: codeq_connections / codeq_connections_max > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has more than 80 % of its connections open, and further ones will wait: raise http.maxConnections and the limit of open files"
      - alert: CodeqDescriptorsHigh
        # Other programs export the same metrics.
        expr: process_open_fds / process_max_fds > 0.9 and on (job, instance) codeq_build_info
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses more than 90 % of its file descriptors: raise the limit of open files"
      - alert: CodeqBacklogOld
        # Adjust the age to what your queues promise.
        expr: max by (job, command, tenant) (codeq_oldest_ready_seconds) > 900
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "a task of the queue {{ $labels.command }} has been ready for more than 15 minutes: check that its workers run, or add workers"
      - alert: CodeqDeadLetters
        # A queue that had no series 15 minutes ago had no dead letters.
        expr: max by (job, command, tenant) (codeq_dlq_depth) > (max by (job, command, tenant) (codeq_dlq_depth offset 15m) or 0 * max by (job, command, tenant) (codeq_dlq_depth))
        labels: { severity: warning }
        annotations:
          summary: "the queue {{ $labels.command }} has new dead letters: read their errors with `codeq dlq list`"
      - alert: CodeqWebhooksFailing
        # A series begins with its first failure, which `increase` does not count.
        expr: sum by (job, command) (increase(codeq_webhook_deliveries_total{kind="task_result", outcome="failure"}[15m]) > 0 or (codeq_webhook_deliveries_total{kind="task_result", outcome="failure"} unless codeq_webhook_deliveries_total offset 15m)) > 0
        labels: { severity: warning }
        annotations:
          summary: "the server has given up webhooks of the queue {{ $labels.command }}: read the errors with `codeq webhook list --state failed`"
      - alert: CodeqIssuerKeysAway
        expr: max by (job) (codeq_alarms{kind="keys-away"}) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "a member cannot fetch the keys of a token issuer, and refuses its tokens after an hour: read the reason in `codeq status`"
      - alert: CodeqCertificateExpiring
        expr: codeq_certificate_left_seconds < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "the {{ $labels.port }} certificate of {{ $labels.instance }} expires within two weeks: replace it"
      - alert: CodeqCertificateExpiresToday
        expr: codeq_certificate_left_seconds < 86400
        labels: { severity: critical }
        annotations:
          summary: "the {{ $labels.port }} certificate of {{ $labels.instance }} expires within a day, or has expired: replace it"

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
          summary: "{{ $labels.instance }} knows no leader of shard {{ $labels.group }}: run `codeq members` and start the nodes that are down"
      - alert: CodeqQuorumAtRisk
        expr: min by (job) (codeq_raft_failure_tolerance) == 0 and on (job) count by (job) (count by (job, member) (codeq_member_healthy)) >= 3
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the cluster has no fault tolerance: run `codeq members` and start the node that is down"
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
          summary: "{{ $labels.member }} is down or unhealthy: read the reason in `codeq members`; start the node, or check its disk and network"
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
        expr: max by (job) (codeq_alarms{kind="data-damaged"}) > 0
        labels: { severity: critical }
        annotations:
          summary: "a member has damaged data: find it with `codeq status`, and follow docs/operate/failures.md#data-is-damaged"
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

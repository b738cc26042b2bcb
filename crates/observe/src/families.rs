//! The metrics of `/metrics`: each family with its type, labels and description. The modules `metrics` and
//! `resources` supply the values.

/// A metric family.
#[derive(Debug)]
pub struct Family {
    /// Name. The name of a counter ends with `_total`.
    pub name: &'static str,
    /// Type.
    pub kind: Kind,
    /// Label names. Buckets of a histogram also have `le`.
    pub labels: &'static [&'static str],
    /// Description.
    pub help: &'static str,
}

/// Prometheus metric types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Only increases. Starts at 0 with the process.
    Counter,
    /// Increases and decreases.
    Gauge,
    /// Counts by upper bound, with their total and the sum of the values.
    Histogram,
    /// A count and a sum.
    Summary,
}

impl Kind {
    /// Name in the text format.
    pub const fn name(self) -> &'static str {
        match self {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
            Kind::Summary => "summary",
        }
    }
}

/// Declares a static for each family, and the list of all of them.
macro_rules! families {
    ($($family:ident $kind:ident $name:literal [$($label:literal),*] $help:literal;)*) => {
        $(#[doc = $help]
        pub static $family: Family =
            Family { name: $name, kind: Kind::$kind, labels: &[$($label),*], help: $help };)*

        /// Every family, in the order of the page.
        pub static FAMILIES: &[&Family] = &[$(&$family),*];
    };
}

families! {
    CREATED Counter "codeq_task_created_total" ["command"] "Tasks created, without repeats of an idempotency key.";
    CLAIMED Counter "codeq_task_claimed_total" ["command"] "Tasks delivered to workers.";
    EXPIRED Counter "codeq_lease_expired_total" ["command"] "Leases that expired.";
    COMPLETED Counter "codeq_task_completed_total" ["command", "status"] "Tasks that finished, by final status.";
    LATENCY Histogram "codeq_task_processing_latency_seconds" ["command", "status"]
        "Time from the creation of a task until it finished.";
    QUEUE_DEPTH Gauge "codeq_queue_depth" ["command", "queue"] "Tasks by queue and state, for all tenants together.";
    DLQ_DEPTH Gauge "codeq_dlq_depth" ["command"] "Dead letters.";
    OLDEST_READY Gauge "codeq_oldest_ready_seconds" ["command"]
        "Time for which the oldest ready task has waited. Absent for queues without ready tasks.";
    TASKS_PAGED Gauge "codeq_tasks_paged" [] "Live tasks that this node has only on disk.";
    USAGE Gauge "codeq_usage_bytes" ["resource", "kind", "command"]
        "Estimated memory or disk space of a kind of data on this node. The command is empty for data of no queue.";
    BATCHES_OPEN Gauge "codeq_batches_open" []
        "Batches that are open or running, in the shards that this node leads.";
    BATCH_OLDEST_AGE Gauge "codeq_batch_oldest_age_seconds" []
        "Time since the creation of the oldest batch that is open or running, in the shards that this node leads.";
    SCHEDULES_BLOCKED Gauge "codeq_schedules_blocked" []
        "Schedules that cannot create a due task, in the shards that this node leads.";
    SESSIONS Gauge "codeq_producer_sessions" [] "Producer sessions. Each counts once for each shard that it has used.";
    SESSIONS_FORGOTTEN Counter "codeq_producer_sessions_forgotten_total" []
        "Idle producer sessions that the cluster has forgotten before the end of the idempotency window.";
    HTTP_REQUESTS Counter "codeq_http_requests_total" ["route", "method", "status"]
        "HTTP requests. The route is other if no route has the path and method.";
    HTTP_TIME Histogram "codeq_http_request_seconds" ["route", "method"]
        "Time from the head of an HTTP request until the head of the response, including long polls.";
    OPERATIONS Counter "codeq_operations_total" [] "Operations processed by the shards of this node.";
    ENTRIES Counter "codeq_log_entries_total" [] "Entries written to the log.";
    SYNCS Counter "codeq_log_syncs_total" [] "Syncs of the log to disk.";
    WRITTEN Counter "codeq_log_written_bytes_total" [] "Bytes written to the log.";
    REFUSED Counter "codeq_requests_refused_total" [] "Requests refused because the inbox of a shard was full.";
    TURNS Counter "codeq_loop_turns_total" [] "Iterations of the shard event loops.";
    INBOX_DEPTH Gauge "codeq_inbox_depth" [] "Requests waiting for a shard event loop.";
    WAITERS Gauge "codeq_waiters" [] "Requests waiting for a task or a result (long polls).";
    RATE_LIMITED Counter "codeq_rate_limit_hits_total" ["scope", "operation"]
        "Requests refused because of a rate limit.";
    WEBHOOKS Counter "codeq_webhook_deliveries_total" ["kind", "command", "outcome"]
        "Results delivered to webhooks or given up, and notifications of ready tasks.";
    SUBSCRIPTIONS Gauge "codeq_subscriptions_active" ["command"] "Subscriptions by queue. * are those to all queues.";
    SPANS Counter "codeq_trace_spans_total" ["outcome"]
        "Spans sent to the trace collector, or dropped because it rejected them or was away. Absent without tracing.";
    EVENT_STREAMS Gauge "codeq_event_streams" [] "Open task event streams.";
    GRPC_STREAMS Gauge "codeq_grpc_streams" [] "Open gRPC streams of producers and workers.";
    STORAGE Gauge "codeq_storage_bytes" ["kind"]
        "Bytes on disk: the log, and the checkpoints with the other files beside it.";
    DISK_FREE Gauge "codeq_disk_free_bytes" [] "Free space on the disk of the data directory. Absent without one.";
    DISK_SIZE Gauge "codeq_disk_size_bytes" [] "Size of the disk of the data directory. Absent without one.";
    MEMORY_USED Gauge "codeq_memory_used_bytes" []
        "Memory that counts against the budget: the anonymous memory of the process, resident or swapped.";
    MEMORY_BUDGET Gauge "codeq_memory_budget_bytes" []
        "The memory budget. New tasks are refused above 70 % of it. Absent if it is disabled.";
    LOG_LINES_DROPPED Counter "codeq_log_lines_dropped_total" []
        "Log lines that were dropped, because standard error did not take them in time.";
    SCHEDULE_AHEAD Gauge "codeq_schedule_clock_ahead_seconds" []
        "How far the cluster's time is ahead of the clocks of most voters; negative if it is behind. Only on leaders.";
    CONNECTIONS Gauge "codeq_connections" [] "Open connections of clients, for HTTP and gRPC.";
    CONNECTIONS_MAX Gauge "codeq_connections_max" []
        "Number of connections at which further ones wait: http.maxConnections, or what the open files allow.";
    CHECKPOINT Histogram "codeq_checkpoint_seconds" [] "Duration of writing a checkpoint.";
    SCRUBBED Counter "codeq_scrub_bytes_total" [] "Bytes of stored rows that the background check has verified.";
    SCRUB_PASSES Counter "codeq_scrub_passes_total" [] "Finished background checks of all stored rows.";
    DAMAGE_FOUND Counter "codeq_damage_found_total" [] "Times that a checkpoint of this node was found to be damaged.";
    REBUILDS Counter "codeq_rebuilds_total" [] "Damaged checkpoints that this node has replaced.";
    COMMIT Histogram "codeq_raft_commit_seconds" [] "Time from the proposal of an entry at this node until its commit.";
    APPLY Histogram "codeq_raft_apply_seconds" [] "Duration of the event loop iterations that applied entries.";
    SYNC Histogram "codeq_wal_sync_seconds" [] "Duration of writing and syncing the log.";
    BATCH Histogram "codeq_wal_batch_operations" [] "Operations per entry proposed at this node.";
    TERM Gauge "codeq_raft_term" ["group"] "Current Raft term of the shard.";
    COMMIT_INDEX Gauge "codeq_raft_commit_index" ["group"] "Index of the last committed entry known to this node.";
    APPLIED_INDEX Gauge "codeq_raft_applied_index" ["group"] "Index of the last applied entry.";
    CHECKPOINT_INDEX Gauge "codeq_raft_checkpoint_index" ["group"] "Index of the last entry in the checkpoint.";
    IS_LEADER Gauge "codeq_raft_is_leader" ["group"] "1 if this node leads the shard and accepts writes.";
    SKIPPED Gauge "codeq_raft_skipped_entries" ["group"]
        "Entries skipped because of a wrong term. A value above 0 indicates a fault.";
    HAS_LEADER Gauge "codeq_raft_has_leader" ["group"] "1 if the shard has a leader known to this node.";
    ROLE Gauge "codeq_raft_role" ["group", "role"] "1 for the current role of this node in the shard.";
    LAST_CONTACT Gauge "codeq_raft_last_contact_seconds" ["group"]
        "Time since the last contact with the leader or, on the leader, with a quorum. Absent if unknown.";
    QUORUM_REACHABLE Gauge "codeq_raft_quorum_reachable" [] "1 if this node reaches a majority of the voters.";
    FAILURE_TOLERANCE Gauge "codeq_raft_failure_tolerance" []
        "Number of further voters that can fail without loss of the majority.";
    MEMBER_HEALTHY Gauge "codeq_member_healthy" ["member"]
        "1 if the member is reachable and up to date, as seen by this node.";
    PEER_UP Gauge "codeq_raft_peer_up" ["peer"] "1 if this node has a connection to the peer.";
    PEER_RTT Gauge "codeq_raft_peer_rtt_seconds" ["peer"] "Last measured round-trip time to the peer.";
    PEER_LAG Gauge "codeq_raft_peer_lag" ["peer", "group"]
        "Log entries that the peer lacks, for shards that this node leads.";
    ELECTIONS Counter "codeq_raft_elections_total" ["cause", "result"]
        "Elections that this node started, for all shards.";
    OUTAGE Histogram "codeq_raft_outage_seconds" []
        "Time from the last contact with the previous leader until this node accepted writes as the new one.";
    LEADER_CHANGES Counter "codeq_raft_leader_changes_total" []
        "Leader changes seen since the process started, for all shards.";
    EVENTS_LOST Counter "codeq_events_lost_total" [] "Cluster events that could not be written to the event file.";
    BUILD_INFO Gauge "codeq_build_info" ["version", "commit"]
        "Version and commit of the running build. The value is always 1.";
    BUILD_DEVELOPMENT Gauge "codeq_build_development" []
        "1 if the program was built without `--release`, which makes it several times slower. Otherwise 0.";
    SETTINGS_OVERRIDDEN Gauge "codeq_settings_overridden" []
        "Settings of this node with the scope cluster that are not in force, because a leader has other values.";
    ALARMS Gauge "codeq_alarms" ["kind"] "Members with an active alarm, as seen by this node.";
    BACKUP_AGE Gauge "codeq_backup_age_seconds" []
        "Time since the last automatic backup in the backup directory. Absent without such a directory.";
    CERTIFICATE_LEFT Gauge "codeq_certificate_left_seconds" ["port"]
        "Time until this node's certificate for the port expires. Negative after that. Absent without a certificate.";
    RESIDENT_MEMORY Gauge "process_resident_memory_bytes" [] "Resident memory of the process, with its code.";
    VIRTUAL_MEMORY Gauge "process_virtual_memory_bytes" [] "Size of the address space of the process.";
    OPEN_FDS Gauge "process_open_fds" [] "Open file descriptors.";
    MAX_FDS Gauge "process_max_fds" [] "Maximum number of open file descriptors.";
    CPU Counter "process_cpu_seconds_total" [] "CPU time of the process, in user and system mode.";
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Goal: names are unique, start with `codeq_` or with the standard `process_`, and end with `_total` if and only
    /// if the metric is a counter.
    #[test]
    fn names_keep_the_rules_of_the_format() {
        let names: BTreeSet<&str> = FAMILIES.iter().map(|family| family.name).collect();
        assert_eq!(names.len(), FAMILIES.len());
        for Family { name, kind, labels, help } in FAMILIES {
            assert!((name.starts_with("codeq_") || name.starts_with("process_")) && help.ends_with('.'), "{name}");
            assert_eq!(*kind == Kind::Counter, name.ends_with("_total"), "{name}");
            assert!(!labels.contains(&"le"), "{name}: `le` is added to buckets automatically");
        }
    }
}

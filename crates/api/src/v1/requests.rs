//! Request bodies. The routes check required fields and ranges.

use serde_json::value::RawValue;

use crate::json::{Any, Int, Seconds, Text};
use crate::json_object;

json_object! {
    /// A new task.
    pub struct CreateBody<'a> {
        /// Name of the queue.
        command: Text<'a> = "command",
        /// Any JSON value.
        payload: Any<'a> = "payload",
        /// Time at which the task becomes ready, in RFC 3339 format. Takes precedence over `delay`.
                run_at: Text<'a> = "runAt",
                /// Delay until the task becomes ready.
                delay: Seconds = "delaySeconds",
                /// URL to notify when the task finishes.
                webhook: Text<'a> = "webhook",
                /// Key with which a repeated request returns the first task.
        idempotency_key: Text<'a> = "idempotencyKey",
        /// 0 to 9.
        priority: Int = "priority",
                /// Maximum number of deliveries.
        max_attempts: Int = "maxAttempts",
        /// Delays between the attempts: an object with the members of `backoff` in the policy of a queue.
        retry: &'a RawValue = "retry",
        /// Time from which no worker gets the task, in RFC 3339 format. Takes precedence over `expires_in`.
        expires_at: Text<'a> = "expiresAt",
        /// The same as a time from now.
        expires_in: Seconds = "expiresInSeconds",
        /// Maximum duration of an attempt, including extensions of its lease.
        attempt_timeout: Seconds = "attemptTimeoutSeconds",
        /// Names with values, for searches.
        labels: &'a RawValue = "labels",
        /// `window`, `untilEnded` or `replace`.
        idempotency_mode: Text<'a> = "idempotencyMode",
        /// Tasks of the queue with the same ordering key run one after the other.
        ordering_key: Text<'a> = "orderingKey",
        /// The fairness keys of a queue share its workers.
        fairness_key: Text<'a> = "fairnessKey",
        /// Only in a batch, see [`PartBody`].
        name: &'a RawValue = "name",
        /// Only in a batch, see [`PartBody`].
        depends_on: &'a RawValue = "dependsOn",
        /// Refused, as are the following fields. See [`Misplaced`](super::Misplaced).
        batch_id: &'a RawValue = "batchId",
        /// A field of schedules.
        cron: &'a RawValue = "cron",
        /// A field of schedules.
        interval: &'a RawValue = "intervalSeconds",
        /// A field of codeQ.
        task_id: &'a RawValue = "taskId",
        /// A field of codeQ.
        deduplication_key: &'a RawValue = "deduplicationKey",
        ..unknown
    }
}

json_object! {
    /// Several new tasks.
    pub struct CreateBatchBody<'a> {
        /// The tasks.
        tasks: Vec<CreateBody<'a>> = "tasks",
        /// Refused: a field of [`BatchBody`].
        callbacks: &'a RawValue = "callbacks",
        ..unknown
    }
}

json_object! {
    /// A claim of one or more tasks.
    pub struct ClaimBody<'a> {
        /// Name of a queue. The same as `commands` with a single name.
        command: Text<'a> = "command",
        /// Names of queues. If absent or empty, all queues that the token allows.
        commands: Vec<Text<'a>> = "commands",
        /// Duration of the lease.
        lease: Seconds = "leaseSeconds",
        /// Maximum time to wait for a task.
        wait: Seconds = "waitSeconds",
        /// `request` or `priority`.
        order: Text<'a> = "order",
        /// Name of the process, if several have the same token.
        instance: Text<'a> = "instance",
        /// Maximum number of tasks. Only in a batch claim.
        count: Int = "count",
    }
}

json_object! {
    /// An extension of a lease.
        pub struct HeartbeatBody<'a> {
            /// New duration of the lease, from now.
            extend: Seconds = "extendSeconds",
            /// Lease token.
        lease_token: Text<'a> = "leaseToken",
        /// The completed part of the task in percent, 0 to 100.
        progress: f64 = "progress",
        /// A remark about the progress.
        progress_text: Text<'a> = "progressText",
    }
}

json_object! {
    /// The release of a claimed task. The attempt is not counted.
        pub struct ReleaseBody<'a> {
            /// Lease token.
        lease_token: Text<'a> = "leaseToken",
        /// Delay until the task becomes ready.
        delay: Seconds = "delaySeconds",
        ..unknown
    }
}

json_object! {
    /// A failed attempt.
    pub struct NackBody<'a> {
        /// Delay until the next attempt. If absent or negative, the backoff policy applies.
                delay: Seconds = "delaySeconds",
                /// Reason of the failure.
                reason: Text<'a> = "reason",
                /// Lease token.
        lease_token: Text<'a> = "leaseToken",
        ..unknown
    }
}

json_object! {
    /// The result of a task.
        pub struct ResultBody<'a> {
            /// Id of the task. Only in a batch.
        task_id: Text<'a> = "taskId",
        /// `COMPLETED` or `FAILED`.
        status: Text<'a> = "status",
        /// Any JSON value. `null` means no result.
        result: &'a RawValue = "result",
        /// Error message. Required with `FAILED`.
                error: Text<'a> = "error",
                /// Lease token.
        lease_token: Text<'a> = "leaseToken",
        /// With `FAILED`: the attempt failed, and the task can be retried.
        retryable: bool = "retryable",
        /// With `retryable`: delay until the next attempt, as in [`NackBody`].
        delay: Seconds = "delaySeconds",
        /// Files of the result.
        artifacts: Vec<ArtifactBody<'a>> = "artifacts",
        ..unknown
    }
}

json_object! {
    /// An artifact of a result.
    pub struct ArtifactBody<'a> {
        /// Name, with parts separated by slashes.
        name: Text<'a> = "name",
        /// Where it is stored. Takes precedence over the content.
        url: Text<'a> = "url",
        /// Content in Base64.
        content: Text<'a> = "contentBase64",
        /// Media type.
        content_type: Text<'a> = "contentType",
    }
}

json_object! {
    /// The results of several tasks.
    pub struct ResultBatchBody<'a> {
        /// The results.
        results: Vec<ResultBody<'a>> = "results",
    }
}

json_object! {
    /// The cancellation of a task.
        pub struct CancelBody<'a> {
            /// Reason of the cancellation.
            reason: Text<'a> = "reason",
            /// Whether to cancel the task even if a worker holds it.
        force: bool = "force",
        ..unknown
    }
}

json_object! {
    /// The redrive of a finished task.
        pub struct RedriveBody<'a> {
            /// Whether to `reset` or `keep` the number of attempts.
            attempts: Text<'a> = "attempts",
            /// Delay until the task becomes ready.
            delay: Seconds = "delaySeconds",
            /// New priority.
            priority: Int = "priority",
            /// New payload: any JSON value except `null`.
        payload: &'a RawValue = "payload",
        ..unknown
    }
}

json_object! {
    /// Extensions of several leases.
    pub struct HeartbeatBatchBody<'a> {
        /// The extensions.
                heartbeats: Vec<HeartbeatItem<'a>> = "heartbeats",
        ..unknown
    }
}

json_object! {
    /// An extension in a batch.
        pub struct HeartbeatItem<'a> {
            /// Id of the task.
            task_id: Text<'a> = "taskId",
            /// New duration of the lease, from now.
            extend: Seconds = "extendSeconds",
            /// Lease token.
        lease_token: Text<'a> = "leaseToken",
        /// The completed part of the task in percent, 0 to 100.
        progress: f64 = "progress",
        /// A remark about the progress.
        progress_text: Text<'a> = "progressText",
        ..unknown
    }
}

json_object! {
    /// Changes to a waiting task.
    pub struct EditBody<'a> {
        /// 0 to 9.
        priority: Int = "priority",
        /// Time at which the task becomes ready, in RFC 3339 format. Takes precedence over `delay`.
                run_at: Text<'a> = "runAt",
                /// Delay until the task becomes ready.
                delay: Seconds = "delaySeconds",
                /// Any JSON value except `null`.
                payload: &'a RawValue = "payload",
                /// Maximum number of deliveries.
                max_attempts: Int = "maxAttempts",
                /// URL to notify when the task finishes.
        webhook: Text<'a> = "webhook",
        ..unknown
    }
}

json_object! {
    /// A subscription to queues.
    pub struct SubscribeBody<'a> {
        /// URL to notify.
        callback_url: Text<'a> = "callbackUrl",
        /// Names of queues, or `*` for all. If absent or empty, all queues that the token allows.
        event_types: Vec<Text<'a>> = "eventTypes",
        /// Duration of the subscription.
        length: Seconds = "ttlSeconds",
        /// `fanout`, `group` or `hash`.
        mode: Text<'a> = "deliveryMode",
        /// Name of the group. Required with `group`.
        group: Text<'a> = "groupId",
        /// Minimum time between two notifications.
        min_interval: Seconds = "minIntervalSeconds",
    }
}

json_object! {
    /// A schedule.
    pub struct ScheduleBody<'a> {
        /// Cron expression.
        cron: Text<'a> = "cron",
        /// Time between two runs. Instead of `cron`.
        interval: Seconds = "intervalSeconds",
        /// Name of the time zone of `cron`.
        time_zone: Text<'a> = "timeZone",
        /// `once`, `all` or `skip`.
        missed: Text<'a> = "missed",
        /// The task to create: a [`CreateBody`].
        task: &'a RawValue = "task",
        ..unknown
    }
}

json_object! {
    /// What the task of a batch has in addition to a [`CreateBody`].
    pub struct PartBody<'a> {
        /// Name by which later tasks depend on it.
        name: Text<'a> = "name",
        /// Names of the tasks that must complete first.
        depends_on: Vec<Text<'a>> = "dependsOn",
    }
}

json_object! {
    /// A batch.
    pub struct BatchBody<'a> {
        /// The tasks: a [`CreateBody`] and a [`PartBody`] each.
        tasks: Vec<&'a RawValue> = "tasks",
        /// The callback tasks: a [`CallbacksBody`].
        callbacks: &'a RawValue = "callbacks",
        /// Whether tasks can be added later.
        open: bool = "open",
        ..unknown
    }
}

json_object! {
    /// The callback tasks of a batch: a [`CreateBody`] each.
    pub struct CallbacksBody<'a> {
        /// When no task runs or can start.
        ended: &'a RawValue = "ended",
        /// When all tasks have completed.
        succeeded: &'a RawValue = "succeeded",
        /// When a task has failed or is dead.
        died: &'a RawValue = "died",
        ..unknown
    }
}

json_object! {
    /// More tasks of a batch.
    pub struct AddTasksBody<'a> {
        /// The tasks, as in [`BatchBody`].
        tasks: Vec<&'a RawValue> = "tasks",
        /// Whether no tasks can be added later.
        seal: bool = "seal",
        ..unknown
    }
}

json_object! {
    /// The extension of a subscription.
    pub struct RenewBody<'a> {
        /// Duration of the subscription, from now.
        length: Seconds = "ttlSeconds",
    }
}

json_object! {
    /// A sign-in to the dashboard.
    pub struct SignInBody<'a> {
        /// The token.
        token: Text<'a> = "token",
        ..unknown
    }
}

json_object! {
    /// An empty body.
    pub struct NoBody<'a> {
        ..unknown
    }
}

json_object! {
    /// The deletion of ended tasks.
    pub struct CleanupBody<'a> {
        /// Maximum number of tasks.
        limit: Int = "limit",
        /// The retention time of the tasks ends at this time or earlier.
        before: Text<'a> = "before",
        ..unknown
    }
}

json_object! {
    /// The pause of a queue.
        pub struct PauseBody<'a> {
            /// Reason of the pause.
            reason: Text<'a> = "reason",
            /// Duration of the pause. If absent, the queue stays paused until it is resumed.
        duration: Seconds = "durationSeconds",
        ..unknown
    }
}

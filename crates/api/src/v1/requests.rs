//! Request bodies. Their attributes describe required fields and ranges; the services check them.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::value::RawValue;

use crate::json::{self, Any, Int, Seconds, Text};
use crate::time::Time;
use crate::v1::limits::{
    ARTIFACTS_MAX, ATTEMPT_SECONDS_MAX, BATCH_ITEMS_MAX, CLAIM_COUNT_MAX, COMMANDS_MAX, INSTANCE_PATTERN,
    INTERVAL_SECONDS_MAX, PAUSE_SECONDS_MAX, PERCENT_MAX, PRIORITY_MAX, TASK_KEY_BYTES_MAX,
};
use crate::v1::task::{Backoff, IdempotencyMode, Labels, QueueName};
use crate::{json_enum, json_object};

json_object! {
    /// A new task.
    #[schemars(rename = "NewTask")]
    pub struct CreateBody<'a> {
        /// Name of the queue.
        #[schemars(with = "QueueName")]
        command: Text<'a> = "command",
        /// Any JSON value.
        #[schemars(required)]
        payload: Any<'a> = "payload",
        /// Time at which the task becomes ready. Takes precedence over `delaySeconds`.
        #[schemars(with = "Option<Time>")]
        run_at: Text<'a> = "runAt",
        /// Delay until the task becomes ready.
        #[schemars(range(min = 0))]
        delay: Seconds = "delaySeconds",
        /// URL to notify when the task finishes.
        webhook: Text<'a> = "webhook",
        /// Key with which a repeated request returns the first task.
        idempotency_key: Text<'a> = "idempotencyKey",
        /// 9 is claimed first. Less than 0 counts as 0, and more than 9 as 9.
        priority: Int = "priority",
        /// Maximum number of deliveries. 0 or less: the default (`queue.maxAttempts`). More than 1000000 counts as
        /// that.
        max_attempts: Int = "maxAttempts",
        /// Delays between the attempts. Absent members have the values of the queue.
        #[schemars(with = "Option<Backoff>")]
        retry: &'a RawValue = "retry",
        /// Time from which no worker gets the task. Takes precedence over `expiresInSeconds`.
        #[schemars(with = "Option<Time>")]
        expires_at: Text<'a> = "expiresAt",
        /// Time from now after which no worker gets the task.
        #[schemars(extend("exclusiveMinimum" = 0))]
        expires_in: Seconds = "expiresInSeconds",
        /// Maximum duration of an attempt, including extensions of its lease.
        #[schemars(range(min = 1, max = ATTEMPT_SECONDS_MAX))]
        attempt_timeout: Seconds = "attemptTimeoutSeconds",
        /// Names with values, for searches.
        #[schemars(with = "Option<Labels<'a>>")]
        labels: &'a RawValue = "labels",
        /// How long the idempotency key is bound.
        #[schemars(with = "Option<IdempotencyMode>")]
        idempotency_mode: Text<'a> = "idempotencyMode",
        /// A key of a producer session, for a task with an `idempotencyMode` other than `window`. It keeps a repeated
        /// or late request from replacing a newer task.
        session_key: Text<'a> = "sessionKey",
        /// Tasks of the queue with the same ordering key run one after the other.
        #[schemars(length(max = TASK_KEY_BYTES_MAX))]
        ordering_key: Text<'a> = "orderingKey",
        /// The fairness keys of a queue share its workers.
        #[schemars(length(max = TASK_KEY_BYTES_MAX))]
        fairness_key: Text<'a> = "fairnessKey",
        /// Only in a batch, see [`PartBody`](super::PartBody).
        #[schemars(skip)]
        name: &'a RawValue = "name",
        /// Only in a batch, see [`PartBody`](super::PartBody).
        #[schemars(skip)]
        depends_on: &'a RawValue = "dependsOn",
        /// Only in a batch, see [`PartBody`](super::PartBody).
        #[schemars(skip)]
        depends_on_all: &'a RawValue = "dependsOnAll",
        /// Only in a batch, see [`PartBody`](super::PartBody).
        #[schemars(skip)]
        if_failed: &'a RawValue = "ifFailed",
        /// Refused, as are the following fields. See [`Misplaced`](super::Misplaced).
        #[schemars(skip)]
        batch_id: &'a RawValue = "batchId",
        /// A field of schedules.
        #[schemars(skip)]
        cron: &'a RawValue = "cron",
        /// A field of schedules.
        #[schemars(skip)]
        interval: &'a RawValue = "intervalSeconds",
        /// A field of codeQ.
        #[schemars(skip)]
        task_id: &'a RawValue = "taskId",
        /// A field of codeQ.
        #[schemars(skip)]
        deduplication_key: &'a RawValue = "deduplicationKey",
        ..unknown
    }
}

json_object! {
    /// Several new tasks.
    #[schemars(rename = "NewTasks")]
    pub struct CreateBatchBody<'a> {
        /// The tasks.
        #[schemars(required, length(min = 1, max = BATCH_ITEMS_MAX))]
        tasks: Vec<CreateBody<'a>> = "tasks",
        /// Refused: a field of [`BatchBody`].
        #[schemars(skip)]
        callbacks: &'a RawValue = "callbacks",
        ..unknown
    }
}

json_object! {
    /// A task whose last attempt has failed in another cluster.
    #[schemars(rename = "ImportedTask")]
    pub struct ImportedBody<'a> {
        /// The task. A dead letter has no `runAt`, `delaySeconds` or `idempotencyMode`.
        #[schemars(required)]
        task: CreateBody<'a> = "task",
        /// Whether it is a dead letter. Otherwise it waits for its next attempt, and holds up its ordering key.
        dead: bool = "dead",
        /// Number of its attempts. The server limits it by `maxAttempts`, and counts less than 0 as 0.
        attempts: Int = "attempts",
        /// Error of its last attempt. The server cuts the middle of a long one.
        error: Text<'a> = "error",
        /// Class of the exception. The task keeps 256 bytes.
        error_type: Text<'a> = "errorType",
        /// Stack trace of the exception. The server cuts the middle of a long one.
        error_stack: Text<'a> = "errorStack",
        ..unknown
    }
}

json_object! {
    /// Retries and dead letters of another cluster.
    #[schemars(rename = "ImportedTasks")]
    pub struct ImportBody<'a> {
        /// The tasks.
        #[schemars(required, length(min = 1, max = BATCH_ITEMS_MAX))]
        tasks: Vec<ImportedBody<'a>> = "tasks",
        ..unknown
    }
}

json_object! {
    /// A claim of one or more tasks.
    #[schemars(rename = "Claim")]
    pub struct ClaimBody<'a> {
        /// Name of a queue. The same as `commands` with a single name.
        command: Text<'a> = "command",
        /// Names of queues. If absent or empty, all queues that the token allows.
        #[schemars(with = "Option<Vec<QueueName>>", length(max = COMMANDS_MAX))]
        commands: Vec<Text<'a>> = "commands",
        /// Duration of the lease, held within `queue.lease.min` and `queue.lease.max`. 0 or less: the default.
        lease: Seconds = "leaseSeconds",
        /// Maximum time to wait for a task. More than 30 counts as 30.
        wait: Seconds = "waitSeconds",
        /// Whether the order of `commands` or the priority decides between queues.
        #[schemars(with = "Option<ClaimOrder>")]
        order: Text<'a> = "order",
        /// Name of the process, if several have the same token. `maxConsumers` counts it.
        #[schemars(pattern(INSTANCE_PATTERN))]
        instance: Text<'a> = "instance",
        /// Number of tasks that the worker starts at once. The others are prefetched, until it reports their start. A
        /// task is not prefetched if a limit counts its lease. With this field, `attemptTimeoutSeconds` of each task
        /// includes the time limit of its queue.
        #[schemars(range(min = 0))]
        free_slots: Int = "freeSlots",
        /// Maximum number of tasks. Only in a batch claim.
        #[schemars(skip)]
        count: Int = "count",
    }
}

json_object! {
    /// An extension of a lease.
    #[schemars(rename = "Heartbeat")]
    pub struct HeartbeatBody<'a> {
        /// New duration of the lease, from now.
        extend: Seconds = "extendSeconds",
        /// Lease token.
        lease_token: Text<'a> = "leaseToken",
        /// The completed part of the task in percent. Rounded down.
        #[schemars(range(min = 0, max = PERCENT_MAX))]
        progress: f64 = "progress",
        /// A remark about the progress.
        progress_text: Text<'a> = "progressText",
    }
}

json_object! {
    /// Values that an attempt saves for later ones.
    #[schemars(rename = "SaveState", deny_unknown_fields)]
    pub struct SaveBody<'a> {
        /// Lease token.
        lease_token: Text<'a> = "leaseToken",
        /// The values by name. Each replaces an earlier value with its name.
        #[schemars(required, with = "serde_json::Map<String, serde_json::Value>")]
        state: &'a RawValue = "state",
        ..unknown
    }
}

json_object! {
    /// Text for the log of an attempt.
    #[schemars(rename = "AppendLog", deny_unknown_fields)]
    pub struct LogBody<'a> {
        /// Lease token.
        lease_token: Text<'a> = "leaseToken",
        /// The text, with its line breaks. At most 16 KiB.
        #[schemars(required)]
        text: Text<'a> = "text",
        /// The number of bytes that the attempt has logged before this text. With it, a repetition has no effect.
        #[schemars(range(min = 0))]
        offset: Int = "offset",
        ..unknown
    }
}

json_object! {
    /// The release of a claimed task. The attempt is not counted.
    #[schemars(rename = "Abandon")]
    pub struct ReleaseBody<'a> {
        /// Lease token.
        lease_token: Text<'a> = "leaseToken",
        /// Delay until the task becomes ready.
        #[schemars(range(min = 0))]
        delay: Seconds = "delaySeconds",
        ..unknown
    }
}

json_object! {
    /// A failed attempt.
    #[schemars(rename = "Nack")]
    pub struct NackBody<'a> {
        /// Delay until the next attempt. If absent or negative, the backoff policy applies.
        delay: Seconds = "delaySeconds",
        /// Reason of the failure.
        reason: Text<'a> = "reason",
        /// Class of the exception that ended the attempt. The task keeps 256 bytes.
        error_type: Text<'a> = "errorType",
        /// Stack trace of the exception. The server cuts the middle of a long one.
        error_stack: Text<'a> = "errorStack",
        /// Lease token.
        lease_token: Text<'a> = "leaseToken",
        ..unknown
    }
}

json_object! {
    /// The result of a task.
    #[schemars(rename = "Result")]
    pub struct ResultBody<'a> {
        /// Id of the task. Only in a batch.
        task_id: Text<'a> = "taskId",
        /// `COMPLETED` or `FAILED`.
        #[schemars(required)]
        status: Text<'a> = "status",
        /// Any JSON value. `null` means no result.
        result: &'a RawValue = "result",
        /// Error message. Required with `FAILED`.
        error: Text<'a> = "error",
        /// With `FAILED`: class of the exception that ended the attempt. The task keeps 256 bytes.
        error_type: Text<'a> = "errorType",
        /// Stack trace of the exception. The server cuts the middle of a long one.
        error_stack: Text<'a> = "errorStack",
        /// Lease token.
        lease_token: Text<'a> = "leaseToken",
        /// With `FAILED`: the attempt failed, and the task can be retried.
        retryable: bool = "retryable",
        /// With `retryable`: delay until the next attempt. If absent or negative, the backoff policy applies.
        delay: Seconds = "delaySeconds",
        /// Files of the result.
        #[schemars(length(max = ARTIFACTS_MAX))]
        artifacts: Vec<ArtifactBody<'a>> = "artifacts",
        ..unknown
    }
}

json_object! {
    /// An artifact of a result.
    #[schemars(rename = "NewArtifact")]
    pub struct ArtifactBody<'a> {
        /// Name, with parts separated by slashes.
        #[schemars(required)]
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
    #[schemars(rename = "Results")]
    pub struct ResultBatchBody<'a> {
        /// The results.
        #[schemars(with = "Vec<ResultItem<'a>>", length(min = 1, max = BATCH_ITEMS_MAX))]
        results: Vec<ResultBody<'a>> = "results",
    }
}

json_object! {
    /// The cancellation of a task.
    #[schemars(rename = "Cancel", deny_unknown_fields)]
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
    #[schemars(rename = "Redrive", deny_unknown_fields)]
    pub struct RedriveBody<'a> {
        /// Whether to `reset` or `keep` the number of attempts.
        #[schemars(with = "Option<RedriveAttempts>")]
        attempts: Text<'a> = "attempts",
        /// Delay until the task becomes ready.
        #[schemars(range(min = 0))]
        delay: Seconds = "delaySeconds",
        /// New priority.
        priority: Int = "priority",
        /// New payload: any JSON value except `null`.
        payload: &'a RawValue = "payload",
        /// Whether to `keep` or `clear` the saved state. By default, it is cleared if the payload changes.
        #[schemars(with = "Option<SavedStateChoice>")]
        saved_state: Text<'a> = "savedState",
        /// Whether to ignore unique keys, ordering keys, the size of the payload and the state of the batch.
        force: bool = "force",
        ..unknown
    }
}

json_object! {
    /// Extensions of several leases.
    #[schemars(rename = "Heartbeats", deny_unknown_fields)]
    pub struct HeartbeatBatchBody<'a> {
        /// The extensions.
        #[schemars(required, length(min = 1, max = BATCH_ITEMS_MAX))]
        heartbeats: Vec<HeartbeatItem<'a>> = "heartbeats",
        ..unknown
    }
}

json_object! {
    /// An extension in a batch.
    #[schemars(deny_unknown_fields)]
    pub struct HeartbeatItem<'a> {
        /// Id of the task.
        #[schemars(required)]
        task_id: Text<'a> = "taskId",
        /// New duration of the lease, from now.
        extend: Seconds = "extendSeconds",
        /// Lease token.
        lease_token: Text<'a> = "leaseToken",
        /// The completed part of the task in percent. Rounded down.
        #[schemars(range(min = 0, max = PERCENT_MAX))]
        progress: f64 = "progress",
        /// A remark about the progress.
        progress_text: Text<'a> = "progressText",
        ..unknown
    }
}

json_object! {
    /// Changes to a waiting task.
    #[schemars(rename = "Edit", deny_unknown_fields)]
    pub struct EditBody<'a> {
        /// 9 is claimed first.
        #[schemars(range(min = 0, max = PRIORITY_MAX))]
        priority: Int = "priority",
        /// Time at which the task becomes ready. Takes precedence over `delaySeconds`.
        #[schemars(with = "Option<Time>")]
        run_at: Text<'a> = "runAt",
        /// Delay until the task becomes ready.
        #[schemars(range(min = 0))]
        delay: Seconds = "delaySeconds",
        /// Any JSON value except `null`.
        payload: &'a RawValue = "payload",
        /// Maximum number of deliveries.
        #[schemars(range(min = 1))]
        max_attempts: Int = "maxAttempts",
        /// URL to notify when the task finishes.
        webhook: Text<'a> = "webhook",
        /// Whether to `keep` or `clear` the saved state. By default, it is cleared if the payload changes.
        #[schemars(with = "Option<SavedStateChoice>")]
        saved_state: Text<'a> = "savedState",
        ..unknown
    }
}

json_object! {
    /// A subscription to queues.
    #[schemars(rename = "Subscribe")]
    pub struct SubscribeBody<'a> {
        /// URL to notify.
        #[schemars(required)]
        callback_url: Text<'a> = "callbackUrl",
        /// Names of queues, or `*` for all. If absent or empty, all queues that the token allows.
        #[schemars(length(max = COMMANDS_MAX))]
        event_types: Vec<Text<'a>> = "eventTypes",
        /// Duration of the subscription, held within 10 seconds and 24 hours. If absent, `subscriptions.ttl`.
        length: Seconds = "ttlSeconds",
        /// Which subscribers a notification reaches.
        #[schemars(with = "Option<DeliveryMode>")]
        mode: Text<'a> = "deliveryMode",
        /// Name of the group. Required with `group`.
        group: Text<'a> = "groupId",
        /// Minimum time between two notifications. If absent, `subscriptions.minInterval`.
        min_interval: Seconds = "minIntervalSeconds",
    }
}

json_object! {
    /// A schedule.
    #[schemars(rename = "NewSchedule", deny_unknown_fields)]
    pub struct ScheduleBody<'a> {
        /// Cron expression.
        cron: Text<'a> = "cron",
        /// Time between two runs. Instead of `cron`.
        #[schemars(range(min = 1, max = INTERVAL_SECONDS_MAX))]
        interval: Seconds = "intervalSeconds",
        /// Name of the time zone of `cron`.
        time_zone: Text<'a> = "timeZone",
        /// What happens to runs that were due while the cluster was down.
        #[schemars(with = "Option<MissedRuns>")]
        missed: Text<'a> = "missed",
        /// What happens to a run while the task of the last one has not ended.
        #[schemars(with = "Option<OverlappingRuns>")]
        overlap: Text<'a> = "overlap",
        /// Whether each run starts a batch, to which its task can add. `overlap` then covers the whole batch.
        batch: bool = "batch",
        /// No run is earlier. The interval of a new schedule counts from this time.
        #[schemars(with = "Option<Time>")]
        start_at: Text<'a> = "startAt",
        /// An interval always counts from `startAt`, so `false` is refused.
        counts_from_start: bool = "countsFromStart",
        /// No run is later.
        #[schemars(with = "Option<Time>")]
        end_at: Text<'a> = "endAt",
        /// The task to create.
        #[schemars(with = "ScheduledTask")]
        task: &'a RawValue = "task",
        ..unknown
    }
}

json_object! {
    /// The extension of a subscription.
    #[schemars(rename = "Renew")]
    pub struct RenewBody<'a> {
        /// Duration of the subscription, from now.
        length: Seconds = "ttlSeconds",
    }
}

json_object! {
    /// A sign-in to the dashboard.
    #[schemars(rename = "SignIn", deny_unknown_fields)]
    pub struct SignInBody<'a> {
        /// The token.
        #[schemars(required)]
        token: Text<'a> = "token",
        ..unknown
    }
}

json_object! {
    /// The start of a single sign-on.
    #[schemars(rename = "SsoStart", deny_unknown_fields)]
    pub struct SsoStartBody<'a> {
        /// Whether the identity provider must ask for an account, even if the user is signed in there.
        ask_for_account: bool = "askForAccount",
        ..unknown
    }
}

json_object! {
    /// The end of a single sign-on.
    #[schemars(rename = "SsoFinish", deny_unknown_fields)]
    pub struct SsoFinishBody<'a> {
        /// The query with which the identity provider has sent the browser back, without the question mark.
        #[schemars(required)]
        query: Text<'a> = "query",
        ..unknown
    }
}

json_object! {
    /// An empty body.
    #[schemars(rename = "Nothing", deny_unknown_fields)]
    pub struct NoBody<'a> {
        ..unknown
    }
}

json_object! {
    /// The deletion of ended tasks.
    #[schemars(rename = "Cleanup", deny_unknown_fields)]
    pub struct CleanupBody<'a> {
        /// Maximum number of tasks.
        limit: Int = "limit",
        /// The retention time of the tasks ends at this time or earlier.
        before: Text<'a> = "before",
        /// Instead of `before`: the tasks ended at least this long ago, whatever their retention time. Kept tasks then
        /// count for `limit` too.
        older_than: Seconds = "olderThanSeconds",
        /// With `olderThanSeconds`: also delete dead letters.
        dead: bool = "dead",
        /// With `olderThanSeconds`: also delete tasks whose idempotency keys are still bound, which frees the keys.
        keyed: bool = "keyed",
        /// With `olderThanSeconds`: `nextCursor` of the previous response. The age counts from the first request.
        cursor: Text<'a> = "cursor",
        ..unknown
    }
}

json_object! {
    /// The pause of a queue.
    #[schemars(rename = "Pause", deny_unknown_fields)]
    pub struct PauseBody<'a> {
        /// Reason of the pause.
        reason: Text<'a> = "reason",
        /// Duration of the pause. If absent, the queue stays paused until it is resumed.
        #[schemars(range(max = PAUSE_SECONDS_MAX), extend("exclusiveMinimum" = 0))]
        duration: Seconds = "durationSeconds",
        ..unknown
    }
}

json_enum! {
    /// What decides between the queues of a claim.
    pub enum ClaimOrder {
        /// The first queue of the request that has a ready task.
        Request = "request",
        /// The task with the highest priority.
        Priority = "priority",
    }
}

json_enum! {
    /// What a redrive does with the number of attempts.
    pub enum RedriveAttempts {
        /// The task starts again with none.
        Reset = "reset",
        /// The earlier attempts still count.
        Keep = "keep",
    }
}

json_enum! {
    /// What an edit or a redrive does with the saved state of a task.
    pub enum SavedStateChoice {
        /// The next attempt receives it.
        Keep = "keep",
        /// All steps run again.
        Clear = "clear",
    }
}

json_enum! {
    /// What a request does if a queue or its tenant has no room for a task.
    pub enum WhenFull {
        /// The task waits for room.
        Wait = "wait",
        /// A batch gets 429, and a redrive skips the task.
        Refuse = "refuse",
    }
}

json_enum! {
    /// What a redrive in a batch does with the tasks and callbacks that have followed from the failure.
    pub enum OnRedrive {
        /// They run again, and cancelled dependents start.
        Repeat = "repeat",
        /// They keep their outcomes.
        Keep = "keep",
    }
}

json_enum! {
    /// Which subscribers a notification reaches.
    pub enum DeliveryMode {
        /// Every subscriber.
        Fanout = "fanout",
        /// One subscriber of each group.
        Group = "group",
        /// One subscriber, which changes every minute.
        Hash = "hash",
    }
}

json_enum! {
    /// What a schedule does with runs that it has missed.
    pub enum MissedRuns {
        /// It creates one task for all of them.
        Once = "once",
        /// It creates a task for each.
        All = "all",
        /// It creates no task.
        Skip = "skip",
    }
}

json_enum! {
    /// What a schedule does with a run while the task of the last one has not ended.
    pub enum OverlappingRuns {
        /// It creates the task.
        Allow = "allow",
        /// It creates no task.
        Skip = "skip",
    }
}

// The following types only describe: a parser above reads these bodies.

/// A claim of several tasks.
#[derive(Debug, JsonSchema)]
#[schemars(rename = "ClaimBatch")]
pub struct ClaimBatchBody<'a> {
    /// Maximum number of tasks.
    #[schemars(range(min = 1, max = CLAIM_COUNT_MAX))]
    pub count: Int,
    /// The other fields.
    #[schemars(flatten)]
    pub claim: ClaimBody<'a>,
}

/// The result of one of several tasks.
#[derive(Debug, JsonSchema)]
#[schemars(extend("required" = ["taskId", "status"]))]
pub struct ResultItem<'a> {
    /// The fields.
    #[schemars(flatten)]
    pub result: ResultBody<'a>,
}

/// Declares the schema of a new task that cannot have some fields of a [`CreateBody`].
macro_rules! task_without {
    ($name:ident, $description:literal, $fields:expr) => {
        #[doc = $description]
        #[derive(Debug)]
        pub struct $name;

        impl JsonSchema for $name {
            fn schema_name() -> Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(generator: &mut SchemaGenerator) -> Schema {
                new_task_without(generator, $description, &$fields)
            }
        }
    };
}

task_without!(CallbackTask, "A task that a batch creates.", ["idempotencyKey", "idempotencyMode", "sessionKey"]);
task_without!(
    ScheduledTask,
    "The task that a schedule creates.",
    ["command", "runAt", "delaySeconds", "expiresAt", "idempotencyKey", "idempotencyMode", "sessionKey"]
);

fn new_task_without(generator: &mut SchemaGenerator, description: &str, fields: &[&str]) -> Schema {
    let mut schema = CreateBody::json_schema(generator);
    if let Some(properties) = schema.get_mut("properties").and_then(|properties| properties.as_object_mut()) {
        properties.retain(|name, _| !fields.contains(&name.as_str()));
    }
    if let Some(required) = schema.get_mut("required").and_then(|required| required.as_array_mut()) {
        required.retain(|name| !fields.iter().any(|field| name == field));
    }
    schema.insert("description".into(), description.into());
    schema
}

impl<'de> json::Member<'de> for CreateBody<'de> {}
impl json::Item for CreateBody<'_> {}
impl json::Item for ImportedBody<'_> {}
impl json::Item for ArtifactBody<'_> {}
impl json::Item for HeartbeatItem<'_> {}

impl json::Item for ResultBody<'_> {
    fn inner_items(&self) -> usize {
        self.artifacts.as_ref().map_or(0, Vec::len)
    }
}

//! The limits of requests. The schemas state them, and the server checks them.

/// The highest priority. The lowest is 0.
pub const PRIORITY_MAX: u8 = 9;

/// The progress of a finished attempt.
pub const PERCENT_MAX: u8 = 100;

/// Maximum number of tasks, results or heartbeats in a request, unless the settings allow more.
pub const BATCH_ITEMS_MAX: usize = 100;

/// Maximum `count` of a claim. The settings can shorten a claim further.
pub const CLAIM_COUNT_MAX: usize = 100;

/// A claim takes no further task if its tasks would exceed this size, in bytes.
pub const CLAIM_BYTES_MAX: usize = 4 << 20;

/// Maximum number of artifacts in a result, unless the settings allow more.
pub const ARTIFACTS_MAX: usize = 20;

/// Maximum number of queues in a claim or a subscription.
pub const COMMANDS_MAX: usize = 100;

/// Maximum number of tasks that one request adds to a batch.
pub const BATCH_TASKS_MAX: usize = 10_000;

/// Maximum number of names in `dependsOn`, over all tasks of a request.
pub const BATCH_DEPENDENCIES_MAX: usize = 250_000;

/// Maximum length of the name of a batch, of a task in a batch and of a saved value, in bytes.
pub const NAME_BYTES_MAX: usize = 128;

/// Maximum number of labels of a task.
pub const LABELS_MAX: usize = 16;

/// Maximum length of the value of a label, in bytes.
pub const LABEL_VALUE_BYTES_MAX: usize = 128;

/// Maximum length of an idempotency key, in bytes.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 256;

/// Maximum length of an ordering key or a fairness key, in bytes.
pub const TASK_KEY_BYTES_MAX: usize = 128;

const DAY_SECONDS: u64 = 86_400;

/// Maximum duration of an attempt.
pub const ATTEMPT_SECONDS_MAX: u64 = 30 * DAY_SECONDS;

/// Maximum delay between two attempts.
pub const BACKOFF_SECONDS_MAX: u64 = 7 * DAY_SECONDS;

/// Maximum duration of a pause that ends by itself.
pub const PAUSE_SECONDS_MAX: u64 = 30 * DAY_SECONDS;

/// Maximum time between two runs of a schedule.
pub const INTERVAL_SECONDS_MAX: u64 = 366 * DAY_SECONDS;

/// Maximum number of schedules that an owner declares.
pub const DECLARED_SCHEDULES_MAX: usize = 1_000;

/// Maximum time between two starts under a rate.
pub const CLAIM_INTERVAL_SECONDS_MAX: u64 = 31 * DAY_SECONDS;

/// The names of queues that every server accepts.
pub const QUEUE_NAME_PATTERN: &str = "^[A-Za-z0-9._:-]{1,128}$";

/// The names of worker processes.
pub const INSTANCE_PATTERN: &str = "^[A-Za-z0-9._:-]{0,64}$";

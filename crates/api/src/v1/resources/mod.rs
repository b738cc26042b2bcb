//! The resources that clients read and administer, beside single tasks.

mod batches;
mod bulk;
mod callbacks;
mod events;
mod lists;
mod logs;
mod node;
mod queues;
mod schedules;
mod subscriptions;
mod workers;

pub use crate::v1::topic::{
    CONSUMERS_MAX, LEASE_SECONDS_MAX, LIMIT_MAX, POLICY_ATTEMPTS_MAX, RETENTION_SECONDS_MAX, WEIGHT_MAX, WEIGHTS_MAX,
    WINDOW_SECONDS_MAX,
};
pub use batches::{
    Batch, BatchCallback, BatchCallbackState, BatchCounts, BatchHold, BatchMember, BatchPage, BatchResult,
    BatchResultPage, BatchTaskPage,
};
pub use bulk::{CancelMany, Lenient, Operation, OperationHold, OperationPage, PurgeDead, PurgeQueue, RedriveMany};
pub use callbacks::{
    Callback, CallbackPage, PurgeWebhooksBody, RedeliverBody, Redelivered, WebhookSecret, WebhooksPurged,
};
pub use events::{Actor, Gap, History, HistoryEntry, QueueActor, QueueEvent, TaskEnd, TaskEvent};
pub use lists::{CleanedUp, DeadGroup, DeadGroups, ErrorVariant, TaskAndResult, TaskPage};
pub use logs::{AttemptLog, TaskLogs};
pub use node::{Setting, Settings, TokenExplanation, TokenPermission, Whoami};
pub use queues::{
    AllDepths, Depths, NewTopicPolicy, PerSecond, Queue, QueuePage, QueueSeries, ReadyAge, TopicChanges, TopicPage,
};
pub use schedules::{Blocked, LastRun, NextRun, Schedule, SchedulePage, SkippedRuns};
pub use subscriptions::{Subscribed, Subscription, Subscriptions};
pub use workers::{Worker, WorkerInstance, Workers};

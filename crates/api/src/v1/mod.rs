//! Bodies of the routes under `/v1/codeq`.

pub mod cluster;
pub mod dashboard;
pub mod limits;
mod misplaced;
mod quota;
pub mod report;
mod requests;
pub mod resources;
pub mod task;
mod topic;

pub use misplaced::Misplaced;
pub use quota::{QUOTA_BYTES_MAX, QuotaUsage, ShardUsage, TenantQuota};
pub use requests::{
    AddTasksBody, ArtifactBody, BatchBody, BatchTask, CallbackTask, CallbacksBody, CancelBody, ClaimBatchBody,
    ClaimBody, ClaimOrder, CleanupBody, CreateBatchBody, CreateBody, DeliveryMode, EditBody, HeartbeatBatchBody,
    HeartbeatBody, HeartbeatItem, MissedRuns, NackBody, NoBody, OverlappingRuns, PartBody, PauseBody, RedriveAttempts,
    RedriveBody, ReleaseBody, RenewBody, ResultBatchBody, ResultBody, ResultItem, ScheduleBody, ScheduledTask,
    SignInBody, SubscribeBody,
};
pub use topic::{TenantLimits, Topic, TopicBackoff, TopicLease, TopicLimits, TopicPolicy, TopicRetention};

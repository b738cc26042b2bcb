//! Bodies of the routes under `/v1/codeq`.

mod batch_requests;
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

pub use batch_requests::{
    AddTasksBody, BatchBody, BatchTask, CallbacksBody, ChildrenBody, DependencyBody, DependsOn, IfFailed, PartBody,
};
pub use misplaced::Misplaced;
pub use quota::{QUOTA_BYTES_MAX, QuotaUsage, ShardUsage, TenantQuota};
pub use requests::{
    ArtifactBody, CallbackTask, CancelBody, ClaimBatchBody, ClaimBody, ClaimOrder, CleanupBody, CreateBatchBody,
    CreateBody, DeliveryMode, EditBody, HeartbeatBatchBody, HeartbeatBody, HeartbeatItem, LogBody, MissedRuns,
    NackBody, NoBody, OverlappingRuns, PauseBody, RedriveAttempts, RedriveBody, ReleaseBody, RenewBody,
    ResultBatchBody, ResultBody, ResultItem, SaveBody, ScheduleBody, ScheduledTask, SignInBody, SsoFinishBody,
    SsoStartBody, SubscribeBody,
};
pub use topic::{Limits, TenantLimits, Topic, TopicBackoff, TopicLease, TopicLimits, TopicPolicy, TopicRetention};

//! Bodies of the routes under `/v1/codeq`.
//!
//! The command line reads responses with the same types, from servers of any version:
//!
//! - It ignores unknown members, and an absent member gets its default. `#[schemars(!default, deny_unknown_fields)]`
//!   keeps this tolerance out of the schema, which describes what this version sends.
//! - A member with one of a few names has a type parameter. The server writes the default type. A reader chooses text,
//!   as in `Batch<String>`, and so also accepts the names of later versions.
//! - A type that borrows is read from a `serde_json::Value`. Members with `skip_deserializing` keep their defaults.

mod attempts;
mod batch_requests;
pub mod channels;
pub mod cluster;
pub mod dashboard;
mod declaration;
pub mod limits;
mod misplaced;
mod quota;
pub mod report;
mod requests;
pub mod resources;
pub mod task;
mod topic;
pub mod usage;
pub mod values;

pub use attempts::{ResubmitBody, StartBody};
pub use batch_requests::{
    AddTasksBody, BatchBody, BatchTask, CallbacksBody, ChildBody, ChildrenBody, DependencyBody, DependsOn, IfFailed,
    PartBody, PartChoice, PartChoiceBody,
};
pub use declaration::{DeclarationBody, DeclaredSchedule, ScheduleDeclaration};
pub use misplaced::Misplaced;
pub use quota::{
    QUOTA_BYTES_MAX, QuotaUsage, ShardStorage, ShardUsage, StorageQuota, StorageUsage, Tenant, TenantList, TenantQuota,
};
pub use requests::{
    ArtifactBody, CallbackTask, CancelBody, ClaimBatchBody, ClaimBody, ClaimOrder, CleanupBody, CreateBatchBody,
    CreateBody, DeliveryMode, EditBody, HeartbeatBatchBody, HeartbeatBody, HeartbeatItem, ImportBody, ImportedBody,
    LogBody, MissedRuns, NackBody, NoBody, OnRedrive, OverlappingRuns, PauseBody, RedriveAttempts, RedriveBody,
    ReleaseBody, RenewBody, ResultBatchBody, ResultBody, ResultItem, SaveBody, SavedStateChoice, ScheduleBody,
    ScheduledTask, SignInBody, SsoFinishBody, SsoStartBody, SubscribeBody, WhenFull,
};
pub use topic::{TenantLimits, Topic, TopicBackoff, TopicLease, TopicLimits, TopicPolicy, TopicRetention};

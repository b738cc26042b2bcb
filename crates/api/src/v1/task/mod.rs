//! Tasks and results in responses.

mod fields;
mod options;
mod record;
mod result;

pub use fields::{Id, Location, PayloadEncoding, QueueName, State, Status};
pub use options::{Backoff, BackoffPolicy, Dependency, IdempotencyMode, Labels, TaskOptions, Waiting};
pub use record::Task;
pub use result::{Artifact, ResultRecord, ResultStatus};

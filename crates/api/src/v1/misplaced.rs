//! Fields that mean something for a task on other routes, or in later versions of codeQ. A task that is created without
//! their effect could run too early, twice, or under another id, so the server refuses them in every dialect.

use serde_json::value::RawValue;

use crate::json::Object;
use crate::v1::requests::CreateBody;
use crate::{Code, Problem};

/// A field that cannot take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Misplaced {
    /// `dependsOn` outside a batch.
    DependsOn,
    /// `dependsOnAll` outside a batch.
    DependsOnAll,
    /// `ifFailed` outside a batch.
    IfFailed,
    /// `batchId`.
    BatchId,
    /// `cron`.
    Cron,
    /// `intervalSeconds`.
    Interval,
    /// `callbacks` in a request for several tasks.
    Callbacks,
    /// codeQ's `taskId`.
    TaskId,
    /// codeQ's `deduplicationKey`.
    DeduplicationKey,
}

impl Misplaced {
    fn name(self) -> &'static str {
        match self {
            Misplaced::DependsOn => "dependsOn",
            Misplaced::DependsOnAll => "dependsOnAll",
            Misplaced::IfFailed => "ifFailed",
            Misplaced::BatchId => "batchId",
            Misplaced::Cron => "cron",
            Misplaced::Interval => "intervalSeconds",
            Misplaced::Callbacks => "callbacks",
            Misplaced::TaskId => "taskId",
            Misplaced::DeduplicationKey => "deduplicationKey",
        }
    }

    /// Returns the refusal of the field.
    pub fn problem(self) -> Box<Problem> {
        let advice = match self {
            Misplaced::DependsOn | Misplaced::DependsOnAll | Misplaced::IfFailed | Misplaced::Callbacks => {
                "takes effect only in a batch; use POST /v1/codeq/batches"
            }
            Misplaced::BatchId => "cannot be set; use POST /v1/codeq/batches/{id}/tasks to add a task to a batch",
            Misplaced::Cron | Misplaced::Interval => {
                "is a field of a schedule, not of a task; see PUT /v1/codeq/schedules/{command}/{name}"
            }
            Misplaced::TaskId => "is not supported: the server chooses the id; use idempotencyKey to find a task again",
            Misplaced::DeduplicationKey => "is not supported; use idempotencyKey with an idempotencyMode",
        };
        Box::new(Problem::new(Code::InvalidField, format!("{} {advice}", self.name())).field(self.name()))
    }

    /// Refuses the field if it has a value. An empty text or list counts as absent.
    ///
    /// # Errors
    /// The field has a value.
    pub fn check(self, value: Option<&RawValue>) -> Result<(), Box<Problem>> {
        match value.map(RawValue::get) {
            None | Some("\"\"" | "[]") => Ok(()),
            Some(_) => Err(self.problem()),
        }
    }
}

impl CreateBody<'_> {
    /// Refuses the fields that no new task can have, and names that resemble them or those of dependencies.
    ///
    /// # Errors
    /// The task has such a field.
    pub fn check_misplaced(&self) -> Result<(), Box<Problem>> {
        let fields = [
            (Misplaced::DependsOn, None),
            (Misplaced::DependsOnAll, None),
            (Misplaced::IfFailed, None),
            (Misplaced::BatchId, self.batch_id),
            (Misplaced::Cron, self.cron),
            (Misplaced::Interval, self.interval),
            (Misplaced::TaskId, self.task_id),
            (Misplaced::DeduplicationKey, self.deduplication_key),
        ];
        for (field, value) in fields {
            field.check(value)?;
            if let Some(mistake) = self.mistakes().iter().find(|mistake| mistake.right == field.name()) {
                return Err(mistake.problem());
            }
        }
        Ok(())
    }
}

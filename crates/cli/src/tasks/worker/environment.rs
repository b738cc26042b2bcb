//! What a program learns about its task besides the payload.

use std::ffi::OsString;
use std::io::{self, Write};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Result;
use client::Job;
use serde::Serialize;
use serde_json::value::RawValue;
use tempfile::NamedTempFile;

/// The environment of one attempt. Dropping it deletes its file.
pub(super) struct TaskEnvironment {
    /// A variable without a value is removed, so that a program does not inherit it from the worker.
    pub(super) variables: Vec<(&'static str, Option<OsString>)>,
    _dependencies: Option<NamedTempFile>,
}

/// An element of `dependsOn`, as the API shows it.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Dependency {
    name: String,
    task_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    result_omitted: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    error: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    skipped: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    child_batch_id: String,
}

impl TaskEnvironment {
    /// Fails if the file of the task's dependencies cannot be written.
    pub(super) fn of(job: &Job) -> Result<TaskEnvironment> {
        let (task, dependencies) = (job.task(), dependencies(job));
        // Results can be larger than a variable may be.
        let dependencies = (!dependencies.is_empty()).then(|| write(&dependencies)).transpose()?;
        // No program can be started with a zero byte in its environment.
        let text = |text: &str| (!text.is_empty()).then(|| OsString::from(text.replace('\0', " ")));
        let time = |time: Option<SystemTime>| time.map(rfc3339).map(OsString::from);
        let labels = (!task.labels.is_empty()).then(|| serde_json::to_string(&task.labels)).transpose()?;
        let variables = vec![
            ("CODEQ_TASK_ID", text(&task.id)),
            ("CODEQ_TASK_COMMAND", text(&task.command)),
            ("CODEQ_TASK_ATTEMPT", text(&task.attempts.to_string())),
            ("CODEQ_TASK_MAX_ATTEMPTS", text(&task.max_attempts.to_string())),
            ("CODEQ_TASK_PRIORITY", text(&task.priority.to_string())),
            ("CODEQ_TASK_TENANT", text(&task.tenant_id)),
            ("CODEQ_TASK_CREATED_AT", time(Some(task.created_at))),
            ("CODEQ_LEASE_TOKEN", text(&task.lease_token)),
            ("CODEQ_TASK_BATCH_ID", text(&task.batch_id)),
            ("CODEQ_TASK_DEPENDS_ON_FILE", dependencies.as_ref().map(|file| file.path().into())),
            ("CODEQ_TASK_SCHEDULE_ID", text(&task.schedule_id)),
            ("CODEQ_TASK_SCHEDULED_FOR", time(task.scheduled_for)),
            ("CODEQ_TASK_TRACEPARENT", text(&task.trace_parent)),
            ("CODEQ_TASK_LABELS", labels.map(OsString::from)),
            ("CODEQ_TASK_IDEMPOTENCY_KEY", text(&task.idempotency_key)),
            ("CODEQ_TASK_EXPIRES_AT", time(task.expires_at)),
            ("CODEQ_TASK_LAST_ERROR", text(&task.last_error)),
            ("CODEQ_TASK_PROGRESS", task.progress.map(|percent| percent.to_string().into())),
            ("CODEQ_TASK_PROGRESS_TEXT", text(&task.progress_text)),
        ];
        Ok(TaskEnvironment { variables, _dependencies: dependencies })
    }
}

pub(super) fn rfc3339(time: SystemTime) -> String {
    let ms = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    String::from_utf8_lossy(&api::time::format(u64::try_from(ms).unwrap_or(u64::MAX))).into_owned()
}

pub(super) fn dependencies(job: &Job) -> Vec<Dependency> {
    let dependencies = job.task().depends_on.iter().cloned().map(|one| Dependency {
        name: one.name,
        task_id: one.task_id,
        state: one.state.map(|state| format!("{state:?}").to_uppercase()),
        result: one.result,
        result_omitted: one.result_omitted,
        error: one.error,
        skipped: one.skipped,
        child_batch_id: one.child_batch_id,
    });
    dependencies.collect()
}

fn write(dependencies: &[Dependency]) -> io::Result<NamedTempFile> {
    let mut file = NamedTempFile::with_prefix("codeq-depends-on-")?;
    file.write_all(&serde_json::to_vec(dependencies)?)?;
    Ok(file)
}

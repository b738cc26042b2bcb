//! What a web application learns about its task. All of it is in the body of the request, which the signature covers.

use std::collections::BTreeMap;

use client::Task;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::tasks::worker::environment::{Dependency, rfc3339};

/// A task with the names of the API.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct PostedTask<'a> {
    id: &'a str,
    command: &'a str,
    payload: &'a RawValue,
    attempts: u32,
    max_attempts: u32,
    priority: u8,
    tenant_id: &'a str,
    created_at: String,
    lease_token: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    batch_id: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    depends_on: Vec<Dependency>,
    #[serde(skip_serializing_if = "str::is_empty")]
    schedule_id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    scheduled_for: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    labels: &'a BTreeMap<String, String>,
    #[serde(skip_serializing_if = "str::is_empty")]
    idempotency_key: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<String>,
    #[serde(skip_serializing_if = "str::is_empty")]
    last_error: &'a str,
}

impl<'a> PostedTask<'a> {
    pub(super) fn of(task: &'a Task, payload: &'a RawValue, depends_on: Vec<Dependency>) -> PostedTask<'a> {
        PostedTask {
            id: &task.id,
            command: &task.command,
            payload,
            attempts: task.attempts,
            max_attempts: task.max_attempts,
            priority: task.priority,
            tenant_id: &task.tenant_id,
            created_at: rfc3339(task.created_at),
            lease_token: &task.lease_token,
            batch_id: &task.batch_id,
            depends_on,
            schedule_id: &task.schedule_id,
            scheduled_for: task.scheduled_for.map(rfc3339),
            labels: &task.labels,
            idempotency_key: &task.idempotency_key,
            expires_at: task.expires_at.map(rfc3339),
            last_error: &task.last_error,
        }
    }
}

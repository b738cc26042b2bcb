//! `POST /tasks/{id}/result` and `POST /tasks/batch/results`.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::json::Writer;
use api::v1::{ResultBatchBody, ResultBody, ResultRecord};
use api::{Code, Problem};
use base::ScheduleTime;
use cluster::{Freshness, Unavailable};
use queue::artifacts::Submit;
use queue::op::{Credential, LeaseRef, Op};
use queue::outcome::{Outcome as Applied, OwnedCredential};
use queue::{Answer as QueryAnswer, Query, TaskId, codec};

use crate::artifacts::Kept;
use crate::http::answer::Answer;
use crate::http::batch::{Batch, Item, results};
use crate::http::call::{Call, Outcome, owned, task_id};
use crate::http::create::{MapField, batch_too_large};
use crate::http::edge::Edge;
use crate::http::error::{Words, invalid_body, task_not_found, unavailable};
use crate::http::lease::{read_retry_delay, write_nack};
use crate::http::tasks::{artifacts_json, str_of};

/// A validated result, with the fields that the response repeats.
struct Submission<'a> {
    op: Op<'a>,
    artifacts: Vec<Kept>,
    status: &'static str,
    result: Option<&'a [u8]>,
    error: &'a str,
}

impl Submission<'_> {
    fn encode(&self, bytes: &mut Vec<u8>) {
        encode_result(&self.op, &self.artifacts, bytes);
    }
}

/// Encodes a result with its artifacts.
pub(crate) fn encode_result(op: &Op<'_>, artifacts: &[Kept], bytes: &mut Vec<u8>) {
    if artifacts.is_empty() {
        return codec::encode(op, bytes);
    }
    let mut result = Vec::new();
    codec::encode(op, &mut result);
    let artifacts = artifacts.iter().map(|(artifact, content)| (artifact.clone(), content.as_deref()));
    codec::encode(&Op::Submit(Submit { artifacts: artifacts.collect(), result: &result }), bytes);
}

impl Edge {
    /// Reads a result with its artifacts. Errors about the task or its lease take precedence over errors in the result.
    async fn read_submission<'a>(
        &self,
        call: &Call,
        id: &TaskId,
        body: &'a ResultBody<'_>,
        lease: LeaseRef<'a>,
    ) -> Outcome<Submission<'a>> {
        let settings = &self.shared.settings;
        let read = read_result(body, lease, settings.limits.result_bytes_max).and_then(|mut submission| {
            let asked = body.artifacts.as_deref().unwrap_or_default();
            // A failed attempt that may be retried keeps no artifacts.
            if !asked.is_empty() && !matches!(submission.op, Op::Nack { .. }) {
                submission.artifacts = self.read_artifacts(id, asked.iter().map(Into::into))?;
            }
            Ok(submission)
        });
        match read {
            Ok(submission) => Ok(submission),
            Err(problem) => Err(self.look_first(call, id, &lease.credential).await.err().unwrap_or(problem)),
        }
    }

    /// Writes artifacts to their directory, if there is one. A refused result must leave no files.
    async fn store_artifacts(
        &self,
        call: &Call,
        id: &TaskId,
        credential: &Credential<'_>,
        artifacts: &mut [Kept],
    ) -> Outcome<()> {
        let settings = &self.shared.settings.artifacts;
        if !artifacts.is_empty() && settings.directory.is_some() {
            self.look_first(call, id, credential).await?;
            Box::pin(settings.store(id, artifacts)).await?;
        }
        Ok(())
    }

    pub(crate) async fn submit_result(&self, call: &Call, id: &str) -> Outcome<Answer> {
        let body: ResultBody<'_> =
            call.required_json().map_err(|problem| Box::new(problem.error("invalid request body")))?;
        let id = self.live_id(id, Words::Results)?;
        let lease = self.lease_of(call, &id, body.lease_token.as_deref());
        let mut submission = self.read_submission(call, &id, &body, lease).await?;
        self.store_artifacts(call, &id, &lease.credential, &mut submission.artifacts).await?;
        let (position, applied) = self.apply_with(&id, |bytes| submission.encode(bytes)).await?;
        match write_submitted(&id, &submission, &applied) {
            Some(body) => Ok(Answer::of_json(200, body).at(position)),
            None => Err(self.refusal(call, &id, &applied, &lease.credential, Words::Results).await),
        }
    }

    pub(crate) async fn submit_results(&self, call: &Call) -> Outcome<Answer> {
        let body: ResultBatchBody<'_> = call.required_json()?;
        let limits = &self.shared.settings.limits;
        let asked = body.results.unwrap_or_default();
        if asked.is_empty() {
            return Err(invalid_body("results is required and must not be empty").map_field("results"));
        }
        if asked.len() > limits.batch_results_max {
            return Err(batch_too_large("batch size exceeds maximum of", limits.batch_results_max));
        }
        self.check_running()?;
        let mut seen = BTreeSet::new();
        let mut read = Vec::with_capacity(asked.len());
        for item in &asked {
            read.push(self.read_item(call, item, &mut seen).await);
        }
        self.redirect(call, read.iter().flatten().map(|(id, _)| id.shard))?;
        let mut batch = Batch::new();
        for (place, item) in read.into_iter().enumerate() {
            match self.stored(call, item).await {
                Ok((id, submission)) => {
                    batch.push(id.shard, (id, submission), |(_, submission), bytes| submission.encode(bytes));
                }
                Err(problem) => batch.refuse(problem.map_field(&format!("results[{place}]"))),
            }
        }
        let (positions, items) = batch.submit(self).await?;
        let mut answered: Vec<Outcome<Vec<u8>>> = Vec::with_capacity(items.len());
        for item in items {
            answered.push(match item {
                Item::Refused(problem) => Err(problem),
                Item::Applied(_, applied, (id, submission)) => match write_submitted(&id, &submission, &applied) {
                    Some(record) => Ok(record),
                    None => {
                        let lease = self.lease_of(call, &id, None);
                        let credential = credential_of(&submission.op).unwrap_or(lease.credential);
                        Err(self.refusal(call, &id, &applied, &credential, Words::Results).await)
                    }
                },
            });
        }
        let begin = |place: usize, item: &mut Writer<'_>| {
            item.text("taskId", asked[place].task_id.as_deref().unwrap_or(""));
        };
        Ok(results(&answered, begin, |record, item| item.raw("result", record)).at_all(positions))
    }

    async fn read_item<'a>(
        &self,
        call: &'a Call,
        item: &'a ResultBody<'_>,
        seen: &mut BTreeSet<TaskId>,
    ) -> Outcome<(TaskId, Submission<'a>)> {
        call.check_names(item)?;
        let text = item.task_id.as_deref().unwrap_or("");
        let id = task_id(text).filter(|id| self.is_ours(id)).ok_or_else(|| task_not_found(Words::Results))?;
        let lease = self.lease_of(call, &id, item.lease_token.as_deref());
        let submission = self.read_submission(call, &id, item, lease).await?;
        // If a request has two results for one task, only the first one counts.
        if !seen.insert(id) {
            let problem = Problem::new(
                Code::NotInProgress,
                "the request has several results for this task; only the first one counts",
            );
            return Err(Box::new(problem.error("not-in-progress")));
        }
        Ok((id, submission))
    }

    /// Returns an item of a batch after its artifacts are in their directory.
    async fn stored<'a>(
        &self,
        call: &Call,
        item: Outcome<(TaskId, Submission<'a>)>,
    ) -> Outcome<(TaskId, Submission<'a>)> {
        let (id, mut submission) = item?;
        if let Some(credential) = credential_of(&submission.op) {
            self.store_artifacts(call, &id, &credential, &mut submission.artifacts).await?;
        }
        Ok((id, submission))
    }

    /// Checks whether the task would refuse every result, for example because the lease is lost.
    async fn look_first(&self, call: &Call, id: &TaskId, credential: &Credential<'_>) -> Outcome<()> {
        Box::pin(self.check_lease(&call.principal.tenant, id, &owned(credential), Words::Results)).await
    }

    /// Checks whether the task would refuse every operation on its lease.
    pub(crate) async fn check_lease(
        &self,
        tenant: &Arc<str>,
        id: &TaskId,
        credential: &OwnedCredential,
        words: Words,
    ) -> Outcome<()> {
        self.check_running()?;
        let query = Query::Lease { tenant: tenant.clone(), id: *id, credential: credential.clone() };
        let asked = self.node.ask(id.shard, query, Freshness::Linearizable, None, Some(self.lane)).await;
        match asked.map_err(unavailable)?.1 {
            QueryAnswer::Lease(Ok(())) => Ok(()),
            QueryAnswer::Lease(Err(rejection)) => {
                let by_token = !matches!(credential, OwnedCredential::Worker(_));
                Err(self.refused(tenant, id, &rejection, by_token, words).await)
            }
            _ => Err(unavailable(Unavailable::Unknown)),
        }
    }
}

fn credential_of<'a>(op: &Op<'a>) -> Option<Credential<'a>> {
    match op {
        Op::Complete { lease, .. } | Op::Fail { lease, .. } | Op::Nack { lease, .. } => Some(lease.credential),
        _ => None,
    }
}

/// Converts a body to an operation.
fn read_result<'a>(body: &'a ResultBody<'_>, lease: LeaseRef<'a>, result_bytes_max: usize) -> Outcome<Submission<'a>> {
    let invalid = |error: &'static str, field: &str| {
        Err(Box::new(Problem::new(Code::InvalidResult, error).error(error).field(field)))
    };
    let result = body.result.map(|result| result.get().as_bytes());
    let error = body.error.as_deref().unwrap_or("");
    let retryable = body.retryable.unwrap_or(false);
    if result.is_some_and(|result| result.len() > result_bytes_max) {
        let size = result.map_or(0, <[u8]>::len);
        let detail = format!("result has {size} bytes; the maximum is {result_bytes_max} (limits.maxResultBytes)");
        return Err(Box::new(Problem::new(Code::ResultTooLarge, detail).field("result")));
    }
    match body.status.as_deref() {
        Some("COMPLETED") => {
            if retryable {
                let problem = Problem::new(Code::InvalidField, "retryable must not be true if status is COMPLETED");
                return Err(Box::new(problem.field("retryable")));
            }
            // Every completed task has a result, by default `null`.
            let result = result.unwrap_or(b"null");
            Ok(Submission {
                op: Op::Complete { lease, result, error },
                artifacts: Vec::new(),
                status: "COMPLETED",
                result: Some(result),
                error,
            })
        }
        Some("FAILED") if error.trim().is_empty() => invalid("error required when status=FAILED", "error"),
        Some("FAILED") if retryable => {
            let delay = read_retry_delay(body.delay);
            let op = Op::Nack { lease, delay, reason: error };
            Ok(Submission { op, artifacts: Vec::new(), status: "FAILED", result: None, error })
        }
        Some("FAILED") => {
            let op = Op::Fail { lease, result, error };
            Ok(Submission { op, artifacts: Vec::new(), status: "FAILED", result, error })
        }
        _ => invalid("invalid status", "status"),
    }
}

/// The response to a result, or `None` if it was refused.
fn write_submitted(id: &TaskId, submission: &Submission<'_>, applied: &Applied) -> Option<Vec<u8>> {
    let Applied::Finished { at: ScheduleTime(completed_at), attempt } = applied else {
        return write_nack(applied, Some(id));
    };
    let mut out = Vec::with_capacity(256);
    let id = id.text();
    let artifacts = artifacts_json(submission.artifacts.iter().map(|(artifact, _)| artifact));
    let record = ResultRecord {
        task_id: str_of(&id),
        status: submission.status,
        result: submission.result,
        error: submission.error,
        artifacts: artifacts.as_deref(),
        completed_at: *completed_at,
        attempt: *attempt,
    };
    record.write(&mut out);
    Some(out)
}

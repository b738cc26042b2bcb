//! Results that the server refuses.
//!
//! A result whose content is refused ends its attempt, with the reason as the error. Otherwise a worker that ignores
//! the answer would leave the task to its lease, and every further attempt would be refused too. A report without a
//! valid status is not a result: the worker keeps its lease and can correct it.

use std::sync::Arc;

use api::{Code, Problem};
use cluster::Freshness;
use queue::failure::cut_middle;
use queue::history::REASON_BYTES_MAX;
use queue::op::{End, LeaseRef};
use queue::{State, TaskId};

use crate::find;
use crate::operations::{self, AttemptEnd, Proposal};
use crate::shards::Shards;

/// The refusals that concern the content of a result.
const OF_CONTENT: [Code; 6] = [
    Code::ResultTooLarge,
    Code::ArtifactTooLarge,
    Code::InvalidArtifact,
    Code::BodyTooLarge,
    Code::InvalidBody,
    Code::InvalidDelay,
];

/// A refusal that ends the attempt.
pub(super) struct Refusal(Box<Problem>);

impl Refusal {
    /// Returns the refusal for a problem with a result, or the problem itself if it does not end the attempt.
    pub(super) fn of(problem: Box<Problem>) -> Result<Refusal, Box<Problem>> {
        if OF_CONTENT.contains(&problem.code) { Ok(Refusal(problem)) } else { Err(problem) }
    }

    /// Returns the operation that ends the attempt. `retried`: the error of a reported failure that may be retried.
    pub(super) fn proposal<T: From<AttemptEnd>>(
        &self,
        lease: LeaseRef<'_>,
        retried: Option<&str>,
    ) -> Proposal<'static, T> {
        let error = format!("{}: {}", self.0.code.name(), self.0.detail);
        match retried {
            Some(cause) => {
                let error = format!("{error}; the attempt had failed: {}", cut_middle(cause, REASON_BYTES_MAX));
                operations::end_attempt(lease, End::nack(None, &error)).into_owned()
            }
            None => operations::end_attempt(lease, End::fail(None, &error)).into_owned(),
        }
    }

    /// Logs the refusal after its operation was applied.
    pub(super) fn log(&self, tenant: &str, id: TaskId) {
        log_refusal(tenant, id, &self.0, true);
    }

    /// Returns the answer for the worker.
    pub(super) fn into_problem(self) -> Box<Problem> {
        Box::new(Problem { hint: Some("the attempt has ended with this error".into()), ..*self.0 })
    }
}

/// Logs that the result of a leased task was refused.
pub(super) fn log_refusal(tenant: &str, id: TaskId, problem: &Problem, attempt_ended: bool) {
    let (code, detail) = (problem.code.name(), &problem.detail);
    tracing::warn!(event = "result.refused", %tenant, task = %id, code, %detail, attempt_ended, "a result was refused");
}

/// Returns the end of `attempt` if a refusal has failed it. The SDKs send a refused result again, or report the refusal
/// as a failure. Neither has lost its lease to another worker: the first gets the refusal again, and the second
/// succeeds.
pub(super) async fn earlier_refusal(
    shards: &Shards,
    tenant: &Arc<str>,
    id: TaskId,
    attempt: u32,
) -> Option<AttemptEnd> {
    let task = find::task(shards, tenant, id, Freshness::Linearizable).await.ok()?.1?;
    let was_refused = OF_CONTENT.iter().any(|code| task.error.starts_with(code.name()));
    let at = task.finished_at.filter(|_| was_refused && task.state == State::Failed && task.attempts == attempt)?;
    Some(AttemptEnd::Finished { at, attempt })
}

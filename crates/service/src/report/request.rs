//! The messages of a worker about a leased task, before and after their checks.

use api::ApiResult;
use api::json::Seconds;
use queue::artifacts::Artifact;
use queue::failure::ErrorDetails;
use queue::op::{Credential, LeaseRef};
use queue::outcome::OwnedCredential;
use queue::{LeaseToken, TaskId};

use crate::artifacts::OfferedArtifact;
use crate::error::LegacyErrorText;
use crate::operations::{AttemptEnd, Proposal, StoredArtifact};
use crate::report::details::KeptDetails;
use crate::report::refusal::Refusal;

/// A task, and the proof that the worker holds its lease.
#[derive(Clone, Copy)]
pub struct Lease<'a> {
    /// The task.
    pub id: TaskId,
    /// The proof.
    pub credential: Credential<'a>,
    /// Whether the worker has sent a lease token. It selects the error if the task has ended.
    pub has_sent_token: bool,
}

impl<'a> Lease<'a> {
    /// Returns the lease that `token` proves, or else the name of the `worker`.
    pub fn new(id: TaskId, token: Option<&str>, worker: &'a str) -> Lease<'a> {
        let credential = match token {
            None => Credential::Worker(worker),
            Some(text) => text.parse::<LeaseToken>().map_or(Credential::Unknown, Credential::Token),
        };
        Lease { id, credential, has_sent_token: token.is_some() }
    }

    pub(super) fn of_tenant(self, tenant: &'a str) -> LeaseRef<'a> {
        LeaseRef { tenant, task: self.id.key, credential: self.credential }
    }

    /// Returns the attempt that the lease token names.
    pub(super) fn attempt(self) -> Option<u32> {
        match self.credential {
            Credential::Token(token) => Some(token.attempt),
            Credential::Worker(_) | Credential::Unknown => None,
        }
    }

    pub(crate) fn owned_credential(self) -> OwnedCredential {
        match self.credential {
            Credential::Token(token) => OwnedCredential::Token(token),
            Credential::Worker(worker) => OwnedCredential::Worker(worker.into()),
            Credential::Unknown => OwnedCredential::Unknown,
        }
    }
}

/// Extends a lease.
#[derive(Clone, Copy)]
pub struct Heartbeat<'a> {
    /// The new length from now. 0 and negative values select the default.
    pub length: Option<Seconds>,
    /// The completed part, in percent.
    pub progress: Option<f64>,
    /// A remark on the progress, for people.
    pub progress_text: Option<&'a str>,
}

/// Fails an attempt that may be retried.
#[derive(Clone, Copy)]
pub struct Nack<'a> {
    /// The time until the next attempt. An absent or negative one selects the backoff.
    pub delay: Option<Seconds>,
    /// The reason, for people.
    pub reason: &'a str,
    /// The type and the stack trace of the error.
    pub details: ErrorDetails<'a>,
}

/// Ends an attempt.
pub struct TaskResult<'a> {
    /// `COMPLETED` or `FAILED`.
    pub status: &'a str,
    /// The result, which should be JSON.
    pub result: Option<&'a [u8]>,
    /// Whether the transport has already parsed `result`.
    pub is_result_parsed: bool,
    /// The reason of a failure, or a remark.
    pub error: &'a str,
    /// The type and the stack trace of a failure.
    pub details: ErrorDetails<'a>,
    /// Whether a failed task may be retried.
    pub retryable: bool,
    /// The time until that retry.
    pub delay: Option<Seconds>,
    /// The artifacts of the result.
    pub artifacts: Vec<OfferedArtifact<'a>>,
}

/// A checked message whose outcome is a `T`.
pub struct Report<'a, T> {
    /// An error: the message is invalid, and the worker keeps its lease.
    pub(super) proposal: ApiResult<Proposal<'a, T>>,
    pub(super) subject: Subject<T>,
    /// The artifacts of a result.
    pub(super) artifacts: Vec<StoredArtifact>,
    /// The result as the task will have it.
    pub(super) result: Option<&'a [u8]>,
    /// The details of the error of a result, as the task will have them.
    pub(super) details: KeptDetails<'a>,
}

impl<'a, T> Report<'a, T> {
    /// Returns the result as the task will have it.
    pub fn result(&self) -> Option<&'a [u8]> {
        self.result
    }

    /// Returns the details of the error of a result, as the task will have them.
    pub fn details(&self) -> KeptDetails<'a> {
        self.details.clone()
    }

    /// Returns the artifacts as the task will have them.
    pub fn artifacts(&self) -> Vec<Artifact> {
        self.artifacts.iter().map(|(artifact, _)| artifact.clone()).collect()
    }

    /// Returns whether artifacts must be written to their directory before the report is submitted. Of the valid
    /// reports, only such a result keeps its credential.
    pub(super) fn has_files(&self) -> bool {
        self.is_valid() && self.subject.credential.is_some()
    }

    /// Returns whether the report can have an effect.
    pub fn is_valid(&self) -> bool {
        self.proposal.is_ok()
    }
}

/// What the answer to a report needs besides its outcome.
pub(super) struct Subject<T> {
    pub(super) id: TaskId,
    pub(super) has_sent_token: bool,
    /// Whether only the name of the worker proves the lease.
    pub(super) is_by_name: bool,
    pub(super) error_text: LegacyErrorText,
    /// Set if the lease is checked by a read: for an invalid report, and before artifacts are written to files.
    pub(super) credential: Option<OwnedCredential>,
    /// Set if the report is a result that ends its attempt with this refusal.
    pub(super) refusal: Option<Refusal>,
    /// The attempt that the report or its refusal fails for good, and how to return its end.
    pub(super) fails: Option<(u32, fn(AttemptEnd) -> T)>,
}

impl<T> Subject<T> {
    pub(super) fn of(lease: Lease<'_>, error_text: LegacyErrorText) -> Subject<T> {
        let Lease { id, has_sent_token, credential } = lease;
        let is_by_name = matches!(credential, Credential::Worker(_));
        Subject { id, has_sent_token, is_by_name, error_text, credential: None, refusal: None, fails: None }
    }
}

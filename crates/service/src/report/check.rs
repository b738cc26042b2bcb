//! Checks the messages of a worker, and converts them to operations that all members can apply.
//!
//! Each function is generic over the type of the outcome, so that a stream can submit all kinds of messages together.

use std::sync::Arc;

use api::json::Seconds;
use api::v1::limits::PERCENT_MAX;
use api::{ApiResult, Code, Problem};
use base::Millis;
use config::settings::Settings;
use queue::admission::Demand;
use queue::op::{End, LeaseRef, RetryDelay};
use queue::options::PROGRESS_BYTES_MAX;

use crate::artifacts::{self, OfferedArtifact, Receiver};
use crate::caller::Caller;
use crate::error::LegacyErrorText;
use crate::operations::{self, AttemptEnd, Extension, Proposal, StoredArtifact};
use crate::report::details::KeptDetails;
use crate::report::refusal::Refusal;
use crate::report::request::{Heartbeat, Lease, Nack, Report, Subject, TaskResult};
use crate::shards::Shards;
use crate::warnings::Warnings;
use crate::{checks, dialect};

/// Checks the messages of workers.
pub struct ReportChecks {
    pub(super) shards: Shards,
    pub(super) settings: Arc<Settings>,
}

/// A result that is not refused.
struct ValidResult<'a, T> {
    proposal: Proposal<'a, T>,
    result: Option<&'a [u8]>,
    artifacts: Vec<StoredArtifact>,
    details: KeptDetails<'a>,
}

impl ReportChecks {
    /// Checks the extension of a lease.
    pub fn heartbeat<'a, T: From<Extension>>(
        &self,
        caller: Caller<'a>,
        lease: Lease<'a>,
        heartbeat: Heartbeat<'a>,
    ) -> Report<'a, T> {
        let held = lease.of_tenant(caller.tenant());
        let length = checks::lease_length(heartbeat.length);
        let proposal = check_progress(heartbeat, caller.warnings).map(|progress| match progress {
            Some((percent, text)) => operations::progress(held, length, percent, text),
            None => operations::extend(held, length),
        });
        self.report(lease, proposal, LegacyErrorText::Leases)
    }

    /// Checks the report that the function of a task has started, or has not.
    pub fn start<'a>(&self, caller: Caller<'a>, lease: Lease<'a>, has_started: bool) -> Report<'a, ()> {
        let proposal = operations::start(lease.of_tenant(caller.tenant()), has_started);
        self.report(lease, Ok(proposal), LegacyErrorText::Leases)
    }

    /// Checks the return of a task to its queue, where it is ready after `delay`. The attempt does not count.
    pub fn abandon<'a, T: From<AttemptEnd>>(
        &self,
        caller: Caller<'a>,
        lease: Lease<'a>,
        delay: Option<Seconds>,
    ) -> Report<'a, T> {
        let held = lease.of_tenant(caller.tenant());
        let delay = checks::delay(delay, &self.settings.limits);
        let proposal = delay.map(|delay| operations::end_attempt(held, End::Release { delay }));
        self.report(lease, proposal, LegacyErrorText::Leases)
    }

    /// Checks the failure of an attempt that may be retried.
    pub fn nack<'a, T: From<AttemptEnd>>(&self, caller: Caller<'a>, lease: Lease<'a>, nack: Nack<'a>) -> Report<'a, T> {
        checks::error_length("reason", nack.reason, self.settings.policy.error_bytes_max, caller.warnings);
        let nack = Nack { delay: dialect::nack_delay(caller, nack.delay), ..nack };
        self.report(lease, self.retry(lease.of_tenant(caller.tenant()), nack, caller.warnings), LegacyErrorText::Leases)
    }

    /// Checks a result. If its content is refused, the report ends the attempt with that reason.
    pub fn result<'a, T: From<AttemptEnd>>(
        &self,
        caller: Caller<'a>,
        lease: Lease<'a>,
        sent: TaskResult<'a>,
    ) -> Report<'a, T> {
        let is_failure = sent.status == "FAILED";
        let is_retryable = is_failure && sent.retryable;
        let retried = is_retryable.then_some(sent.error);
        match self.check_result(caller, lease, sent) {
            Ok(ValidResult { proposal, result, artifacts, details }) => {
                let mut report = self.report(lease, Ok(proposal), LegacyErrorText::Results);
                if is_failure && !is_retryable {
                    report.subject.fails = lease.attempt().map(|attempt| (attempt, T::from as _));
                }
                if self.settings.artifacts.directory.is_some() && !artifacts.is_empty() {
                    report.subject.credential = Some(lease.owned_credential());
                }
                Report { result, artifacts, details, ..report }
            }
            Err(problem) => self.refused_result(caller.tenant(), lease, problem, retried),
        }
    }

    /// Returns the report for a result with this `problem`. `retried`: the error of a failure that may be retried.
    pub fn refused_result<'a, T: From<AttemptEnd>>(
        &self,
        tenant: &'a str,
        lease: Lease<'a>,
        problem: Box<Problem>,
        retried: Option<&str>,
    ) -> Report<'a, T> {
        let refusal = match Refusal::of(problem) {
            Ok(refusal) => refusal,
            Err(problem) => return self.report(lease, Err(problem), LegacyErrorText::Results),
        };
        let proposal = refusal.proposal(lease.of_tenant(tenant), retried);
        let mut report = self.report(lease, Ok(proposal), LegacyErrorText::Results);
        report.subject.refusal = Some(refusal);
        report.subject.fails = lease.attempt().map(|attempt| (attempt, T::from as _));
        report
    }

    pub(super) fn report<'a, T>(
        &self,
        lease: Lease<'a>,
        proposal: ApiResult<Proposal<'a, T>>,
        error_text: LegacyErrorText,
    ) -> Report<'a, T> {
        let credential = proposal.is_err().then(|| lease.owned_credential());
        let subject = Subject { credential, ..Subject::of(lease, error_text) };
        Report { proposal, subject, artifacts: Vec::new(), result: None, details: KeptDetails::default() }
    }

    fn retry<'a, T: From<AttemptEnd>>(
        &self,
        lease: LeaseRef<'a>,
        Nack { delay, reason, details }: Nack<'a>,
        warnings: &Warnings,
    ) -> ApiResult<Proposal<'a, T>> {
        let delay = self.retry_delay(delay)?;
        let (reason, details) = KeptDetails::of_failure(
            &self.shards,
            lease.tenant,
            ("reason", reason),
            details,
            |_| Demand::Stores,
            warnings,
        );
        let end = End::Retry { delay, failure: details.failure(&reason) };
        Ok(operations::end_attempt(lease, end).into_owned())
    }

    fn retry_delay(&self, delay: Option<Seconds>) -> ApiResult<RetryDelay> {
        match delay {
            None | Some(Seconds(..0)) => Ok(RetryDelay::Backoff),
            Some(Seconds(0)) => Ok(RetryDelay::Limited(Millis(0))),
            Some(_) => checks::delay(delay, &self.settings.limits).map(RetryDelay::Exact),
        }
    }

    fn check_result<'a, T: From<AttemptEnd>>(
        &self,
        caller: Caller<'a>,
        lease: Lease<'a>,
        sent: TaskResult<'a>,
    ) -> ApiResult<ValidResult<'a, T>> {
        let warnings = caller.warnings;
        let held = lease.of_tenant(caller.tenant());
        let TaskResult { status, mut result, error, details, retryable, delay, .. } = sent;
        if let Some(result) = result {
            check_content(result, sent.is_result_parsed, self.settings.limits.result_bytes_max)?;
        }
        check_status(caller, status, error)?;
        checks::error_length("error", error, self.settings.policy.error_bytes_max, warnings);
        if status == "FAILED" && retryable {
            let proposal = self.retry(held, Nack { delay, reason: error, details }, warnings)?;
            for (field, is_sent) in [("result", result.is_some()), ("artifacts", !sent.artifacts.is_empty())] {
                if is_sent {
                    warnings.add(field, format!("{field} has no effect if the attempt may be retried"));
                }
            }
            return Ok(ValidResult { proposal, result: None, artifacts: Vec::new(), details: KeptDetails::default() });
        }
        if retryable {
            warnings.add("retryable", "retryable has no effect unless the status is FAILED");
        }
        if delay.is_some_and(|Seconds(ms)| ms > 0) {
            warnings.add("delaySeconds", "delaySeconds has no effect unless the status is FAILED with retryable");
        }
        let completion = (status != "FAILED").then(|| *result.get_or_insert(dialect::default_result(caller)));
        let artifacts = self.check_artifacts(caller, lease, sent.artifacts)?;
        // With a directory, the log has only the URLs.
        let is_in_log = self.settings.artifacts.directory.is_none();
        let logged = artifacts.iter().map(|(about, content)| (about.clone(), content.as_deref().filter(|_| is_in_log)));
        if let Some(completion) = completion {
            // Most results have no artifacts. Their proposal borrows from the request, which saves a copy.
            let proposal = if artifacts.is_empty() {
                operations::end_attempt(held, End::complete(completion, error))
            } else {
                let end = End::Complete { result: completion, remark: error, artifacts: logged.collect() };
                operations::end_attempt(held, end).into_owned()
            };
            let details = KeptDetails::of_completion(details, warnings);
            return Ok(ValidResult { proposal, result, artifacts, details });
        }
        let (error, details) =
            KeptDetails::of_failure(&self.shards, held.tenant, ("error", error), details, Demand::EndsTask, warnings);
        let end = End::Fail { result, failure: details.failure(&error), artifacts: logged.collect() };
        let proposal = operations::end_attempt(held, end).into_owned();
        Ok(ValidResult { proposal, result, artifacts, details })
    }

    fn check_artifacts(
        &self,
        caller: Caller<'_>,
        lease: Lease<'_>,
        offered: Vec<OfferedArtifact<'_>>,
    ) -> ApiResult<Vec<StoredArtifact>> {
        let count = offered.len();
        if count == 0 {
            return Ok(Vec::new());
        }
        let (node, settings) = (self.shards.node(), &self.settings.artifacts);
        let is_named = settings.directory.is_some() && node.members().iter().nth(1).is_some();
        let receiver = Receiver { url: &self.settings.node.url, name: is_named.then_some(&*node.identity().node) };
        let stored = artifacts::check(settings, &lease.id, offered.into_iter(), receiver)?;
        if stored.len() < count {
            caller.warnings.add("artifacts", "artifacts without url and without content are not stored");
        }
        Ok(stored)
    }
}

/// Warns of an extension that is shorter than the worker has requested.
pub fn warn_of_extension(requested: Option<Seconds>, extension: &Extension, warnings: &Warnings) {
    if let Some(requested) = checks::lease_length(requested) {
        let rule = "the maximum length of a lease or of the attempt allows no more";
        warnings.changed_length("extendSeconds", requested, requested.min(extension.remaining), rule);
    }
}

/// Returns the whole percent and the text that the task keeps.
fn check_progress<'a>(heartbeat: Heartbeat<'a>, warnings: &Warnings) -> ApiResult<Option<(u8, &'a str)>> {
    let invalid = |field: &str, detail: &str| Err(Box::new(Problem::new(Code::InvalidField, detail).field(field)));
    let (percent, text) = match (heartbeat.progress, heartbeat.progress_text) {
        (None, None) => return Ok(None),
        (None, Some(_)) => return invalid("progressText", "progressText requires progress"),
        (Some(percent), text) => (percent, text.unwrap_or_default()),
    };
    if !(0.0..=PERCENT_MAX.into()).contains(&percent) {
        return invalid("progress", "progress must be between 0 and 100");
    }
    if percent > 0.0 && percent < 1.0 {
        warnings.add("progress", format!("progress counts in percent, so {percent} is shown as 0"));
    }
    if text.len() > PROGRESS_BYTES_MAX {
        warnings.add("progressText", format!("the task keeps the first {PROGRESS_BYTES_MAX} bytes of progressText"));
    }
    // Rounding down shows 100 only for finished work. The log need not contain what the task does not keep.
    Ok(Some((percent as u8, &text[..text.floor_char_boundary(PROGRESS_BYTES_MAX)])))
}

fn check_content(result: &[u8], is_parsed: bool, bytes_max: usize) -> ApiResult<()> {
    if result.len() > bytes_max {
        let detail = format!("result has {} bytes; the maximum is {bytes_max} (limits.maxResultBytes)", result.len());
        return Err(Box::new(Problem::new(Code::ResultTooLarge, detail).field("result")));
    }
    if !is_parsed && !checks::is_json(result) {
        return Err(Box::new(Problem::new(Code::InvalidBody, "result_json is not JSON").error("invalid result_json")));
    }
    Ok(())
}

fn check_status(caller: Caller<'_>, status: &str, error: &str) -> ApiResult<()> {
    let (field, text) = match status {
        "FAILED" if error.trim().is_empty() => ("error", "error required when status=FAILED".to_owned()),
        "COMPLETED" | "FAILED" => return Ok(()),
        _ => {
            let status: String = status.chars().take(100).collect();
            let over_grpc = format!("invalid status (must be COMPLETED or FAILED): {status:?}");
            ("status", dialect::error_text(caller, "invalid status", &over_grpc).to_owned())
        }
    };
    Err(Box::new(Problem::new(Code::InvalidResult, &text).error(text).field(field)))
}

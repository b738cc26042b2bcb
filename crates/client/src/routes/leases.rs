//! The routes of a worker: claim tasks, extend their leases and end them.

use std::collections::BTreeMap;
use std::time::Duration;

use api::Code;
use hyper::header::{HeaderValue, USER_AGENT};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::client::Client;
use crate::error::Error;
use crate::outcome::{Extended, Outcome, Report, ReportAck, Settled};
use crate::profile::describe_worker;
use crate::repeat::Repeat;
use crate::request::{Call, CallResult, USER_AGENT_NAME, body, path_segment};
use crate::routes::optional;
use crate::task::{Finished, Task, seconds};

/// Longest time that a server holds a claim.
pub(crate) const CLAIM_WAIT_MAX: Duration = Duration::from_secs(30);

/// A request to claim tasks.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Claim {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    commands: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease_seconds: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    wait_seconds: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    order: Option<&'static str>,
    #[serde(skip_serializing_if = "String::is_empty")]
    instance: String,
    count: usize,
    #[serde(skip)]
    wait: Duration,
    /// The slots of the worker that claims.
    #[serde(skip)]
    slots: Option<u32>,
}

impl Claim {
    /// Claims one task from the queues `commands`, in this order. If `commands` is empty, claims from every queue that
    /// the token allows.
    pub fn of<N: Into<String>>(commands: impl IntoIterator<Item = N>) -> Claim {
        Claim { commands: commands.into_iter().map(Into::into).collect(), count: 1, ..Claim::default() }
    }

    /// Sets the maximum number of tasks, 1 to 100. Default: 1.
    #[must_use]
    pub fn count(mut self, count: usize) -> Claim {
        self.count = count;
        self
    }

    /// Sets the length of the leases. Default: the setting of the queue.
    #[must_use]
    pub fn lease(mut self, lease: Duration) -> Claim {
        self.lease_seconds = Some(seconds(lease));
        self
    }

    /// Sets how long the server waits for a task, at most 30 s. Default: no wait.
    #[must_use]
    pub fn wait(mut self, wait: Duration) -> Claim {
        self.wait = wait.min(CLAIM_WAIT_MAX);
        self.wait_seconds = Some(seconds(self.wait));
        self
    }

    /// Sets the name of this process, up to 64 characters of `A-Za-z0-9._:-`. Without it, the limit `max_consumers` of
    /// a queue counts all processes with the same token as one.
    #[must_use]
    pub fn instance(mut self, name: &str) -> Claim {
        self.instance = name.into();
        self
    }

    /// Claims the task with the highest priority among all queues, instead of emptying the queues in order.
    #[must_use]
    pub fn by_priority(mut self) -> Claim {
        self.order = Some("priority");
        self
    }

    /// Names the slots of the worker, for the server's list of workers.
    pub(crate) fn slots(self, slots: u32) -> Claim {
        Claim { slots: Some(slots), ..self }
    }
}

#[derive(Deserialize)]
struct ClaimedBatch {
    tasks: Vec<Task>,
}

impl Client {
    /// Claims tasks. Returns an empty list if no task became ready in time. If the answer is lost, claimed tasks become
    /// ready again when their leases expire.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn claim(&self, claim: &Claim) -> Result<Vec<Task>, Error> {
        self.claim_within(claim, None).await
    }

    pub(crate) async fn claim_within(&self, claim: &Claim, patience: Option<Duration>) -> Result<Vec<Task>, Error> {
        let mut call = self.post("/v1/codeq/tasks/claim/batch", body(claim), Repeat::IfDefinite)?.waiting(claim.wait);
        call.patience = patience;
        if let Some(slots) = claim.slots {
            let agent = HeaderValue::try_from(format!("{USER_AGENT_NAME} ({slots} slots)"));
            call.header(USER_AGENT, agent.expect("the name and the version of this crate are ASCII"));
            describe_worker(slots, call.request.headers_mut());
        }
        let answer = self.call(&call).await.outcome?;
        if answer.status == 204 {
            return Ok(Vec::new());
        }
        self.read::<ClaimedBatch>(&answer).map(|batch| batch.tasks)
    }

    /// Extends the lease of the task `id` to `length` from now. `None` uses the setting of the queue.
    ///
    /// # Errors
    /// See [`Error`]. `lease_lost` or `not_in_progress` if the lease has ended.
    pub async fn extend(&self, id: &str, token: &str, length: Option<Duration>) -> Result<Extended, Error> {
        self.extend_within(id, token, length, None).await
    }

    pub(crate) async fn extend_within(
        &self,
        id: &str,
        token: &str,
        length: Option<Duration>,
        patience: Option<Duration>,
    ) -> Result<Extended, Error> {
        let body = serde_json::json!({"leaseToken": token, "extendSeconds": length.map(seconds)});
        let path = format!("/v1/codeq/tasks/{}/heartbeat", path_segment(id));
        let mut call = self.post(&path, body.to_string().into(), Repeat::Always)?;
        call.patience = patience;
        self.ask(&call).await
    }

    /// Saves a value under `name` for later attempts of the task `id`. They find it in
    /// [`Task::saved_state`](crate::Task::saved_state).
    ///
    /// # Errors
    /// See [`Error`]. `state_too_large` beyond 64 KiB for the task, `lease_lost` or `not_in_progress` if the lease has
    /// ended.
    pub async fn save(&self, id: &str, token: &str, name: &str, value: &RawValue) -> Result<(), Error> {
        self.call(&self.save_call(id, token, name, value)?).await.outcome.map(|_| ())
    }

    pub(crate) fn save_call(&self, id: &str, token: &str, name: &str, value: &RawValue) -> Result<Call, Error> {
        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct Save<'a> {
            lease_token: &'a str,
            state: BTreeMap<&'a str, &'a RawValue>,
        }
        let save = Save { lease_token: token, state: BTreeMap::from([(name, value)]) };
        self.post(&format!("/v1/codeq/tasks/{}/save", path_segment(id)), body(&save), Repeat::Always)
    }

    /// Records the progress of an attempt, which clients see in the task, and extends its lease by the setting of the
    /// queue. `percent` is 0 to 100. The server keeps 256 bytes of `text`.
    ///
    /// # Errors
    /// See [`Error`]. `lease_lost` or `not_in_progress` if the lease has ended.
    pub async fn progress(&self, id: &str, token: &str, percent: u8, text: &str) -> Result<Extended, Error> {
        self.report_progress(id, token, None, percent, text).await
    }

    /// `lease` is the new length of the lease.
    pub(crate) async fn report_progress(
        &self,
        id: &str,
        token: &str,
        lease: Option<Duration>,
        percent: u8,
        text: &str,
    ) -> Result<Extended, Error> {
        let mut body = serde_json::json!({"leaseToken": token, "progress": percent, "progressText": text});
        if let Some(lease) = lease {
            body["extendSeconds"] = seconds(lease).into();
        }
        let path = format!("/v1/codeq/tasks/{}/heartbeat", path_segment(id));
        self.ask(&self.post(&path, body.to_string().into(), Repeat::Always)?).await
    }

    /// Reports the outcome of an attempt. `token` is the lease token. If an answer is lost, the client checks the state
    /// of the task.
    ///
    /// # Errors
    /// See [`Error`]. `lease_lost` or `not_in_progress` if the lease has ended.
    pub async fn finish(&self, id: &str, token: &str, outcome: Outcome) -> Result<Settled, Error> {
        let ending = outcome.into();
        let report = Report::new(id, token, &ending);
        let path = format!("/v1/codeq/tasks/{}/result", path_segment(id));
        let CallResult { outcome, maybe_done } = self.call(&self.post(&path, body(&report), Repeat::Always)?).await;
        match outcome {
            Ok(answer) => self.read::<ReportAck>(&answer).map(|ack| ack.settled),
            Err(error) if maybe_done => self.settle(&report, error).await,
            Err(error) => Err(error),
        }
    }

    /// Resolves a refusal that may be caused by an earlier attempt of the same call: checks whether the task has the
    /// reported result.
    pub(crate) async fn settle(&self, report: &Report<'_>, error: Error) -> Result<Settled, Error> {
        let is_gone = error.is(Code::LeaseLost) || error.is(Code::NotInProgress);
        if !is_gone || report.retryable.is_some() {
            // The task does not show which report caused a retry.
            return if is_gone {
                Err(Error::Unknown(format!("the answer to an earlier attempt was lost; the retry failed: {error}")))
            } else {
                Err(error)
            };
        }
        let path = format!("/v1/codeq/tasks/{}/result", path_segment(report.task_id));
        match optional::<Finished>(self.ask(&self.get(&path)?).await, Code::ResultNotFound)? {
            Some(Finished { result, .. }) if report.is_in(&result) => Ok(Settled::Ended),
            _ => Err(error),
        }
    }

    /// Releases a task. The task becomes ready again, and the attempt does not count.
    ///
    /// # Errors
    /// See [`Error`]. `lease_lost` or `not_in_progress` if the lease has ended.
    pub async fn release(&self, id: &str, token: &str) -> Result<Settled, Error> {
        self.snooze(id, token, Duration::ZERO).await
    }

    /// Returns a task to its queue, from which workers get it after `delay`. The attempt does not count.
    ///
    /// # Errors
    /// See [`Error`]. `lease_lost` or `not_in_progress` if the lease has ended.
    pub async fn snooze(&self, id: &str, token: &str, delay: Duration) -> Result<Settled, Error> {
        let body = serde_json::json!({"leaseToken": token, "delaySeconds": seconds(delay)}).to_string();
        let path = format!("/v1/codeq/tasks/{}/abandon", path_segment(id));
        let ack: ReportAck = self.ask(&self.post(&path, body.into(), Repeat::Always)?).await?;
        Ok(ack.settled)
    }
}

//! Reports outcomes to the server. Outcomes that arrive during a call are sent together in the next one.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::error::{Error, Problem};
use crate::key::jitter;
use crate::lock::lock;
use crate::outcome::{Ending, Report, ReportAck};
use crate::repeat::{Repeat, repetition_pause};
use crate::request::{CallResult, body};
use crate::routes::BATCH_BYTES_MAX;
use crate::streams::{MESSAGE_BATCH_MAX, NoReply, OpenStream, Stream, WorkerService};
use crate::worker::job::Job;

/// Default limit of results in a request on the server.
const HTTP_BATCH_MAX: usize = 100;

/// Limit of concurrent calls.
const CALLS_MAX: usize = 4;

/// Time limit for reporting an outcome. The worker extends the lease meanwhile. The limit is long because finished work
/// would be lost.
const REPORT_TIMEOUT: Duration = Duration::from_secs(120);

/// Queue of outcomes to report. It never holds more entries than the worker has slots.
pub(super) struct Reports(mpsc::UnboundedSender<PendingReport>);

pub(super) struct PendingReport {
    job: Job,
    ending: Ending,
    /// Whether an earlier attempt may have had an effect.
    maybe_done: bool,
    waiter: Waiter,
}

/// A report with the server's answer.
pub(super) struct Reported {
    pub(super) job: Job,
    pub(super) ending: Ending,
    pub(super) answer: Result<ReportAck, Error>,
    maybe_done: bool,
}

/// The receiver of an answer.
enum Waiter {
    One(oneshot::Sender<Reported>),
    Many(Arc<Tally>),
}

/// The answers to the reports of one call of a handler. It sends them when the last report drops it.
struct Tally {
    reported: Mutex<Vec<Reported>>,
    all: Option<oneshot::Sender<Vec<Reported>>>,
}

#[derive(Serialize)]
struct BatchRequest<'a> {
    results: Vec<Report<'a>>,
}

#[derive(Deserialize)]
struct BatchResponse {
    results: Vec<BatchItem>,
}

#[derive(Deserialize)]
struct BatchItem {
    result: Option<ReportAck>,
    #[serde(flatten)]
    problem: Problem,
}

impl Reports {
    pub(super) fn new() -> (Reports, mpsc::UnboundedReceiver<PendingReport>) {
        let (reports, pending) = mpsc::unbounded_channel();
        (Reports(reports), pending)
    }

    /// Reports an outcome and waits until the server accepts or refuses it, or the time limit is reached. Returns
    /// `None` if the worker has ended.
    pub(super) async fn send(&self, job: Job, ending: Ending) -> Option<Reported> {
        let (waiter, reported) = oneshot::channel();
        self.push(job, ending, Waiter::One(waiter));
        reported.await.ok()
    }

    /// Does the same for an outcome that the server has refused.
    pub(super) async fn send_again(&self, Reported { job, ending, maybe_done, .. }: Reported) -> Option<Reported> {
        let (waiter, reported) = oneshot::channel();
        self.0.send(PendingReport { job, ending, maybe_done, waiter: Waiter::One(waiter) }).ok()?;
        reported.await.ok()
    }

    /// Does the same for many outcomes, and returns their answers in any order.
    pub(super) async fn send_all(&self, endings: Vec<(Job, Ending)>) -> Vec<Reported> {
        let (all, reported) = oneshot::channel();
        let tally = Arc::new(Tally { reported: Mutex::new(Vec::with_capacity(endings.len())), all: Some(all) });
        for (job, ending) in endings {
            self.push(job, ending, Waiter::Many(tally.clone()));
        }
        drop(tally);
        reported.await.expect("a tally sends its answers when it is dropped")
    }

    fn push(&self, job: Job, ending: Ending, waiter: Waiter) {
        // The send fails only if the worker has ended.
        let _ = self.0.send(PendingReport { job, ending, maybe_done: false, waiter });
    }
}

/// Sends outcomes in batches while the worker runs.
pub(super) async fn run(
    client: Client,
    stream: Stream<WorkerService>,
    mut pending: mpsc::UnboundedReceiver<PendingReport>,
) {
    let calls = Arc::new(Semaphore::new(CALLS_MAX));
    let mut waiting: Vec<PendingReport> = Vec::new();
    loop {
        // Outcomes left over from the previous batch go first.
        if waiting.is_empty() && pending.recv_many(&mut waiting, MESSAGE_BATCH_MAX).await == 0 {
            return;
        }
        let call = calls.clone().acquire_owned().await.expect("the semaphore is never closed");
        while waiting.len() < MESSAGE_BATCH_MAX
            && let Ok(another) = pending.try_recv()
        {
            waiting.push(another);
        }
        let mut bytes = 0;
        let fits = waiting.iter().take_while(|pending| {
            bytes += pending.report().bytes();
            bytes <= BATCH_BYTES_MAX
        });
        let rest = waiting.split_off(fits.count().max(1));
        let (client, batch) = (client.clone(), std::mem::replace(&mut waiting, rest));
        let open_stream = stream.get();
        tokio::spawn(async move {
            let batch = match open_stream {
                Some(open_stream) => send_over_stream(&open_stream, batch, client.timeout()).await,
                None => batch,
            };
            if !batch.is_empty() {
                send_over_http(&client, batch).await;
            }
            drop(call);
        });
    }
}

/// Sends one batch over the stream. Returns the outcomes that it does not settle.
async fn send_over_stream(
    open_stream: &OpenStream<WorkerService>,
    mut batch: Vec<PendingReport>,
    longest: Duration,
) -> Vec<PendingReport> {
    let reports: Vec<Report<'_>> = batch.iter().map(PendingReport::report).collect();
    match open_stream.report(&reports, longest).await {
        Ok(answers) => {
            let settle = |(pending, ack): (PendingReport, Result<ReportAck, NoReply>)| match ack {
                Ok(ack) => {
                    pending.done(Ok(ack));
                    None
                }
                Err(NoReply { maybe_done }) => {
                    Some(PendingReport { maybe_done: maybe_done || pending.maybe_done, ..pending })
                }
            };
            batch.into_iter().zip(answers).filter_map(settle).collect()
        }
        Err(unanswered) => {
            batch.iter_mut().for_each(|pending| pending.maybe_done |= unanswered.maybe_done);
            batch
        }
    }
}

/// Sends one batch over HTTP and retries the outcomes that no server accepted.
async fn send_over_http(client: &Client, mut reports: Vec<PendingReport>) {
    let begun = Instant::now();
    for tries in 1.. {
        let mut answers = Vec::with_capacity(reports.len());
        for reports in reports.chunks(HTTP_BATCH_MAX) {
            answers.extend(send_once(client, reports, REPORT_TIMEOUT.saturating_sub(begun.elapsed())).await);
        }
        let mut again = Vec::new();
        for (mut each, answer) in reports.into_iter().zip(answers) {
            match answer {
                ReportStatus::Settled(ack) => each.done(Ok(ack)),
                ReportStatus::Refused(error, maybe_done) if maybe_done || each.maybe_done => {
                    each.maybe_done = true;
                    let settled = client.settle(&each.report(), error).await;
                    each.done(settled.map(|settled| ReportAck { settled, delay_ms: 0 }));
                }
                ReportStatus::Refused(error, _) => each.done(Err(error)),
                ReportStatus::Retry { maybe_done, error } => {
                    each.maybe_done |= maybe_done;
                    let wait = repetition_pause(tries, jitter());
                    if begun.elapsed() + wait < REPORT_TIMEOUT {
                        again.push(each);
                    } else {
                        each.done(Err(error));
                    }
                }
            }
        }
        reports = again;
        if reports.is_empty() {
            return;
        }
        sleep(repetition_pause(tries, jitter())).await;
    }
}

/// The result of one attempt to report an outcome.
enum ReportStatus {
    Settled(ReportAck),
    /// The server refused the outcome. The flag says whether an earlier attempt of the same call may have had an
    /// effect.
    Refused(Error, bool),
    /// To be retried.
    Retry {
        maybe_done: bool,
        error: Error,
    },
}

async fn send_once(client: &Client, reports: &[PendingReport], patience: Duration) -> Vec<ReportStatus> {
    let batch = BatchRequest { results: reports.iter().map(PendingReport::report).collect() };
    let all = |error: &Error, maybe_done: bool| {
        reports.iter().map(|_| ReportStatus::Refused(error.clone(), maybe_done)).collect()
    };
    let mut call = match client.post("/v1/codeq/tasks/batch/results", body(&batch), Repeat::Always) {
        Ok(call) => call,
        Err(error) => return all(&error, false),
    };
    call.patience = Some(patience);
    // A sender that waited for capacity would delay the outcomes that the server accepts.
    call.ends_without_capacity = true;
    let CallResult { outcome, maybe_done } = client.call(&call).await;
    let answers = match outcome.and_then(|answer| answer.json::<BatchResponse>()) {
        Ok(answers) if answers.results.len() == reports.len() => answers,
        Ok(_) => return all(&Error::Unknown("the server returned a different number of results".into()), true),
        // The server may accept fewer or smaller reports in a call. Split the batch, so that one report does not fail
        // the others.
        Err(error)
            if reports.len() > 1
                && error
                    .problem()
                    .is_some_and(|problem| matches!(problem.status, 400 | 413) || problem.lacks_capacity()) =>
        {
            let (first, second) = reports.split_at(reports.len() / 2);
            let mut answers = Box::pin(send_once(client, first, patience)).await;
            answers.extend(Box::pin(send_once(client, second, patience)).await);
            return answers;
        }
        Err(error) if client.may_pass(&error) || error.problem().is_none() => {
            let maybe_done = maybe_done || !error.is_definite();
            return reports.iter().map(|_| ReportStatus::Retry { maybe_done, error: error.clone() }).collect();
        }
        Err(error) => return all(&error, maybe_done),
    };
    let item = |item: BatchItem| match item.result {
        Some(ack) => ReportStatus::Settled(ack),
        None if item.problem.is_final() || item.problem.lacks_capacity() => {
            ReportStatus::Refused(Error::Refused(Box::new(item.problem)), maybe_done)
        }
        None if item.problem.definite => ReportStatus::Retry { maybe_done, error: Error::unavailable(&item.problem) },
        None => ReportStatus::Retry { maybe_done: true, error: Error::Unknown(item.problem.to_string()) },
    };
    answers.results.into_iter().map(item).collect()
}

impl PendingReport {
    fn report(&self) -> Report<'_> {
        let task = self.job.task();
        Report::new(&task.id, &task.lease_token, &self.ending)
    }

    fn done(self, answer: Result<ReportAck, Error>) {
        let reported = Reported { job: self.job, ending: self.ending, answer, maybe_done: self.maybe_done };
        match self.waiter {
            // The receiver is gone if the runtime is shutting down.
            Waiter::One(waiter) => drop(waiter.send(reported)),
            Waiter::Many(tally) => lock(&tally.reported).push(reported),
        }
    }
}

impl Reported {
    /// Whether the server has accepted a result.
    pub(super) fn is_completed(&self) -> bool {
        self.answer.is_ok() && self.ending.outcome.error().is_none()
    }
}

impl Drop for Tally {
    fn drop(&mut self) {
        if let Some(all) = self.all.take() {
            // The receiver is gone if the runtime is shutting down.
            let _ = all.send(std::mem::take(&mut lock(&self.reported)));
        }
    }
}

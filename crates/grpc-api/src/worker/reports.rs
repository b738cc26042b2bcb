//! The reports that have arrived together on a stream, on their way through the service.

use std::sync::Arc;

use api::json::Seconds;
use api::{ApiResult, Problem};
use auth::Principal;
use base::Position;
use proto::worker as wire;
use queue::TaskId;
use queue::failure::ErrorDetails;
use service::artifacts::{Content, OfferedArtifact};
use service::explain::explain;
use service::report::{Heartbeat, Nack, Report, Reported, Reports, TaskResult};

use crate::state::Grpc;
use crate::worker::acks::{self, Effect, Form, NamedTask};

/// Maximum length of an invalid task id that an acknowledgement repeats, in bytes.
const ECHO_MAX: usize = 100;

/// Reports that are submitted together.
pub(super) struct PendingReports {
    pub(super) number: u64,
    /// An earlier report about one of the tasks is in work.
    pub(super) is_late: bool,
    reports: Reports<Effect>,
    /// The task of each report.
    tasks: Vec<NamedTask>,
    /// The messages, each with its number of reports.
    forms: Vec<(Form, usize)>,
}

/// The acknowledgements of reports.
pub(super) struct Acknowledged {
    pub(super) number: u64,
    /// [`PendingReports::len`] of the reports.
    pub(super) events: usize,
    /// Complete messages.
    pub(super) acks: Vec<u8>,
    /// The tasks, and whether the worker still holds their leases.
    pub(super) tasks: Vec<(TaskId, bool)>,
}

impl PendingReports {
    pub(super) fn new(number: u64) -> PendingReports {
        PendingReports { number, is_late: false, reports: Reports::default(), tasks: Vec::new(), forms: Vec::new() }
    }

    /// The number of reports.
    pub(super) fn len(&self) -> usize {
        // An empty batch needs an acknowledgement too.
        self.tasks.len().max(self.forms.len())
    }

    /// Begins a message with this number of reports.
    pub(super) fn begin(&mut self, form: Form, count: usize) {
        self.forms.push((form, count));
    }

    /// Adds a report that is refused without a look at the task.
    pub(super) fn refuse(&mut self, id: &str, problem: Box<Problem>) {
        self.tasks.push(NamedTask::Unknown(id[..id.floor_char_boundary(ECHO_MAX)].into()));
        self.reports.refuse(problem);
    }

    /// Adds a report about a task.
    pub(super) fn push(&mut self, id: TaskId, report: Report<'_, Effect>) {
        self.tasks.push(NamedTask::Known(id));
        self.reports.push(report);
    }

    /// The tasks whose queues must be checked.
    pub(super) fn unchecked(&self, principal: &Principal) -> Vec<TaskId> {
        self.reports.unchecked(principal)
    }

    /// Like [`PendingReports::submit`], after a check of the queues. If a task is in another queue, all reports are
    /// refused.
    pub(super) async fn check_and_submit(mut self, grpc: Arc<Grpc>, principal: Arc<Principal>) -> Acknowledged {
        if let Err(problem) = grpc.reporting.check_queues(&principal, &self.unchecked(&principal)).await {
            self.reports = Reports::default();
            self.tasks.iter().for_each(|_| self.reports.refuse(problem.clone()));
        }
        self.submit(grpc, principal.tenant.clone()).await
    }

    /// Submits the reports and writes their acknowledgements. The call itself queues the operations.
    pub(super) fn submit(self, grpc: Arc<Grpc>, tenant: Arc<str>) -> impl Future<Output = Acknowledged> + Send + use<> {
        let events = self.len();
        let PendingReports { number, reports, tasks, forms, .. } = self;
        let submitted = grpc.reporting.submit_all(reports);
        async move {
            let answers = match grpc.reporting.answer_all(&tenant, submitted).await {
                Ok((_, answers)) => answers,
                Err(problem) => {
                    tasks.iter().map(|_| Reported { result: Err(problem.clone()), is_refused_result: false }).collect()
                }
            };
            let held = tasks.iter().zip(&answers).filter_map(|(task, answer)| match task {
                NamedTask::Known(id) => Some((*id, is_still_held(answer))),
                NamedTask::Unknown(_) => None,
            });
            let held = held.collect();
            let mut answers: Vec<ApiResult<(Position, Effect)>> =
                answers.into_iter().map(|answer| answer.result).collect();
            for problem in answers.iter_mut().filter_map(|answer| answer.as_mut().err()) {
                explain(&grpc.shards, problem);
            }
            let acks = acks::write(&forms, &tasks, &answers, grpc.shared.settings.grpc.reply_bytes_max);
            Acknowledged { number, events, acks, tasks: held }
        }
    }
}

fn is_still_held(answer: &Reported<Effect>) -> bool {
    match &answer.result {
        Ok((_, effect)) => matches!(effect, Effect::Extended(_)),
        Err(problem) => !answer.is_refused_result && !matches!(problem.code.status(), 404 | 409),
    }
}

pub(super) fn heartbeat_of<'a>(heartbeat: &wire::Heartbeat<'a>) -> Heartbeat<'a> {
    Heartbeat {
        length: Some(heartbeat.extend_ms.map_or(whole(heartbeat.extend_seconds), Seconds::from_ms)),
        progress: heartbeat.progress.map(f64::from),
        progress_text: Some(heartbeat.progress_text).filter(|text| !text.is_empty()),
    }
}

pub(super) fn nack_of<'a>(nack: &wire::Nack<'a>) -> Nack<'a> {
    Nack {
        delay: nack.delay_ms.map(Seconds::from_ms).or(nack.delay_seconds.map(whole)),
        reason: nack.reason,
        details: ErrorDetails { kind: nack.error_type, stack: nack.error_stack },
    }
}

pub(super) fn result_of<'a>(result: &wire::Result<'a>) -> TaskResult<'a> {
    let artifacts = result.artifacts.iter().map(|artifact| OfferedArtifact {
        name: artifact.name,
        url: artifact.url,
        content_type: artifact.content_type,
        content: Content::Bytes(artifact.content),
    });
    TaskResult {
        status: result.status,
        result: Some(result.result_json).filter(|json| !json.is_empty()),
        is_result_parsed: false,
        error: result.error,
        details: ErrorDetails { kind: result.error_type, stack: result.error_stack },
        retryable: result.retryable,
        delay: result.delay_ms.map(Seconds::from_ms),
        artifacts: artifacts.collect(),
    }
}

/// Converts whole seconds.
pub(super) fn whole(seconds: i32) -> Seconds {
    Seconds(i64::from(seconds) * 1000)
}

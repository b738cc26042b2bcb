//! Submits checked reports, and finds the answer for the worker.

use std::sync::Arc;

use api::{ApiResult, Problem};
use auth::{Action, Principal};
use base::{Position, ShardId};
use cluster::{Freshness, Unavailable};
use observe::workers::Workers;
use queue::admission::Demand;
use queue::outcome::OwnedCredential;
use queue::{Rejection, TaskId, TaskView};

use crate::error::{Ended, LegacyErrorText, rejected, unavailable};
use crate::multi_submit::{MultiSubmit, Submitted};
use crate::operations::{Proposal, StoredArtifact};
use crate::reading::after_write;
use crate::report::check::ReportChecks;
use crate::report::refusal::{earlier_refusal, log_refusal};
use crate::report::request::{Lease, Report, Subject};
use crate::shards::{Applied, Shards};
use crate::shared_state::SharedState;
use crate::sight;
use crate::{artifacts, find, queries};

/// Extends leases and ends attempts.
pub struct Reporting {
    checks: ReportChecks,
    workers: Arc<Workers>,
}

/// Reports that are submitted together.
pub struct Reports<T> {
    operations: MultiSubmit<T>,
    /// `None`: the report is refused without a look at its task.
    subjects: Vec<Option<Subject<T>>>,
    /// Results that are submitted alone, after their artifacts are in their directory.
    with_files: Vec<ResultWithFiles<T>>,
}

struct ResultWithFiles<T> {
    /// Its index among the reports.
    index: usize,
    proposal: Proposal<'static, T>,
    artifacts: Vec<StoredArtifact>,
}

/// Reports that are submitted. `F` is the future of their outcomes.
pub struct Pending<T, F> {
    submitted: F,
    subjects: Vec<Option<Subject<T>>>,
    with_files: Vec<ResultWithFiles<T>>,
}

/// The answer to one of several reports.
pub struct Reported<T> {
    /// The outcome, or the problem for the worker.
    pub result: ApiResult<(Position, T)>,
    /// Whether the report was a refused result that has reached its task, so that the lease is over.
    pub is_refused_result: bool,
}

impl<T> Default for Reports<T> {
    fn default() -> Reports<T> {
        Reports { operations: MultiSubmit::default(), subjects: Vec::new(), with_files: Vec::new() }
    }
}

impl<T> Reports<T> {
    /// Adds a report.
    pub fn push(&mut self, report: Report<'_, T>) {
        let has_files = report.has_files();
        let Report { proposal, subject, artifacts, .. } = report;
        match proposal {
            Ok(proposal) if has_files => {
                let index = self.subjects.len();
                self.with_files.push(ResultWithFiles { index, proposal: proposal.into_owned(), artifacts });
                // This keeps the index of the result. Its own submission replaces the answer.
                self.operations.refuse(unavailable(Unavailable::Unknown));
            }
            Ok(proposal) => self.operations.push(subject.id.shard, &proposal),
            Err(problem) => self.operations.refuse(problem),
        }
        self.subjects.push(Some(subject));
    }

    /// Adds an item of a list, or its refusal. `locate` adds the place of the item to a problem with its fields.
    pub fn push_item(&mut self, item: ApiResult<Report<'_, T>>, locate: impl FnOnce(Box<Problem>) -> Box<Problem>) {
        match item {
            Ok(report) => self.push(Report { proposal: report.proposal.map_err(locate), ..report }),
            Err(problem) => self.refuse(locate(problem)),
        }
    }

    /// Adds a report that is refused without a look at its task.
    pub fn refuse(&mut self, problem: Box<Problem>) {
        self.operations.refuse(problem);
        self.subjects.push(None);
    }

    /// Returns the tasks whose queues [`Reporting::check_queues`] must check before the reports are submitted.
    pub fn unchecked(&self, worker: &Principal) -> Vec<TaskId> {
        self.subjects
            .iter()
            .flatten()
            .filter(|subject| needs_check(worker, subject))
            .map(|subject| subject.id)
            .collect()
    }

    /// Returns the tasks of the reports.
    fn tasks(&self) -> impl Iterator<Item = TaskId> {
        self.subjects.iter().flatten().map(|subject| subject.id)
    }

    /// Returns the shards of the reports.
    pub fn shards(&self) -> impl Iterator<Item = ShardId> {
        self.tasks().map(|id| id.shard)
    }
}

/// Whether the queue of a report's task must be read. Tokens for different queues can have the same subject, so a name
/// proves no right to a task. A lease token does, except for a token that is bound to a queue.
fn needs_check<T>(worker: &Principal, subject: &Subject<T>) -> bool {
    (subject.is_by_name || worker.is_bound()) && !worker.may_in_all(Action::Work)
}

impl Reporting {
    /// Returns the service for a thread that uses `shards`.
    pub fn new(shared: &SharedState, shards: &Shards) -> Reporting {
        let checks = ReportChecks { shards: shards.clone(), settings: shared.settings.clone() };
        Reporting { checks, workers: shared.workers.clone() }
    }

    /// Returns the checks that turn the messages of a worker into reports.
    pub fn check(&self) -> &ReportChecks {
        &self.checks
    }

    /// Returns the shards, which recognise the ids of tasks.
    pub fn shards(&self) -> &Shards {
        &self.checks.shards
    }

    /// Returns the maximum number of results in a request.
    pub fn batch_size_max(&self) -> usize {
        self.checks.settings.limits.batch_results_max
    }

    /// Notes in the list of workers that a worker has extended leases.
    pub fn note_heartbeat(&self, worker: &Principal) {
        self.workers.on_extend(&worker.tenant, &worker.subject);
    }

    /// Checks that the tasks of several reports are in the queues of the worker.
    ///
    /// # Errors
    /// One of them is not, or a shard is not available.
    pub async fn check_queues(&self, worker: &Principal, ids: &[TaskId]) -> ApiResult<()> {
        let queues = sight::queues_of(self.shards(), &worker.tenant, ids).await?;
        queues.iter().try_for_each(|queue| worker.check_queue(Action::Work, queue))
    }

    async fn check_queue<T>(&self, worker: &Principal, subject: &Subject<T>) -> ApiResult<()> {
        if !needs_check(worker, subject) {
            return Ok(());
        }
        let queues = Box::pin(sight::queues_of(self.shards(), &worker.tenant, &[subject.id])).await?;
        queues.iter().try_for_each(|queue| sight::check_task(worker, Action::Work, queue))
    }

    /// Submits several reports, and returns their positions and the answer to each.
    ///
    /// # Errors
    /// A task is outside the queues of the worker, or no report is known to have taken effect.
    pub async fn submit_several<T>(
        &self,
        worker: &Principal,
        reports: Reports<T>,
    ) -> ApiResult<(Vec<Position>, Vec<Reported<T>>)> {
        Box::pin(self.check_queues(worker, &reports.unchecked(worker))).await?;
        self.answer_all(&worker.tenant, self.submit_all(reports)).await
    }

    /// Submits one report.
    ///
    /// # Errors
    /// The report is invalid, the worker has lost the lease, or the shard is not available.
    pub async fn submit<T>(&self, worker: &Principal, report: Report<'_, T>) -> ApiResult<(Position, T)> {
        self.shards().check_running()?;
        self.check_queue(worker, &report.subject).await?;
        self.submit_permitted(&worker.tenant, report).await
    }

    pub(super) async fn submit_permitted<T>(
        &self,
        tenant: &Arc<str>,
        report: Report<'_, T>,
    ) -> ApiResult<(Position, T)> {
        let has_files = report.has_files();
        let Report { proposal, subject, artifacts, .. } = report;
        let applied = match proposal {
            Ok(proposal) if has_files => Box::pin(self.submit_with_files(tenant, &subject, &proposal, artifacts)).await,
            Ok(proposal) => self.shards().submit(subject.id.shard, &proposal).await,
            Err(problem) => Err(problem),
        };
        match applied {
            Ok((position, Ok(outcome))) if subject.refusal.is_none() => Ok((position, outcome)),
            applied => Box::pin(self.explain(tenant, subject, applied)).await,
        }
    }

    /// Returns the task whose lease the worker holds now, without its payload.
    ///
    /// # Errors
    /// The worker does not hold the lease, or the shard is not available.
    pub async fn leased_task(&self, worker: &Principal, lease: Lease<'_>) -> ApiResult<Arc<TaskView>> {
        let subject: Subject<()> = Subject::of(lease, LegacyErrorText::Leases);
        self.check_queue(worker, &subject).await?;
        let tenant = &worker.tenant;
        let (position, outcome) = self.read_lease(tenant, lease.id, lease.owned_credential()).await?;
        if let Err(rejection) = outcome {
            return Err(self.explain_rejection(tenant, &subject, rejection).await);
        }
        let (question, freshness) =
            (queries::task(tenant.clone(), lease.id, false), after_write(self.shards(), position));
        let search = find::Search { tenant, id: lease.id, question, freshness, wait: None };
        let (_, task) = find::without_payload(self.shards(), &search).await?;
        task.ok_or_else(|| rejected(&Rejection::NotLive, LegacyErrorText::Leases, None))
    }

    /// Submits reports, except results whose artifacts are files. Pass the return value to [`Reporting::answer_all`].
    /// The two steps let a stream queue its operations in order, and store the future of their answers.
    pub fn submit_all<T>(
        &self,
        reports: Reports<T>,
    ) -> Pending<T, impl Future<Output = ApiResult<Submitted<T>>> + use<T>> {
        let Reports { operations, subjects, with_files } = reports;
        Pending { submitted: operations.submit(self.shards()), subjects, with_files }
    }

    /// Returns the positions of submitted reports, and the answer to each.
    ///
    /// # Errors
    /// No report is known to have taken effect.
    pub async fn answer_all<T>(
        &self,
        tenant: &Arc<str>,
        pending: Pending<T, impl Future<Output = ApiResult<Submitted<T>>>>,
    ) -> ApiResult<(Vec<Position>, Vec<Reported<T>>)> {
        let Pending { submitted, subjects, with_files } = pending;
        let Submitted { mut positions, mut items, .. } = submitted.await?;
        for ResultWithFiles { index, proposal, artifacts } in with_files {
            let subject = subjects[index].as_ref().expect("a result with files has a subject");
            items[index] = Box::pin(self.submit_with_files(tenant, subject, &proposal, artifacts)).await;
            positions.extend(items[index].as_ref().map(|(position, _)| *position));
        }
        let mut answers = Vec::with_capacity(items.len());
        for (subject, applied) in subjects.into_iter().zip(items) {
            let is_refused_result = applied.is_ok() && subject.as_ref().is_some_and(|of| of.refusal.is_some());
            let result = match (subject, applied) {
                (_, Ok((position, Ok(outcome)))) if !is_refused_result => Ok((position, outcome)),
                (Some(subject), applied) => Box::pin(self.explain(tenant, subject, applied)).await,
                (None, applied) => Err(applied.err().expect("a report without a subject is refused")),
            };
            answers.push(Reported { result, is_refused_result });
        }
        Ok((positions, answers))
    }

    /// Writes the artifacts and then submits the result. If the task would refuse it, nothing is written: another
    /// worker may have stored other artifacts.
    async fn submit_with_files<T>(
        &self,
        tenant: &Arc<str>,
        subject: &Subject<T>,
        proposal: &Proposal<'_, T>,
        files: Vec<StoredArtifact>,
    ) -> ApiResult<Applied<T>> {
        let credential = subject.credential.clone().expect("the checks keep the credential of a result with files");
        if let (position, Err(rejection)) = self.read_lease(tenant, subject.id, credential).await? {
            return Ok((position, Err(rejection)));
        }
        // The files would take their space before the operation is refused.
        let bytes = files.iter().filter_map(|(_, content)| content.as_ref()).map(Vec::len).sum();
        if let Some(refusal) = self.shards().admission().refusal(tenant, Demand::EndsTask(bytes)) {
            return Err(self.shards().admission().problem(tenant, refusal));
        }
        artifacts::store(&self.checks.settings.artifacts, &subject.id, files).await?;
        self.shards().submit(subject.id.shard, proposal).await
    }

    /// Returns the answer to a report that has not simply succeeded.
    async fn explain<T>(
        &self,
        tenant: &Arc<str>,
        mut subject: Subject<T>,
        applied: ApiResult<Applied<T>>,
    ) -> ApiResult<(Position, T)> {
        let (position, outcome) = match applied {
            Ok(applied) => applied,
            Err(problem) => return Err(self.explain_unapplied(tenant, subject, problem).await),
        };
        let refusal = subject.refusal.take();
        let outcome = match outcome {
            Ok(outcome) => {
                refusal.iter().for_each(|refusal| refusal.log(tenant, subject.id));
                outcome
            }
            Err(rejection) => match self.repeated_refusal(tenant, &subject, rejection).await {
                Some(outcome) => outcome,
                None => return Err(self.explain_rejection(tenant, &subject, rejection).await),
            },
        };
        refusal.map_or(Ok((position, outcome)), |refusal| Err(refusal.into_problem()))
    }

    async fn repeated_refusal<T>(&self, tenant: &Arc<str>, subject: &Subject<T>, rejection: Rejection) -> Option<T> {
        let (attempt, outcome) = subject.fails.filter(|_| rejection == Rejection::NotLive)?;
        earlier_refusal(self.shards(), tenant, subject.id, attempt).await.map(outcome)
    }

    /// For an invalid report, errors about the task or its lease take precedence.
    async fn explain_unapplied<T>(
        &self,
        tenant: &Arc<str>,
        mut subject: Subject<T>,
        problem: Box<Problem>,
    ) -> Box<Problem> {
        // After a write with an unknown outcome, the state of the lease proves nothing.
        let Some(credential) = subject.credential.take().filter(|_| problem.code.is_definite()) else { return problem };
        match self.read_lease(tenant, subject.id, credential).await {
            Ok((_, Ok(()))) => {
                if subject.error_text == LegacyErrorText::Results {
                    log_refusal(tenant, subject.id, &problem, false);
                }
                problem
            }
            Ok((_, Err(rejection))) => self.explain_rejection(tenant, &subject, rejection).await,
            Err(unavailable) => unavailable,
        }
    }

    /// If the task is not live, reads the checkpoint to see whether it has ended or never existed.
    async fn explain_rejection<T>(
        &self,
        tenant: &Arc<str>,
        subject: &Subject<T>,
        rejection: Rejection,
    ) -> Box<Problem> {
        let mut ended = None;
        if rejection == Rejection::NotLive {
            match find::task(self.shards(), tenant, subject.id, Freshness::Linearizable).await {
                Ok((_, task)) => ended = task.map(|_| Ended { by_token: subject.has_sent_token }),
                Err(problem) => return problem,
            }
        }
        rejected(&rejection, subject.error_text, ended)
    }

    /// Reads whether the task would reject every operation on this lease.
    async fn read_lease(&self, tenant: &Arc<str>, id: TaskId, credential: OwnedCredential) -> ApiResult<Applied<()>> {
        self.shards().check_running()?;
        self.shards().read(id.shard, queries::lease(tenant.clone(), id, credential), Freshness::Linearizable).await
    }
}

//! `POST /tasks/{id}/result` and `POST /tasks/batch/results`.

use std::collections::BTreeSet;

use api::json::RawJson;
use api::v1::report::{Item, Nacked, Submitted, SubmittedResult, SubmittedResults, TaskItem};
use api::v1::task::{Id, ResultRecord, ResultStatus};
use api::v1::{ResultBatchBody, ResultBody};
use api::{ApiResult, Code, Problem};
use auth::{Action, Principal};
use hyper::Method;
use queue::TaskId;
use queue::artifacts::Artifact;
use queue::failure::ErrorDetails;
use service::checks::list;
use service::error::{LegacyErrorText, MapField};
use service::operations::AttemptEnd;
use service::report::{KeptDetails, Lease, Report, Reporting, Reports, TaskResult};
use service::wire;

use crate::call::Call;
use crate::prefer::Return;
use crate::redirect::Redirects;
use crate::reply::Reply;
use crate::route::Route;
use crate::tasks::lease::nacked;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::POST, "/v1/codeq/tasks/{id}/result", Action::Complete, |ctx, call, id| {
            Box::pin(submit_one(&ctx.service.reporting, call, id))
        })
        .named("submitResult", "Submit a result")
        .large_body()
        .query(&["prefer"])
        .takes::<ResultBody<'_>>()
        .returns::<Submitted<'_>>(200),
        Route::new(Method::POST, "/v1/codeq/tasks/batch/results", Action::Complete, |ctx, call, _| {
            Box::pin(submit_several(&ctx.service.reporting, &ctx.redirects, call))
        })
        .named("submitResults", "Submit several results")
        .large_body()
        .query(&["prefer"])
        .takes::<ResultBatchBody<'_>>()
        .returns::<SubmittedResults<'_>>(200),
    ]
}

/// The parts of a result that its response repeats.
struct Echo<'a> {
    id: TaskId,
    body: &'a ResultBody<'a>,
    result: Option<&'a [u8]>,
    artifacts: Vec<Artifact>,
    details: KeptDetails<'a>,
}

impl Echo<'_> {
    fn submitted(&self, end: AttemptEnd, form: Return) -> Submitted<'_> {
        let task_id = Id::new(self.id.text());
        let AttemptEnd::Finished { at, attempt } = end else {
            return Submitted::Nacked(Nacked { task_id: Some(task_id), ..nacked(end) });
        };
        let is_failure = self.body.status.as_deref() == Some(ResultStatus::Failed.name());
        let is_omitted = form == Return::Minimal && self.body.result.is_some();
        Submitted::Finished(ResultRecord {
            task_id,
            status: if is_failure { ResultStatus::Failed } else { ResultStatus::Completed },
            result: self.result.filter(|_| !is_omitted).map(RawJson),
            error: self.body.error.as_deref().unwrap_or_default(),
            error_type: self.details.kind,
            error_stack: &self.details.stack,
            artifacts: self.artifacts.iter().map(wire::artifact).collect(),
            completed_at: wire::time(at),
            attempt,
        })
    }
}

async fn submit_one(reporting: &Reporting, call: &Call, id: &str) -> ApiResult<Reply> {
    let body: ResultBody<'_> =
        call.required_json().map_err(|problem| Box::new(problem.error("invalid request body")))?;
    let id = reporting.shards().task_id(id, LegacyErrorText::Results)?;
    if body.task_id.as_deref().is_some_and(|named| !named.is_empty() && named.parse().ok() != Some(id)) {
        call.warnings.add("taskId", "taskId has no effect: the path names the task");
    }
    let (report, echo) = check(reporting, call, id, &body);
    let (position, end) = reporting.submit(&call.principal, report).await?;
    let form = Return::of(&call.head.headers);
    Ok(Reply::json(200, |out| echo.submitted(end, form).write(out)).in_form(form).at(position))
}

async fn submit_several(reporting: &Reporting, redirects: &Redirects, call: &Call) -> ApiResult<Reply> {
    let body: ResultBatchBody<'_> = call.required_json()?;
    let items = list("results", body.results.as_deref(), reporting.batch_size_max())?;
    reporting.shards().check_running()?;
    let mut seen = BTreeSet::new();
    let mut reports = Reports::default();
    let mut echoes = Vec::with_capacity(items.len());
    for (index, item) in items.iter().enumerate() {
        let mut echo = None;
        let checked = call.warnings.of_item("results", index, || {
            call.check_names(item)?;
            let id =
                reporting.shards().task_id(item.task_id.as_deref().unwrap_or_default(), LegacyErrorText::Results)?;
            let (report, repeated) = check(reporting, call, id, item);
            if report.is_valid() && !seen.insert(id) {
                let detail = "the request has several results for this task; only the first one counts";
                return Err(Box::new(Problem::new(Code::NotInProgress, detail).error("not-in-progress")));
            }
            echo = Some(repeated);
            Ok(report)
        });
        echoes.push(echo);
        reports.push_item(checked, |problem| problem.map_field(&format!("results[{index}]")));
    }
    redirects.check(call, reports.shards())?;
    let (positions, answers) = reporting.submit_several(&call.principal, reports).await?;
    let form = Return::of(&call.head.headers);
    let results = items.iter().zip(&echoes).zip(&answers).map(|((item, echo), answer)| {
        let outcome = Item::of(&answer.result, |(_, end)| {
            let echo = echo.as_ref().expect("a result that was submitted has passed its checks");
            SubmittedResult { result: echo.submitted(*end, form) }
        });
        TaskItem { task_id: item.task_id.as_deref().unwrap_or_default(), outcome }
    });
    let body = SubmittedResults { results: results.collect() };
    Ok(Reply::json(200, |out| body.write(out)).in_form(form).at_all(positions))
}

fn check<'a>(
    reporting: &Reporting,
    call: &'a Call,
    id: TaskId,
    body: &'a ResultBody<'a>,
) -> (Report<'a, AttemptEnd>, Echo<'a>) {
    // An unknown field of a report without a result may be meant as the result.
    body.unknown.iter().filter(|_| body.result.is_none()).for_each(|name| call.warnings.unknown(name));
    let sent = TaskResult {
        status: body.status.as_deref().unwrap_or_default(),
        result: body.result.map(|result| result.get().as_bytes()),
        is_result_parsed: true,
        error: body.error.as_deref().unwrap_or_default(),
        details: ErrorDetails {
            kind: body.error_type.as_deref().unwrap_or_default(),
            stack: body.error_stack.as_deref().unwrap_or_default(),
        },
        retryable: body.retryable.unwrap_or(false),
        delay: body.delay,
        artifacts: body.artifacts.iter().flatten().map(Into::into).collect(),
    };
    let lease = Lease::new(id, body.lease_token.as_deref(), &call.principal.subject);
    let report = reporting.check().result(call.caller(), lease, sent);
    let echo = Echo { id, body, result: report.result(), artifacts: report.artifacts(), details: report.details() };
    (report, echo)
}

/// Ends the attempt whose result is too large to be read, and returns the problem for the worker. The lease token is in
/// the unread body, so the name of the worker proves the lease.
pub(crate) async fn refuse_unread(
    reporting: &Reporting,
    worker: &Principal,
    id: &str,
    problem: Box<Problem>,
) -> Box<Problem> {
    let Ok(id) = reporting.shards().task_id(id, LegacyErrorText::Results) else { return problem };
    let lease = Lease::new(id, None, &worker.subject);
    let report = reporting.check().refused_result::<AttemptEnd>(&worker.tenant, lease, problem.clone(), None);
    let refused = reporting.submit(worker, report).await.err();
    refused.filter(|refused| refused.code == problem.code).unwrap_or(problem)
}

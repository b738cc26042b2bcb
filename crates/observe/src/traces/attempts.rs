//! The spans of a task that has ended, made from its history.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base::ScheduleTime;
use opentelemetry::KeyValue;
use opentelemetry::trace::{SpanContext, SpanId, SpanKind};
use opentelemetry_sdk::trace::SpanData;
use queue::TaskView;
use queue::history::{Entry, HistoryKind, entries};

use crate::traces::span::{begin_on_queue, fail};

/// Adds a span for each attempt of a task since its creation or its last redrive. If `parent` names no span, a schedule
/// has created the task, and the span of that creation begins the trace.
pub(super) fn add_spans(task: &TaskView, mut parent: SpanContext, spans: &mut Vec<SpanData>) {
    let Ok(history) = entries(task) else { return };
    if parent.span_id() == SpanId::INVALID {
        let creation = creation(task, &parent);
        parent = creation.span_context.clone();
        spans.push(creation);
    }
    let first = spans.len();
    let mut claim: Option<Entry<'_>> = None;
    for entry in history {
        match entry.what {
            HistoryKind::Claimed => claim = Some(entry),
            // The attempts before it have their spans.
            HistoryKind::Redriven => spans.truncate(first),
            HistoryKind::Released
            | HistoryKind::Retry
            | HistoryKind::Expired
            | HistoryKind::Completed
            | HistoryKind::Failed
            | HistoryKind::Dead
            | HistoryKind::Cancelled => spans.extend(claim.take().map(|claim| attempt(task, &parent, &claim, &entry))),
            _ => {}
        }
    }
}

fn creation(task: &TaskView, trace: &SpanContext) -> SpanData {
    let mut span = begin_on_queue(trace, "create", SpanKind::Producer, &task.command);
    (span.start_time, span.end_time) = (time(task.created_at), time(task.created_at));
    span.attributes.push(KeyValue::new("messaging.message.id", task.id.to_string()));
    let schedule = task.options.as_ref().and_then(|options| options.scheduled.as_ref());
    span.attributes.extend(schedule.map(|schedule| KeyValue::new("codeq.schedule", schedule.name.to_string())));
    span
}

fn attempt(task: &TaskView, parent: &SpanContext, claim: &Entry<'_>, end: &Entry<'_>) -> SpanData {
    let mut span = begin_on_queue(parent, "process", SpanKind::Consumer, &task.command);
    (span.start_time, span.end_time) = (time(claim.at), time(end.at));
    span.attributes.extend([
        KeyValue::new("messaging.message.id", task.id.to_string()),
        KeyValue::new("messaging.client.id", claim.worker.to_owned()),
        KeyValue::new("codeq.attempt", i64::from(claim.attempt)),
        KeyValue::new("codeq.outcome", end.what.name()),
    ]);
    if matches!(end.what, HistoryKind::Retry | HistoryKind::Expired | HistoryKind::Failed | HistoryKind::Dead) {
        let kind = if end.details.kind.is_empty() { end.what.name() } else { end.details.kind };
        fail(&mut span, kind.into(), end.reason.into());
    }
    span
}

fn time(at: ScheduleTime) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(at.0)
}

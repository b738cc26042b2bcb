//! Spans, and their place in a trace.
//!
//! Names and attributes follow OpenTelemetry's semantic conventions for messaging and for HTTP servers.

use std::sync::LazyLock;
use std::time::SystemTime;

use opentelemetry::trace::{SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanLinks};
use queue::options::TaskMetadata;

static SCOPE: LazyLock<InstrumentationScope> =
    LazyLock::new(|| InstrumentationScope::builder("codeq").with_version(env!("CARGO_PKG_VERSION")).build());

/// Returns the context that the options of a task name.
pub(super) fn context_of(options: &TaskMetadata) -> Option<SpanContext> {
    let parent = options.trace_parent.as_deref()?;
    let (trace, span) = (TraceId::from_hex(parent.get(3..35)?).ok()?, SpanId::from_hex(parent.get(36..52)?).ok()?);
    let flags = TraceFlags::new(u8::from_str_radix(parent.get(53..55)?, 16).ok()?);
    let state = options.trace_state.as_deref().and_then(|state| state.parse().ok()).unwrap_or_default();
    Some(SpanContext::new(trace, span, flags, true, state))
}

/// Returns the parent of a span that begins a new trace: it names no span.
pub(super) fn new_trace() -> SpanContext {
    let trace = TraceId::from(u128::from(random()) << 64 | u128::from(random()));
    SpanContext::new(trace, SpanId::INVALID, TraceFlags::SAMPLED, false, TraceState::default())
}

/// Returns the `traceparent` that names a span.
pub(super) fn trace_parent(span: &SpanData) -> String {
    format!("00-{}-{}-01", span.span_context.trace_id(), span.span_context.span_id())
}

/// Begins a span at the present time.
pub(super) fn begin(parent: &SpanContext, name: String, kind: SpanKind, attributes: Vec<KeyValue>) -> SpanData {
    let (id, state, now) = (SpanId::from(random()), parent.trace_state().clone(), SystemTime::now());
    SpanData {
        span_context: SpanContext::new(parent.trace_id(), id, TraceFlags::SAMPLED, false, state),
        parent_span_id: parent.span_id(),
        parent_span_is_remote: parent.is_remote(),
        span_kind: kind,
        name: name.into(),
        start_time: now,
        end_time: now,
        attributes,
        dropped_attributes_count: 0,
        events: SpanEvents::default(),
        links: SpanLinks::default(),
        status: Status::Unset,
        instrumentation_scope: SCOPE.clone(),
    }
}

/// Begins the span of an operation on a task of `queue`.
pub(super) fn begin_on_queue(parent: &SpanContext, operation: &'static str, kind: SpanKind, queue: &str) -> SpanData {
    let mut attributes = messaging(operation).to_vec();
    attributes.push(KeyValue::new("messaging.destination.name", queue.to_owned()));
    begin(parent, format!("{operation} {queue}"), kind, attributes)
}

/// The attributes of every operation on tasks. `operation` is one of the conventions' types.
pub(super) fn messaging(operation: &'static str) -> [KeyValue; 3] {
    [
        KeyValue::new("messaging.system", "codeq"),
        KeyValue::new("messaging.operation.name", operation),
        KeyValue::new("messaging.operation.type", operation),
    ]
}

/// Marks a span as failed. `kind` has few values, so that backends can group by it.
pub(super) fn fail(span: &mut SpanData, kind: String, reason: String) {
    span.attributes.push(KeyValue::new("error.type", kind));
    span.status = Status::error(reason);
}

/// Never 0, which is no valid ID.
fn random() -> u64 {
    getrandom::u64().unwrap_or_default().max(1)
}

//! Begins and ends spans, and queues them for the collector.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use config::settings::TraceSettings;
use hyper::HeaderMap;
use hyper::header::HeaderValue;
use opentelemetry::KeyValue;
use opentelemetry::trace::{SpanContext, SpanKind};
use opentelemetry_sdk::trace::SpanData;
use queue::options::TaskMetadata;
use queue::{Payload, Signal, TaskId, TaskView};
use tokio::sync::mpsc::{Receiver, Sender, channel};

use crate::observer::Observer;
use crate::traces::context::read_trace;
use crate::traces::span::{begin, begin_on_queue, context_of, fail, messaging, new_trace, trace_parent};

/// Maximum number of spans and ended tasks that wait for the collector. Further ones are dropped and counted.
const WAITING_MAX: usize = 8_192;

/// What the collector's thread receives.
pub(super) enum Item {
    Span(Box<SpanData>),
    /// A task that has ended, and the parent of its spans.
    Ended(Box<TaskView>, SpanContext),
}

/// Records spans.
pub struct Traces(Option<Recorder>);

struct Recorder {
    queue: Sender<Item>,
    counts: Arc<Counts>,
    /// [`TraceSettings::ratio`] as a part of 2⁶³.
    share: AtomicU64,
    /// [`TraceSettings::follows_parent`].
    follows_parent: bool,
}

/// The number of spans since the start.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) sent: AtomicU64,
    pub(crate) dropped: AtomicU64,
}

/// The input of the collector.
pub struct SpanQueue {
    pub(super) settings: TraceSettings,
    pub(super) items: Receiver<Item>,
    pub(super) counts: Arc<Counts>,
}

/// A span in progress. Without [`OpenSpan::end`], it is not recorded.
pub struct OpenSpan(Box<SpanData>);

fn share_of(ratio: f64) -> u64 {
    (ratio * (1_u64 << 63) as f64) as u64
}

impl Traces {
    /// Returns the spans for the collector too, if tracing is on.
    pub fn new(settings: Option<&TraceSettings>) -> (Traces, Option<SpanQueue>) {
        let Some(settings) = settings else { return (Traces(None), None) };
        let (queue, items) = channel(WAITING_MAX);
        let counts = Arc::new(Counts::default());
        let share = AtomicU64::new(share_of(settings.ratio));
        (
            Traces(Some(Recorder { queue, counts: counts.clone(), share, follows_parent: settings.follows_parent })),
            Some(SpanQueue { settings: settings.clone(), items, counts }),
        )
    }

    /// Replaces the share of recorded traces.
    pub fn set_ratio(&self, ratio: f64) {
        if let Some(recorder) = &self.0 {
            recorder.share.store(share_of(ratio), Ordering::Relaxed);
        }
    }

    /// Whether tracing is enabled.
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// The number of spans, if tracing is on.
    pub(crate) fn counts(&self) -> Option<&Counts> {
        self.0.as_ref().map(|recorder| &*recorder.counts)
    }

    /// Begins the span of a request to a route, and puts its context into the headers in place of the caller's. If the
    /// caller names no trace, only a request that creates tasks begins one.
    pub fn serve(&self, headers: &mut HeaderMap, method: &str, route: &str, creates: bool) -> Option<OpenSpan> {
        let recorder = self.0.as_ref()?;
        let mut options = TaskMetadata::default();
        read_trace(headers, &mut options);
        let parent = recorder.parent(&options, creates)?;
        let mut attributes = vec![
            KeyValue::new("http.request.method", method.to_owned()),
            KeyValue::new("http.route", route.to_owned()),
        ];
        if creates {
            attributes.extend(messaging("create"));
        }
        let span = begin(&parent, format!("{method} {route}"), SpanKind::Server, attributes);
        headers.insert("traceparent", HeaderValue::try_from(trace_parent(&span)).expect("it consists of digits"));
        Some(OpenSpan(Box::new(span)))
    }

    /// Begins the span of the creation of a task that does not arrive in a request of its own, and puts its context
    /// into the options.
    pub fn create(&self, options: &mut Option<Arc<TaskMetadata>>, command: &str) -> Option<OpenSpan> {
        let mut own = options.as_deref().cloned().unwrap_or_default();
        let span = begin_on_queue(&self.0.as_ref()?.parent(&own, true)?, "create", SpanKind::Producer, command);
        own.trace_parent = Some(trace_parent(&span).into());
        *options = own.stored();
        Some(OpenSpan(Box::new(span)))
    }

    /// Records a span.
    fn record(&self, begun: OpenSpan) {
        if let Some(recorder) = &self.0 {
            let mut span = begun.0;
            span.end_time = SystemTime::now();
            recorder.put(Item::Span(span));
        }
    }
}

impl Observer for Traces {
    fn observe(&self, signals: &[Signal]) {
        let Some(recorder) = &self.0 else { return };
        for signal in signals {
            if let Signal::Traced(task) = signal
                && let Some(options) = &task.options
                && let Some(parent) = recorder.parent(options, options.is_of_slot())
            {
                // Payloads and results can be large, and would stay in memory while the collector is away.
                let task = TaskView { payload: Payload::Stored(0), result: None, ..task.as_ref().clone() };
                recorder.put(Item::Ended(Box::new(task), parent));
            }
        }
    }
}

impl Recorder {
    /// Returns the parent for a span of the trace in `options`, if that trace is recorded. Without one, begins a trace
    /// if `may_begin`.
    fn parent(&self, options: &TaskMetadata, may_begin: bool) -> Option<SpanContext> {
        match context_of(options) {
            Some(parent) if self.follows_parent => Some(parent).filter(SpanContext::is_sampled),
            named => named.or_else(|| may_begin.then(new_trace)).filter(|parent| self.selects(parent)),
        }
    }

    /// Whether a trace is within the ratio. Its ID decides, so that all nodes agree.
    fn selects(&self, context: &SpanContext) -> bool {
        let low_half = u128::from_be_bytes(context.trace_id().to_bytes()) as u64;
        low_half >> 1 < self.share.load(Ordering::Relaxed)
    }

    fn put(&self, item: Item) {
        if self.queue.try_send(item).is_err() {
            self.counts.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl OpenSpan {
    /// Adds the URL of a request, without its query.
    #[must_use]
    pub fn with_url(mut self, path: &str, is_encrypted: bool) -> OpenSpan {
        let scheme = if is_encrypted { "https" } else { "http" };
        self.0.attributes.extend([KeyValue::new("url.path", path.to_owned()), KeyValue::new("url.scheme", scheme)]);
        self
    }

    /// Ends the span of a request with the status of its response.
    pub fn end(mut self, traces: &Traces, status: u16) {
        self.0.attributes.push(KeyValue::new("http.response.status_code", i64::from(status)));
        if status >= 500 {
            fail(&mut self.0, status.to_string(), format!("status {status}"));
        }
        traces.record(self);
    }

    /// Ends the span of a creation.
    pub fn created(mut self, traces: &Traces, task: TaskId) {
        self.0.attributes.push(KeyValue::new("messaging.message.id", task.to_string()));
        traces.record(self);
    }
}

#[cfg(test)]
mod tests {
    use base::Millis;
    use config::settings::{Collector, Protocol};

    use super::*;

    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    /// No exporter runs in these tests.
    fn settings(ratio: f64) -> TraceSettings {
        let collector = Collector {
            url: String::new(),
            protocol: Protocol::Grpc,
            headers: HeaderMap::new(),
            timeout: Millis(1),
            is_compressed: false,
            authorities: None,
            identity: None,
        };
        TraceSettings { collector, resource: Vec::new(), ratio, follows_parent: true }
    }

    fn recording(ratio: f64) -> (Traces, Option<SpanQueue>) {
        Traces::new(Some(&settings(ratio)))
    }

    fn options(parent: Option<&str>) -> Option<Arc<TaskMetadata>> {
        TaskMetadata { trace_parent: parent.map(Into::into), ..TaskMetadata::default() }.stored()
    }

    /// Goal: a span continues the caller's trace if that is recorded. Otherwise nothing changes.
    #[test]
    fn spans_continue_recorded_traces() {
        let (traces, _recorded) = recording(1.0);
        let mut given = options(Some(PARENT));
        let begun = traces.create(&mut given, "mail").expect("the trace is recorded");
        let context = given.and_then(|given| given.trace_parent.clone()).expect("a context");
        assert!(context.starts_with(&PARENT[..36]) && context.ends_with("-01") && *context != *PARENT, "{context}");
        assert_eq!(begun.0.parent_span_id.to_string(), "b7ad6b7169203331");
        let unsampled = format!("{}00", &PARENT[..53]);
        let mut given = options(Some(&unsampled));
        assert!(traces.create(&mut given, "mail").is_none() && given == options(Some(&unsampled)));
        let mut given = options(Some(PARENT));
        assert!(Traces::new(None).0.create(&mut given, "mail").is_none() && given == options(Some(PARENT)));
    }

    /// Goal: the ratio decides on new traces alone, and a reload changes it.
    #[test]
    fn the_ratio_selects_new_traces() {
        let (traces, _recorded) = recording(1.0);
        let begins = |parent| traces.create(&mut options(parent), "mail").is_some();
        assert!((0..100).all(|_| begins(None)));
        traces.set_ratio(0.0);
        assert!((0..100).all(|_| !begins(None) && begins(Some(PARENT))));
        assert!(traces.serve(&mut HeaderMap::new(), "GET", "/", false).is_none());
    }

    /// Goal: without `follows_parent`, the ratio decides whatever the caller's flag says.
    #[test]
    fn the_ratio_can_overrule_the_caller() {
        let (traces, _recorded) = Traces::new(Some(&TraceSettings { follows_parent: false, ..settings(1.0) }));
        let begins = |parent: &str| traces.create(&mut options(Some(parent)), "mail").is_some();
        assert!(begins(&format!("{}00", &PARENT[..53])));
        // The low half of the trace's ID is 0.517 of its range.
        for (ratio, is_recorded) in [(0.52, true), (0.51, false), (0.0, false)] {
            traces.set_ratio(ratio);
            assert_eq!(begins(PARENT), is_recorded, "{ratio}");
        }
    }

    /// Goal: a collector that does not keep up costs no memory. What it misses is counted.
    #[test]
    fn spans_beyond_the_limit_are_dropped_and_counted() {
        let (traces, _recorded) = recording(1.0);
        for _ in 0..WAITING_MAX + 3 {
            traces.create(&mut options(None), "mail").expect("it is recorded").end(&traces, 200);
        }
        assert_eq!(traces.counts().expect("tracing is on").dropped.load(Ordering::Relaxed), 3);
    }
}

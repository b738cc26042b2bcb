//! What OpenTelemetry's exporter finds out during a call.
//!
//! Its result says neither how many spans the collector rejected, nor whether another call can succeed. It reports both
//! only as log events, for every call. [`Reports`] receives these events in place of the server's log.

use std::fmt;

use parking_lot::Mutex;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

/// The events with which the exporter gives up after errors that OTLP calls retryable.
const GIVEN_UP: [&str; 2] = ["Export.Failed.Exhausted", "Export.Failed.DeadlineExceeded"];

/// The findings of one call.
#[derive(Default)]
pub(super) struct Report {
    /// The number of spans that the collector has rejected in a successful response.
    pub(super) rejected: u64,
    /// The collector's explanation or warning in that response.
    pub(super) message: String,
    /// Whether the call has failed for a reason that can pass.
    pub(super) is_transient: bool,
}

/// Receives the exporter's warnings.
#[derive(Default)]
pub(super) struct Reports(Mutex<Report>);

impl Reports {
    /// Returns the findings since the last call of this function.
    pub(super) fn take(&self) -> Report {
        std::mem::take(&mut self.0.lock())
    }
}

impl Subscriber for Reports {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() == Level::WARN && metadata.target().starts_with("opentelemetry")
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::WARN)
    }

    fn event(&self, event: &Event<'_>) {
        let mut report = self.0.lock();
        report.is_transient |= GIVEN_UP.contains(&event.metadata().name());
        event.record(&mut *report);
    }

    // No span is enabled.
    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

impl Visit for Report {
    fn record_i64(&mut self, field: &Field, value: i64) {
        if field.name() == "rejected_spans" {
            self.rejected = value.try_into().unwrap_or_default();
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "error_message" {
            self.message = value.into();
        }
    }

    fn record_debug(&mut self, _: &Field, _: &dyn fmt::Debug) {}
}

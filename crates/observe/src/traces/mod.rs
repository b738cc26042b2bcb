//! Traces of tasks from their producer to their worker, for an OpenTelemetry collector.
//!
//! A task belongs to the trace of the request that creates it. The node that serves this request records a span, whose
//! context is stored with the task and reaches its workers and its webhook. When the task ends, the leader of its shard
//! records a span for each attempt, from the task's history. Requests of workers continue the trace that they name.
//! A schedule creates its tasks during apply, without a context, so each gets a trace of its own when it ends.
//!
//! Nothing waits for the collector: spans go through a bounded queue to the [`Exporter`]. Without `tracing.enabled`,
//! there is neither queue nor exporter.

mod attempts;
mod collector;
mod context;
mod exporter;
mod recorder;
mod reports;
mod span;

pub use context::{keep_trace, read_trace};
pub use exporter::Exporter;
pub use recorder::{OpenSpan, SpanQueue, Traces};

pub(crate) use recorder::Counts;

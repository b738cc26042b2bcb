//! Writes the log to standard error, as text or as one JSON object per line.

use std::ffi::OsString;
use std::fmt::{self, Write as _};
use std::io::{IsTerminal, Write as _};
use std::sync::Arc;

use config::{LogFormat, LogSettings};
use observe::log_lines::log_lines;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::{Writer, debug_fn};
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::{Context, Filter};
use tracing_subscriber::prelude::*;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::{Layer, reload};

use crate::output;
use crate::output::escape::{escaped, escaped_line};

/// The log of this process.
#[derive(Clone)]
pub(crate) struct Log {
    format: LogFormat,
    is_terminal: bool,
    /// Whether this process describes itself in a few lines instead of the log.
    is_brief: bool,
    /// Replaces the filter.
    set: Arc<dyn Fn(Targets) -> Result<(), String> + Send + Sync>,
    /// Queues a line for standard error.
    put: Arc<dyn Fn(&str) + Send + Sync>,
}

impl Log {
    /// Sets up the log. Once per process.
    pub(crate) fn start(settings: &LogSettings) -> Log {
        let is_terminal = std::io::stderr().is_terminal();
        let format = settings.format.unwrap_or(if is_terminal { LogFormat::Text } else { LogFormat::Json });
        let filter = filter(settings, is_terminal);
        let registry = tracing_subscriber::registry().with(MonitorLayer.with_filter(MonitorFilter));
        let writer = observe::log_output::start();
        let layer = tracing_subscriber::fmt::layer().with_writer(writer.clone());
        let (filter, handle) = reload::Layer::new(filter);
        match format {
            LogFormat::Text => {
                let is_coloured = is_terminal && allows_colours(std::env::var_os("NO_COLOR"));
                let layer = layer.with_ansi(is_coloured).fmt_fields(debug_fn(text_field).delimited(" "));
                registry.with(layer.with_filter(filter)).init();
            }
            LogFormat::Json => registry.with(layer.event_format(JsonLines).with_filter(filter)).init(),
        }
        let is_brief = is_brief(settings, is_terminal);
        Log {
            format,
            is_terminal,
            is_brief,
            set: Arc::new(move |filter| handle.reload(filter).map_err(|error| error.to_string())),
            // The writer counts a line that it drops, and never fails.
            put: Arc::new(move |line| drop(writer.clone().write_all(format!("{line}\n").as_bytes()))),
        }
    }

    /// Applies the log levels of `settings`.
    pub(crate) fn follow(&self, settings: &LogSettings) -> Result<(), String> {
        (self.set)(filter(settings, self.is_terminal))
    }

    /// Prints a message for the user of a terminal who sees only warnings and errors of the log.
    pub(crate) fn brief(&self, text: impl FnOnce() -> String) {
        if self.is_brief {
            // Removes the `^C` that the terminal shows for Ctrl-C.
            output::status_line::overwrite("");
            output::note(&text());
        }
    }

    /// Logs the reason why the process ends.
    pub(crate) fn fatal(&self, why: &impl fmt::Display) {
        match self.format {
            LogFormat::Text => (self.put)(&escaped(&format!("error: {why}"))),
            LogFormat::Json => tracing::error!(target: "codeq::logs", event = "server.failed", "{why}"),
        }
    }
}

/// The first parts of the log targets of this program.
const OWN_TARGETS: &[&str] = &[
    "auth",
    "background",
    "codeq",
    "codeq_cluster",
    "config",
    "grpc_api",
    "http_api",
    "observe",
    "raft",
    "server",
    "service",
    "storage",
    "transport",
];

/// Whether the log shows only warnings and errors: on a terminal, unless the user has set up the log.
fn is_brief(settings: &LogSettings, is_terminal: bool) -> bool {
    is_terminal && !settings.is_given
}

fn filter(settings: &LogSettings, is_terminal: bool) -> Targets {
    if is_brief(settings, is_terminal) {
        return Targets::new().with_default(LevelFilter::WARN);
    }
    settings.filter.parse().expect("the settings have checked it")
}

/// Whether this value of `NO_COLOR` permits colours; see no-color.org.
fn allows_colours(no_color: Option<OsString>) -> bool {
    no_color.is_none_or(|value| value.is_empty())
}

/// The field with the data specific to a cluster event. `{:?}` formats it as text, `{:#?}` as the members of a JSON
/// object, each preceded by a comma.
const EVENT_DATA: &str = "own";

/// A field in a line of text.
fn text_field(writer: &mut Writer<'_>, field: &Field, value: &dyn fmt::Debug) -> fmt::Result {
    match field.name() {
        "message" | EVENT_DATA => {}
        name => write!(writer, "{name}=")?,
    }
    writer.write_str(&escaped_line(&format!("{value:?}")))
}

/// A line is `{"ts", "level", "target", "msg"}` and the event's own fields.
struct JsonLines;

impl<S, N> FormatEvent<S, N> for JsonLines
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, _: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        writeln!(writer, "{}", json_line(event)?)
    }
}

fn json_line(event: &Event<'_>) -> Result<String, fmt::Error> {
    let mut time = String::new();
    SystemTime.format_time(&mut Writer::new(&mut time))?;
    let level = event.metadata().level().as_str().to_ascii_lowercase();
    let mut fields = Fields::default();
    event.record(&mut fields);
    let (target, message) = (quoted(event.metadata().target()), quoted(&fields.message));
    let others = fields.others;
    Ok(format!("{{\"ts\":\"{time}\",\"level\":\"{level}\",\"target\":{target},\"msg\":{message}{others}}}"))
}

/// Provides log lines to remote clients, such as `codeq monitor`.
struct MonitorLayer;

impl<S: Subscriber> Layer<S> for MonitorLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if let Ok(line) = json_line(event) {
            log_lines().put(*event.metadata().level(), &line);
        }
    }
}

/// Selects the lines that remote clients request. Excludes libraries: a log line about sending a log line would cause
/// an endless loop.
struct MonitorFilter;

impl MonitorFilter {
    fn allows(metadata: &Metadata<'_>) -> bool {
        let from = metadata.target().split("::").next().unwrap_or_default();
        OWN_TARGETS.contains(&from) && *metadata.level() <= log_lines().level()
    }
}

impl<S> Filter<S> for MonitorFilter {
    fn enabled(&self, metadata: &Metadata<'_>, _: &Context<'_, S>) -> bool {
        MonitorFilter::allows(metadata)
    }

    fn callsite_enabled(&self, metadata: &'static Metadata<'static>) -> Interest {
        if MonitorFilter::allows(metadata) { Interest::always() } else { Interest::never() }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(log_lines().level())
    }
}

/// The fields of an event.
#[derive(Default)]
struct Fields {
    message: String,
    /// The others, each with a comma in front.
    others: String,
}

impl Fields {
    fn add(&mut self, field: &Field, json: &str) {
        write!(self.others, ",{}:{json}", quoted(field.name())).expect("writing to a String never fails");
    }
}

impl Visit for Fields {
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, &value.to_string());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, &value.to_string());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, &value.to_string());
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "message" {
            self.message = value.into();
        } else {
            self.add(field, &quoted(value));
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            EVENT_DATA => write!(self.others, "{value:#?}").expect("writing to a String never fails"),
            _ => self.record_str(field, &format!("{value:?}")),
        }
    }
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    /// Goal: control characters are escaped, and `NO_COLOR` disables colours.
    #[test]
    fn text_is_safe_for_a_terminal() {
        assert_eq!(escaped_line("Grüße \u{1b}[2J\r\nERROR\u{7f}\u{9b}"), r"Grüße \u{1b}[2J\r\nERROR\u{7f}\u{9b}");
        let values = [None, Some(""), Some("1"), Some("false")];
        assert_eq!(values.map(|value| allows_colours(value.map(OsString::from))), [true, true, false, false]);
    }

    /// Goal: every line is JSON with the four standard members, for any content of the event.
    #[test]
    fn json_lines_have_their_members() {
        let lines = Arc::new(Mutex::new(Vec::new()));
        struct Captured(Arc<Mutex<Vec<u8>>>);
        impl std::io::Write for Captured {
            fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
                self.0.lock().extend_from_slice(bytes);
                Ok(bytes.len())
            }
            fn flush(&mut self) -> std::io::Result<()> {
                Ok(())
            }
        }
        let writer = lines.clone();
        let layer =
            tracing_subscriber::fmt::layer().with_writer(move || Captured(writer.clone())).event_format(JsonLines);
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
            tracing::warn!(
                target: "raft",
                event = "raft.role",
                term = 7u64,
                cause = ?std::fmt::Error,
                "a \"quote\"\nand {}", 1
            );
        });
        let bytes = lines.lock().clone();
        let text = String::from_utf8(bytes).unwrap();
        assert_eq!(text.lines().count(), 1);
        let line: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert!(line["ts"].as_str().unwrap().ends_with('Z'));
        assert_eq!((&line["level"], &line["target"]), (&"warn".into(), &"raft".into()));
        assert_eq!(line["msg"], "a \"quote\"\nand 1");
        assert_eq!((&line["event"], &line["term"], &line["cause"]), (&"raft.role".into(), &7.into(), &"Error".into()));
    }
}

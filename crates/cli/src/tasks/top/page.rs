//! Reads the overview from a server and formats it as lines of text.

use std::cmp::Ordering;

use api::v1::dashboard::overview::Overview;
use api::v1::resources::QueuePage;
use client::{AnyRequest, Client};

use crate::output::escape::escaped_line;
use crate::output::table::{cells, columns, shortened};
use crate::tasks::top::order::Order;

/// Number of seconds from which the rates are derived.
const RATE_SECONDS: usize = 10;

/// Width of the curves, in characters. Each one stands for a second.
const CURVE_WIDTH: usize = 60;

/// Width that the names of queues keep in a narrow terminal, before [`OPTIONAL_COLUMNS`] are omitted.
const NAME_WIDTH_MIN: usize = 24;

/// The columns that a narrow terminal omits, in this order.
const OPTIONAL_COLUMNS: [&str; 2] = ["RETRYING", "WORKERS"];

/// A line of the overview.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) text: String,
    pub(super) tone: Tone,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tone {
    Plain,
    Strong,
    Alarm,
}

/// The answers of the server.
pub(super) struct Page {
    pub(super) overview: Overview<String, Vec<String>>,
    queues: QueuePage,
}

/// Reads the overview after `since`, in milliseconds since the Unix epoch, and the first queues.
pub(super) async fn read_page(client: &Client, order: Order, queues: usize, since: u64) -> Result<Page, client::Error> {
    let order = order.column().api_name;
    let limit = queues.clamp(1, 500);
    let overview = client.send(AnyRequest::get(&format!("/v1/codeq/overview?after={since}"))).await?.json()?;
    let path = format!("/v1/codeq/queues?order={order}&limit={limit}");
    let queues = client.send(AnyRequest::get(&path)).await?.json()?;
    Ok(Page { overview, queues })
}

impl Page {
    /// The overview. With a `width`, it has curves and fits into a terminal.
    pub(super) fn lines(&self, width: usize) -> Vec<Line> {
        let Overview { node, now, health, .. } = &self.overview;
        let mut lines = Vec::new();
        let mut push = |tone, text: String| lines.push(Line { text: escaped_line(&text).into_owned(), tone });
        let tone = if health.status == "healthy" { Tone::Strong } else { Tone::Alarm };
        let leader = health.leader.as_deref().unwrap_or("-");
        push(tone, format!("{node}  {}: {}  leader {leader}", health.status, health.summary));
        for alarm in &health.alarms {
            let age = duration(now.saturating_sub(alarm.since));
            push(Tone::Alarm, format!("! {}: {}, for {age}", alarm.kind, alarm.text));
        }
        push(Tone::Plain, String::new());
        let last = |name: &str| self.column(name).last().copied().flatten();
        let count = |name: &str| last(name).map_or("-".into(), |count| count.to_string());
        let rate = |name: &str| {
            let counts = self.column(name);
            let counts = &counts[counts.len().saturating_sub(RATE_SECONDS)..];
            let sum: u64 = counts.iter().flatten().sum();
            if counts.is_empty() { "-".into() } else { decimal(sum as f64 / counts.len() as f64) }
        };
        let time = |name: &str| last(name).map_or("-".into(), duration);
        let oldest = last("oldestReadyAt").map_or("-".into(), |since| duration(now.saturating_sub(since)));
        let rows = [
            [
                "per second",
                "created",
                &rate("created"),
                "claimed",
                &rate("claimed"),
                "completed",
                &rate("completed"),
                "failed",
                &rate("failed"),
                "dead",
                &rate("dead"),
            ],
            [
                "tasks",
                "ready",
                &count("ready"),
                "delayed",
                &count("delayed"),
                "leased",
                &count("leased"),
                "dead",
                &count("deadLetters"),
                "oldest",
                &oldest,
            ],
            ["waiting", "p50", &time("waitP50"), "p95", &time("waitP95"), "p99", &time("waitP99"), "", "", "", ""],
            ["running", "p50", &time("runP50"), "p95", &time("runP95"), "p99", &time("runP99"), "", "", "", ""],
        ];
        let rows: Vec<Vec<String>> =
            rows.iter().map(|row| row.iter().map(|cell| (*cell).to_owned()).collect()).collect();
        summary_lines(&rows, width).into_iter().for_each(|line| push(Tone::Plain, line));
        if width > 0 {
            for name in ["created", "completed"] {
                push(
                    Tone::Plain,
                    format!("{name:<12}{}", curve(&self.column(name), CURVE_WIDTH.min(width.saturating_sub(12)))),
                );
            }
        }
        push(Tone::Plain, String::new());
        let queues = &self.queues.queues;
        let mut rows = vec![
            ["QUEUE", "READY", "DELAYED", "RETRYING", "LEASED", "DEAD", "IN/S", "OUT/S", "OLDEST", "WORKERS", ""]
                .map(str::to_owned)
                .to_vec(),
        ];
        rows.extend(queues.iter().map(|queue| {
            let mut cells =
                cells![queue.command, queue.ready, queue.delayed, queue.retrying, queue.in_progress, queue.dlq];
            let oldest = queue.oldest_ready_age_ms.map(duration);
            cells.extend(cells![queue.in_per_second, queue.out_per_second, oldest, queue.consumers]);
            cells.push(if queue.paused { "paused".into() } else { String::new() });
            cells
        }));
        for (place, line) in queue_lines(rows, width).into_iter().enumerate() {
            push(if place == 0 { Tone::Strong } else { Tone::Plain }, line);
        }
        if queues.is_empty() {
            push(
                Tone::Plain,
                "There are no queues yet. Create a task: codeq task create greet '{\"name\":\"Ada\"}'".into(),
            );
        }
        lines
    }

    /// The values of a column, oldest first.
    fn column(&self, name: &str) -> Vec<Option<u64>> {
        let Some(place) = self.overview.columns.iter().position(|known| known == name) else { return Vec::new() };
        self.overview.rows.iter().map(|row| *row.get(place)?).collect()
    }
}

/// The number of characters by which the longest line exceeds `width`. A width of 0 has no limit.
fn excess(lines: &[String], width: usize) -> usize {
    let longest = lines.iter().map(|line| line.chars().count()).max().unwrap_or_default();
    if width == 0 { 0 } else { longest.saturating_sub(width) }
}

/// Formats rows of a title and pairs of a name and a value. In a narrow terminal, a row continues after three pairs.
fn summary_lines(rows: &[Vec<String>], width: usize) -> Vec<String> {
    const CELLS: usize = 6;
    let lines = columns(rows);
    if excess(&lines, width) == 0 {
        return lines;
    }
    let mut wrapped = Vec::new();
    for row in rows {
        for (index, cells) in row[1..].chunks(CELLS).enumerate().filter(|(_, cells)| !cells[0].is_empty()) {
            let mut part = [&[if index == 0 { row[0].clone() } else { String::new() }], cells].concat();
            part.resize(1 + CELLS, String::new());
            wrapped.push(part);
        }
    }
    columns(&wrapped)
}

/// Formats the table of the queues. Long names lose their middle, so that the numbers stay visible.
fn queue_lines(mut rows: Vec<Vec<String>>, width: usize) -> Vec<String> {
    let longest = rows.iter().map(|row| row[0].chars().count()).max().unwrap_or_default();
    let room = |rows: &[Vec<String>]| longest.saturating_sub(excess(&columns(rows), width));
    for heading in OPTIONAL_COLUMNS {
        let index = rows[0].iter().position(|known| known == heading).expect("the table has the column");
        if room(&rows) < longest.min(NAME_WIDTH_MIN) {
            rows.iter_mut().for_each(|row| drop(row.remove(index)));
        }
    }
    let room = room(&rows).max(NAME_WIDTH_MIN / 2);
    rows.iter_mut().for_each(|row| row[0] = shortened(&row[0], room));
    columns(&rows)
}

/// The last `width` values as bars, relative to the largest one.
fn curve(values: &[Option<u64>], width: usize) -> String {
    const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let shown = &values[values.len().saturating_sub(width)..];
    let most = shown.iter().flatten().copied().max().unwrap_or_default();
    let bar = |value: &Option<u64>| match (value, most) {
        (None | Some(0), _) | (_, 0) => ' ',
        (Some(value), most) => BARS[(value * (BARS.len() as u64 - 1)).div_ceil(most) as usize],
    };
    shown.iter().map(bar).collect()
}

/// One decimal for small numbers.
fn decimal(number: f64) -> String {
    match number.partial_cmp(&100.0) {
        Some(Ordering::Less) if number > 0.0 => format!("{number:.1}"),
        _ => format!("{number:.0}"),
    }
}

/// A duration with its largest unit, and a smaller one if that matters.
fn duration(ms: u64) -> String {
    match ms {
        0..1_000 => format!("{ms} ms"),
        1_000..10_000 => format!("{}.{} s", ms / 1_000, ms / 100 % 10),
        10_000..60_000 => format!("{} s", ms / 1_000),
        60_000..3_600_000 => format!("{} min", ms / 60_000),
        3_600_000..86_400_000 => format!("{} h {} min", ms / 3_600_000, ms / 60_000 % 60),
        _ => format!("{} d {} h", ms / 86_400_000, ms / 3_600_000 % 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};

    fn page(overview: Value, queues: Value) -> Page {
        Page { overview: from_value(overview).unwrap(), queues: from_value(queues).unwrap() }
    }

    /// Goal: the overview shows health, alarms, rates, tasks, times and queues, and text of others cannot control the
    /// terminal.
    #[test]
    fn an_overview_is_text() {
        let page = page(
            json!({
                "node": "node-a", "now": 100_000, "columns": ["at", "created", "ready", "oldestReadyAt", "waitP50"],
                "rows": [[98_000, 3, 1, 90_000, null], [99_000, 2, 7, 90_000, 12]],
                "health": {
                    "status": "degraded", "summary": "2 of 3 voters reachable", "leader": "node-b",
                    "alarms": [{"kind": "no-claims", "text": "tasks of \u{1b}[2J are ready", "since": 40_000}],
                },
            }),
            json!({"queues": [
                {"command": "mail", "ready": 7, "inPerSecond": 2.5, "oldestReadyAgeMs": 10_000, "paused": true,
                    "delayed": 1, "retrying": 2, "inProgress": 3, "dlq": 4, "consumers": 5},
            ]}),
        );
        let lines = page.lines(120);
        assert_eq!(
            lines[0],
            Line { text: "node-a  degraded: 2 of 3 voters reachable  leader node-b".into(), tone: Tone::Alarm }
        );
        assert_eq!(lines[1].text, "! no-claims: tasks of \\u{1b}[2J are ready, for 1 min");
        let text: Vec<&str> = lines.iter().map(|line| line.text.as_str()).collect();
        let row = |begin: &str| {
            let line =
                text.iter().find(|line| line.starts_with(begin)).unwrap_or_else(|| panic!("{begin} in {text:?}"));
            line.split_whitespace().collect::<Vec<_>>().join(" ")
        };
        assert_eq!(row("per second"), "per second created 2.5 claimed - completed - failed - dead -");
        assert_eq!(row("tasks"), "tasks ready 7 delayed - leased - dead - oldest 10 s");
        assert_eq!(row("waiting"), "waiting p50 12 ms p95 - p99 -");
        assert_eq!(row("created"), "created █▆");
        assert_eq!(row("mail"), "mail 7 1 2 3 4 2.5 - 10 s 5 paused");
    }

    /// Goal: 80 columns show the numbers of a queue with the longest name, and all rates.
    #[test]
    fn a_narrow_terminal_keeps_the_numbers() {
        let name = format!("first{}last", "x".repeat(119));
        let page = page(
            json!({"columns": ["created", "claimed", "completed", "dead"], "rows": [[9000, 9000, 9000, 77]]}),
            json!({"queues": [{"command": name, "ready": 1_000_000, "dlq": 42, "paused": true}]}),
        );
        let lines: Vec<String> = page.lines(80).into_iter().map(|line| line.text).collect();
        assert_eq!(excess(&lines, 80), 0, "{lines:#?}");
        let has = |parts: &[&str]| lines.iter().any(|line| parts.iter().all(|part| line.contains(part)));
        assert!(has(&["first", "…", "last", "1000000", "42", "paused"]) && has(&["dead", "77.0"]), "{lines:#?}");
        assert!(page.lines(0).iter().any(|line| line.text.starts_with(&name)));
    }

    #[test]
    fn numbers_are_short() {
        let times =
            [(999, "999 ms"), (1_250, "1.2 s"), (59_000, "59 s"), (3_660_000, "1 h 1 min"), (90_000_000, "1 d 1 h")];
        times.iter().for_each(|(ms, expected)| assert_eq!(duration(*ms), *expected));
        assert_eq!([0.0, 0.25, 99.94, 1_234.5].map(decimal), ["0", "0.2", "99.9", "1234"]);
        assert_eq!(curve(&[None, Some(0), Some(1), Some(100)], 3), " ▂█");
    }
}

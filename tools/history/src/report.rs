//! The report of a violation: its id, what was observed, the operations around it and the history of the task.

use std::fmt;

use queue::{Query, TaskId};

use crate::History;
use crate::blame::task_of;
use crate::finding::Finding;
use crate::model::Model;
use crate::record::Call;

/// A violation, with the context that is needed to understand it.
#[derive(Clone, Debug)]
pub struct Report {
    /// Id of the violated property. docs/internals/history.md lists the properties.
    pub id: &'static str,
    /// What was observed.
    pub what: String,
    /// Operations that show the violation and operations near it, as lines of the history in order of time. At most
    /// [`RECORDS_MAX`].
    pub records: Vec<String>,
    /// The affected task.
    pub task: Option<TaskId>,
    /// The task's states in the log, up to the violation.
    pub timeline: Vec<String>,
    /// Faults up to the violation.
    pub events: Vec<String>,
    /// The command that repeats the run.
    pub reproduce: String,
}

/// Maximum number of operations in a report.
pub const RECORDS_MAX: usize = 30;
/// Maximum number of task states in a report; the last ones are kept.
const TIMELINE_MAX: usize = 40;
/// Maximum number of faults in a report; the last ones are kept.
const EVENTS_MAX: usize = 20;
/// Number of bytes that a report shows of a payload or a record.
const BYTES_SHOWN: usize = 20;

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} is violated: {}", self.id, self.what)?;
        let part = |f: &mut fmt::Formatter<'_>, title: &str, lines: &[String]| {
            if lines.is_empty() {
                return Ok(());
            }
            writeln!(f, "\n{title}")?;
            lines.iter().try_for_each(|line| writeln!(f, "  {line}"))
        };
        part(f, "operations around the violation:", &self.records)?;
        part(f, "history of the task:", &self.timeline)?;
        part(f, "preceding faults:", &self.events)?;
        writeln!(f, "\nto repeat the run: {}", self.reproduce)
    }
}

pub(crate) fn report(history: &History, finding: &Finding) -> Report {
    let rows = around(history, finding);
    let to = rows.last().map_or(0, |row| history.rows[*row].t0);
    let mut events: Vec<_> = history.faults.iter().filter(|event| event.t <= to).collect();
    events.sort_by_key(|event| event.t);
    let shown = events.len().saturating_sub(EVENTS_MAX);
    Report {
        id: finding.id,
        what: abridged(&finding.what),
        records: rows.iter().map(|row| abridged(&format!("{:?}", history.rows[*row].seen))).collect(),
        task: finding.task,
        timeline: finding.task.map(|task| timeline(history, task, finding.at)).unwrap_or_default(),
        events: events[shown..].iter().map(|event| format!("{} µs: {}", event.t, event.what)).collect(),
        reproduce: history.run.as_ref().map(|run| run.reproduce.clone()).unwrap_or_default(),
    }
}

/// Replaces long lists of bytes in debug output, such as payloads, with their beginning as text and their length.
fn abridged(debug: &str) -> String {
    let short = |piece: &str| {
        let (list, rest) = piece.split_once(']')?;
        let bytes: Vec<u8> = list.split(", ").map(|byte| byte.parse().ok()).collect::<Option<_>>()?;
        Some(format!("{}… {} bytes]{rest}", bytes.get(..BYTES_SHOWN)?.escape_ascii(), bytes.len()))
    };
    debug.split('[').map(|piece| short(piece).unwrap_or_else(|| piece.into())).collect::<Vec<_>>().join("[")
}

/// Returns the operations that show the violation, then those on its task, then the nearest in time, all sorted by
/// time.
fn around(history: &History, finding: &Finding) -> Vec<usize> {
    let rows = &history.rows;
    let centre = match (finding.rows.last(), finding.at) {
        (Some(row), _) => rows[*row].t0,
        // A violation in an export: show the last operations of its log.
        (None, Some((shard, index))) => {
            let before = rows.iter().filter(|row| row.shard == shard && row.index > 0 && row.index <= index);
            before.map(|row| row.t0).max().unwrap_or_default()
        }
        (None, None) => 0,
    };
    let on_task = |row: &usize| finding.task.is_some_and(|task| names(&rows[*row].seen.call, task));
    let mut chosen = finding.rows.clone();
    let mut of_task: Vec<usize> = (0..rows.len()).filter(on_task).collect();
    of_task.sort_by_key(|row| rows[*row].t0.abs_diff(centre));
    chosen.extend(of_task.into_iter().take(RECORDS_MAX / 2));
    let mut nearest: Vec<usize> = (0..rows.len()).collect();
    let wanted = RECORDS_MAX.min(rows.len());
    if wanted > 0 {
        nearest.select_nth_unstable_by_key(wanted - 1, |row| rows[*row].t0.abs_diff(centre));
    }
    nearest.truncate(wanted);
    nearest.sort_by_key(|row| rows[*row].t0.abs_diff(centre));
    for row in nearest {
        if chosen.len() < RECORDS_MAX && !chosen.contains(&row) {
            chosen.push(row);
        }
    }
    chosen.sort_unstable();
    chosen.dedup();
    chosen.sort_by_key(|row| rows[*row].t0);
    chosen
}

fn names(call: &Call, task: TaskId) -> bool {
    match call {
        Call::Write(shard, op) => *shard == task.shard && task_of(&op.op()) == Some(task.key),
        Call::Read(query, _) => matches!(query, Query::Task { id, .. } if *id == task),
    }
}

/// Returns the states of a task in the reference model, entry by entry, up to the violation.
fn timeline(history: &History, task: TaskId, at: Option<(u16, u64)>) -> Vec<String> {
    let (Some(run), Some(log)) = (history.run.as_ref(), history.logs.get(&task.shard.0)) else { return Vec::new() };
    let end = at.filter(|(shard, _)| *shard == task.shard.0).map_or(u64::MAX, |(_, index)| index);
    let mut model = Model::new(task.shard, run);
    let mut lines = Vec::new();
    let mut before = None;
    for (index, entry) in log.entries.range(..=end) {
        let Some(body) = entry.body() else { continue };
        model.begin(*index, body.lease, body.schedule);
        let mut note = |model: &Model<'_>, why: fmt::Arguments<'_>| {
            let now = model.view(task.key);
            if now != before {
                let shown = now.as_ref().map_or("gone".into(), |view| {
                    let state = view.state;
                    let attempts = view.attempts;
                    let most = view.max_attempts;
                    let held = view.worker.as_ref().map(|worker| format!(" by {worker}")).unwrap_or_default();
                    let stop = if view.cancel_requested { ", cancellation requested" } else { "" };
                    format!("{state:?}{held}, attempts {attempts} of {most}{stop}")
                });
                let why = abridged(&why.to_string());
                let (lease, schedule) = model.clocks();
                lines.push(format!(
                    "{}:{index} lease clock {lease}, schedule clock {schedule}: {shown} ({why})",
                    task.shard.0
                ));
                before = now;
            }
        };
        note(&model, format_args!("due"));
        for logged in &body.operations {
            model.apply(&logged.op.op());
            note(&model, format_args!("{:?}", logged.op));
        }
    }
    lines.drain(..lines.len().saturating_sub(TIMELINE_MAX));
    lines
}

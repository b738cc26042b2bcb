//! The file of an export: one JSON object per line, from a `begin` to an `end`.
//!
//! Payloads are stored as strings with their JSON text. They keep their exact bytes that way, including line breaks.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufRead, BufWriter, Write};
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use api::time::Time;
use client::path_segment;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

use crate::output;
use crate::tasks::records::decode::{Text, Unmarked};

/// The version of the format. Version 2 has added dead letters, retries and tenants, and 3 the numbers of tasks.
const FORMAT: u32 = 3;

/// Fields of a request, by their names in the API.
pub(super) type Fields = BTreeMap<String, Value>;

/// A line of the file.
#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "camelCase", deny_unknown_fields)]
pub(super) enum Line {
    Begin {
        format: u32,
        // The tenant of the export. Absent if `Tenant` lines follow, and in the files of releases up to 0.6.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        tenant: Option<String>,
    },
    // The following lines belong to this tenant.
    Tenant {
        name: String,
    },
    Pause {
        queue: String,
        reason: String,
    },
    Task(Task),
    Policy {
        queue: String,
        policy: Fields,
    },
    DeadLetter(Task),
    Schedule(Schedule),
    Limits {
        tenant: String,
        kind: LimitKind,
        values: Fields,
    },
    // The files of version 0.4 have no counts.
    End {
        counts: Option<LineCounts>,
        // The digest of the lines as they were exported. With the number of a task, it survives edits of the file.
        id: Option<String>,
    },
}

/// The limits and quotas of a tenant.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum LimitKind {
    Running,
    Quota,
    Storage,
}

impl LimitKind {
    pub(super) fn path(self, tenant: &str) -> String {
        let end = match self {
            LimitKind::Running => "",
            LimitKind::Quota => "/quota",
            LimitKind::Storage => "/storage",
        };
        format!("/v1/codeq/tenants/{}{end}", path_segment(tenant))
    }
}

/// The number of lines of each type between `begin` and `end`.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct LineCounts {
    pauses: u64,
    pub(super) tasks: u64,
    pub(super) policies: u64,
    pub(super) schedules: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) dead_letters: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) tenants: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) limits: u64,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl LineCounts {
    /// Describes the lines that only some files have, as the end of a summary.
    pub(super) fn others(self) -> String {
        let present = self.named().into_iter().skip(4).filter(|(_, count)| *count > 0);
        present.map(|(kind, count)| format!(", {kind} {count}")).collect()
    }

    fn add(&mut self, line: &Line) {
        match line {
            Line::Begin { .. } => {}
            Line::Pause { .. } => self.pauses += 1,
            Line::Task(_) => self.tasks += 1,
            Line::Policy { .. } => self.policies += 1,
            Line::Schedule(_) => self.schedules += 1,
            Line::DeadLetter(_) => self.dead_letters += 1,
            Line::Tenant { .. } => self.tenants += 1,
            Line::Limits { .. } => self.limits += 1,
            // Another export can follow in the same file.
            Line::End { .. } => *self = LineCounts::default(),
        }
    }

    fn named(self) -> [(&'static str, u64); 7] {
        [
            ("pauses", self.pauses),
            ("tasks", self.tasks),
            ("policies", self.policies),
            ("schedules", self.schedules),
            ("dead letters", self.dead_letters),
            ("tenants", self.tenants),
            ("limits of tenants", self.limits),
        ]
    }
}

/// A task to create.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Task {
    /// The id in the source cluster.
    pub(super) id: String,
    /// The place among the tasks of the export, from 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) number: Option<u64>,
    pub(super) queue: String,
    pub(super) payload: JsonText,
    /// The other fields of the creation.
    pub(super) options: Fields,
    /// The headers of the creation: its trace context.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) headers: BTreeMap<String, String>,
    /// How the last attempt of a dead letter has failed, or that of a retry that holds up its ordering key.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) failure: Fields,
}

/// A schedule to set.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Schedule {
    pub(super) queue: String,
    pub(super) name: String,
    pub(super) paused: bool,
    pub(super) task: JsonText,
    /// The other fields of the schedule.
    pub(super) rule: Fields,
    /// Whether the interval counts from `startAt` and not from the Unix epoch.
    #[serde(rename = "countsFromStart", default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) counts_from_start: bool,
}

impl Schedule {
    /// Returns the first run of an interval that counts from the Unix epoch although it has a start. A new schedule
    /// with this start has the same runs.
    pub(super) fn first_multiple(&self) -> Option<Time> {
        let start = api::time::parse(self.rule.get("startAt")?.as_str()?)?;
        let interval_ms = (self.rule.get("intervalSeconds")?.as_f64()? * 1_000.0).round() as u64;
        start.checked_next_multiple_of(interval_ms).filter(|_| !self.counts_from_start).map(Time)
    }
}

/// A JSON value that the file contains as a string.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct JsonText(pub(super) Box<RawValue>);

impl TryFrom<String> for JsonText {
    type Error = serde_json::Error;

    fn try_from(text: String) -> Result<JsonText, serde_json::Error> {
        RawValue::from_string(text).map(JsonText)
    }
}

impl From<JsonText> for String {
    fn from(JsonText(json): JsonText) -> String {
        json.get().to_owned()
    }
}

/// Writes a file.
pub(super) struct Writer {
    file: BufWriter<File>,
    counts: LineCounts,
    digest: Sha256,
}

impl Writer {
    /// Begins a new file, which only its owner can read.
    pub(super) fn create(path: &Path, tenant: Option<String>) -> anyhow::Result<Writer> {
        let file = File::options().write(true).create_new(true).mode(0o600).open(path);
        Writer::begin(file.with_context(|| format!("cannot create {}", path.display()))?, tenant)
    }

    /// Begins an export in an open file or a pipe.
    pub(super) fn begin(file: File, tenant: Option<String>) -> anyhow::Result<Writer> {
        let mut writer = Writer { file: BufWriter::new(file), counts: LineCounts::default(), digest: Sha256::new() };
        writer.write(Line::Begin { format: FORMAT, tenant })?;
        Ok(writer)
    }

    pub(super) fn write(&mut self, mut line: Line) -> anyhow::Result<()> {
        self.counts.add(&line);
        if let Line::Task(task) | Line::DeadLetter(task) = &mut line {
            task.number = Some(self.counts.tasks + self.counts.dead_letters);
        }
        let text = serde_json::to_string(&line)? + "\n";
        self.digest.update(&text);
        self.file.write_all(text.as_bytes()).context("cannot write the file")
    }

    /// Marks the file as complete, makes it durable, and returns its counts.
    pub(super) fn finish(mut self) -> anyhow::Result<LineCounts> {
        let counts = self.counts;
        self.write(Line::End { counts: Some(counts), id: Some(hex(&self.digest)) })?;
        let sync = |file: &File| if file.metadata()?.is_file() { file.sync_all() } else { Ok(()) };
        self.file.flush().and_then(|()| sync(self.file.get_ref())).context("cannot write the file")?;
        Ok(counts)
    }
}

fn hex(digest: &Sha256) -> String {
    digest.clone().finalize()[..16].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the numbered lines of a file, except blank ones.
pub(super) fn lines(path: &Path) -> anyhow::Result<impl Iterator<Item = (u64, std::io::Result<String>)>> {
    let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
    let lines = (1_u64..).zip(Text::new(file, Unmarked::Utf8, output::note)?.lines());
    Ok(lines.filter(|(_, text)| !text.as_ref().is_ok_and(|text| text.trim().is_empty())))
}

/// Returns the lines of an export, except blank ones.
pub(super) fn read(path: &Path) -> anyhow::Result<impl Iterator<Item = anyhow::Result<Line>>> {
    Ok(lines(path)?.map(move |(number, text)| {
        let text = text.with_context(|| format!("cannot read {}", path.display()))?;
        let line = serde_json::from_str(text.trim_start_matches('\u{feff}'));
        line.with_context(|| format!("line {number} of {} is not a line of an export", path.display()))
    }))
}

/// A queue, with its tenant if the file names one.
pub(super) type QueueName = (Option<String>, String);

/// What an import must know of a file before its first request.
#[derive(Default)]
pub(super) struct Outline {
    /// Whether the file is of several tenants, or of a whole cluster. Then each line keeps its tenant.
    pub(super) has_tenants: bool,
    /// The tenants that have lines. `None` stands for lines whose tenant the file does not name.
    pub(super) sources: BTreeSet<Option<String>>,
    /// The part of a policy that must precede the tasks of its queue.
    pub(super) early_policies: BTreeMap<QueueName, Fields>,
    pub(super) exports: Vec<Export>,
    /// The digest of all lines.
    pub(super) digest: String,
}

/// One of the exports in a file.
#[derive(Default)]
pub(super) struct Export {
    /// Its id. One without numbers has the digest of its lines.
    pub(super) id: String,
    pub(super) has_numbers: bool,
    /// The number of its last task, and the earlier ones whose lines were removed.
    pub(super) last: u64,
    pub(super) gaps: Vec<Range<u64>>,
    /// For each queue and each shard of its cluster: the keys of the oldest and the newest task.
    pub(super) spans: BTreeMap<QueueName, BTreeMap<String, (u64, u64)>>,
}

/// Checks that a file is an export with its last line. Users remove or add other lines, so that causes only a warning.
pub(super) fn check(path: &Path) -> anyhow::Result<Outline> {
    let name = path.display();
    let mut lines = read(path)?;
    ensure!(path.is_file(), "{name} is not a regular file; the import reads it twice");
    let mut tenant = match lines.next().transpose()? {
        Some(Line::Begin { format: 1..=FORMAT, tenant }) => tenant,
        Some(Line::Begin { format, .. }) => bail!("{name} has format {format}; use the program that exported it"),
        _ => bail!("{name} is not the file of an export"),
    };
    let (mut counts, mut has_ended, mut outline) = (LineCounts::default(), false, Outline::default());
    let (mut digest, mut export) = (Sha256::new(), Export::default());
    for line in lines {
        let line = line?;
        digest.update(serde_json::to_vec(&line)?);
        if let Line::Task(Task { id, queue, number: Some(number), .. })
        | Line::DeadLetter(Task { id, queue, number: Some(number), .. }) = &line
        {
            let advice = "restore the order of the lines, or remove number from the lines that you have added";
            ensure!(export.last < *number, "task {id} of {name} does not have the next number; {advice}");
            export.gaps.extend(Some(export.last + 1..*number).filter(|gap| !gap.is_empty()));
            export.last = *number;
            // An id begins with its cluster and its shard, and ends with a key that grows.
            if let Some((shard, key)) = id.split_at_checked(18)
                && let Ok(key) = u64::from_str_radix(&key.replace('-', ""), 16)
            {
                let spans = export.spans.entry((tenant.clone(), queue.clone())).or_default();
                let span = spans.entry(shard.into()).or_insert((key, key));
                *span = (span.0.min(key), span.1.max(key));
            }
        }
        if let Line::End { counts: Some(exported), .. } = &line {
            for ((kind, found), (_, exported)) in counts.named().into_iter().zip(exported.named()) {
                if found != exported {
                    output::note(&format!(
                        "warning: the number of {kind} in {name} is {found}, but the export wrote {exported}; unless \
                         you have edited the file, export again"
                    ));
                }
            }
        }
        counts.add(&line);
        has_ended = matches!(line, Line::End { .. });
        if !matches!(line, Line::Begin { .. } | Line::Tenant { .. } | Line::Limits { .. } | Line::End { .. }) {
            outline.sources.insert(tenant.clone());
        }
        match line {
            Line::Begin { tenant: named, .. } => tenant = named,
            Line::Tenant { name } => (outline.has_tenants, tenant) = (true, Some(name)),
            Line::End { id, .. } => {
                (export.has_numbers, export.id) = (id.is_some(), id.unwrap_or_else(|| hex(&digest)));
                outline.exports.push(std::mem::take(&mut export));
                tenant = None;
            }
            Line::Policy { queue, policy } => {
                outline.early_policies.extend(early_part(policy).map(|part| ((tenant.clone(), queue), part)));
            }
            _ => {}
        }
    }
    ensure!(has_ended, "{name} is incomplete: its last line is missing; export again");
    ensure!(!outline.sources.contains(&Some(String::new())), "{name} has a tenant with an empty name");
    outline.digest = hex(&digest);
    outline.has_tenants |= outline.sources.len() > 1;
    let is_mixed = outline.has_tenants && outline.sources.contains(&None);
    ensure!(!is_mixed, "a part of {name} does not name its tenant; import that part separately, with --tenant");
    Ok(outline)
}

/// Returns what a policy decides when a task arrives, without what could refuse or change the task.
fn early_part(mut policy: Fields) -> Option<Fields> {
    let spread = spreads(&policy);
    policy.retain(|name, _| ["idempotencyWindowSeconds", "retentionSeconds", "retention"].contains(&name.as_str()));
    policy.extend(spread.map(|spread| ("spread".to_owned(), spread.into())));
    Some(policy).filter(|policy| !policy.is_empty())
}

/// Returns whether a policy spreads its queue, unless it leaves that to the settings.
fn spreads(policy: &Fields) -> Option<bool> {
    let mut limits = policy.get("limits").and_then(Value::as_object).into_iter().flatten();
    let has_limit = limits.any(|(name, limit)| name != "maxPayloadBytes" && !limit.is_null())
        || policy.get("maxConsumers").is_some_and(|most| most.as_u64() > Some(0));
    if has_limit { Some(false) } else { policy.get("spread")?.as_bool() }
}

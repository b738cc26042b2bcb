//! Checks the records of a file that are whole tasks, so that the server refuses no part after it has added others.

use std::collections::BTreeMap;

use api::json::Object;
use api::v1::limits::{LABELS_MAX, NAME_BYTES_MAX};
use api::v1::{CreateBody, DependencyBody, IfFailed, PartBody};
use serde::Deserialize;
use serde_json::value::RawValue;
use server::batch_limits::DEPENDENCIES_MAX;

use crate::output::table::shortened;
use crate::tasks::disk_set::DiskSet;
use crate::tasks::records::fields::Fields;
use crate::tasks::records::limits::Limits;
use crate::tasks::records::spool::Entry;

/// Number of names from outside the file that are remembered.
const OUTSIDE_NAMES_MAX: usize = 1_000;

pub(super) struct TaskCheck<'a> {
    limits: &'a Limits,
    /// The names of the tasks so far.
    names: DiskSet<'a>,
    /// The names in `dependsOn` that no earlier record has, each with its first line. The batch may have them.
    pub(super) outside: BTreeMap<String, u64>,
}

impl<'a> TaskCheck<'a> {
    pub(super) fn new(limits: &'a Limits, names: DiskSet<'a>) -> TaskCheck<'a> {
        TaskCheck { limits, names, outside: BTreeMap::new() }
    }

    /// The queue of the task must be in `command`.
    pub(super) fn check(&mut self, entry: &Entry) -> Result<(), String> {
        let json = entry.json.get();
        let task: CreateBody<'_> = if json.starts_with('{') { parse(json)? } else { CreateBody::default() };
        let has_queue = task.command.as_deref().is_some_and(|queue| !queue.trim().is_empty());
        let Some(payload) = task.payload.filter(|_| has_queue) else {
            return Err("a task needs a queue and a payload; if the records are payloads, give --queue".into());
        };
        let relations = self.check_relations(&parse(json)?, entry.line);
        self.limits.check_payload(payload.0).and(check_options(&task)).and(relations)
    }

    fn check_relations(&mut self, part: &PartBody<'_>, line: u64) -> Result<(), String> {
        let depends_on = part.depends_on.as_deref().unwrap_or_default();
        let dependencies = self.check_dependencies(depends_on, line);
        // The name counts even if the task is invalid, so that the tasks that depend on it get no error of their own.
        self.add_name(part.name.as_deref().unwrap_or_default()).and(dependencies)?;
        if part.if_failed.is_some() && depends_on.is_empty() && part.depends_on_all != Some(true) {
            return Err("ifFailed requires dependsOn or dependsOnAll".into());
        }
        check_if_failed(part.if_failed.as_deref())
    }

    fn check_dependencies(&mut self, items: &[&RawValue], line: u64) -> Result<(), String> {
        if items.len() > DEPENDENCIES_MAX {
            return Err(format!("dependsOn has more than {DEPENDENCIES_MAX} names; use dependsOnAll"));
        }
        for json in items.iter().map(|item| item.get()) {
            let item: DependencyBody<'_> = match json.starts_with('{') {
                true => parse(json)?,
                false => DependencyBody { name: serde_json::from_str(json).ok(), ..DependencyBody::default() },
            };
            let Some(name) = item.name.as_deref().filter(|_| item.unknown.is_none()) else {
                return Err("an item of dependsOn must be a name, or an object with name and ifFailed".into());
            };
            check_if_failed(item.if_failed.as_deref())?;
            if !self.names.contains(name).map_err(|why| format!("{why:#}"))? && self.outside.len() < OUTSIDE_NAMES_MAX {
                self.outside.entry(shortened(name, NAME_BYTES_MAX + 1)).or_insert(line);
            }
        }
        Ok(())
    }

    fn add_name(&mut self, name: &str) -> Result<(), String> {
        if name.len() > NAME_BYTES_MAX {
            return Err(format!("the name of a task has at most {NAME_BYTES_MAX} bytes"));
        }
        if !name.is_empty() && !self.names.insert(name).map_err(|why| format!("{why:#}"))? {
            return Err(format!("an earlier record has the same name, {name:?}"));
        }
        match self.outside.remove(name) {
            Some(line) => Err(format!("line {line} depends on {name:?}, so this task must precede it")),
            None => Ok(()),
        }
    }
}

fn check_options(task: &CreateBody<'_>) -> Result<(), String> {
    if task.idempotency_key.is_some()
        || task.idempotency_mode.as_deref().is_some_and(|mode| !["", "window"].contains(&mode))
    {
        return Err("a task of a batch has no idempotencyKey; give --idempotency-key for the whole file".into());
    }
    if let Some(mistake) = task.mistakes().first() {
        return Err(mistake.to_string());
    }
    task.check_misplaced().map_err(|problem| problem.detail)?;
    if task.expires_at.as_deref().is_some_and(|time| !time.is_empty() && api::time::parse(time).is_none()) {
        return Err("expiresAt must be an RFC 3339 time".into());
    }
    if task.delay.is_some_and(|delay| delay.0 < 0) {
        return Err("delaySeconds must not be negative".into());
    }
    if let Some(labels) = task.labels
        && !parse::<BTreeMap<String, String>>(labels.get()).is_ok_and(|labels| labels.len() <= LABELS_MAX)
    {
        return Err(format!("labels must be an object of at most {LABELS_MAX} strings"));
    }
    Fields::check_task(task)
}

fn check_if_failed(name: Option<&str>) -> Result<(), String> {
    match name.map(IfFailed::from_name) {
        Some(None) => Err(format!("ifFailed must be one of {}", IfFailed::NAMES.join(", "))),
        _ => Ok(()),
    }
}

/// Reads JSON with the parser of the server. Its position is omitted, because it counts from the start of the record.
fn parse<'a, T: Deserialize<'a>>(json: &'a str) -> Result<T, String> {
    serde_json::from_str(json)
        .map_err(|why| format!("invalid task: {}", why.to_string().split(" at line ").next().unwrap_or_default()))
}

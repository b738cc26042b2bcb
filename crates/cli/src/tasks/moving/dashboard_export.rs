//! Converts the dashboard's export of dead letters, which has the tasks as the API lists them, newest first.

use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, ensure};

use crate::output;
use crate::pipes::InputFile;
use crate::tasks::moving::file::{self, Line, Writer};
use crate::tasks::moving::source_task::{dead_letter, obstacles};
use crate::tasks::received::ReceivedTask;

/// Returns the dead letters as the file of an export, oldest first, or `None` if the file does not begin with a task.
pub(super) fn convert(path: &Path) -> anyhow::Result<Option<InputFile>> {
    let mut lines = file::lines(path)?.peekable();
    let is_task =
        |text: &str| serde_json::from_str::<ReceivedTask>(text).is_ok_and(|line| !line.task().state.is_empty());
    if !matches!(lines.peek(), Some((_, Ok(text))) if is_task(text)) {
        return Ok(None);
    }
    let (mut spool, mut length) = (tempfile::tempfile().context("cannot create a temporary file")?, 0);
    // For each tenant, the offsets and lengths of its lines in `spool`.
    let mut tenants = BTreeMap::<String, Vec<(u64, usize)>>::new();
    let mut losses = BTreeMap::<_, u64>::new();
    for (number, text) in lines {
        let place = || format!("line {number} of {}", path.display());
        let source: ReceivedTask = serde_json::from_str(&text?).with_context(|| format!("{} is no task", place()))?;
        let task = source.task();
        ensure!(!task.state.is_empty(), "{} is no task", place());
        ensure!(task.state == "DEAD", "{} is a task in state {}; only dead letters are imported", place(), task.state);
        for loss in obstacles(&source) {
            *losses.entry(loss).or_default() += 1;
        }
        let line = serde_json::to_vec(&Line::DeadLetter(dead_letter(&source).with_context(place)?))?;
        spool.write_all(&line).context("cannot write a temporary file")?;
        tenants.entry(task.tenant_id.into()).or_default().push((length, line.len()));
        length += line.len() as u64;
    }
    for ((what, effect), count) in losses {
        output::note(&format!("warning: a dead letter {what}: {effect} ({count})"));
    }
    let converted = InputFile::temporary()?;
    let only = tenants.keys().next().filter(|name| tenants.len() == 1 && !name.is_empty());
    let mut writer = Writer::create(converted.path(), only.cloned())?;
    for (name, places) in &tenants {
        if tenants.len() > 1 {
            writer.write(Line::Tenant { name: name.clone() })?;
        }
        for (offset, length) in places.iter().rev() {
            let mut line = vec![0; *length];
            spool.read_exact_at(&mut line, *offset).context("cannot read a temporary file")?;
            writer.write(serde_json::from_slice(&line)?)?;
        }
    }
    writer.finish()?;
    Ok(Some(converted))
}

//! Checks all records of a file before any task is sent, and shows the result of a dry run.

use std::fs::File;
use std::io::{self, IsTerminal, Seek};
use std::os::fd::AsFd;
use std::path::Path;

use anyhow::{Context, bail, ensure};

use crate::output;
use crate::output::progress::{Progress, bar};
use crate::tasks::disk_set::DiskSet;
use crate::tasks::records::Record;
use crate::tasks::records::args::RecordArgs;
use crate::tasks::records::fields::Columns;
use crate::tasks::records::reader::Reader;
use crate::tasks::records::spool::{Entry, Spool, SpoolWriter};

/// Number of invalid records after which the check stops.
const ERRORS_MAX: u64 = 20;

/// Number of tasks that a dry run prints.
const SHOWN_TASKS: usize = 5;

/// Number of records between two updates of the progress.
const PROGRESS_RECORDS: u64 = 5_000;

/// Reads the whole input and prints the invalid records. `accept` has the rules of the command, and can replace the
/// JSON of an entry.
pub(crate) fn check(
    args: &RecordArgs,
    mut columns: Columns<'_>,
    mut accept: impl FnMut(&mut Entry) -> Result<(), String>,
) -> anyhow::Result<Spool> {
    let file = open(args.file.as_deref().expect("the command has --file"))?;
    let size = file.metadata().ok().filter(|found| found.is_file()).map(|found| found.len());
    let mut reader = Reader::new(&file, args, &columns.named(), output::note)?;
    if let Reader::Table(table) = &reader {
        output::note(&format!("note: {}", table.description()));
    }
    let directory = std::env::temp_dir();
    let (mut spool, mut keys, mut progress) = (SpoolWriter::new()?, DiskSet::new(&directory)?, Progress::new());
    let (mut count, mut invalid) = (0, 0);
    while let Some(Record { line, json }) = reader.next_record().context("no task was created")? {
        count += 1;
        let mut entry = json.and_then(|json| {
            let mut entry = Entry { line, fields: columns.read(&json)?, json };
            accept(&mut entry).map(|()| entry)
        });
        if let Some(key) = entry.as_ref().ok().and_then(|entry| entry.fields.idempotency_key.as_ref())
            && !keys.insert(key)?
        {
            entry = Err(format!("an earlier record has the same idempotency key, {key:?}"));
        }
        match entry {
            Ok(entry) => spool.push(&entry)?,
            Err(why) => {
                output::note(&format!("error: line {line}: {why}"));
                invalid += 1;
                ensure!(invalid < ERRORS_MAX, "no task was created: the check stopped after {invalid} invalid records");
            }
        }
        if count % PROGRESS_RECORDS == 0 {
            let bar = size.zip((&file).stream_position().ok()).map(|(size, read)| bar(read, size) + " ");
            progress.show(&format!("checking records: {}{count}", bar.unwrap_or_default()));
        }
    }
    match &reader {
        Reader::Table(table) => table.warnings().for_each(|warning| output::note(&warning)),
        Reader::Json(records) => records.warning().iter().for_each(|warning| output::note(warning)),
    }
    ensure!(invalid == 0, "no task was created: {invalid} of {count} records are invalid");
    columns.conclude(count).context("no task was created")?;
    if count == 0 {
        output::note("warning: the input has no records");
    }
    spool.finish(count)
}

fn open(name: &Path) -> anyhow::Result<File> {
    if name != "-" {
        ensure!(!name.is_dir(), "{} is a directory; --file takes one file", name.display());
        return File::open(name).with_context(|| format!("cannot open {}", name.display()));
    }
    if io::stdin().is_terminal() {
        bail!("standard input is a terminal; give --file the name of a file, or use a pipe");
    }
    Ok(io::stdin().as_fd().try_clone_to_owned().context("cannot read standard input")?.into())
}

/// Prints the first tasks, one in a line. `task` returns the JSON that the command would send.
pub(crate) fn show_first(spool: Spool, task: impl Fn(&Entry) -> anyhow::Result<String>) -> anyhow::Result<()> {
    let total = spool.total;
    for entry in spool.take(SHOWN_TASKS) {
        output::data(&task(&entry?)?.split('\n').map(str::trim_ascii).collect::<String>());
    }
    output::note(&format!(
        "dry run: valid records {total}, shown {}; no task was created",
        total.min(SHOWN_TASKS as u64)
    ));
    Ok(())
}

//! Chooses the format of the input from the flags, the name of the file and the start of its text.

use std::io::{BufRead, Cursor, Read};

use anyhow::{bail, ensure};
use serde::de::IgnoredAny;

use crate::tasks::records::Record;
use crate::tasks::records::args::{FileFormat, RecordArgs};
use crate::tasks::records::decode::{Text, Unmarked};
use crate::tasks::records::header::TITLE_ROWS_MAX;
use crate::tasks::records::json::JsonRecords;
use crate::tasks::records::layout::Layout;
use crate::tasks::records::table::Table;

/// The length of the text from which the format and the layout are detected.
const HEAD_BYTES: usize = 1 << 20;

pub(super) enum Reader<'a> {
    Json(JsonRecords<Box<dyn BufRead + 'a>>),
    Table(Box<Table<Box<dyn BufRead + 'a>>>),
}

impl<'a> Reader<'a> {
    /// `named` has the columns that flags name.
    pub(super) fn new(
        source: impl Read + 'a,
        args: &RecordArgs,
        named: &[&str],
        warn: fn(&str),
    ) -> anyhow::Result<Reader<'a>> {
        let mut text = Text::new(source, args.encoding.map_or(Unmarked::Detect, Unmarked::Given), warn)?;
        let mut bytes = Vec::new();
        text.by_ref().take(HEAD_BYTES as u64).read_to_end(&mut bytes)?;
        let head = String::from_utf8_lossy(&bytes).into_owned();
        let text: Box<dyn BufRead> = Box::new(Cursor::new(bytes).chain(text));
        let format = args.format.map_or_else(|| detect(&head, args), Ok)?;
        if let FileFormat::Json | FileFormat::Jsonl = format {
            ensure!(!args.describes_table(), "--delimiter, --header-line and --columns apply only to CSV and TSV");
            return Ok(Reader::Json(JsonRecords::new(text, format == FileFormat::Json, args.format.is_none())));
        }
        Ok(Reader::Table(Box::new(Table::new(text, Layout::detect(&head, args, named)?, &args.columns)?)))
    }

    /// Returns the next record. After an error, the rest of the input cannot be read.
    pub(super) fn next_record(&mut self) -> anyhow::Result<Option<Record>> {
        match self {
            Reader::Json(records) => records.next_record(),
            Reader::Table(table) => table.next_record(),
        }
    }
}

fn detect(head: &str, args: &RecordArgs) -> anyhow::Result<FileFormat> {
    let extension = args.file.as_ref().and_then(|file| file.extension()?.to_str()).map(str::to_ascii_lowercase);
    let first = head.trim_start().lines().next().unwrap_or_default();
    Ok(match (first.bytes().next(), extension.as_deref()) {
        (None, _) => FileFormat::Jsonl,
        _ if args.describes_table() => FileFormat::Csv,
        _ if first.starts_with("```") => bail!("the input is a code block of Markdown; remove the lines with ```"),
        (Some(b'['), Some("jsonl" | "ndjson")) => bail!(
            "the file is named as JSON Lines, but begins with an array; give --format json for a task per element, \
             or --format jsonl for a task per array"
        ),
        (Some(b'['), _) => FileFormat::Json,
        (Some(b'{'), _) | (_, Some("json" | "jsonl" | "ndjson")) => FileFormat::Jsonl,
        (Some(b'<'), _) => bail!("the input is XML or HTML; save it as CSV, or give --format csv if it is a table"),
        (_, Some("csv" | "tsv")) => FileFormat::Csv,
        _ if serde_json::from_str::<IgnoredAny>(first).is_ok() => {
            bail!("the first line can be a JSON value or the header of one column; give --format jsonl or --format csv")
        }
        _ => match (1..).zip(head.lines().take(TITLE_ROWS_MAX + 1)).find(|(_, line)| begins_json(line)) {
            Some((number, _)) => bail!(
                "line {number} is JSON, but other text precedes it; remove that text, or give --format csv for a table"
            ),
            None => FileFormat::Csv,
        },
    })
}

fn begins_json(line: &str) -> bool {
    matches!(line.trim_end(), "{" | "[") || line.starts_with("{\"") || line.starts_with("[{")
}

//! Finds the delimiter and the header of a table in its first rows.

use std::cmp::Reverse;

use anyhow::ensure;
use csv::ReaderBuilder;

use crate::tasks::records::args::{FileFormat, RecordArgs};
use crate::tasks::records::header::{Row, TITLE_ROWS_MAX, header_line, refuse_rule};

const DELIMITERS: [u8; 4] = *b",;\t|";

/// Number of rows with content that the detection reads.
const SAMPLE_ROWS: usize = 50;

pub(super) struct Layout {
    pub(super) delimiter: u8,
    /// The line of the header, or of the first row if there is no header.
    pub(super) first_line: u64,
    pub(super) has_header: bool,
    /// Whether the program that wrote the table may not know quotes. Many that write TSV do not.
    pub(super) may_have_stray_quotes: bool,
}

impl Layout {
    /// `head` is the start of the text. `named` has the columns that flags name.
    pub(super) fn detect(head: &str, args: &RecordArgs, named: &[&str]) -> anyhow::Result<Layout> {
        // Each of several joined files can begin with a byte-order mark.
        let head = &head.replace("\n\u{feff}", "\n");
        let delimiter = args.delimiter.or((args.format == Some(FileFormat::Tsv)).then_some(b'\t'));
        let declared = declared_delimiter(head);
        let start = args.header_line.unwrap_or(1 + u64::from(declared.is_some()));
        let skipped: usize = head.split_inclusive('\n').take(start as usize - 1).map(str::len).sum();
        let sample = |delimiter| rows(&head[skipped..], start, delimiter);
        let delimiter = delimiter.or(declared).map_or_else(|| best_delimiter(sample), Ok)?;
        let first_line = if args.header_line.is_some() || !args.columns.is_empty() {
            refuse_rule(&sample(delimiter))?;
            start
        } else {
            header_line(&sample(delimiter), named)?.unwrap_or(start)
        };
        Ok(Layout {
            delimiter,
            first_line,
            has_header: args.header_line.is_some() || args.columns.is_empty(),
            may_have_stray_quotes: delimiter == b'\t' && args.format != Some(FileFormat::Csv),
        })
    }
}

/// Returns the delimiter of a first line such as `sep=;`, which Excel reads.
fn declared_delimiter(head: &str) -> Option<u8> {
    match head.lines().next()?.trim_matches('"').to_ascii_lowercase().as_bytes() {
        [b's', b'e', b'p', b'=', delimiter, rest @ ..] if rest.iter().all(|byte| DELIMITERS.contains(byte)) => {
            Some(*delimiter).filter(u8::is_ascii)
        }
        _ => None,
    }
}

fn rows(text: &str, first_line: u64, delimiter: u8) -> Vec<Row> {
    let mut reader = ReaderBuilder::new();
    let reader = reader.delimiter(delimiter).has_headers(false).flexible(true).from_reader(text.as_bytes());
    let rows = reader.into_records().map_while(Result::ok).map(|cells| {
        // The position precedes the empty lines before a row.
        let (line, byte) = cells.position().map_or((1, 0), |position| (position.line(), position.byte()));
        let empty = text.as_bytes()[byte as usize..].iter().take_while(|byte| **byte == b'\n').count();
        Row { line: first_line + line - 1 + empty as u64, cells }
    });
    rows.filter(|row| row.filled() > 0).take(SAMPLE_ROWS).collect()
}

/// Returns the delimiter that divides the most rows into the same number of cells.
fn best_delimiter(sample: impl Fn(u8) -> Vec<Row>) -> anyhow::Result<u8> {
    let mut scores = DELIMITERS.map(|delimiter| {
        let rows = sample(delimiter);
        let lengths: Vec<usize> = rows.iter().map(|row| row.cells.len()).collect();
        // A delimiter that neither a title nor the header has is part of a cell.
        let early = lengths.iter().take(TITLE_ROWS_MAX + 1).filter(|length| **length > 1);
        (early.map(|length| lengths.iter().filter(|other| *other == length).count()).max().unwrap_or(0), delimiter)
    });
    scores.sort_by_key(|(score, _)| Reverse(*score));
    let [(best, first), (next, second), ..] = scores;
    let names = [first, second].map(char::from);
    ensure!(
        best == 0 || best > next,
        "both {:?} and {:?} can separate the cells; give --delimiter",
        names[0],
        names[1]
    );
    Ok(first)
}

//! Finds the delimiter and the header of a table in its first rows.

use std::cmp::Reverse;

use anyhow::{bail, ensure};
use csv::{ReaderBuilder, StringRecord};

use crate::tasks::records::args::RecordArgs;

const DELIMITERS: [u8; 4] = [b',', b';', b'\t', b'|'];

/// Number of rows with content that the detection reads.
const SAMPLE_ROWS: usize = 50;

/// Maximum number of rows with content that are skipped as a title without `--header-line`.
const TITLE_ROWS_MAX: usize = 5;

pub(super) struct Layout {
    pub(super) delimiter: u8,
    /// The line of the header, or of the first row if there is no header.
    pub(super) first_line: u64,
    pub(super) has_header: bool,
}

/// A row with content.
struct Row {
    line: u64,
    cells: StringRecord,
}

impl Layout {
    /// `head` is the start of the text. `delimiter` is the one that a flag has named.
    pub(super) fn detect(head: &str, delimiter: Option<u8>, args: &RecordArgs) -> anyhow::Result<Layout> {
        let declared = declared_delimiter(head);
        let start = args.header_line.unwrap_or(1 + u64::from(declared.is_some()));
        let skipped: usize = head.split_inclusive('\n').take(start as usize - 1).map(str::len).sum();
        let sample = |delimiter| rows(&head[skipped..], start, delimiter);
        let delimiter = delimiter.or(declared).map_or_else(|| best_delimiter(sample), Ok)?;
        let is_given = args.header_line.is_some() || !args.columns.is_empty();
        let first_line = if is_given { start } else { header_line(&sample(delimiter))?.unwrap_or(start) };
        Ok(Layout { delimiter, first_line, has_header: args.header_line.is_some() || args.columns.is_empty() })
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

/// Returns the line of the first row that fills most columns. The rows before it are a title.
fn header_line(rows: &[Row]) -> anyhow::Result<Option<u64>> {
    let mut filled: Vec<usize> = rows.iter().map(Row::filled).collect();
    filled.sort_unstable();
    let Some(usual) = filled.get(filled.len() / 2) else { return Ok(None) };
    let is_wide = |row: &Row| row.filled() > 1 && row.filled() * 2 > *usual;
    let index = rows.iter().take(TITLE_ROWS_MAX + 1).position(is_wide).unwrap_or(0);
    let Row { line, cells } = &rows[index];
    if let Some(above) = rows[..index].last() {
        // A single column of texts such as `Doe, Jane` looks like a title above two columns.
        let is_set_apart = above.line + 1 < *line || above.cells.len() > 1 || cells.len() > 2;
        ensure!(
            is_set_apart && index + 1 < rows.len(),
            "the header can be line {} or line {line}; give --header-line, and --delimiter if line {line} is one cell",
            rows[0].line
        );
    }
    if let Some(cell) = cells.iter().map(str::trim).find(|cell| looks_like_data(cell)) {
        let cell: String = cell.chars().take(40).collect();
        bail!(
            "line {line}: {cell:?} looks like data, not like the name of a column; name the columns with --columns, or \
             the line of the header with --header-line"
        );
    }
    Ok(Some(*line))
}

/// Whether a cell is a number, a date, an address or JSON.
fn looks_like_data(cell: &str) -> bool {
    let digits = cell.bytes().filter(u8::is_ascii_digit).count();
    let is_email = cell.split_once('@').is_some_and(|(name, host)| !name.is_empty() && host.contains('.'));
    digits > 0 && digits > cell.chars().filter(|char| char.is_alphabetic()).count() * 2
        || is_email
        || cell.contains("://")
        || cell.starts_with('{')
        || cell.starts_with("[{")
}

impl Row {
    fn filled(&self) -> usize {
        self.cells.iter().filter(|cell| !cell.trim().is_empty()).count()
    }
}

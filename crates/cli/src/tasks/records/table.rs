//! Reads the rows of CSV or TSV as JSON objects whose members are the cells, as text.

use std::collections::BTreeSet;
use std::io::{BufRead, Chain};

use anyhow::{bail, ensure};
use csv::{ReaderBuilder, StringRecord};
use serde::Serializer;
use serde_json::value::RawValue;

use crate::tasks::records::Record;
use crate::tasks::records::layout::Layout;
use crate::tasks::records::outliers::Outliers;
use crate::tasks::records::quotes::{CheckedRows, QUOTE_RULE};

pub(super) struct Table<R> {
    rows: csv::Reader<CheckedRows<Chain<R, &'static [u8]>>>,
    layout: Layout,
    /// The names of the columns, up to the last one that has a name.
    names: Vec<String>,
    cells: StringRecord,
    /// Whether a space follows each delimiter of the header. That space is then no part of a cell.
    is_spaced: bool,
    outliers: Outliers,
    /// The number of records that have been read.
    count: u64,
    /// The first and the last line of the first row whose lines would also be rows of their own.
    first_joined: Option<(u64, u64)>,
}

impl<R: BufRead> Table<R> {
    /// `columns` replaces the header unless it is empty.
    pub(super) fn new(mut text: R, layout: Layout, columns: &[String]) -> anyhow::Result<Table<R>> {
        let Layout { delimiter, first_line, has_header, .. } = layout;
        for _ in 1..first_line {
            ensure!(text.skip_until(b'\n')? > 0, "the input has no line {first_line}; check --header-line");
        }
        // `next_row` counts back from the end of a line, so the last row needs one too.
        let text = CheckedRows::new(text.chain(&b"\n"[..]), delimiter, first_line);
        let rows = ReaderBuilder::new().delimiter(delimiter).has_headers(false).flexible(true).from_reader(text);
        let mut table = Table {
            rows,
            layout,
            names: columns.to_vec(),
            cells: StringRecord::new(),
            is_spaced: false,
            outliers: Outliers::default(),
            count: 0,
            first_joined: None,
        };
        if has_header {
            ensure!(table.next_row()? == Some(first_line), "line {first_line} has no header; check --header-line");
            table.is_spaced = table.cells.iter().skip(1).all(|name| name.starts_with(' '));
            if columns.is_empty() {
                table.names = table.cells.iter().map(|name| name.trim().to_owned()).collect();
            }
        }
        while table.names.pop_if(|name| name.is_empty()).is_some() {}
        let mut seen = BTreeSet::new();
        if let Some(name) = table.names.iter().find(|name| !name.is_empty() && !seen.insert(*name)) {
            bail!("two columns have the name {name:?}; rename one, or give --header-line {first_line} and --columns");
        }
        Ok(table)
    }

    /// Says how the table is read.
    pub(super) fn description(&self) -> String {
        let Layout { first_line, has_header, .. } = self.layout;
        let names: Vec<&String> = self.names.iter().filter(|name| !name.is_empty()).collect();
        let header = if has_header { format!("the header is line {first_line}, and ") } else { String::new() };
        format!("{header}the columns are {names:?}")
    }

    /// Names the rows that are probably no records. Call it after the last row.
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let joined = self.first_joined.map(|(first, last)| {
            format!(
                "warning: quotes join lines {first} to {last} into one task; if they are several rows, {QUOTE_RULE}"
            )
        });
        self.outliers.warnings(self.names.len()).chain(joined)
    }

    pub(super) fn next_record(&mut self) -> anyhow::Result<Option<Record>> {
        let Some(line) = self.next_row()? else { return Ok(None) };
        self.outliers.add(line, &self.cells);
        let json = self.check_footer().and_then(|()| self.check_joined_lines(line)).and_then(|()| self.object());
        self.count += 1;
        Ok(Some(Record { line, json }))
    }

    /// Notices the number of rows that a database shell prints below them.
    fn check_footer(&self) -> Result<(), String> {
        let words = self.cells.as_slice().trim().strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
        match words.and_then(|words| words.split_once(' ')) {
            Some((count, "row" | "rows" | "row affected" | "rows affected")) if count.parse() == Ok(self.count) => {
                Err("the row is the footer of a database shell; remove it, or export the table as CSV".into())
            }
            _ => Ok(()),
        }
    }

    /// Notices two stray quotes in one column, which join the rows between them into a valid one.
    fn check_joined_lines(&mut self, line: u64) -> Result<(), String> {
        let (delimiter, per_row) = (char::from(self.layout.delimiter), self.names.len().saturating_sub(1).max(1));
        let has_rows = |cell: &&str| cell.contains('\n') && cell.matches(delimiter).count() >= per_row;
        let Some(cell) = self.cells.iter().find(has_rows) else { return Ok(()) };
        let last = line + self.cells.as_slice().matches('\n').count() as u64;
        if self.layout.may_have_stray_quotes {
            return Err(format!(
                "quotes join the lines up to {last} into one row; {QUOTE_RULE}, or give --format csv if it is one row"
            ));
        }
        if cell.matches(delimiter).count() == per_row * cell.matches('\n').count() {
            self.first_joined.get_or_insert((line, last));
        }
        Ok(())
    }

    /// Reads the next row with content into `cells`, and returns its line.
    fn next_row(&mut self) -> anyhow::Result<Option<u64>> {
        while self.rows.read_record(&mut self.cells)? {
            if self.cells.iter().any(|cell| !cell.trim().is_empty()) {
                let lines = 1 + self.cells.as_slice().matches('\n').count() as u64;
                return Ok(Some(self.layout.first_line - 1 + self.rows.position().line() - lines));
            }
        }
        Ok(None)
    }

    fn object(&self) -> Result<Box<RawValue>, String> {
        let (found, expected, delimiter) = (self.cells.len(), self.names.len(), char::from(self.layout.delimiter));
        if found < expected {
            return Err(format!(
                "the row has {found} of {expected} cells; add the missing {delimiter:?}, or remove it"
            ));
        }
        let is_named = |index: usize| self.names.get(index).is_some_and(|name| !name.is_empty());
        if let Some(index) = (0..found).find(|index| !is_named(*index) && !self.cells[*index].trim().is_empty()) {
            return Err(format!(
                "cell {} is in a column without a name; put a cell that contains {delimiter:?} in quotes, or check \
                 --delimiter and --header-line",
                index + 1
            ));
        }
        let cells = self.cells.iter().enumerate();
        let cells =
            cells.map(|(index, cell)| cell.strip_prefix(' ').filter(|_| self.is_spaced && index > 0).unwrap_or(cell));
        let members = || self.names.iter().zip(cells.clone()).filter(|(name, _)| !name.is_empty());
        if members().all(|(name, cell)| name == cell.trim_start_matches('\u{feff}').trim()) {
            return Err("the row repeats the header; remove it".into());
        }
        let mut json = Vec::new();
        serde_json::Serializer::new(&mut json).collect_map(members()).expect("texts are JSON");
        Ok(serde_json::from_slice(&json).expect("the serializer writes JSON"))
    }
}

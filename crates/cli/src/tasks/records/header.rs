//! Decides which of the first rows of a table is its header.
//!
//! A wrong choice would drop a record, or turn the header into a task. So a row must show that it is a header, and no
//! other row may do so. Otherwise the user decides with `--header-line` or `--columns`.

use anyhow::{bail, ensure};
use csv::StringRecord;

use crate::output::table::shortened;

/// Maximum number of rows with content that are skipped as a title without `--header-line`.
pub(super) const TITLE_ROWS_MAX: usize = 5;

/// Number of rows in which a second possible header is sought. It exceeds the length of titles that are too long to
/// be skipped.
const RIVAL_ROWS: usize = 20;

/// The last words of names such as `customer_id` and `First name`. `ID` is also the code of a state and of a country.
const NAME_ENDINGS: [&str; 5] = ["id", "Id", "name", "Name", "NAME"];

/// What records have in the place of a missing value.
const PLACEHOLDERS: [&str; 8] = ["n/a", "#n/a", "na", "nan", "none", "null", "tbd", "unknown"];

/// Minimum length of a UUID or a digest.
const HEX_ID_CHARS_MIN: usize = 16;

/// A row with content.
pub(super) struct Row {
    pub(super) line: u64,
    pub(super) cells: StringRecord,
}

/// Returns the line of the header, or `None` if there are no rows. `named` has the columns that flags name.
pub(super) fn header_line(rows: &[Row], named: &[&str]) -> anyhow::Result<Option<u64>> {
    let mut filled: Vec<usize> = rows.iter().map(Row::filled).collect();
    filled.sort_unstable();
    let Some(usual) = filled.get(filled.len() / 2) else { return Ok(None) };
    let is_wide = |row: &Row| row.filled() > 1 && row.filled() * 2 > *usual;
    let index = rows.iter().take(TITLE_ROWS_MAX + 1).position(is_wide).unwrap_or(0);
    let (first @ Row { line, cells }, below) = (&rows[index], &rows[index + 1..]);
    refuse_rule(&rows[index..])?;
    if let Some(above) = rows[..index].last() {
        // A single column of texts such as `Doe, Jane` looks like a title above two columns.
        let is_set_apart = above.last_line() + 1 < *line || above.cells.len() > 1 || cells.len() > 2;
        ensure!(
            is_set_apart && !below.is_empty(),
            "the header can be line {} or line {line}; give --header-line, and --delimiter if line {line} is one cell",
            rows[0].line
        );
    }
    if let Some(Row { line: other, .. }) = narrow_header(&rows[..=index], named) {
        bail!(
            "the header can be line {other}, which lacks the names of some columns, or line {line} below a title; \
             name all columns, or give --header-line {line}"
        );
    }
    let after_title = line_after_only_gap(&rows[index..]);
    let is_rival = |(at, row): &(usize, &Row)| {
        (is_wide(row) || row.filled() >= first.filled())
            && row.cells != *cells
            && (row.is_header(&below[at + 1..], named) || after_title == Some(row.line) && !row.has_data())
    };
    if let Some((_, Row { line: other, .. })) = below.iter().enumerate().take(RIVAL_ROWS).find(is_rival) {
        bail!(
            "the header can be line {line}, or line {other} below a title; give --header-line {line} or --header-line \
             {other}"
        );
    }
    if let Some(cell) = first.texts().find(|cell| looks_like_data(cell)) {
        bail!(
            "line {line}: {:?} looks like data, not like the name of a column; name the columns with --columns, or \
             the line of the header with --header-line",
            shortened(cell, 40)
        );
    }
    ensure!(
        first.is_header(below, named),
        "line {line} can be the header, a title or a record, because it resembles the rows below it; give \
         --header-line {line} if it is the header, or --columns if the table has none"
    );
    Ok(Some(*line))
}

/// Returns a row that would be skipped as a title, although it can be a header with unnamed columns. `rows` ends with
/// the first wide row. No empty row separates the two, and they have the same number of cells.
fn narrow_header<'a>(rows: &'a [Row], named: &[&str]) -> Option<&'a Row> {
    let adjacent = |row: &Row, next: &Row| row.last_line() + 1 == next.line && row.cells.len() == next.cells.len();
    let block = rows.chunk_by(adjacent).next_back()?;
    (1..block.len())
        .find_map(|at| Some(&block[at - 1]).filter(|row| row.filled() > 1 && row.is_header(&block[at..], named)))
}

/// Returns the line below the only empty rows of a table, if they can separate a title from a header with records.
fn line_after_only_gap(rows: &[Row]) -> Option<u64> {
    let gaps: Vec<usize> = (1..rows.len()).filter(|at| rows[at - 1].last_line() + 1 < rows[*at].line).collect();
    match gaps[..] {
        [at] if at <= TITLE_ROWS_MAX && at + 1 < rows.len() => Some(rows[at].line),
        _ => None,
    }
}

/// Refuses a table that is drawn for people. `rows` begins with the header.
pub(super) fn refuse_rule(rows: &[Row]) -> anyhow::Result<()> {
    let is_rule = |row: &&Row| {
        let text = row.cells.as_slice();
        // A record can have a single dash in each cell, but does not begin with a border.
        let has_border = row.cells.len() > 2 && row.cells[0].is_empty();
        text.chars().all(|char| "-=:+| ".contains(char))
            && (has_border || text.matches(['-', '=']).count() > row.filled())
    };
    match rows.iter().take(2).find(is_rule) {
        Some(Row { line, .. }) => bail!(
            "line {line} is a rule, as in a table of Markdown or of a database shell; export the table as CSV, or \
             remove the rule and the padding of the cells"
        ),
        None => Ok(()),
    }
}

impl Row {
    pub(super) fn filled(&self) -> usize {
        self.texts().filter(|cell| !cell.is_empty()).count()
    }

    fn texts(&self) -> impl Iterator<Item = &str> {
        self.cells.iter().map(str::trim)
    }

    fn last_line(&self) -> u64 {
        self.line + self.cells.as_slice().matches('\n').count() as u64
    }

    fn has_data(&self) -> bool {
        self.texts().any(looks_like_data)
    }

    /// Whether the row has no data, and has a known name or a word above a column of another kind.
    fn is_header(&self, below: &[Row], named: &[&str]) -> bool {
        let is_name = |(column, cell): (usize, &str)| {
            let ending = cell.rsplit([' ', '_', '-', '.']).next().unwrap_or_default();
            // Joined files repeat their header.
            let records = below.iter().filter(|row| row.cells != self.cells);
            let values = records.filter_map(|row| row.texts().nth(column)).filter(|value| !value.is_empty());
            named.contains(&cell)
                || NAME_ENDINGS.contains(&ending)
                || differs_in_kind(cell, &values.collect::<Vec<_>>())
        };
        !self.has_data() && self.texts().enumerate().any(is_name)
    }
}

/// Whether `cell` is a word, and most `values` have data or digits that it lacks.
fn differs_in_kind(cell: &str, values: &[&str]) -> bool {
    let is_word =
        cell.contains(char::is_alphabetic) && !PLACEHOLDERS.iter().any(|word| cell.eq_ignore_ascii_case(word));
    let kinds: [fn(&str) -> bool; 2] = [looks_like_data, |text| text.contains(|char: char| char.is_ascii_digit())];
    is_word && kinds.iter().any(|has| !has(cell) && values.iter().filter(|value| has(value)).count() * 2 > values.len())
}

/// Whether a cell is a number, a date, a UUID, an address or JSON.
pub(super) fn looks_like_data(cell: &str) -> bool {
    let digits = cell.bytes().filter(u8::is_ascii_digit).count();
    let is_email = cell.split_once('@').is_some_and(|(name, host)| !name.is_empty() && host.contains('.'));
    let is_hex_id = cell.len() >= HEX_ID_CHARS_MIN && cell.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    digits > 0 && digits > cell.chars().filter(|char| char.is_alphabetic()).count() * 2
        || is_email
        || is_hex_id
        || cell.contains("://")
        || cell.starts_with('{')
        || cell.starts_with("[{")
}

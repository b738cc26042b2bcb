//! Formats tables.

use base::colour::plain;
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::output::escape::escaped;
use crate::output::letters::with_letters;

/// Maximum length of an error in a list, in characters.
const ERROR_CHARS_MAX: usize = 100;

/// Lines in which every column is as wide as its longest cell, but for the last one. All rows have as many cells as the
/// first.
pub(crate) fn columns(rows: &[Vec<String>]) -> Vec<String> {
    columns_from(&[], rows)
}

/// Like [`columns`], with the minimum widths `minimums`, so that lines printed one by one are aligned.
pub(crate) fn columns_from(minimums: &[usize], rows: &[Vec<String>]) -> Vec<String> {
    let count = rows.first().map_or(0, Vec::len).saturating_sub(1);
    let longest = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or_default();
    let widths: Vec<usize> =
        (0..count).map(|column| longest(column).max(minimums.get(column).copied().unwrap_or_default())).collect();
    let line = |row: &Vec<String>| {
        let mut line = String::new();
        for (index, cell) in row.iter().enumerate() {
            line.push_str(cell);
            if let Some(width) = widths.get(index) {
                // Not by a width in a format: that is limited to 65,535.
                line.extend(std::iter::repeat_n(' ', width - cell.chars().count() + 2));
            }
        }
        line.truncate(line.trim_end().len());
        line
    };
    rows.iter().map(line).collect()
}

/// A value as a table cell: text unchanged, other values as JSON, a missing value as a dash.
pub(crate) fn cell(value: &impl Serialize) -> String {
    // The JSON of a user can be nested too deeply for a `Value`.
    match serde_json::to_value(value).unwrap_or_else(|_| serde_json::to_string(value).ok().into()) {
        Value::Null => "-".into(),
        Value::String(text) if text.is_empty() => "-".into(),
        Value::String(text) => escaped(&text.replace(['\n', '\r', '\t'], " ")).into_owned(),
        other => escaped(&other.to_string()).into_owned(),
    }
}

/// The JSON of a user as a [`cell`], with its letters and all its digits.
pub(crate) fn json_cell(json: &RawValue) -> String {
    match serde_json::from_str::<Option<String>>(json.get()) {
        Ok(text) => cell(&text),
        Err(_) => cell(&with_letters(json.get())),
    }
}

/// A row with the [`cell`] of each value.
macro_rules! cells {
    ($($value:expr),* $(,)?) => { vec![$($crate::output::table::cell(&$value)),*] };
}
pub(crate) use cells;

/// Formats the first of `errors` that is not empty as one short line without colour codes.
pub(crate) fn error_cell(errors: &[&str]) -> String {
    let line = cell(&errors.iter().find(|error| !error.is_empty()).map(|error| plain(error)));
    match line.char_indices().nth(ERROR_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &line[..end]),
        None => line,
    }
}

/// Replaces the middle of `text` with `…` if it has more than `chars_max` characters.
pub(crate) fn shortened(text: &str, chars_max: usize) -> String {
    let count = text.chars().count();
    if count <= chars_max {
        return text.into();
    }
    let (head, tail) = (chars_max / 2, chars_max.saturating_sub(1) / 2);
    text.chars().take(head).chain(['…']).chain(text.chars().skip(count - tail)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_takes_one_short_line() {
        assert_eq!(error_cell(&["KeyError", "Traceback\nKeyError"]), "KeyError");
        assert_eq!(error_cell(&["", "busy\nnow"]), "busy now");
        assert_eq!(error_cell(&[&"ü".repeat(600)]), format!("{}...", "ü".repeat(ERROR_CHARS_MAX)));
        assert_eq!(error_cell(&[""]), "-");
    }

    #[test]
    fn json_has_its_letters_and_digits() {
        let shown = |json: &str| json_cell(serde_json::from_str(json).unwrap());
        assert_eq!(shown(r#"["\u00fc",12345678901234567890123]"#), r#"["ü",12345678901234567890123]"#);
        assert_eq!([r#""\u00fc""#, "null"].map(shown), ["ü", "-"]);
    }

    #[test]
    fn a_long_text_loses_its_middle() {
        assert_eq!([7, 6, 5].map(|most| shortened("äbcdefg", most)), ["äbcdefg", "äbc…fg", "äb…fg"]);
    }

    /// Goal: cells of any length are printed completely, and lines have no trailing spaces.
    #[test]
    fn cells_of_any_length_stand_in_columns() {
        let rows = |rows: &[[&str; 2]]| -> Vec<Vec<String>> {
            rows.iter().map(|row| row.map(str::to_owned).to_vec()).collect()
        };
        assert_eq!(columns(&rows(&[["a", "long"], ["bcd", ""]])), ["a    long", "bcd"]);
        assert_eq!(columns_from(&[5, 9], &rows(&[["a", "b"]])), ["a      b"]);
        let long = "ü".repeat(70_000);
        assert_eq!(columns(&rows(&[["payload", &long]])), [format!("payload  {long}")]);
        assert_eq!(columns(&rows(&[[&long, "x"], ["y", "z"]]))[1].len(), 70_000 + 3);
        assert!(columns(&[]).is_empty());
    }
}

//! Formats tables.

use serde_json::Value;

use crate::output::escape::escaped;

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

/// A field of an item as a table cell: text unchanged, other values as JSON, a missing value as a dash.
pub(crate) fn cell(item: &Value, name: &str) -> String {
    match &item[name] {
        Value::Null => "-".into(),
        Value::String(text) if text.is_empty() => "-".into(),
        Value::String(text) => escaped(&text.replace(['\n', '\r', '\t'], " ")).into_owned(),
        other => escaped(&other.to_string()).into_owned(),
    }
}

/// Formats the error of a task or of a group of dead letters as one short line.
pub(crate) fn error_cell(item: &Value) -> String {
    // A task that has not ended has its error in `lastError`.
    let name = ["errorSummary", "error"].into_iter().find(|name| item[name].is_string()).unwrap_or("lastError");
    let line = cell(item, name);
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
        use serde_json::json;
        assert_eq!(error_cell(&json!({"error": "Traceback\nKeyError", "errorSummary": "KeyError"})), "KeyError");
        assert_eq!(error_cell(&json!({"lastError": "busy\nnow"})), "busy now");
        assert_eq!(error_cell(&json!({"error": "ü".repeat(600)})), format!("{}...", "ü".repeat(ERROR_CHARS_MAX)));
        assert_eq!(error_cell(&json!({})), "-");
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

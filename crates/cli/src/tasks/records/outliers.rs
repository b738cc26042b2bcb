//! Notices a first or last row that is probably no record, such as a row of units or a total.

use csv::StringRecord;

#[derive(Default)]
pub(super) struct Outliers {
    first: Option<Shape>,
    last: Option<Shape>,
    /// The fewest cells with content in a row between them.
    filled_min: Option<usize>,
}

#[derive(Clone, Copy)]
struct Shape {
    line: u64,
    filled: usize,
    is_total: bool,
}

impl Outliers {
    pub(super) fn add(&mut self, line: u64, cells: &StringRecord) {
        let mut filled = cells.iter().map(str::trim).filter(|cell| !cell.is_empty()).peekable();
        let label = filled.peek().map_or("", |cell| cell.trim_end_matches(':'));
        let is_total = ["total", "totals", "grand total", "sum"].iter().any(|word| label.eq_ignore_ascii_case(word));
        let shape = Shape { line, filled: filled.count(), is_total };
        if self.first.is_none() {
            self.first = Some(shape);
        } else if let Some(Shape { filled, .. }) = self.last.replace(shape) {
            self.filled_min = Some(self.filled_min.map_or(filled, |min| min.min(filled)));
        }
    }

    /// Names the rows that are a total, or that fill at most half of the columns and fewer than the rows between them.
    pub(super) fn warnings(&self, columns: usize) -> impl Iterator<Item = String> {
        let is_sparse = move |filled| filled * 2 <= columns && self.filled_min.is_some_and(|min| filled < min);
        let odd = self.first.into_iter().chain(self.last).filter(move |row| row.is_total || is_sparse(row.filled));
        odd.map(|Shape { line, .. }| {
            format!("warning: line {line} looks like a total, a note or units, but becomes a task unless you remove it")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(rows: &[[&str; 2]]) -> Vec<String> {
        let mut outliers = Outliers::default();
        (1..).zip(rows).for_each(|(line, row)| outliers.add(line, &StringRecord::from(&row[..])));
        outliers.warnings(2).map(|warning| warning[9..15].to_owned()).collect()
    }

    #[test]
    fn only_an_odd_first_or_last_row_is_named() {
        assert_eq!(lines(&[["", "kg"], ["a", "1"], ["Total:", "1"]]), ["line 1", "line 3"]);
        assert!(lines(&[["a", ""], ["b", ""], ["c", "1"], ["d", ""]]).is_empty());
    }
}

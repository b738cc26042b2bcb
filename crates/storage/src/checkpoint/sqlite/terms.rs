//! The SQL for the terms of an index. SQLite uses an index only for a statement that repeats these expressions.

use base::rows::{Excerpt, Index};

/// Returns the values of an entry, without the key. `of` is empty, or the name of a table with a dot.
pub(super) fn values(index: &Index, of: &str) -> Vec<String> {
    index.group.iter().copied().chain(index.order).map(|term| value(term, of)).collect()
}

/// Returns the value of a column or an [`Excerpt`].
pub(super) fn value(term: &str, of: &str) -> String {
    let Some(excerpt) = Excerpt::parse(term) else { return format!("{of}{term}") };
    let Excerpt { column, marker, length } = excerpt;
    format!("substr({of}{column}, nullif({}, 0) + {}, {length})", position(excerpt, of), marker.chars().count())
}

/// Returns the condition for the rows of a partial index.
pub(super) fn presence(index: &Index, of: &str) -> Option<String> {
    index.present.map(|term| match Excerpt::parse(term) {
        // The first comparison spares most rows the call.
        Some(excerpt) => format!("{of}{} IS NOT NULL AND {} > 0", excerpt.column, position(excerpt, of)),
        None => format!("{of}{term} IS NOT NULL"),
    })
}

fn position(excerpt: Excerpt<'_>, of: &str) -> String {
    format!("instr({of}{}, '{}')", excerpt.column, excerpt.marker.replace('\'', "''"))
}

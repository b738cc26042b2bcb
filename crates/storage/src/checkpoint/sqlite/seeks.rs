//! Turns a range of an index into the statements that read it.

use base::rows::{Index, Value};
use rusqlite::Connection;

use crate::checkpoint::sqlite::names::index_name;
use crate::checkpoint::sqlite::runs::Runs;
use crate::checkpoint::sqlite::terms;
use crate::checkpoint::sqlite::terms::Seek;

/// The entries that begin with `group` and follow `after`. Without an index: the rows, by key.
#[derive(Clone, Copy)]
pub(super) struct Range<'a> {
    pub(super) table: &'a str,
    pub(super) index: Option<&'a Index>,
    pub(super) group: &'a [Value<'a>],
    pub(super) after: Option<(i64, i64)>,
    pub(super) descending: bool,
}

/// Returns the seeks that yield the rows of a range. If its index has runs, `select` returns those to search.
pub(super) fn seeks<'a>(
    connection: &'a Connection,
    Range { table, index, group, after, descending }: Range<'a>,
    select: impl FnOnce(&Runs<'_>) -> rusqlite::Result<Vec<i64>>,
) -> rusqlite::Result<Box<dyn Iterator<Item = rusqlite::Result<Seek<'a>>> + 'a>> {
    if let Some(runs) = index.filter(|index| index.is_random()).map(|index| Runs::new(connection, table, index)) {
        return Ok(Box::new(runs.seeks(select(&runs)?, group, after, descending)?));
    }
    let by = index.map(|index| format!("INDEXED BY {} ", index_name(table, index))).unwrap_or_default();
    let seeks = terms::seeks(index, group, after, descending).into_iter();
    Ok(Box::new(seeks.map(move |seek| Ok(Seek { clauses: format!("{by}{}", seek.clauses), ..seek }))))
}

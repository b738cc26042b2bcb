//! Runs a state machine's [fetch](base::machine::Fetch) on one version of a checkpoint.

use base::rows::{IndexRange, Row, RowLookup, RowVisitor, TableId, Unreadable};

use crate::StorageError;
use crate::checkpoint::interface::RowReader;
use crate::error::unreadable;

impl dyn RowReader + '_ {
    /// Runs `read` on the last checkpoint that was committed or shown. Returns its result, and the first error of the
    /// storage, even one that `read` has ignored.
    ///
    /// `read` always runs, because a state machine waits for its result. If the read cannot begin, every lookup fails.
    pub fn fetch<T>(&mut self, read: impl FnOnce(&mut dyn RowLookup) -> T) -> (T, Result<(), StorageError>) {
        let error = self.begin().err();
        let refusal = error.as_ref().map(unreadable);
        let mut lookup = Lookup { reader: &mut *self, refusal, error, row: None };
        let found = read(&mut lookup);
        let ended = lookup.reader.end();
        (found, lookup.error.map_or(ended, Err))
    }
}

struct Lookup<'a> {
    reader: &'a mut dyn RowReader,
    /// Why the read could not begin.
    refusal: Option<Unreadable>,
    /// The first error.
    error: Option<StorageError>,
    /// The result of the last [`RowLookup::get`].
    row: Option<Vec<u8>>,
}

impl Lookup<'_> {
    fn run<T>(&mut self, read: impl FnOnce(&mut dyn RowReader) -> Result<T, StorageError>) -> Result<T, Unreadable> {
        if let Some(refusal) = &self.refusal {
            return Err(refusal.clone());
        }
        read(&mut *self.reader).map_err(|error| {
            let converted = unreadable(&error);
            self.error.get_or_insert(error);
            converted
        })
    }
}

impl RowLookup for Lookup<'_> {
    fn get(&mut self, table: TableId, slice: u32, key: i64) -> Result<Option<Row<'_>>, Unreadable> {
        self.row = self.run(|reader| reader.get(table, slice, key))?;
        Ok(self.row.as_deref().map(Row))
    }

    fn walk(&mut self, range: &IndexRange<'_>, visit: &mut RowVisitor<'_>) -> Result<(), Unreadable> {
        self.run(|reader| reader.walk(range, visit))
    }
}

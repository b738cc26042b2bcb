//! The rows of a checkpoint. A state machine lists the rows that changed, and the storage crate writes them.
//!
//! A row has a 64-bit key that is unique in its table, and values in the order of the table's columns. A *sliced* table
//! is a family of tables with the same columns, identified by slice numbers. Deleting a whole slice has no cost per
//! row.

use std::ops::ControlFlow;

use crate::codec::{Malformed, Reader, Write};

/// The index of a table in [`Schema::tables`].
pub type TableId = u8;

/// The name and the SQL type of a column.
#[derive(Clone, Copy, Debug)]
pub struct Column {
    /// The column name that operators see.
    pub name: &'static str,
    /// The type that operators see: `INTEGER`, `TEXT` or `BLOB`. A column that a later version of the table added ends
    /// with ` NULL`, as in `TEXT NULL`. Added columns are the last ones, and null in existing rows.
    pub kind: &'static str,
}

impl Column {
    /// Returns whether a later version of the table added this column.
    pub fn is_added(&self) -> bool {
        self.kind.ends_with(" NULL")
    }
}

/// A table, or a family of slices.
#[derive(Clone, Copy, Debug)]
pub struct Table {
    /// The table name that operators see. A slice's number is appended to it.
    pub name: &'static str,
    /// The columns, without the key. A table that a later version of the schema added has only added columns.
    pub columns: &'static [Column],
    /// Whether the table is sliced.
    pub sliced: bool,
    /// Indexes in addition to the key. Each one adds cost to every write.
    pub indexes: &'static [Index],
}

/// An index of a table.
#[derive(Clone, Copy, Debug)]
pub struct Index {
    /// The name, unique in the table.
    pub name: &'static str,
    /// The columns that form a group. Rows with equal values are in the same group, ordered by key. Rows with a null
    /// value are not in the index.
    pub group: &'static [&'static str],
    /// The column that orders the rows of a group, before the key. It contains a number in every row of the index.
    pub order: Option<&'static str>,
    /// Restricts the index to rows in which this column is not null. `None` includes all rows.
    pub present: Option<&'static str>,
}

/// Follows the last column of a group whose values are [random](Index::is_random).
const AT_RANDOM: &str = " at random";

impl Index {
    /// Returns whether new rows have random values in the last column of the group, which is then written as
    /// `COLUMN at random`. The storage can arrange such an index for cheaper writes.
    ///
    /// A table has at most one. It has no order, and is read only by whole groups of text or bytes.
    pub fn is_random(&self) -> bool {
        self.group.last().is_some_and(|term| term.ends_with(AT_RANDOM))
    }
}

/// The characters that follow a marker in a column of text, or null without that marker.
///
/// It can stand for a column in [`Index::group`] and [`Index::present`], written as `COLUMN: LENGTH after MARKER`. So
/// existing rows get an index without a change. [`RowView::groups`] does not list the groups of such an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Excerpt<'a> {
    /// The name of the column.
    pub column: &'a str,
    /// The text after whose first occurrence the excerpt begins.
    pub marker: &'a str,
    /// Maximum number of characters.
    pub length: usize,
}

impl<'a> Excerpt<'a> {
    /// Parses a term of an index. `None` if it is another kind of [`IndexTerm`].
    pub fn parse(term: &'a str) -> Option<Excerpt<'a>> {
        let (column, rest) = term.split_once(": ")?;
        let (length, marker) = rest.split_once(" after ")?;
        Some(Excerpt { column, marker, length: length.parse().ok()? })
    }

    /// Returns the excerpt of a value of its column.
    pub fn of(self, value: Value<'_>) -> Value<'_> {
        let Value::Text(text) = value else { return Value::Null };
        let Some((_, rest)) = text.split_once(self.marker) else { return Value::Null };
        Value::Text(rest.char_indices().nth(self.length).map_or(rest, |(end, _)| &rest[..end]))
    }
}

/// A value that an [`Index`] takes from a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexTerm<'a> {
    /// The column with this name.
    Column(&'a str),
    /// A part of a text.
    Excerpt(Excerpt<'a>),
    /// The digits with which an excerpt begins, as a number up to `i64::MAX`, or null without a digit. It is written as
    /// `COLUMN: number after MARKER`, and stands in both [`Index::order`] and [`Index::present`].
    Number(Excerpt<'a>),
}

/// The number of digits of `u64::MAX`.
const DIGITS_MAX: usize = 20;

impl<'a> IndexTerm<'a> {
    /// Parses a term in the definition of an index.
    pub fn parse(term: &'a str) -> IndexTerm<'a> {
        let (term, _) = IndexTerm::split_quote(term);
        match (Excerpt::parse(term), term.split_once(": number after ")) {
            (Some(excerpt), _) => IndexTerm::Excerpt(excerpt),
            (None, Some((column, marker))) => IndexTerm::Number(Excerpt { column, marker, length: DIGITS_MAX }),
            (None, None) => IndexTerm::Column(term.strip_suffix(AT_RANDOM).unwrap_or(term)),
        }
    }

    /// Splits a term that is written as `TERM or NUMBER`. It has the value of that number instead of null.
    pub fn split_default(term: &'a str) -> (&'a str, Option<i64>) {
        let split = term.rsplit_once(" or ").and_then(|(term, number)| Some((term, Some(number.parse().ok()?))));
        split.unwrap_or((term, None))
    }

    /// Splits a term that is written as `TERM up to a quote`. Its text ends before the first double quote, as most JSON
    /// strings do.
    pub fn split_quote(term: &'a str) -> (&'a str, bool) {
        term.strip_suffix(" up to a quote").map_or((term, false), |term| (term, true))
    }

    /// Returns the name of the column that the term reads.
    pub fn column(self) -> &'a str {
        match self {
            IndexTerm::Column(column) => column,
            IndexTerm::Excerpt(excerpt) | IndexTerm::Number(excerpt) => excerpt.column,
        }
    }

    /// Returns the term's value for a value of its column.
    pub fn of(self, value: Value<'_>) -> Value<'_> {
        match self {
            IndexTerm::Column(_) => value,
            IndexTerm::Excerpt(excerpt) => excerpt.of(value),
            IndexTerm::Number(excerpt) => {
                let Value::Text(text) = excerpt.of(value) else { return Value::Null };
                let digits = &text[..text.bytes().take_while(u8::is_ascii_digit).count()];
                if digits.is_empty() { Value::Null } else { Value::Int(digits.parse().unwrap_or(i64::MAX)) }
            }
        }
    }
}

/// An [`IndexTerm`] with the position of its column.
#[derive(Clone, Copy, Debug)]
pub struct BoundTerm {
    term: IndexTerm<'static>,
    place: usize,
    default: Option<i64>,
    ends_at_quote: bool,
}

impl BoundTerm {
    /// Returns the term's value in a row.
    pub fn of(self, row: Row<'_>) -> Value<'_> {
        let mut values = row.reader();
        self.of_value(std::iter::from_fn(|| values.value().ok()).nth(self.place).unwrap_or(Value::Null))
    }

    /// Returns the term's value for a value of its column.
    pub fn of_value(self, value: Value<'_>) -> Value<'_> {
        match self.term.of(value) {
            Value::Null => self.default.map_or(Value::Null, Value::Int),
            Value::Text(text) if self.ends_at_quote => Value::Text(text.split_once('"').map_or(text, |split| split.0)),
            value => value,
        }
    }

    /// Returns the term's value in a row, if that is a number.
    pub fn number(self, row: Row<'_>) -> Option<i64> {
        if let Value::Int(number) = self.of(row) { Some(number) } else { None }
    }
}

impl Table {
    /// Prepares a term of an index for the rows of this table.
    ///
    /// # Panics
    /// The term's column does not exist.
    pub fn term(&self, term: &'static str) -> BoundTerm {
        let (term, default) = IndexTerm::split_default(term);
        let (term, ends_at_quote) = IndexTerm::split_quote(term);
        let term = IndexTerm::parse(term);
        BoundTerm { term, place: self.column(term.column()), default, ends_at_quote }
    }

    /// Returns the number of columns in the first version of the table. Added columns follow them.
    pub fn original_columns(&self) -> usize {
        self.columns.iter().position(Column::is_added).unwrap_or(self.columns.len())
    }

    /// Returns the position of the column `name`.
    ///
    /// # Panics
    /// There is no such column.
    pub fn column(&self, name: &str) -> usize {
        self.columns.iter().position(|column| column.name == name).expect("the table has that column")
    }

    /// Returns the position of the index `name`.
    ///
    /// # Panics
    /// There is no such index.
    pub fn index(&self, name: &str) -> usize {
        self.indexes.iter().position(|index| index.name == name).expect("the table has that index")
    }
}

/// A view for operators.
#[derive(Clone, Copy, Debug)]
pub struct View {
    /// The name of the view.
    pub name: &'static str,
    /// The tables that the view reads, including all slices.
    pub over: &'static [TableId],
    /// An SQL `SELECT` in which `{table}` is a placeholder for the table. The view is the union of the results for all
    /// tables in `over`.
    ///
    /// Each connection keeps a parsed copy for each table. So a long statement should instead read from
    /// `{tables: COLUMNS}`, which stands for the union of these columns of all tables.
    pub select: &'static str,
}

/// The schema of a state machine's checkpoint.
#[derive(Clone, Copy, Debug)]
pub struct Schema {
    /// The tables. The position of a table is its [`TableId`].
    pub tables: &'static [Table],
    /// Views for operators.
    pub views: &'static [View],
}

/// A value of a row. Values have the same order as in SQLite.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value<'a> {
    /// SQL null.
    Null,
    /// A 64-bit number.
    Int(i64),
    /// Text.
    Text(&'a str),
    /// Bytes.
    Blob(&'a [u8]),
    /// A reference to the first value of the row with the same key in this table, as stored in the checkpoint before
    /// this change.
    Stored(TableId),
}

const NULL: u8 = 0;
const INT: u8 = 1;
const TEXT: u8 = 2;
const BLOB: u8 = 3;
const STORED: u8 = 4;

/// Encodes the values of one row.
pub struct RowWriter<'a> {
    bytes: &'a mut Vec<u8>,
    /// Nulls of added columns that no other value has followed yet.
    nulls: usize,
}

impl<'a> RowWriter<'a> {
    /// Appends the row to `bytes`.
    pub fn new(bytes: &'a mut Vec<u8>) -> RowWriter<'a> {
        RowWriter { bytes, nulls: 0 }
    }

    /// Appends the value of an added column. Omits nulls at the end of the row, so that a row without such values has
    /// the same bytes, and the same checksum, as in the first version of its table.
    pub fn added(&mut self, value: Value<'_>) {
        if value == Value::Null {
            self.nulls += 1;
        } else {
            (0..std::mem::take(&mut self.nulls)).for_each(|_| self.value(Value::Null));
            self.value(value);
        }
    }

    /// Appends one value.
    #[inline]
    pub fn value(&mut self, value: Value<'_>) {
        match value {
            Value::Null => self.bytes.put_u8(NULL),
            Value::Int(number) => {
                self.bytes.put_u8(INT);
                self.bytes.put_signed(number);
            }
            Value::Text(text) => {
                self.bytes.put_u8(TEXT);
                self.bytes.put_bytes(text.as_bytes());
            }
            Value::Blob(blob) => {
                self.bytes.put_u8(BLOB);
                self.bytes.put_bytes(blob);
            }
            Value::Stored(table) => {
                self.bytes.put_u8(STORED);
                self.bytes.put_u8(table);
            }
        }
    }

    /// Appends an unsigned number. SQLite stores it as the signed number with the same bits.
    pub fn number(&mut self, number: u64) {
        self.value(Value::Int(number as i64));
    }

    /// Appends a number, or null.
    pub fn maybe_number(&mut self, number: Option<u64>) {
        self.value(number.map_or(Value::Null, |number| Value::Int(number as i64)));
    }

    /// Appends text.
    pub fn text(&mut self, text: &str) {
        self.value(Value::Text(text));
    }

    /// Appends a number, or null, in an added column. See [`RowWriter::added`].
    pub fn added_number(&mut self, number: Option<u64>) {
        self.added(number.map_or(Value::Null, |number| Value::Int(number as i64)));
    }

    /// Appends text, or null if it is empty, in an added column. See [`RowWriter::added`].
    pub fn added_text(&mut self, text: &str) {
        self.added(if text.is_empty() { Value::Null } else { Value::Text(text) });
    }

    /// Appends text, or null if it is empty.
    pub fn maybe_text(&mut self, text: &str) {
        self.value(if text.is_empty() { Value::Null } else { Value::Text(text) });
    }

    /// Appends bytes, or null if there are none.
    pub fn maybe_blob(&mut self, bytes: &[u8]) {
        self.value(if bytes.is_empty() { Value::Null } else { Value::Blob(bytes) });
    }

    /// Appends bytes as text if they are valid UTF-8, so that operators can read them, else as a blob.
    pub fn readable(&mut self, bytes: &[u8]) {
        self.value(std::str::from_utf8(bytes).map_or(Value::Blob(bytes), Value::Text));
    }
}

/// An encoded row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row<'a>(pub &'a [u8]);

impl<'a> Row<'a> {
    /// Returns a reader of the row's values.
    pub fn reader(&self) -> RowReader<'a> {
        RowReader(Reader::new(self.0))
    }
}

/// Reads the values of a row in order.
#[derive(Clone, Copy, Debug)]
pub struct RowReader<'a>(Reader<'a>);

impl<'a> RowReader<'a> {
    /// Returns true if all values have been read. The values of the remaining columns, all of them added ones, are
    /// null.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The next value.
    #[inline]
    pub fn value(&mut self) -> Result<Value<'a>, Malformed> {
        Ok(match self.0.u8()? {
            NULL => Value::Null,
            INT => Value::Int(self.0.signed()?),
            TEXT => Value::Text(self.0.text()?),
            BLOB => Value::Blob(self.0.bytes()?),
            STORED => Value::Stored(self.0.u8()?),
            _ => return Err(Malformed),
        })
    }

    /// A number.
    pub fn number(&mut self) -> Result<u64, Malformed> {
        self.maybe_number()?.ok_or(Malformed)
    }

    /// A number that fits into the narrower type `T`.
    pub fn narrow<T: TryFrom<u64>>(&mut self) -> Result<T, Malformed> {
        T::try_from(self.number()?).map_err(|_| Malformed)
    }

    /// A number, or null.
    pub fn maybe_number(&mut self) -> Result<Option<u64>, Malformed> {
        match self.value()? {
            Value::Null => Ok(None),
            Value::Int(number) => Ok(Some(number as u64)),
            _ => Err(Malformed),
        }
    }

    /// A number, or null, in an added column, which an earlier version may have omitted.
    pub fn added_number(&mut self) -> Result<Option<u64>, Malformed> {
        if self.is_empty() { Ok(None) } else { self.maybe_number() }
    }

    /// Text in an added column, which an earlier version may have omitted. Null returns an empty text.
    pub fn added_text(&mut self) -> Result<&'a str, Malformed> {
        if self.is_empty() { Ok("") } else { self.text() }
    }

    /// Text. Null returns an empty text.
    pub fn text(&mut self) -> Result<&'a str, Malformed> {
        match self.value()? {
            Value::Null => Ok(""),
            Value::Text(text) => Ok(text),
            _ => Err(Malformed),
        }
    }

    /// Bytes, or null. Text returns its bytes.
    pub fn maybe_bytes(&mut self) -> Result<Option<&'a [u8]>, Malformed> {
        match self.value()? {
            Value::Null => Ok(None),
            Value::Text(text) => Ok(Some(text.as_bytes())),
            Value::Blob(blob) => Ok(Some(blob)),
            _ => Err(Malformed),
        }
    }

    /// A digest or seed of exactly `N` bytes, or null.
    pub fn maybe_array<const N: usize>(&mut self) -> Result<Option<[u8; N]>, Malformed> {
        self.maybe_bytes()?.map(|bytes| bytes.try_into().map_err(|_| Malformed)).transpose()
    }
}

/// A change of a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Change<'a> {
    /// Inserts or replaces a row.
    Put {
        /// The table.
        table: TableId,
        /// The slice, or 0 in a table that is not sliced. A missing slice is created.
        slice: u32,
        /// The row's key.
        key: i64,
        /// Its values.
        row: Row<'a>,
    },
    /// Deletes a row. Ignored if the row does not exist.
    Delete {
        /// The table.
        table: TableId,
        /// The slice, or 0 in a table that is not sliced.
        slice: u32,
        /// The row's key.
        key: i64,
    },
    /// Deletes a slice with all its rows. Ignored if the slice does not exist.
    DropSlice {
        /// The sliced table.
        table: TableId,
        /// The slice.
        slice: u32,
    },
}

const PUT: u8 = 1;
const DELETE: u8 = 2;
const DROP_SLICE: u8 = 3;

/// A list of changes in one buffer, applied in order.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    bytes: Vec<u8>,
    count: usize,
    row: Vec<u8>,
}

impl Changes {
    /// Returns the number of changes.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Returns true if the list is empty.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the memory use of the list, in bytes.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Adds the insertion or replacement of a row. `write` appends its values.
    pub fn put(&mut self, table: TableId, slice: u32, key: i64, write: impl FnOnce(&mut RowWriter<'_>)) {
        self.begin(PUT, table, slice);
        self.bytes.put_u64(key as u64);
        self.row.clear();
        write(&mut RowWriter::new(&mut self.row));
        self.bytes.put_bytes(&self.row);
    }

    /// Inserts or replaces a row that is already encoded.
    pub fn put_row(&mut self, table: TableId, slice: u32, key: i64, row: Row<'_>) {
        self.begin(PUT, table, slice);
        self.bytes.put_u64(key as u64);
        self.bytes.put_bytes(row.0);
    }

    /// Adds the deletion of a row.
    pub fn delete(&mut self, table: TableId, slice: u32, key: i64) {
        self.begin(DELETE, table, slice);
        self.bytes.put_u64(key as u64);
    }

    /// Adds the deletion of a slice.
    pub fn drop_slice(&mut self, table: TableId, slice: u32) {
        self.begin(DROP_SLICE, table, slice);
    }

    /// Appends the changes of `later`. Takes constant time if this list is empty.
    pub fn append(&mut self, later: Changes) {
        if self.is_empty() {
            *self = later;
        } else {
            self.count += later.count;
            self.bytes.extend_from_slice(&later.bytes);
        }
    }

    fn begin(&mut self, kind: u8, table: TableId, slice: u32) {
        self.count += 1;
        self.bytes.put_u8(kind);
        self.bytes.put_u8(table);
        self.bytes.put_u32(slice);
    }

    /// Returns the changes in order.
    pub fn iter(&self) -> impl Iterator<Item = Change<'_>> {
        let mut reader = Reader::new(&self.bytes);
        (0..self.count).map(move |_| read_change(&mut reader).expect("the list was written by this type"))
    }
}

fn read_change<'a>(reader: &mut Reader<'a>) -> Result<Change<'a>, Malformed> {
    let kind = reader.u8()?;
    let table = reader.u8()?;
    let slice = reader.u32()?;
    Ok(match kind {
        PUT => Change::Put { table, slice, key: reader.u64()? as i64, row: Row(reader.bytes()?) },
        DELETE => Change::Delete { table, slice, key: reader.u64()? as i64 },
        DROP_SLICE => Change::DropSlice { table, slice },
        _ => return Err(Malformed),
    })
}

/// The source from which a state machine is restored.
pub trait RowSource {
    /// Calls `visit` with (slice, key, row) for every row of the table, in ascending order of the key within a slice.
    ///
    /// Stops at the first error, caused by an unreadable row or returned by `visit`. Either means that the checkpoint
    /// is damaged.
    fn for_each(
        &mut self,
        table: TableId,
        visit: &mut dyn FnMut(u32, i64, Row<'_>) -> Result<(), Malformed>,
    ) -> Result<(), Unreadable>;

    /// Returns access by key and by index. With it, a state machine may leave rows unread, and
    /// [fetch](crate::machine::Fetch) them later.
    fn lookup(&mut self) -> Option<&mut dyn RowLookup> {
        None
    }

    /// Like [`RowSource::lookup`], for a reader that walks only the indexes of these tables. A snapshot of an earlier
    /// release can lack others.
    fn lookup_for(&mut self, tables: &[TableId]) -> Option<&mut dyn RowLookup> {
        let _ = tables;
        self.lookup()
    }

    /// Returns the data format that the file had before this program converted it, or still has.
    fn first_format(&mut self) -> Option<u32> {
        None
    }
}

/// Finds rows of a checkpoint. They are the rows that [`RowSource::for_each`] visits, and are verified like those.
pub trait RowLookup {
    /// Returns a row, if it and its slice exist.
    fn get(&mut self, table: TableId, slice: u32, key: i64) -> Result<Option<Row<'_>>, Unreadable>;

    /// Calls `visit` with the order, the key and the row of each entry in `range`, ascending, until it stops. The order
    /// is 0 in an index without one. An error of `visit` means that the row is damaged.
    fn walk(&mut self, range: &IndexRange<'_>, visit: &mut RowVisitor<'_>) -> Result<(), Unreadable>;
}

/// See [`RowLookup::walk`].
pub type RowVisitor<'a> = dyn FnMut(i64, i64, Row<'_>) -> Result<ControlFlow<()>, Malformed> + 'a;

/// Consecutive entries of an index. Its table is not sliced.
#[derive(Clone, Copy, Debug)]
pub struct IndexRange<'a> {
    /// The table.
    pub table: TableId,
    /// The position of the index in its table.
    pub index: usize,
    /// The first values of the group: none, some or all.
    pub group: &'a [Value<'a>],
    /// Begins after this order and key. Only for a whole group of an index with an order.
    pub after: Option<(i64, i64)>,
}

/// A consistent read-only view of the rows of a checkpoint.
pub trait RowView {
    /// The error for an unreadable row.
    type Error;

    /// Returns the slices of a table in ascending order, or 0 for a table that is not sliced.
    fn slices(&mut self, table: TableId) -> Result<Vec<u32>, Self::Error>;

    /// Returns one row with all its values.
    fn row(&mut self, table: TableId, slice: u32, key: i64) -> Result<Option<Vec<u8>>, Self::Error>;

    /// Returns the groups of an index that begin with the values of `beginning`, each as a row, in any order. Returns
    /// `None` if there are more than `max` groups, or if finding them would be as expensive as a full scan.
    fn groups(
        &mut self,
        table: TableId,
        slice: u32,
        index: usize,
        beginning: Row<'_>,
        max: usize,
    ) -> Result<Option<Vec<Vec<u8>>>, Self::Error>;

    /// Calls `visit` with the order, the key and the requested values of each row of `scan`, until `visit` stops. The
    /// order is 0 if the scan has no order. Does not verify checksums of rows. Only [`RowView::row`] does.
    fn scan(
        &mut self,
        scan: &Scan<'_>,
        visit: &mut dyn FnMut(i64, i64, Row<'_>) -> ControlFlow<()>,
    ) -> Result<(), Self::Error>;
}

/// A scan of one table or slice.
#[derive(Clone, Copy, Debug)]
pub struct Scan<'a> {
    /// The table.
    pub table: TableId,
    /// The slice, or 0 in a table that is not sliced.
    pub slice: u32,
    /// The position of the index to use, with the values of all columns of the group. `None` scans all rows by key.
    pub index: Option<(usize, Row<'a>)>,
    /// Begins after this order and key. For an index without an order, and without an index, the first number is
    /// ignored.
    pub after: Option<(i64, i64)>,
    /// Scans in descending order.
    pub descending: bool,
    /// The values to read.
    pub wanted: &'a [Projection],
}

/// A value to read from a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Projection {
    /// The column at this position.
    Value(usize),
    /// The length of the column at this position, in bytes.
    Bytes(usize),
}

/// The checkpoint is damaged. The text names the location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreadable(pub String);

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a row without values in added columns has the bytes of the first version of its table.
    #[test]
    fn nulls_of_added_columns_are_omitted_at_the_end() {
        let written = |added: &[Value<'_>]| {
            let mut bytes = Vec::new();
            let mut row = RowWriter::new(&mut bytes);
            row.value(Value::Null);
            added.iter().for_each(|value| row.added(*value));
            bytes
        };
        let null = Value::Null;
        let one = Value::Int(1);
        assert_eq!(written(&[null, null]), written(&[]));
        assert_eq!(written(&[null, one, null]), written(&[null, one]));
        assert_eq!(written(&[null, one]), [NULL, NULL, INT, 2]);
    }

    #[test]
    fn changes_read_back_in_order() {
        let mut changes = Changes::default();
        changes.put(2, 7, -5, |row| {
            row.number(u64::MAX);
            row.maybe_text("");
            row.readable(b"\xff\x00");
            row.readable(b"text");
            row.value(Value::Stored(3));
        });
        changes.delete(1, 0, 9);
        changes.drop_slice(2, 7);
        let all: Vec<_> = changes.iter().collect();
        assert_eq!(all.len(), 3);
        let Change::Put { table: 2, slice: 7, key: -5, row } = all[0] else { panic!("{:?}", all[0]) };
        let mut values = row.reader();
        assert_eq!(values.number(), Ok(u64::MAX));
        assert_eq!(values.text(), Ok(""));
        assert_eq!(values.maybe_bytes(), Ok(Some(&b"\xff\x00"[..])));
        assert_eq!(values.text(), Ok("text"));
        assert_eq!(values.value(), Ok(Value::Stored(3)));
        assert!(values.is_empty());
        assert_eq!(all[1], Change::Delete { table: 1, slice: 0, key: 9 });
        assert_eq!(all[2], Change::DropSlice { table: 2, slice: 7 });
    }
}
